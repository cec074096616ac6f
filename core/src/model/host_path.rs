//! A path of a host in which a single writer keeps its files. `data/host_paths/mod.rs` has the design.

use std::net::IpAddr;
use std::path::Path;

use serde::Serialize;

use super::{ContainerSpec, Mount, MountKind, NodeId, Task, Version};

/// Each host has its own logs, and no program reads them back as its data.
const LOGS: &str = "/var/log";

/// The record that a service has changed files on the local disk of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HostPath {
    /// The name of the service. The record outlasts it.
    #[serde(skip)]
    pub service: String,
    /// The source of the mount, without placeholders.
    pub path: String,
    /// The node that has the files.
    #[serde(rename = "NodeID")]
    pub node: NodeId,
    /// The host name of that node.
    pub hostname: String,
    /// The address of that node. With the host name, it identifies a host that joins again.
    #[serde(skip)]
    pub address: IpAddr,
    /// The first version of the service for which a user has given these files up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<Version>,
}

/// A path of the host in the specification of a task.
pub(crate) struct MountedPath<'a> {
    /// The source, without placeholders.
    pub(crate) path: String,
    pub(crate) mount: &'a Mount,
    container: &'a ContainerSpec,
}

impl HostPath {
    /// Whether a mount of this source shows some of the files.
    pub(crate) fn overlaps(&self, source: &str) -> bool {
        let (own, source) = (Path::new(&self.path), Path::new(source));
        own.starts_with(source) || source.starts_with(own)
    }
}

impl Task {
    /// The paths of its host in which it may keep data. Standard paths are left out, as are those that differ for each
    /// node or task.
    pub(crate) fn mounted_paths(&self) -> impl Iterator<Item = MountedPath<'_>> {
        self.spec.containers.iter().flat_map(move |container| {
            let mounts = container.mounts.iter().filter(|mount| {
                mount.kind == MountKind::Bind
                    && mount.may_be_shared()
                    && !Path::new(&mount.source).starts_with(LOGS)
            });
            mounts.map(move |mount| MountedPath {
                path: self.expand(&mount.source),
                mount,
                container,
            })
        })
    }

    /// Whether its node has seen it change files there, on a local disk.
    pub(crate) fn has_changed(&self, mounted: &MountedPath<'_>) -> bool {
        self.volume_files(mounted.container).is_some_and(|files| {
            let target = self.expand(&mounted.mount.target);
            let mut changed = files.changed.iter();
            changed.any(|path| Path::new(path) == Path::new(&target))
        })
    }
}
