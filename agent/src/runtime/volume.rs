//! The named volumes of a runtime.

use std::collections::BTreeMap;
use std::path::PathBuf;

use swarmlet_core::model::ReportedVolume;

use super::RuntimeError;

/// A named volume of the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostVolume {
    /// Its name, identity and driver, as the node reports them.
    pub reported: ReportedVolume,
    /// The directory with its data. Its contents, or the directory as a whole, may be replaced: the identity stays.
    /// `None` if the volume has a driver or options, or if the daemon cannot see the directory.
    pub directory: Option<PathBuf>,
    /// Its labels, without the one that contains the identity.
    pub labels: BTreeMap<String, String>,
}

/// The named volumes of the engine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HostVolumes {
    /// The volumes, sorted by name.
    pub volumes: Vec<HostVolume>,
    /// Whether a driver has failed to list its volumes.
    pub is_partial: bool,
}

/// A named volume or a path of the host to which a task writes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WrittenMount {
    /// The name of the volume, or the path.
    pub source: String,
    /// Where the host has it.
    pub path: PathBuf,
}

/// The answer of a runtime without volumes.
pub(super) fn unsupported<T>() -> Result<T, RuntimeError> {
    Err(RuntimeError::Rejected(
        "this node has no container engine, and therefore no volumes".to_owned(),
    ))
}
