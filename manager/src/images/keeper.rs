//! The leader's part: it compares the holders with their files, removes the files that nothing needs, and adds missing copies.
//!
//! Only times are remembered here. A cluster that stores no blob is never asked anything.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::images;
use swarmlet_core::model::{Digest, NodeId};
use swarmlet_core::state::State;
use swarmlet_primitives::Backoff;
use swarmlet_proto::beat;
use swarmlet_proto::v1;
use swarmlet_proto::v1::blob_request::Kind;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{ImageStore, Result};

/// Interval of the decisions. Nothing that users wait for depends on it.
const ROUND: Duration = Duration::from_secs(1);

/// Interval of the listings of a node that has or needs blobs, and of any other node.
const LISTING: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(300));

/// Time limit for a listing and its removals.
const LISTING_WAIT: Duration = Duration::from_secs(60);

/// A blob must lack a copy this long before the leader adds one, because a push makes its own copies.
const SETTLE: Duration = Duration::from_secs(2);

/// Longest pause between two attempts to copy a blob.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Maximum numbers of concurrent listings and copies. Copies share the disks and links of running tasks.
const MAX_LISTINGS: usize = 8;
const MAX_COPIES: usize = 2;

/// Something that is done again and again.
struct Chore {
    /// When it last ended, or was first seen.
    since: Instant,
    attempts: u32,
    /// The result of the last attempt: for a listing, whether the node had files.
    result: Option<bool>,
    task: Option<AbortOnDropHandle<Option<bool>>>,
}

impl Chore {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            attempts: 0,
            result: None,
            task: None,
        }
    }

    /// Takes the result of a task that has ended.
    async fn collect(&mut self) {
        if let Some(task) = self.task.take_if(|task| task.is_finished()) {
            self.result = task.await.ok().flatten().or(self.result);
            self.since = Instant::now();
        }
    }

    fn is_due(&self, pause: Duration) -> bool {
        self.task.is_none() && self.since.elapsed() >= pause
    }

    fn start(&mut self, work: impl Future<Output = Option<bool>> + Send + 'static) {
        self.attempts = self.attempts.saturating_add(1);
        self.task = Some(AbortOnDropHandle::new(tokio::spawn(work)));
    }
}

/// Collects the results, and returns the number of chores that still run.
async fn running<K>(chores: &mut BTreeMap<K, Chore>) -> usize {
    let mut running = 0;
    for chore in chores.values_mut() {
        chore.collect().await;
        running += usize::from(chore.task.is_some());
    }
    running
}

impl ImageStore {
    /// Keeps the blobs while this manager leads, until it stops.
    pub(crate) async fn keep(self) {
        let work = async {
            let (mut listings, mut copies) = (BTreeMap::new(), BTreeMap::new());
            // The last blob may go just before an election, and the next leader must still remove its files.
            let mut was_in_use = false;
            loop {
                beat::next(ROUND).await;
                let (state, leadership) = (self.raft.state(), self.raft.watch_leadership());
                let leads = leadership.borrow().is_self;
                was_in_use = was_in_use || images::is_in_use(&state);
                if !leads {
                    listings.clear();
                    copies.clear();
                } else if was_in_use {
                    self.start_listings(&state, &mut listings).await;
                    self.start_copies(&state, &mut copies).await;
                }
            }
        };
        self.stop.run_until_cancelled(work).await;
    }

    async fn start_listings(&self, state: &State, chores: &mut BTreeMap<NodeId, Chore>) {
        let mut running = running(chores).await;
        chores.retain(|node, _| state.node(node).is_some());
        for node in images::candidates(state) {
            let id = &node.id;
            let chore = chores.entry(id.clone()).or_insert_with(Chore::new);
            let is_involved = || {
                let mut tasks = state.tasks_on(id);
                state.blobs().any(|blob| blob.holders.contains(id))
                    || tasks.any(|task| !task.spec.blobs().is_empty())
            };
            let is_due = chore.attempts == 0
                || (chore.is_due(LISTING.1) && images::is_in_use(state))
                || (chore.is_due(LISTING.0) && (chore.result != Some(false) || is_involved()));
            if is_due && running < MAX_LISTINGS {
                let (store, id) = (self.clone(), id.clone());
                chore.start(async move {
                    let compared = timeout(LISTING_WAIT, store.compare(&id)).await.ok()?;
                    if let Err(error) = &compared {
                        let reason = error.message();
                        tracing::debug!(node = %id, reason, "cannot list the blobs");
                    }
                    compared.ok()
                });
                running += 1;
            }
        }
    }

    /// Lists the files of a node, corrects the holders, and removes leftovers. Returns whether it had any file.
    async fn compare(&self, node: &NodeId) -> Result<bool> {
        let before = self.raft.state();
        let mut link = self.connect(node).await?;
        let (files, _) = link.list().await?;
        let corrections = images::corrections(&before, &self.raft.state(), node, &files);
        self.propose_all(corrections).await?;
        // A leader that was replaced must not remove what its successor has brought.
        let state = self.current().await?;
        let leftovers = images::leftovers(&state, node, &files);
        if !leftovers.is_empty() {
            let digests = leftovers.iter().map(Digest::to_string).collect();
            link.ask(Kind::Remove(v1::BlobNames { digests })).await?;
        }
        Ok(!files.is_empty())
    }

    async fn start_copies(&self, state: &State, chores: &mut BTreeMap<Digest, Chore>) {
        let mut running = running(chores).await;
        let mut before = std::mem::take(chores);
        for digest in images::lacking(state) {
            let mut chore = before.remove(&digest).unwrap_or_else(Chore::new);
            let pause = Backoff::new(SETTLE, MAX_PAUSE).delay(chore.attempts);
            if let Some(blob) = state.blob(&digest)
                && chore.is_due(pause)
                && running < MAX_COPIES
            {
                let (store, bytes, holders) = (self.clone(), blob.bytes, blob.holders.clone());
                chore.start(async move {
                    if let (_, Some(error)) =
                        store.spread((digest, bytes), holders, Vec::new()).await
                    {
                        tracing::warn!(%digest, reason = error.message(), "a blob lacks a copy");
                    }
                    None
                });
                running += 1;
            }
            chores.insert(digest, chore);
        }
    }
}
