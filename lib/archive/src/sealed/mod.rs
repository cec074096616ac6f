//! The file format of backups: a [`Header`] and any content, compressed, checksummed and encrypted as a stream.
//!
//! ```text
//! age, for one X25519 key
//! └─ zstd: skippable frame   "swarmlet", the format's version (4 bytes), the header as JSON
//!          frame             the content, with a checksum
//!          skippable frame   padding
//! ```
//!
//! zstd ignores skippable frames, so `age -d -i KEY FILE | zstd -d` prints exactly the content.
//!
//! age authenticates each chunk of 64 KiB before it releases it, so a [`Reader`] never returns altered bytes. That a
//! backup is complete is known only at its end: **read to the end before anything is replaced.**
//!
//! | input | error |
//! |---|---|
//! | another kind of file | [`Error::NotABackup`] |
//! | another key, or damage to the key's entry in the first 100 bytes | [`Error::WrongKey`] |
//! | a later version of the format | [`Error::Newer`] |
//! | the end is missing, also after a [`Writer`] was dropped without `finish` | [`Error::Truncated`] |
//! | changed bytes | [`Error::Altered`] |
//!
//! For age, a cut within the last chunk looks like a changed byte. The padding tells them apart: it gives each complete
//! backup a length with a known remainder. This only selects the message, since both are refused.

mod blob;
mod key;
mod pipeline;
mod read;
mod replace;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;
use std::time::SystemTime;
use std::{fmt, io};

use serde::{Deserialize, Serialize};

pub use blob::write_blob;
pub use key::{InvalidKey, Key};
pub use read::Reader;
pub use replace::{Subject, check_replaceable};
pub use write::{Summary, Writer};

/// The version of backups that are complete in themselves. New fields of the header do not need a new version.
pub const FORMAT: u32 = 1;

/// The version of differences and listings. An older program must not take a difference for
/// a whole volume.
pub const DIFFERENCE_FORMAT: u32 = 2;

/// The version of the objects of continuous backups, and the latest that is read.
pub const WAL_FORMAT: u32 = 3;

/// Starts a frame that zstd skips. Its length follows.
const SKIPPABLE: [u8; 4] = 0x184D_2A50_u32.to_le_bytes();
const MAGIC: &[u8; 8] = b"swarmlet";
/// Far more than any labels need, and little memory.
const MAX_HEADER_BYTES: usize = 1 << 20;
/// The length of the plaintext, divided by this, leaves [`REMAINDER`]. It divides the size of age's chunks.
const PADDING_UNIT: u64 = 1024;
const REMAINDER: u64 = 1;

/// What a backup contains. It is encrypted like the content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// How the content is to be read.
    pub kind: Kind,
    /// The ID of the cluster that wrote the backup.
    pub cluster: String,
    /// The name of the volume; empty for a cluster.
    pub name: String,
    /// When the backup began.
    pub time: SystemTime,
    /// Further facts that the writer wants a restore to know.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

/// The kinds of content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The state of a cluster.
    Cluster,
    /// The files of a volume, as a tar stream.
    Volume,
    /// The output of a user's command, such as `pg_dump`.
    Dump,
    /// A blob of a stored image, or the list of these images.
    Images,
    /// The changes to a volume since a full backup, as a tar stream with deletions.
    Difference,
    /// What a full backup has seen of each file.
    Listing,
    /// A base, a piece of WAL or a history file of a continuous backup.
    Wal,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster => "cluster",
            Self::Volume | Self::Difference => "volume",
            Self::Listing => "listing",
            Self::Dump => "dump",
            Self::Wal => "continuous",
            Self::Images => "image",
        })
    }
}

/// Why a backup cannot be read. Through `Read` it arrives inside an `io::Error` with the same text, from which
/// `Error::from` recovers it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file has another format.
    #[error("this is not a swarmlet backup: check the name of the file")]
    NotABackup,
    /// The backup was encrypted for another key.
    #[error(
        "the backup key does not decrypt this backup: use the newest backup key of the cluster that wrote it"
    )]
    WrongKey,
    /// The backup has this version of the format.
    #[error(
        "the backup has format {0}, but this version of swarmlet reads only formats up to {WAL_FORMAT}: upgrade swarmlet"
    )]
    Newer(u32),
    /// The end is missing.
    #[error("the backup is truncated: copy it again, or use another backup")]
    Truncated,
    /// Authentication or a checksum failed.
    #[error("the backup is damaged or was altered: copy it again, or use another backup")]
    Altered,
    /// The underlying stream failed.
    #[error(transparent)]
    Io(io::Error),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}
