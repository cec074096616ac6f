//! The named volumes of a runtime.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use swarmlet_core::model::{ReportedVolume, VolumeStamp};
use swarmlet_proto::{durable, v1};
use swarmlet_removal::MountPoints;

use super::RuntimeError;

/// The file with a volume's stamp. It is next to the data, so containers do not see it, and the engine removes both.
const STAMP: &str = "swarmlet-stamp";

/// A named volume of the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostVolume {
    /// Its name, identity and driver, as the node reports them.
    pub reported: ReportedVolume,
    /// The directory with its data. Its contents, or the directory as a whole, may be replaced: the identity stays.
    /// `None` if the volume has a driver or options, or if the daemon cannot see the directory.
    pub directory: Option<PathBuf>,
    /// Where the engine has its files while a container uses it.
    pub mount_point: PathBuf,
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

/// The stamp of the volume with this directory. A damaged one counts as missing, so the cluster replaces it.
pub(super) fn read_stamp(data: &Path) -> Option<VolumeStamp> {
    let file = std::fs::read(data.with_file_name(STAMP)).ok()?;
    let stamp = v1::VolumeStamp::decode(durable::verify(&file).ok()?).ok()?;
    stamp.try_into().ok()
}

pub(crate) fn write_stamp(data: &Path, stamp: &VolumeStamp) -> io::Result<()> {
    let content = v1::VolumeStamp::from(stamp).encode_to_vec();
    durable::replace_with_digest(&data.with_file_name(STAMP), &content)
}

/// The answer of a runtime without volumes.
/// The mount points inside the directory of a volume, quoted for messages.
pub(crate) fn inner_mounts(data: &Path) -> io::Result<Vec<String>> {
    let (points, data) = (MountPoints::read()?, data.canonicalize()?);
    Ok(points
        .below(&data)
        .map(|point| format!("{point:?}"))
        .collect())
}

/// Refuses a volume whose removal would make the engine delete the files of another disk or directory.
pub(super) fn check_own_files(data: &Path) -> io::Result<()> {
    let home = data.parent().unwrap_or(data);
    if let Some(link) = [home, data].into_iter().find(|path| path.is_symlink()) {
        return Err(io::Error::other(format!(
            "{link:?} is a link to {:?}, and swarmlet deletes nothing there: on that node, remove the link, and try again",
            link.read_link()?
        )));
    }
    let (points, home) = (MountPoints::read()?, home.canonicalize()?);
    let own = points.containing(&home).filter(|point| *point == home);
    points.below(&home).last().or(own).map_or(Ok(()), |point| {
        Err(io::Error::other(format!(
            "{point:?} is a mount point, and swarmlet deletes nothing there: on that node, unmount it, and try again"
        )))
    })
}

pub(super) fn unsupported<T>() -> Result<T, RuntimeError> {
    Err(RuntimeError::Rejected(
        "this node has no container engine, and therefore no volumes".to_owned(),
    ))
}
