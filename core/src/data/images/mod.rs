//! Images without a registry: where the cluster keeps their blobs, and for how long.
//!
//! A *blob* is a layer, the config of an image, or a directory, named by the digest of its uncompressed content. The log
//! has only names and *holders*. The contents are files on the holders (`agent/src/blobs`), and pass through a manager on
//! every way (`manager/src/images`), so a node answers only managers.
//!
//! ```text
//! push     client ─ offer ─▶ leader: what is missing, does it fit, lease
//!          client ══ blob ══▶ manager ══▶ all holders; one that falls behind gets a copy from another afterwards
//!          client ─ name ──▶ leader: every blob has a holder
//! deploy   leader: name ─▶ NAME@ID and the digests, in the specification (`names.rs`)
//! run      node ─ fetch ─▶ manager: has it a task that needs this? ─▶ holder ══▶ manager ══▶ node
//! keep     leader: lists each node's files, corrects the holders, adds copies (`copies.rs`), removes (`cleanup.rs`)
//! ```
//!
//! # Invariants
//!
//! - A node becomes a holder only after it has verified the digest and written the file to its disk.
//! - An image gets its name only when all its blobs have a holder, or return from a backup.
//! - A blob stays while an image, a [kept specification](crate::state::State::kept_specs) or a lease has it. `apply` checks
//!   this again before it forgets one.
//! - A holder is dropped only if its file is gone, if it has left, or if [`COPIES`] better holders have the blob.
//! - A node removes a file only when the leader names it, and never one that it has just used.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a transfer is interrupted | the receiver keeps the complete chunks; the next attempt continues, from any sender |
//! | the client vanishes during a push | no name changes; what has arrived stays for a day |
//! | a manager stops between a copy and its record | the next listing records the file, or removes it |
//! | the leader changes | it remembers nothing: the state and the next listings tell what to do |
//! | a holder is down, drained or terminating | other nodes get copies; the lifecycle hook waits for them |
//! | a holder leaves | its last copies move first; without `--force`, it stays if they cannot |
//! | a file is damaged or deleted | the first reader or the daily pass removes it; the next listing drops the holder |
//! | a disk is short of space | a push is refused first; a copy goes to the next node |
//! | all copies are lost | `doctor` names the image, unless it is only history; running tasks continue; a push of the same image repairs it |
//! | the state returns to a backup | files that it needs are recorded again, or [fetched](backups); all others are removed |

pub mod backups;
mod cleanup;
mod copies;
mod names;
mod problems;
#[cfg(test)]
mod tests;

pub(crate) use cleanup::BASE_REPOSITORY;
pub use cleanup::{LEASE, NodeFile, Removal, corrections, is_in_use, leftovers, prune, tidy};
pub use copies::{
    COPIES, RESERVE_BYTES, candidates, has_room, is_awaited, lacking, may_fetch, only_on, sources,
    targets,
};
pub use names::{
    ImageError, check_content, find, foreign_builds, pin, plain_name, remove, services_with,
};
pub(crate) use problems::{ProblemOwner, problems_by_owner};
pub use problems::{copies_of, problems, wanted_copies};
