//! Combines many proposals into one log entry.
//!
//! An entry costs one disk sync on each manager, however small it is. While one entry is being written, the next
//! proposals are collected and then written together. So a single proposal is not delayed, and under load the number
//! of entries does not depend on the number of proposals.

use std::sync::Arc;
use std::time::Duration;

use openraft::error::{ClientWriteError, Fatal};
use swarmlet_core::apply::Rejection;
use swarmlet_core::changed::Changed;
use swarmlet_core::command::Proposal;

use swarmlet_core::model::{Timestamp, Version};
use tokio::sync::{Mutex, MutexGuard, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::error::{Leader, ProposeError};
use super::leadership::{Leadership, while_leading};
use super::time::Time;
use super::types::{Consensus, Payload};

/// Size limit of a log entry.
pub(crate) const ENTRY_LIMIT_BYTES: usize = 3 << 19;
/// A batch is closed at this size.
const BATCH_BYTES: usize = 512 << 10;
/// A batch is closed at this number of commands. They are applied in one step, and readers wait for it.
const BATCH_COMMANDS: usize = 256;
/// How long to collect further proposals after the first one if no entry is being written. Proposals often come in
/// bursts, and a sync takes about as long.
const GATHER: Duration = Duration::from_millis(1);
/// Queue length for proposals. When the queue is full, callers wait.
const QUEUE: usize = 1024;

/// The result of a committed proposal.
#[derive(Debug, Clone, PartialEq)]
pub struct Committed {
    /// Index of the log entry. It is also the new version of all objects that the entry changed.
    pub version: Version,
    /// One result per command, in order.
    pub results: Vec<Result<Vec<Changed>, Rejection>>,
}

/// Accepts proposals for the batches.
#[derive(Debug, Clone)]
pub(crate) struct Batcher {
    queue: mpsc::Sender<Waiting>,
    leadership: watch::Receiver<Leadership>,
    /// Locked while an entry is being written.
    writing: Arc<Mutex<()>>,
}

/// A proposal that waits for its batch.
#[derive(Debug)]
struct Waiting {
    proposal: Proposal,
    /// Encoded size in bytes.
    size: usize,
    answer: oneshot::Sender<Result<Committed, ProposeError>>,
}

impl Batcher {
    /// Starts the task that writes the batches. It ends with `stop`.
    pub(crate) fn start(
        raft: Consensus,
        time: Arc<Time>,
        leadership: watch::Receiver<Leadership>,
        stop: CancellationToken,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE);
        let writing = Arc::default();
        tokio::spawn(run(raft, time, waiting, Arc::clone(&writing), stop));
        Self {
            queue,
            leadership,
            writing,
        }
    }

    /// Waits until the current entry is written. No further entry is written until the guard is dropped.
    pub(crate) async fn pause(&self) -> MutexGuard<'_, ()> {
        self.writing.lock().await
    }

    /// Proposes commands and waits for their results.
    pub(crate) async fn propose(&self, proposal: Proposal) -> Result<Committed, ProposeError> {
        let size = swarmlet_proto::encode_proposal(&proposal).len();
        if size > ENTRY_LIMIT_BYTES {
            return Err(ProposeError::TooLarge {
                size,
                limit: ENTRY_LIMIT_BYTES,
            });
        }
        let (answer, answered) = oneshot::channel();
        let waiting = Waiting {
            proposal,
            size,
            answer,
        };
        let result = while_leading(self.leadership.clone(), async {
            let sent = self.queue.send(waiting).await;
            sent.map_err(|_| ProposeError::Stopped)?;
            answered.await.map_err(|_| ProposeError::Stopped)?
        });
        result.await.unwrap_or(Err(ProposeError::NoQuorum))
    }
}

async fn run(
    raft: Consensus,
    time: Arc<Time>,
    mut queue: mpsc::Receiver<Waiting>,
    writing: Arc<Mutex<()>>,
    stop: CancellationToken,
) {
    // The proposal that did not fit into the previous batch.
    let mut left = None;
    loop {
        let first = match left.take() {
            Some(first) => first,
            None => tokio::select! {
                () = stop.cancelled() => return,
                first = queue.recv() => match first {
                    Some(first) => first,
                    None => return,
                },
            },
        };
        let batch;
        (batch, left) = gather(first, &mut queue).await;
        if batch.is_empty() {
            continue;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = async {
                let _turn = writing.lock().await;
                write(&raft, time.now(), batch).await;
            } => {}
        }
    }
}

