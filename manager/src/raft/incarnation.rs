//! Tracks the incarnation of the cluster that this manager belongs to, and whether a later one exists.
//!
//! A manager that recovers the cluster without the others ([`super::recovery`]) starts a new incarnation. The
//! managers that were left behind may come back with a different state, and may even be a majority among themselves.
//! Their votes, entries and terms must not count. So each message names the sender's incarnation, and is refused if
//! the receiver's incarnation differs. When a manager of an earlier incarnation is refused by a later one, it stops
//! participating permanently. This is recorded in a file next to the log.
//!
//! Agents remember the greatest incarnation that they have seen.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use swarmlet_core::state::State;
use swarmlet_proto::durable;
use tokio::sync::watch;

use super::error::RaftError;

/// A later incarnation that this manager does not belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superseded {
    /// The later incarnation.
    pub incarnation: u64,
    /// The manager that reported it.
    pub by: SocketAddr,
}

impl std::fmt::Display for Superseded {
    /// Says what has happened and what to do.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the swarm was recovered without this manager (`swarmlet init --force-new-cluster`, reported by the \
             manager at {}): on this host, run `swarmlet leave --force`; to add the host again, run `swarmlet join`",
            self.by
        )
    }
}

/// The incarnation of this manager, shared by all code that talks to other managers.
#[derive(Debug)]
pub(crate) struct Incarnation {
    /// The cluster's incarnation when this manager joined. Its own state may not have caught up yet.
    joined: u64,
    state: watch::Receiver<Arc<State>>,
    superseded: watch::Sender<Option<Superseded>>,
    /// How often a later incarnation was reported.
    told: AtomicU64,
    path: PathBuf,
}

impl Incarnation {
    /// Reads the stored report of a later incarnation. It is ignored if this manager itself has reached that
    /// incarnation since.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(crate) fn open(
        dir: &Path,
        joined: u64,
        state: watch::Receiver<Arc<State>>,
    ) -> Result<Self, RaftError> {
        let path = dir.join("superseded");
        let heard = match fs::read(&path) {
            Ok(bytes) => {
                let said = durable::verify(&bytes);
                let said = said.map_err(|reason| RaftError::unreadable(&path, reason))?;
                Some(parse(said).map_err(|reason| RaftError::damaged(&path, reason))?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(RaftError::file("read", &path, &error)),
        };
        let this = Self {
            joined,
            state,
            superseded: watch::Sender::new(None),
            told: AtomicU64::new(0),
            path,
        };
        let own = this.own();
        let later = heard.filter(|heard| heard.incarnation > own);
        this.superseded.send_replace(later);
        Ok(this)
    }

    /// The incarnation that this manager belongs to.
    pub(crate) fn own(&self) -> u64 {
        let state = self.state.borrow();
        let applied = state.cluster().map_or(0, |cluster| cluster.incarnation);
        applied.max(self.joined)
    }

    /// Records the incarnation of another manager. An earlier incarnation is ignored.
    pub(crate) fn heard(&self, incarnation: u64, by: SocketAddr) {
        if incarnation <= self.own() {
            return;
        }
        self.told.fetch_add(1, Ordering::Relaxed);
        let known = self.superseded.borrow().map(|known| known.incarnation);
        if known >= Some(incarnation) {
            return;
        }
        let superseded = Superseded { incarnation, by };
        let said = format!("{incarnation} {by}");
        // Without the file, a restarted manager asks the others again and gets the same answer.
        if let Err(error) = durable::replace_with_digest(&self.path, said.as_bytes()) {
            tracing::error!(path = %self.path.display(), %error, "cannot save that the swarm was recovered without this manager");
        }
        tracing::error!("{superseded}");
        self.superseded.send_replace(Some(superseded));
    }

    /// How often a later incarnation was reported.
    pub(crate) fn told(&self) -> u64 {
        self.told.load(Ordering::Relaxed)
    }

    /// The later incarnation that this manager does not belong to.
    pub(crate) fn superseded(&self) -> Option<Superseded> {
        *self.superseded.borrow()
    }

    /// Resolves once a later incarnation is known.
    pub(crate) async fn ends(&self) {
        let mut superseded = self.superseded.subscribe();
        // `self` owns the sender.
        let _ = superseded.wait_for(Option::is_some).await;
    }
}

fn parse(said: &[u8]) -> Result<Superseded, String> {
    let words = std::str::from_utf8(said).ok().and_then(|text| {
        let (incarnation, by) = text.split_once(' ')?;
        Some(Superseded {
            incarnation: incarnation.parse().ok()?,
            by: by.parse().ok()?,
        })
    });
    words.ok_or_else(|| "it names no incarnation and manager".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path, joined: u64) -> Result<Incarnation, RaftError> {
        let state = watch::Sender::new(Arc::new(State::default()));
        Incarnation::open(dir, joined, state.subscribe())
    }

    fn by() -> SocketAddr {
        ([10, 0, 0, 1], 2377).into()
    }

    #[test]
    fn a_later_incarnation_ends_it_for_good() {
        let dir = tempfile::tempdir().unwrap();
        let incarnation = open(dir.path(), 5).unwrap();
        incarnation.heard(4, by());
        incarnation.heard(5, by());
        assert_eq!((incarnation.superseded(), incarnation.told()), (None, 0));
        incarnation.heard(6, by());
        let expected = Superseded {
            incarnation: 6,
            by: by(),
        };
        assert_eq!(incarnation.superseded(), Some(expected));
        incarnation.heard(6, by());
        assert_eq!(incarnation.told(), 2);
        assert_eq!(open(dir.path(), 5).unwrap().superseded(), Some(expected));
        // It has recovered the cluster itself since.
        assert_eq!(open(dir.path(), 7).unwrap().superseded(), None);
    }

    #[test]
    fn a_file_with_a_flipped_bit_or_a_cut_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("superseded");
        let refused = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            let refused = open(dir.path(), 0).unwrap_err();
            assert!(matches!(refused, RaftError::Damaged { .. }), "{refused}");
            let text = refused.to_string();
            assert!(text.contains(path.to_str().unwrap()), "{text}");
        };
        refused(b"yes");
        fs::remove_file(&path).unwrap();
        open(dir.path(), 5).unwrap().heard(16, by());
        let written = fs::read(&path).unwrap();
        for at in 0..written.len() {
            refused(&written[..at]);
            for bit in 0..8 {
                let mut damaged = written.clone();
                damaged[at] ^= 1 << bit;
                refused(&damaged);
            }
        }
    }
}
