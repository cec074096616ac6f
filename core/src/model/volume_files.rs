//! What a node has found in the volumes, files and host paths to which a container can write.

use serde::Serialize;

use super::{ContainerSpec, ContainerStatus, Task};

/// Sorted paths in a container, without a slash at their end.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeFiles {
    /// Anonymous volumes to which the container has written, while a mount below them is empty.
    pub above_empty_mount: Vec<String>,
    /// Paths at which the mount above already had files when the container was created.
    pub found_in_mount: Vec<String>,
    /// Anonymous volumes, writable relative files, and host paths on a local disk that have changed since the container
    /// started. The first two also count if a predecessor has changed them. The list only grows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<String>,
}

impl ContainerStatus {
    /// The reports about the main container and about its sidecars.
    pub fn volume_files_mut(&mut self) -> impl Iterator<Item = &mut VolumeFiles> {
        let of_sidecars = self
            .sidecars
            .iter_mut()
            .flat_map(|sidecar| &mut sidecar.volume_files);
        self.volume_files.iter_mut().chain(of_sidecars)
    }
}

impl Task {
    /// The report about one of its containers.
    pub(crate) fn volume_files(&self, container: &ContainerSpec) -> Option<&VolumeFiles> {
        let status = self.status.container.as_ref()?;
        let Some(sidecar) = &container.sidecar else {
            return status.volume_files.as_ref();
        };
        let mut sidecars = status.sidecars.iter();
        sidecars
            .find(|status| status.name == sidecar.name)?
            .volume_files
            .as_ref()
    }
}
