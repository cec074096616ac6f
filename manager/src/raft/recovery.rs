//! Disaster recovery: rewrites a manager's files so that it continues without the others.
//!
//! The manager's whole knowledge becomes one snapshot. In this snapshot the manager is the only voter, and its index
//! is one that no manager has reached. The only change on disk is one rename, which replaces the last snapshot.
//! Before the rename, the files are those of a manager that waits for the others. After it, they look like those of a
//! manager that received a snapshot and crashed before it purged its log. The next start handles this as after any
//! such crash, and also elects this manager.
//!
//! All log entries count, including those not known to be committed. A leader may have acknowledged them without
//! having time to say so, and a newly elected leader would keep them as well.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

use openraft::{EntryPayload, Membership};
use swarmlet_core::recovery::{self, Survivor};
use swarmlet_core::state::State;

use super::error::RaftError;
use super::log::LogStore;
use super::machine;
use super::storage::{self, Files};
use super::types::{LogId, Peer, SnapshotMeta, StoredMembership};

/// Rewrites the files of manager `raft_id` in `dir`. The manager must not be running. Returns the state with which it
/// will start as the only voter. This blocks until everything is on the disk.
///
/// # Errors
///
/// [`RaftError`]. Nothing has changed then.
pub fn go_on_alone(dir: &Path, raft_id: u64, survivor: &Survivor) -> Result<State, RaftError> {
    let files = storage::reopen(dir, raft_id)?;
    let (state, last) = everything(dir, &files)?;
    let state = recovery::go_on_alone(&state, survivor)?;
    save_alone(&files, last, raft_id, survivor.address, &state)?;
    Ok(state)
}

/// Gives a new manager in `dir` a restored state, with which it will start as the only voter. The manager must have
/// elected itself once, and must not be running. This blocks until everything is on the disk.
///
/// # Errors
///
/// [`RaftError`]. Nothing has changed then.
pub(crate) fn start_from(
    dir: &Path,
    raft_id: u64,
    address: SocketAddr,
    state: &State,
) -> Result<(), RaftError> {
    let files = storage::reopen(dir, raft_id)?;
    let (_, last) = everything(dir, &files)?;
    save_alone(&files, last, raft_id, address, state)
}

fn save_alone(
    files: &Files,
    last: LogId,
    raft_id: u64,
    address: SocketAddr,
    state: &State,
) -> Result<(), RaftError> {
    // The snapshot carries the leader of the last entry, so that the vote on disk is of the same or a later term.
    let last = LogId::new(last.leader_id, state.version().0);
    let voters = BTreeSet::from([raft_id]);
    let peers = BTreeMap::from([(raft_id, Peer { address })]);
    let membership = Membership::new(vec![voters], peers);
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), membership),
        snapshot_id: last.to_string(),
    };
    let bytes = swarmlet_proto::encode_snapshot(state);
    files.snapshots.save(&meta, &bytes)
}

/// Returns the state after all entries, and the last entry.
fn everything(dir: &Path, files: &Files) -> Result<(State, LogId), RaftError> {
    let stored = files.stored.as_ref();
    let mut state = match stored {
        Some(stored) => machine::decode(&stored.state).map_err(RaftError::Failed)?,
        None => State::default(),
    };
    let in_snapshot = stored.and_then(|stored| stored.meta.last_log_id);
    for entry in files.store.entries_after(dir, in_snapshot)? {
        if let EntryPayload::Normal(payload) = &entry.payload {
            machine::apply_payload(&mut state, entry.log_id, payload).map_err(RaftError::Failed)?;
        }
    }
    let last = in_snapshot.max(files.store.last()).ok_or_else(|| {
        RaftError::damaged(
            &LogStore::path(dir),
            "it contains neither a snapshot nor log entries",
        )
    })?;
    Ok((state, last))
}

#[cfg(test)]
mod tests;
