//! A directory as a tar stream in the POSIX format (pax), and back.
//!
//! Numeric owners, modes, modification times in nanoseconds, symbolic and hard links, FIFOs, devices, holes and extended
//! attributes survive, and with those ACLs and capabilities. Sockets and SELinux labels are left out: they belong to a
//! process and to a host. The top directory is the entry `./`, so its owner and mode survive, too.
//!
//! A copy with a short interruption takes two passes:
//!
//! ```text
//! first = pack(from, Source::Live, None, stream)                    unpack(stream, to)
//!         the writer stops
//!         pack(from, Source::Stopped, Some(&first.listing), stream) unpack(stream, to)
//! ```
//!
//! [`Merged`] joins two such streams. [`LivePass`] makes a copy without a stop, and [`Selector`] restores a single path.
//!
//! Both sides reach each file by one name in an open directory, and never follow a link.
//!
//! | event | result |
//! |---|---|
//! | a live file vanishes, shrinks or grows | the stream stays valid, and the next pass corrects the file |
//! | a live file or directory is swapped for a link or a device | that is packed as such, and never opened |
//! | a file is written within the granularity of its times, or through `mmap` | the next pass sends it: see [`Listing`] |
//! | a file of a stopped source changes while it is read | [`Error::Changed`] |
//! | an entry has an absolute name, `..`, or a link among its parents | [`Error::Outside`] |
//! | the stream ends early, also between two entries | [`Error::Truncated`] |
//! | the target cannot store an owner, a device or an attribute | [`Error::File`]: nothing is dropped silently |
//!
//! After an error of [`unpack`], the directory is incomplete. Unpack into a new directory, and use it only on success.

mod attributes;
mod databases;
mod decode;
mod encode;
mod entry;
mod file_data;
mod holes;
mod listing;
mod listing_file;
mod live;
mod merge;
mod moved;
mod pack;
mod put_back;
mod select;
mod target;
#[cfg(test)]
mod tests;
mod unpack;

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

pub use attributes::copy_rights;
pub use listing::Listing;
pub use live::{LivePass, LiveReport, SomePaths};
pub use merge::Merged;
pub use moved::FileSet;
pub use pack::pack;
pub use put_back::{Existing, is_occupied};
pub use select::{PathError, Selection, Selector};
pub use unpack::{unpack, unpack_counted};

/// Begins the names in the top directory that [`pack`] leaves out. A restore keeps its data there until it ends.
pub const STAGING_PREFIX: &str = ".swarmlet-staging-";

/// Each level of a tree needs a descriptor and some stack. A path of 4096 bytes with usual names has fewer levels.
const MAX_DEPTH: usize = 512;

/// Large enough that system calls cost little, and small enough for the processor's cache.
const BUFFER_BYTES: usize = 256 << 10;

/// Whether a process may write to the directory while it is packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Files may change or vanish. The copy is consistent only after a further pass.
    Live,
    /// A change is an error.
    Stopped,
}

/// The result of [`pack`].
#[derive(Debug)]
pub struct Packed {
    /// What the receiver has after it has unpacked the stream.
    pub listing: Listing,
    /// What the stream contains.
    pub totals: Totals,
}

/// Counts the content of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Entries other than directories.
    pub files: u64,
    /// The data of these files, without holes.
    pub bytes: u64,
    /// Deleted names. A directory counts once.
    pub deleted: u64,
}

/// Why a directory cannot be packed or unpacked. The text is complete: no variant has a further source.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A system call failed.
    #[error("cannot {action} {path:?}: {cause}")]
    File {
        /// A verb, such as "set the owner of".
        action: &'static str,
        /// The file; relative to the top directory, unless it is that directory.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// A file of a [`Source::Stopped`] changed.
    #[error("{0:?} changed while it was copied: stop the process that writes to it")]
    Changed(PathBuf),
    /// An entry would be written outside the directory.
    #[error(
        "the archive is rejected: its entry {0:?} is absolute, contains \"..\" or leads through a link"
    )]
    Outside(PathBuf),
    /// The stream has no end marker.
    #[error("the tar archive is truncated")]
    Truncated,
    /// The stream is no tar archive, or uses an unsupported extension.
    #[error("the tar archive cannot be read: {0}")]
    Invalid(String),
    /// The stream failed. If it is a backup, `sealed::Error::from` recovers the reason.
    #[error(transparent)]
    Stream(io::Error),
}

/// Makes an [`Error::File`] of the error of a system call.
fn failed<'a, E: Into<io::Error>>(
    action: &'static str,
    path: &'a [u8],
) -> impl Fn(E) -> Error + 'a {
    move |cause| Error::File {
        action,
        path: shown(path),
        cause: cause.into(),
    }
}

fn shown(path: &[u8]) -> PathBuf {
    OsStr::from_bytes(if path.is_empty() { b"." } else { path }).into()
}
