//! The named volumes that the engine of a node really has. `core/src/data/volumes/mod.rs` describes how they are used.

use std::collections::BTreeSet;

use super::id::NodeId;
use super::mount::VolumeDriver;
use super::text::cut;
use super::time::{Timestamp, Version};

/// A named volume of an engine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReportedVolume {
    /// Its name in the engine.
    pub name: String,
    /// Distinguishes it from every other volume that had or will have this name, on any node. Empty if the node cannot
    /// tell, and for volumes with a driver or with options, whose data outlives them.
    pub identity: String,
    /// The [fingerprint](VolumeDriver::fingerprint) of its driver. The options themselves may contain a password.
    pub driver: u64,
    /// Whether its driver reaches the same data from every node.
    pub is_shared: bool,
    /// What the cluster last told the node about this name; `None` if it has told nothing.
    pub stamp: Option<VolumeStamp>,
    /// Present if it has the [slot data](crate::slot_data) of a task that has ended.
    pub left: Option<super::LeftCopy>,
}

/// Names the copy that tasks use. Nodes store it next to each copy, where it outlives the state of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeStamp {
    /// When that copy's node got the volume.
    pub since: Timestamp,
    /// The identity of that copy.
    pub identity: String,
    /// Its host. The identifier of a node changes when the host joins again.
    pub hostname: String,
    /// The [data](super::Volume::data) of that copy; `None` before version 0.4.
    pub data: Option<Timestamp>,
}

impl ReportedVolume {
    /// The maximum length of a name and of an identity in bytes. A name is also the name of a directory.
    pub const MAX_TEXT_BYTES: usize = 255;

    /// Whether its stamp says that tasks use this very copy.
    pub(crate) fn is_stamped_as_used(&self) -> bool {
        self.stamp.as_ref().is_some_and(|it| self.is(&it.identity))
    }

    /// Whether its identity is a label of swarmlet's. That of any other volume is `INODE-BIRTH`, or empty.
    pub(crate) fn is_created_by_swarmlet(&self) -> bool {
        !self.identity.is_empty() && !self.identity.contains('-')
    }

    /// Whether this is the volume for which `identity` was recorded. If none could be recorded, the name must do.
    #[must_use]
    pub fn is(&self, identity: &str) -> bool {
        identity.is_empty() || identity == self.identity
    }
}

/// What the cluster knows about the volumes of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeVolumes {
    /// The node.
    pub node: NodeId,
    /// The cluster's incarnation at the last report. After a restore, the list is as old as the backup.
    pub incarnation: u64,
    /// The volumes, sorted by name.
    pub volumes: Vec<ReportedVolume>,
    /// Whether the engine has more volumes than these.
    pub is_partial: bool,
    /// The names of the volumes that a user gave up, sorted. No task gets them unless a user chooses them again.
    pub given_up: Vec<String>,
    /// The volumes that a user wants removed, sorted by name.
    pub removals: Vec<VolumeRemoval>,
}

impl NodeVolumes {
    /// The maximum number of volumes per node. A full list then takes about 100 kB of the state.
    pub const MAX: usize = 1000;

    /// Finds a volume by name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&ReportedVolume> {
        let found = self
            .volumes
            .binary_search_by(|it| it.name.as_str().cmp(name));
        found.ok().map(|index| &self.volumes[index])
    }

    /// Whether a user gave the volume of this name up.
    #[must_use]
    pub fn is_given_up(&self, name: &str) -> bool {
        self.given_up.iter().any(|it| it == name)
    }

    /// The removals that the node has yet to try.
    pub fn pending_removals(&self) -> impl Iterator<Item = &VolumeRemoval> {
        self.removals.iter().filter(|it| it.error.is_empty())
    }
}

/// A user's request to remove a volume from an engine. It ends when the node no longer reports the volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeRemoval {
    /// The volume's name.
    pub name: String,
    /// Its identity. A later volume of the same name stays.
    pub identity: String,
    /// The index of the request, which distinguishes it from an earlier one that failed.
    pub requested: Version,
    /// Why the engine refused; empty until then.
    pub error: String,
}

/// How the volumes of a node differ from those in the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReport {
    /// The node.
    pub node: NodeId,
    /// New and changed volumes.
    pub present: Vec<ReportedVolume>,
    /// The names of volumes that no longer exist.
    pub gone: Vec<String>,
    /// Whether the engine has more volumes than the node reports.
    pub is_partial: bool,
    /// Removals that failed, each with its error.
    pub refused: Vec<VolumeRemoval>,
}

/// All that a node says about its volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeList {
    /// The volumes, at most [`NodeVolumes::MAX`].
    pub volumes: Vec<ReportedVolume>,
    /// Whether the engine has more volumes than these.
    pub is_partial: bool,
    /// Removals that failed, each with its error.
    pub refused: Vec<VolumeRemoval>,
}

impl VolumeList {
    /// Leaves out what the state has no room for, starting at the end.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let before = self.volumes.len();
        let mut names = BTreeSet::new();
        self.volumes.retain(|it| {
            it.name.len().max(it.identity.len()) <= ReportedVolume::MAX_TEXT_BYTES
                && names.insert(it.name.clone())
        });
        self.volumes.truncate(NodeVolumes::MAX);
        for volume in &mut self.volumes {
            let length = |it: &VolumeStamp| it.identity.len().max(it.hostname.len());
            volume
                .stamp
                .take_if(|it| length(it) > ReportedVolume::MAX_TEXT_BYTES);
            if let Some(left) = &mut volume.left {
                left.stack = cut(
                    std::mem::take(&mut left.stack),
                    ReportedVolume::MAX_TEXT_BYTES,
                );
            }
        }
        self.is_partial |= self.volumes.len() < before;
        self.refused.truncate(NodeVolumes::MAX);
        for removal in &mut self.refused {
            removal.identity.clear();
            removal.error = cut(
                std::mem::take(&mut removal.error),
                ReportedVolume::MAX_TEXT_BYTES,
            );
        }
        self
    }
}

/// The volume of a name on one node, as a user saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeCopy {
    /// The volume's name.
    pub name: String,
    /// The node.
    pub node: NodeId,
    /// The identity that the node reported.
    pub identity: String,
}

/// File systems that every node reaches over the network.
const NETWORK_TYPES: [&str; 6] = ["ceph", "cifs", "glusterfs", "nfs", "nfs4", "smb3"];

impl VolumeDriver {
    /// Whether the data is a directory of the engine, which is lost with the volume.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.is_built_in() && self.options.is_empty()
    }

    /// Whether it reaches the same data from every node. The engine's own driver can also mount a directory or a disk
    /// of the host (`type=none`, `o=bind`), so only its network file systems count.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        let option = |name: &str| self.options.get(name).map_or("", String::as_str);
        let device = option("device");
        !self.is_built_in()
            || NETWORK_TYPES.contains(&option("type"))
            || device.starts_with("//")
            || device.contains(":/")
    }

    /// A hash (FNV-1a) of the name and the options; zero for a [plain](Self::is_plain) volume. Nodes report it, so it
    /// must never change.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        if self.is_plain() {
            return 0;
        }
        // Engines add the default tag to the name of a plugin.
        let name = match self.is_built_in() {
            true => "",
            false => self.name.trim_end_matches(":latest"),
        };
        let options = self.options.iter();
        let texts = options.flat_map(|(name, value)| [name.as_str(), value.as_str()]);
        let bytes = texts.chain([name]).flat_map(|text| text.bytes().chain([0]));
        bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        })
    }

    pub(crate) fn is_built_in(&self) -> bool {
        matches!(self.name.as_str(), "" | "local")
    }
}