/// Takes the waiting proposals and those that arrive within a moment, up to the size of a batch.
async fn gather(
    first: Waiting,
    queue: &mut mpsc::Receiver<Waiting>,
) -> (Vec<Waiting>, Option<Waiting>) {
    let until = Instant::now() + GATHER;
    let (mut size, mut commands) = (0, 0);
    let mut batch = Vec::new();
    let mut next = Some(first);
    while let Some(waiting) = next {
        // A caller whose time is up was told that the outcome is unknown, and may have tried again. Its proposal has
        // not been written and can be dropped.
        if !waiting.answer.is_closed() {
            size += waiting.size;
            commands += waiting.proposal.commands.len();
            if !batch.is_empty() && (size > BATCH_BYTES || commands > BATCH_COMMANDS) {
                return (batch, Some(waiting));
            }
            batch.push(waiting);
        }
        next = match queue.try_recv() {
            Ok(waiting) => Some(waiting),
            Err(_) => tokio::time::timeout_at(until, queue.recv())
                .await
                .unwrap_or(None),
        };
    }
    (batch, None)
}

/// Writes one entry and returns the results to the callers. Waits only as long as the most patient caller, because
/// the library never answers without a quorum.
async fn write(raft: &Consensus, at: Timestamp, mut batch: Vec<Waiting>) {
    let lengths: Vec<usize> = batch.iter().map(|w| w.proposal.commands.len()).collect();
    let mut proposal = Proposal::new(at, Vec::new());
    for waiting in &mut batch {
        let own = Proposal::new(at, Vec::new());
        proposal.append(std::mem::replace(&mut waiting.proposal, own));
    }
    let payload = Payload(swarmlet_proto::encode_proposal(&proposal));
    let given_up = async {
        for waiting in &mut batch {
            waiting.answer.closed().await;
        }
    };
    let result = tokio::select! {
        biased;
        result = submit(raft, payload) => result,
        () = given_up => return,
    };
    match result {
        Ok(Committed { version, results }) => {
            let mut results = results.into_iter();
            for (waiting, length) in batch.into_iter().zip(lengths) {
                let results = results.by_ref().take(length).collect();
                // The caller may have given up. The entry is written anyway.
                let _ = waiting.answer.send(Ok(Committed { version, results }));
            }
        }
        Err(error) => {
            for waiting in batch {
                // As above.
                let _ = waiting.answer.send(Err(error.clone()));
            }
        }
    }
}

async fn submit(raft: &Consensus, payload: Payload) -> Result<Committed, ProposeError> {
    let answer = raft.client_write_ff(payload).await.map_err(from_fatal)?;
    let answer = answer.await.map_err(|_| stopped(raft))?;
    match answer {
        Ok(written) => Ok(Committed {
            version: Version(written.log_id.index),
            results: written.data.results,
        }),
        Err(ClientWriteError::ForwardToLeader(forward)) => Err(ProposeError::NotLeader {
            leader: forward
                .leader_id
                .zip(forward.leader_node)
                .map(|(raft_id, peer)| Leader {
                    raft_id,
                    address: peer.address,
                }),
        }),
        Err(ClientWriteError::ChangeMembershipError(error)) => {
            Err(ProposeError::Storage(error.to_string()))
        }
    }
}

/// Converts a fatal error of the library.
pub(crate) fn from_fatal(fatal: Fatal<u64>) -> ProposeError {
    match fatal {
        Fatal::Stopped => ProposeError::Stopped,
        Fatal::StorageError(error) => ProposeError::Storage(error.to_string()),
        Fatal::Panicked => ProposeError::Storage("the consensus task panicked".to_owned()),
    }
}

fn stopped(raft: &Consensus) -> ProposeError {
    let running = raft.metrics().borrow().running_state.clone();
    running.err().map_or(ProposeError::Stopped, from_fatal)
}
