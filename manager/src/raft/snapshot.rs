//! Stores the latest snapshot on disk.
//!
//! ```text
//! index of the last entry in it (8, big endian) | sealed (length of meta (4) | meta | state)
//! ```
//!
//! The index is not encrypted: it is part of the authenticated data and must be known before the record can be
//! opened.
//!
//! The file `events` next to it has the events up to the snapshot, because a restart applies only later entries again.
//! Events only help people, so no error of this file stops a manager.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use prost::Message;
use swarmlet_core::disk_space::FOLLOWER_FLOOR_BYTES;
use swarmlet_core::events::Page;
use swarmlet_core::model::Version;
use swarmlet_proto::durable::{self, Unreadable};
use swarmlet_proto::v1;
use tokio::sync::watch;

use super::error::RaftError;
use super::reserve::free_bytes;
use super::seal::{Kind, Sealer};
use super::types::{LogId, SnapshotMeta};

/// Keeps the newest snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    path: PathBuf,
    sealer: Arc<Sealer>,
    /// The last entry in the file. Locked while the file is replaced, because this manager may finish its own
    /// snapshot while a newer one arrives from the leader.
    last: Mutex<Option<LogId>>,
    /// The same value, for code that waits for a snapshot.
    written: watch::Sender<Option<LogId>>,
}

/// A snapshot as read from disk.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) meta: SnapshotMeta,
    /// Encoded state.
    pub(crate) state: Vec<u8>,
}

impl SnapshotStore {
    /// Returns the path of the snapshot in a directory.
    pub(crate) fn path(dir: &Path) -> PathBuf {
        dir.join("snapshot")
    }

    /// Whether the disk is too full for a snapshot. This blocks.
    pub(crate) fn lacks_room(&self) -> bool {
        let free = self.path.parent().map(free_bytes);
        matches!(free, Some(Ok(free)) if free < FOLLOWER_FLOOR_BYTES)
    }

    /// Opens the store and reads the snapshot, if there is one. This blocks.
    ///
    /// # Errors
    ///
    /// [`RaftError::Damaged`] if the snapshot cannot be opened.
    pub(crate) fn open(
        dir: &Path,
        sealer: &Arc<Sealer>,
    ) -> Result<(Self, Option<Stored>), RaftError> {
        let store = Self {
            path: Self::path(dir),
            sealer: Arc::clone(sealer),
            last: Mutex::new(None),
            written: watch::Sender::new(None),
        };
        let stored = store.load()?;
        let last = stored.as_ref().and_then(|stored| stored.meta.last_log_id);
        *store.last.lock().unwrap_or_else(PoisonError::into_inner) = last;
        store.written.send_replace(last);
        Ok((store, stored))
    }

    /// Reads the snapshot. This blocks.
    pub(crate) fn load(&self) -> Result<Option<Stored>, RaftError> {
        let bytes = match fs::read(&self.path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(RaftError::file("read", &self.path, &error)),
        };
        self.decode(&bytes)
            .map(Some)
            .map_err(|reason| RaftError::unreadable(&self.path, reason))
    }

    /// Replaces an older snapshot; a newer one is kept. This blocks until the snapshot is on the disk.
    pub(crate) fn save(&self, meta: &SnapshotMeta, state: &[u8]) -> Result<(), RaftError> {
        let failed = |error: io::Error| RaftError::file("write", &self.path, &error);
        let encoded = rmp_serde::to_vec(meta).map_err(|error| failed(io::Error::other(error)))?;
        let length =
            u32::try_from(encoded.len()).map_err(|error| failed(io::Error::other(error)))?;
        let plain = [&length.to_be_bytes(), encoded.as_slice(), state].concat();
        let index = meta.last_log_id.map_or(0, |id| id.index);
        let sealed = self
            .sealer
            .seal(Kind::Snapshot, index, &plain)
            .map_err(|error| failed(io::Error::other(error)))?;

        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if *last > meta.last_log_id {
            return Ok(());
        }
        #[cfg(test)]
        crate::raft::tests::disk::before_write(&self.dir()).map_err(failed)?;
        durable::replace(&self.path, &[&index.to_be_bytes(), &sealed]).map_err(failed)?;
        #[cfg(test)]
        crate::raft::tests::disk::after_write(&self.dir()).map_err(failed)?;
        *last = meta.last_log_id;
        self.written.send_replace(*last);
        Ok(())
    }

