//! Decides whether a new backup may replace a file. The file may be the backup key, or the only backup of something else.

use std::io::{self, Read};

use super::{Error, Key, Kind, Reader};

/// What a backup is of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The state of the cluster.
    Cluster,
    /// The list of the cluster's stored images.
    Images,
    /// The files or a dump of the volume with this name.
    Volume(String),
}

/// Succeeds if `present` is empty, or an earlier backup of the same subject. Only the cluster that wrote a backup has its key.
///
/// # Errors
/// What it is instead, with the advice; or the failure of the stream.
pub fn check_replaceable(
    mut present: impl Read + Send,
    key: &Key,
    subject: &Subject,
) -> io::Result<()> {
    let mut first = Vec::new();
    if present.by_ref().take(1).read_to_end(&mut first)? == 0 {
        return Ok(());
    }
    let what = match Reader::open(first.chain(present), key) {
        Ok(reader) => match (reader.header().kind, &reader.header().name, subject) {
            (Kind::Cluster, _, Subject::Cluster) | (Kind::Images, _, Subject::Images) => {
                return Ok(());
            }
            (Kind::Volume | Kind::Dump, name, Subject::Volume(own)) if name == own => return Ok(()),
            (Kind::Volume | Kind::Dump, name, _) => format!("is a backup of volume {name}"),
            (Kind::Cluster, ..) => "is a backup of the cluster".to_owned(),
            _ => "is a part of another backup".to_owned(),
        },
        Err(Error::NotABackup) => "is not a swarmlet backup".to_owned(),
        Err(Error::WrongKey) => "is not encrypted with this cluster's backup key".to_owned(),
        Err(Error::Newer(_)) => "is a backup of a later version".to_owned(),
        Err(Error::Truncated | Error::Altered) => "is damaged".to_owned(),
        Err(Error::Io(error)) => return Err(error),
    };
    Err(io::Error::other(format!(
        "it already exists and {what}: choose another name, or move it away"
    )))
}
