//! Finds the volumes and paths of the host to which tasks write.

use std::collections::BTreeSet;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as Phase, MountPoint};
use swarmlet_core::model::NodeId;
use swarmlet_proto::clock;

use super::volumes::is_anonymous;
use super::{DockerRuntime, label};
use crate::runtime::RuntimeError;
use crate::runtime::volume::WrittenMount;

/// A container that has ended counts for this long after its creation: a database crashes again and again on a full
/// disk, and runs only for moments.
const RECENT_S: u64 = 600;

impl DockerRuntime {
    pub(super) async fn list_written(
        &self,
        node: &NodeId,
    ) -> Result<Vec<WrittenMount>, RuntimeError> {
        let of_node = format!("{}={node}", label::NODE);
        let containers = self.containers_with("label", &of_node).await?;
        let since = (clock::now().0 / 1000).saturating_sub(RECENT_S);
        let counts = |it: &ContainerSummary| {
            let created = it.created.and_then(|at| u64::try_from(at).ok());
            it.state == Some(Phase::RUNNING) || created.is_some_and(|at| at >= since)
        };
        let containers = containers.into_iter().filter(counts);
        let mounts = containers.filter_map(|it| it.mounts).flatten();
        let distinct: BTreeSet<WrittenMount> = mounts.filter_map(written).collect();
        Ok(distinct.into_iter().collect())
    }
}

fn written(mount: MountPoint) -> Option<WrittenMount> {
    let path = mount
        .source
        .filter(|path| path.starts_with('/') && mount.rw == Some(true))?;
    let source = match mount.name.filter(|name| !name.is_empty()) {
        // These are on the engine's disk, which is monitored anyway.
        Some(name) if is_anonymous(&name) => return None,
        Some(name) => name,
        None => path.clone(),
    };
    Some(WrittenMount {
        source,
        path: path.into(),
    })
}
