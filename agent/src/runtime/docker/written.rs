//! Finds the volumes and paths of the host to which tasks write.

use std::collections::BTreeSet;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as Phase, MountPoint};
use swarmlet_core::model::NodeId;
use swarmlet_proto::clock;

use super::network::RESOLV_CONF;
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
    // Each task has such a file on the disk of the node's state, which is monitored anyway.
    if mount.destination.as_deref() == Some(RESOLV_CONF) {
        return None;
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resolver_file_of_a_task_is_not_its_data() {
        let source = |source: &str, destination: &str| {
            let mount = MountPoint {
                source: Some(source.to_owned()),
                destination: Some(destination.to_owned()),
                rw: Some(true),
                ..MountPoint::default()
            };
            written(mount).map(|found| found.source)
        };
        assert_eq!(source("/srv/db", "/data").as_deref(), Some("/srv/db"));
        assert_eq!(
            source("/var/lib/swarmlet/t1/resolv.conf", "/etc/resolv.conf"),
            None
        );
    }
}
