//! What a node has found at the paths that an image declares with `VOLUME`.

use serde::Serialize;

use super::{ContainerSpec, Task};

/// The `VOLUME`s of a container whose files are not where its user may expect them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct VolumeFiles {
    /// Anonymous volumes to which the container has written, while a mount below them is empty.
    pub above_empty_mount: Vec<String>,
    /// Paths at which the mount above already had files when the container was created.
    pub found_in_mount: Vec<String>,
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
