//! What managers tell each other about their disks.
//!
//! Each answer carries the free space of its sender, and each append of a stuck leader carries the managers that are full.
//! Both are metadata, because a refusal has no message. Version 0.3 sends neither, and ignores both.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_core::model::ErrorKind;
use swarmlet_proto::error_kind;
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::MetadataMap;

const FREE_KEY: &str = "x-swarmlet-free-bytes";
const FULL_KEY: &str = "x-swarmlet-full-managers";

/// How long a refusal without a number counts. It is repeated several times a second while the disk is full.
const REFUSAL_LASTS: Duration = Duration::from_secs(2);

/// The disks of the other managers, as far as this one has heard of them.
#[derive(Debug, Default)]
pub(crate) struct PeerDisks(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The free bytes of each manager, and the time of that report.
    free: BTreeMap<u64, (u64, Instant)>,
    /// The managers that keep the leader from writing. A leader sets them itself, and a follower hears them.
    full: Vec<u64>,
}

/// Adds this manager's free space to an answer or to a refusal.
pub(super) fn add_free(metadata: &mut MetadataMap, free_bytes: Option<u64>) {
    if let Some(free_bytes) = free_bytes {
        metadata.insert(FREE_KEY, free_bytes.into());
    }
}

/// Whether a manager has refused entries because its disk is full.
pub(super) fn is_refusal(status: &Status) -> bool {
    error_kind::of(status) == Some(ErrorKind::DiskFull)
}

impl PeerDisks {
    pub(super) fn free_bytes(&self, raft_id: u64) -> Option<u64> {
        self.lock().free.get(&raft_id).map(|(free, _)| *free)
    }

    pub(super) fn hear_answer(&self, raft_id: u64, metadata: &MetadataMap) {
        let free = &mut self.lock().free;
        match numbers(metadata, FREE_KEY).next() {
            Some(bytes) => {
                free.insert(raft_id, (bytes, Instant::now()));
            }
            // A full manager of version 0.3 still answers heartbeats.
            None => free.retain(|id, (_, at)| *id != raft_id || at.elapsed() < REFUSAL_LASTS),
        }
    }

    pub(super) fn hear_refusal(&self, raft_id: u64, refusal: &Status) {
        let bytes = numbers(refusal.metadata(), FREE_KEY).next().unwrap_or(0);
        self.lock().free.insert(raft_id, (bytes, Instant::now()));
    }

    pub(super) fn full(&self) -> Vec<u64> {
        self.lock().full.clone()
    }

    /// Returns whether this is a change.
    pub(super) fn set_full(&self, full: &[u64]) -> bool {
        std::mem::replace(&mut self.lock().full, full.to_vec()) != full
    }

    /// Adds the full managers to an append.
    pub(super) fn add_full(&self, metadata: &mut MetadataMap) {
        for raft_id in self.full() {
            metadata.append(FULL_KEY, raft_id.into());
        }
    }

    pub(super) fn hear_full(&self, metadata: &MetadataMap) {
        self.lock().full = numbers(metadata, FULL_KEY).collect();
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn numbers<'a>(metadata: &'a MetadataMap, key: &'static str) -> impl Iterator<Item = u64> + 'a {
    let values = metadata.get_all(key).into_iter();
    values.filter_map(|value| value.to_str().ok()?.parse().ok())
}
