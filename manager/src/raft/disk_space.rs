//! Refuses writes before the disk is full.
//!
//! A failed write stops the replica, so full disks would stop one leader after the other. Proposals are refused while
//! there is still room for writes in progress, for the next snapshot and for an administrator to clean up. They are
//! accepted again as soon as there is enough room. A follower with a full disk stores no entries but keeps following
//! its leader. The other managers can commit the entries, and send them again later. [`super::full_disks`] has what a
//! leader does.
//!
//! Free space is checked before each write, because another program may fill a disk within milliseconds. The periodic
//! checks serve a manager that receives no writes.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use swarmlet_core::disk_space::{FOLLOWER_FLOOR_BYTES, LEADER_FLOOR_BYTES};
use swarmlet_proto::beat;
use tokio_util::sync::CancellationToken;

use super::error::ProposeError;
use super::log::headroom;
use super::reserve::{self, free_bytes};

/// Interval of the periodic checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for reading the free space. A slower disk hangs, and the writes themselves will detect that.
const PATIENCE: Duration = Duration::from_millis(200);

/// Free space on the disk of the log.
#[derive(Debug)]
pub(crate) struct FreeSpace {
    dir: PathBuf,
    free: AtomicU64,
}

impl FreeSpace {
    /// Starts checking the disk of `dir`, until `stop` is cancelled.
    pub(crate) fn watch(dir: PathBuf, stop: CancellationToken) -> Arc<Self> {
        let space = Arc::new(Self {
            dir,
            free: AtomicU64::new(u64::MAX),
        });
        tokio::spawn(regular_looks(Arc::clone(&space), stop));
        space
    }

    /// Refuses a proposal while there is too little space.
    pub(crate) async fn for_proposal(&self) -> Result<(), ProposeError> {
        self.look().await;
        self.check(LEADER_FLOOR_BYTES)
    }

    /// Refuses entries from a leader while there is too little space.
    pub(crate) async fn for_replication(&self) -> Result<(), ProposeError> {
        self.look().await;
        self.check(FOLLOWER_FLOOR_BYTES)
    }

    /// Whether the log can store a removal without free space.
    pub(crate) async fn has_headroom(&self) -> bool {
        let dir = self.dir.clone();
        let found = super::blocking::run(move || headroom::is_left(&dir)).await;
        matches!(found, Ok(Ok(true)))
    }

    /// The result of the last check; `None` before the first one.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        Some(self.free.load(Ordering::Relaxed)).filter(|free| *free != u64::MAX)
    }

    fn check(&self, floor: u64) -> Result<(), ProposeError> {
        let free = self.free.load(Ordering::Relaxed);
        if free >= floor {
            return Ok(());
        }
        Err(ProposeError::NoSpace {
            free_mib: free >> 20,
            floor_mib: floor >> 20,
        })
    }

    async fn look(&self) {
        #[cfg(test)]
        if let Some(free) = super::tests::disk::free_bytes(&self.dir) {
            return self.note(free);
        }
        let dir = self.dir.clone();
        // A disk that hangs must not block anything else.
        let found = super::blocking::run(move || free_bytes(&dir));
        match tokio::time::timeout(PATIENCE, found).await {
            Ok(Ok(Ok(free))) => self.note(free),
            Ok(Ok(Err(error))) => tracing::warn!(%error, "cannot read the free disk space"),
            Ok(Err(error)) => tracing::debug!(%error, "the free disk space was not checked"),
            Err(_) => tracing::warn!("reading the free disk space timed out"),
        }
    }

    async fn keep_reserve(&self) {
        let (dir, free) = (self.dir.clone(), self.free.load(Ordering::Relaxed));
        if free == u64::MAX {
            return;
        }
        let held = tokio::task::spawn_blocking(move || {
            let held = reserve::hold(&dir, free, LEADER_FLOOR_BYTES);
            held.and(headroom::allocate(&dir))
        });
        if let Ok(Ok(Err(error))) = tokio::time::timeout(PATIENCE, held).await {
            tracing::debug!(%error, "cannot reserve disk space for the log");
        }
    }

    fn note(&self, free: u64) {
        let before = self.free.swap(free, Ordering::Relaxed);
        match (before < LEADER_FLOOR_BYTES, free < LEADER_FLOOR_BYTES) {
            (false, true) => {
                tracing::error!(
                    free,
                    "too little free disk space: this manager cannot store cluster changes while it is the leader; \
                     free up disk space on this host"
                )
            }
            (true, false) => {
                tracing::info!(free, "enough free disk space again")
            }
            _ => {}
        }
    }
}

async fn regular_looks(space: Arc<FreeSpace>, stop: CancellationToken) {
    while !stop.is_cancelled() {
        space.look().await;
        space.keep_reserve().await;
        stop.run_until_cancelled(beat::next(INTERVAL)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn writes_stop_below_the_floor_and_go_on_above() {
        let dir = tempfile::tempdir().unwrap();
        let stop = CancellationToken::new();
        let space = FreeSpace::watch(dir.path().to_owned(), stop.clone());
        let seen = async {
            while space.free.load(Ordering::Relaxed) == u64::MAX {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), seen)
            .await
            .unwrap();
        stop.cancel();
        for (free, expected) in [
            (LEADER_FLOOR_BYTES - 1, Some((63, 64))),
            (0, Some((0, 64))),
            (LEADER_FLOOR_BYTES, None),
        ] {
            space.note(free);
            let refused = space
                .check(LEADER_FLOOR_BYTES)
                .err()
                .map(|error| match error {
                    ProposeError::NoSpace {
                        free_mib,
                        floor_mib,
                    } => (free_mib, floor_mib),
                    other => panic!("{other}"),
                });
            assert_eq!(refused, expected, "{free} bytes");
        }
    }
}