    /// Saves the events up to a snapshot. This blocks.
    pub(crate) fn save_events(&self, events: &Page) {
        let plain = v1::ReadEventsResponse::from(events).encode_to_vec();
        let sealed = self.sealer.seal(Kind::Events, events.cursor.0, &plain);
        let saved = sealed
            .map_err(io::Error::other)
            .and_then(|sealed| durable::replace(&self.events_path(), &[&sealed]));
        if let Err(error) = saved {
            tracing::warn!(%error, "cannot save the events: a restart will lose the older ones");
        }
    }

    /// The events up to a state; `None` if the file is missing, damaged, or of another state. This blocks.
    pub(crate) fn load_events(&self, state: Version) -> Option<Page> {
        let sealed = fs::read(self.events_path()).ok()?;
        let plain = self.sealer.open(Kind::Events, state.0, &sealed).ok()?;
        v1::ReadEventsResponse::decode(&plain[..]).ok()?.into_page()
    }

    fn events_path(&self) -> PathBuf {
        self.path.with_file_name("events")
    }

    /// Watches the last entry in the snapshot on disk.
    pub(crate) fn written(&self) -> watch::Receiver<Option<LogId>> {
        self.written.subscribe()
    }

    /// Identifies the disk in tests.
    #[cfg(test)]
    fn dir(&self) -> PathBuf {
        self.path.parent().map(Path::to_owned).unwrap_or_default()
    }

    fn decode(&self, bytes: &[u8]) -> Result<Stored, Unreadable> {
        let short = || Unreadable::Damaged("it is too short".to_owned());
        let (index, sealed) = bytes.split_first_chunk::<8>().ok_or_else(short)?;
        let index = u64::from_be_bytes(*index);
        let plain = self.sealer.open(Kind::Snapshot, index, sealed)?;
        let (length, rest) = plain.split_first_chunk::<4>().ok_or_else(short)?;
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let (meta, state) = rest.split_at_checked(length).ok_or_else(short)?;
        let meta = rmp_serde::from_slice(meta);
        Ok(Stored {
            meta: meta.map_err(|error| Unreadable::Damaged(error.to_string()))?,
            state: state.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::{CommittedLeaderId, Membership, StoredMembership};

    use super::*;
    use crate::raft::types::Peer;

    #[test]
    fn no_flipped_bit_and_no_cut_is_taken_for_a_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let sealer = Arc::new(Sealer::create(&dir.path().join("key")).unwrap());
        let (store, none) = SnapshotStore::open(dir.path(), &sealer).unwrap();
        assert!(none.is_none());
        let last = LogId::new(CommittedLeaderId::new(2, 1), 300);
        let members = Membership::new(vec![[1].into()], BTreeMap::from([(1, Peer::default())]));
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), members),
            snapshot_id: last.to_string(),
        };
        store.save(&meta, b"everything that was agreed on").unwrap();

        let path = SnapshotStore::path(dir.path());
        let written = fs::read(&path).unwrap();
        let refused = |bytes: &[u8], what: String| {
            fs::write(&path, bytes).unwrap();
            let error = store.load().expect_err(&what);
            assert!(
                matches!(error, RaftError::Damaged { .. }),
                "{what}: {error}"
            );
            let text = error.to_string();
            assert!(text.contains(path.to_str().unwrap()), "{what}: {text}");
            assert!(text.contains("is damaged"), "{what}: {text}");
        };
        for at in 0..written.len() {
            refused(&written[..at], format!("cut off after {at} bytes"));
            for bit in 0..8 {
                let mut damaged = written.clone();
                damaged[at] ^= 1 << bit;
                refused(&damaged, format!("bit {bit} of byte {at}"));
            }
        }
        fs::write(&path, &written).unwrap();
        let stored = store.load().unwrap().unwrap();
        assert_eq!(stored.state, b"everything that was agreed on");
        assert_eq!(stored.meta, meta);
    }
}
