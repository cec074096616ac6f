//! Compares the states of managers after the same log entry, and copies the state of another manager.
//!
//! Every manager hashes its state at each [`INTERVAL`]th entry, and keeps the last few states with their hashes.
//! Other managers can ask for these "marks". Hashing runs in the background and its cost is limited: if it is slower
//! than the entries, some marks are skipped.
//!
//! To take over another manager's state, a manager loads that state as of a mark and applies the later entries from
//! its own log. It continues to vote and to write entries meanwhile, so the quorum is not affected.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use swarmlet_core::divergence::StateHash;
use swarmlet_core::state::State;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::config::CHUNK_BYTES;
use super::leadership::Metrics;
use super::network::Network;
use super::types::Consensus;
use super::{blocking, machine};

/// Number of entries between two marks. Encoding a state of 10,000 tasks takes as long as a few dozen entries. The
/// interval is smaller than the number of entries that stay in the log after a snapshot, because a rebuild needs
/// these entries.
const INTERVAL: u64 = 256;

/// Number of marks that are kept. Other managers ask one second after their own mark, and may be one mark behind.
const KEPT: usize = 3;

/// Time limit for the answer of another manager, which may have to encode its state first.
const DEADLINE: Duration = Duration::from_secs(5);

/// How long a rebuild waits for the state machine, which may be writing a snapshot.
const PATIENCE: Duration = Duration::from_secs(30);

/// Interval for checking whether the state was replaced.
const POLL: Duration = Duration::from_millis(200);

/// The state after one entry.
#[derive(Debug, Clone)]
pub(crate) struct Mark {
    pub(crate) index: u64,
    pub(crate) state: Arc<State>,
}

/// A state that the state machine must take over.
#[derive(Debug)]
pub(crate) struct Repair {
    pub(crate) mark: Mark,
    pub(crate) done: oneshot::Sender<Result<(), String>>,
}

/// The marks of this manager. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Marks(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The last mark, waiting to be hashed.
    latest: watch::Sender<Option<Mark>>,
    hashed: watch::Sender<VecDeque<(Mark, StateHash)>>,
    repair: Mutex<Option<Repair>>,
}

/// A request to another manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Query {
    index: u64,
    /// Offset in the encoded state from which bytes are requested; `None` if only the hash is needed.
    from: Option<u64>,
}

/// The answer, if the other manager has the mark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Excerpt {
    hash: StateHash,
    /// A part of the encoded state. A part shorter than a chunk is the last one.
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
}

impl Marks {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Shared {
            latest: watch::Sender::new(None),
            hashed: watch::Sender::default(),
            repair: Mutex::default(),
        }))
    }

    /// Whether the state after an entry gets a mark.
    pub(crate) fn are_due(index: u64) -> bool {
        index.is_multiple_of(INTERVAL)
    }

    pub(crate) fn note(&self, mark: Mark) {
        self.0.latest.send_replace(Some(mark));
    }

    /// Takes the state that the state machine must take over, if there is one.
    pub(crate) fn take_repair(&self) -> Option<Repair> {
        self.repair().take()
    }

    /// Hashes marks until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut latest = self.0.latest.subscribe();
        let hashing = async {
            // `self` owns the sender.
            while latest.changed().await.is_ok() {
                let Some(mark) = latest.borrow_and_update().clone() else {
                    continue;
                };
                let state = Arc::clone(&mark.state);
                match blocking::run(move || state_hash(&state)).await {
                    Ok(hash) => self.keep(mark, hash),
                    Err(error) => tracing::error!(%error, "cannot hash the state"),
                }
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = hashing => {}
        }
    }

    fn keep(&self, mark: Mark, hash: StateHash) {
        self.0.hashed.send_modify(|hashed| {
            hashed.retain(|(other, _)| other.index != mark.index);
            hashed.push_back((mark, hash));
            if hashed.len() > KEPT {
                hashed.pop_front();
            }
        });
    }

    /// Answers a request of another manager.
    pub(crate) async fn answer(&self, query: Query) -> Option<Excerpt> {
        let (mark, hash) = {
            let hashed = self.0.hashed.borrow();
            let found = hashed.iter().find(|(mark, _)| mark.index == query.index);
            found?.clone()
        };
        let Some(from) = query.from else {
            let bytes = Vec::new();
            return Some(Excerpt { hash, bytes });
        };
        let encoded = blocking::run(move || swarmlet_proto::encode_snapshot(&mark.state)).await;
        let encoded = encoded.ok()?;
        let from = usize::try_from(from).ok()?;
        let chunk = usize::try_from(CHUNK_BYTES).ok()?;
        let bytes = encoded.get(from..)?;
        let bytes = bytes.get(..chunk).unwrap_or(bytes).to_vec();
        Some(Excerpt { hash, bytes })
    }

    fn repair(&self) -> MutexGuard<'_, Option<Repair>> {
        self.0.repair.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Compares this manager's state with the state of the others.
#[derive(Clone)]
pub(crate) struct Comparison {
    pub(crate) raft_id: u64,
    pub(crate) raft: Consensus,
    pub(crate) network: Network,
    pub(crate) marks: Marks,
}

impl Comparison {
    /// Resolves with the index of the next mark after `last`.
    pub(crate) async fn next(&self, last: u64) -> u64 {
        let mut hashed = self.marks.0.hashed.subscribe();
        let newest = |hashed: &VecDeque<(Mark, StateHash)>| {
            let newest = hashed.iter().map(|(mark, _)| mark.index).max();
            newest.filter(|newest| *newest > last)
        };
        let found = hashed.wait_for(|hashed| newest(hashed).is_some()).await;
        // `self` owns the sender.
        match found.ok().and_then(|hashed| newest(&hashed)) {
            Some(index) => index,
            None => std::future::pending().await,
        }
    }

    /// Returns the state hashes at a mark, from all managers that answer and have the mark.
    pub(crate) async fn hashes(&self, index: u64) -> BTreeMap<u64, StateHash> {
        let query = Query { index, from: None };
        let others = voters(&self.raft.metrics().borrow());
        let mut asked = JoinSet::new();
        for raft_id in others.into_iter().filter(|id| *id != self.raft_id) {
            let this = self.clone();
            asked.spawn(async move { Some((raft_id, this.ask(raft_id, query).await?.hash)) });
        }
        let own = self.marks.answer(query).await;
        let mut hashes: BTreeMap<_, _> = own
            .map(|own| (self.raft_id, own.hash))
            .into_iter()
            .collect();
        while let Some(answer) = asked.join_next().await {
            hashes.extend(answer.ok().flatten());
        }
        hashes
    }

    /// Replaces this manager's state with the state of manager `source` at a mark.
    ///
    /// # Errors
    /// The reason why this manager keeps its state.
    pub(crate) async fn rebuild(&self, index: u64, source: u64) -> Result<(), String> {
        let state = self.load(index, source).await?;
        self.take_over(index, state).await
    }

    /// Makes the state machine continue from another state, as of an entry.
    pub(crate) async fn take_over(&self, index: u64, state: State) -> Result<(), String> {
        let state = Arc::new(state);
        let mark = Mark { index, state };
        let (done, mut taken) = oneshot::channel();
        *self.marks.repair() = Some(Repair { mark, done });
        let asked = async {
            loop {
                // The state machine looks for the new state before it writes a snapshot. The snapshot must contain
                // the new state in any case, because the next start loads it.
                let triggered = self.raft.trigger().snapshot().await;
                triggered.map_err(|error| error.to_string())?;
                match timeout(POLL, &mut taken).await {
                    Ok(Ok(taken)) => return taken,
                    Ok(Err(_)) => return Err("this manager is stopping".to_owned()),
                    // A snapshot is already being written.
                    Err(_) => {}
                }
            }
        };
        let result = timeout(PATIENCE, asked).await;
        result.unwrap_or_else(|_| Err("the state machine is busy".to_owned()))
    }

    async fn load(&self, index: u64, source: u64) -> Result<State, String> {
        let mut bytes = Vec::new();
        loop {
            let from = Some(bytes.len() as u64);
            let excerpt = self.ask(source, Query { index, from }).await;
            let excerpt = excerpt.ok_or_else(|| {
                format!("manager {source} did not send its state at index {index}")
            })?;
            let is_last = (excerpt.bytes.len() as u64) < CHUNK_BYTES;
            bytes.extend(excerpt.bytes);
            if is_last {
                return machine::decode(&bytes);
            }
        }
    }

    async fn ask(&self, raft_id: u64, query: Query) -> Option<Excerpt> {
        let peer = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow();
            *metrics.membership_config.membership().get_node(&raft_id)?
        };
        let client = self.network.client(raft_id, &peer);
        match client.compare(query, DEADLINE).await {
            Ok(excerpt) => excerpt,
            Err(error) => {
                tracing::debug!(raft_id, %error, "cannot compare the state of a manager");
                None
            }
        }
    }
}

fn voters(metrics: &Metrics) -> Vec<u64> {
    metrics.membership_config.membership().voter_ids().collect()
}

/// SHA-256 of the state, limited to the fields of the schema in use. All managers that applied the same entries have
/// the same hash, even if their versions differ.
#[must_use]
pub fn state_hash(state: &State) -> [u8; 32] {
    let bytes = swarmlet_proto::encode_comparable(state);
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.as_ref());
    hash
}
