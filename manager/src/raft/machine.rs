//! The state machine: applies committed entries to the state and publishes the result.
//!
//! The state is kept in memory. A restart loads the last snapshot and applies the committed entries after it again.

use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, EntryPayload, OptionalSend, RaftLogReader, RaftSnapshotBuilder, StorageIOError,
};
use swarmlet_core::apply;
use swarmlet_core::command::Proposal;
use swarmlet_core::events::{Observer, Page};
use swarmlet_core::model::{Cluster, Version};
use swarmlet_core::state::State;
use swarmlet_proto::convert::format_1;
use tokio::sync::watch;

use super::compaction::LogSize;
use super::error::RaftError;
use super::events::Events;
use super::fingerprint::{Mark, Marks, Repair};
use super::log::LogReader;
use super::snapshot::{SnapshotStore, Stored};
use super::types::{
    Entry, LogId, Outcome, Payload, Snapshot, SnapshotMeta, StorageError, StoredMembership,
    TypeConfig,
};

/// How often a snapshot that is due looks for free disk space.
const ROOM_INTERVAL: Duration = Duration::from_secs(1);

/// Applies entries.
#[derive(Debug)]
pub(crate) struct Machine {
    applied: Option<LogId>,
    membership: StoredMembership,
    /// The state after `applied`. All readers get it through this channel.
    state: watch::Sender<Arc<State>>,
    snapshots: Arc<SnapshotStore>,
    log: LogReader,
    log_size: LogSize,
    marks: Marks,
    events: Events,
}

/// Writes a snapshot of the state at the time when the builder was created.
#[derive(Debug)]
pub(crate) struct Builder {
    applied: Option<LogId>,
    membership: StoredMembership,
    state: Arc<State>,
    events: Page,
    snapshots: Arc<SnapshotStore>,
    /// It closes when the replica stops.
    replica: watch::Receiver<Arc<State>>,
}

impl Machine {
    /// Starts from the snapshot on disk, or from an empty state.
    pub(crate) fn new(
        snapshots: SnapshotStore,
        stored: Option<&Stored>,
        log: LogReader,
    ) -> Result<Self, RaftError> {
        let state = match stored {
            Some(stored) => decode(&stored.state).map_err(RaftError::Failed)?,
            None => State::default(),
        };
        let meta = stored.map(|stored| &stored.meta);
        Ok(Self {
            applied: meta.and_then(|meta| meta.last_log_id),
            membership: meta.map_or_else(StoredMembership::default, |meta| {
                meta.last_membership.clone()
            }),
            events: Events::new(&state, snapshots.load_events(state.version())),
            state: watch::Sender::new(Arc::new(state)),
            snapshots: Arc::new(snapshots),
            log,
            log_size: LogSize::default(),
            marks: Marks::new(),
        })
    }

    /// The states at certain entries, for comparison with other managers.
    pub(crate) fn marks(&self) -> Marks {
        self.marks.clone()
    }

    /// The events of the latest entries.
    pub(crate) fn events(&self) -> Events {
        self.events.clone()
    }

    /// Replaces the state with that of another manager, if this one was found to differ.
    async fn repair(&mut self) {
        let Some(Repair { mark, done }) = self.marks.take_repair() else {
            return;
        };
        let replayed = self.replay(&mark).await.map(|state| {
            self.events.restart(&state);
            self.state.send_replace(Arc::new(state));
            self.marks.note(mark);
        });
        // The caller may have given up.
        let _ = done.send(replayed);
    }

    /// Applies the entries after a mark.
    async fn replay(&mut self, mark: &Mark) -> Result<State, String> {
        let applied = self.applied.map_or(0, |applied| applied.index);
        let wanted = mark.index + 1..applied + 1;
        let entries = self.log.try_get_log_entries(wanted.clone()).await;
        let entries = entries.map_err(|error| error.to_string())?;
        if entries.len() as u64 != wanted.end.saturating_sub(wanted.start) || applied < mark.index {
            return Err(format!("the log lacks some of the entries {wanted:?}"));
        }
        let mut state = State::clone(&mark.state);
        for entry in entries {
            if let EntryPayload::Normal(payload) = &entry.payload {
                apply_payload(&mut state, entry.log_id, payload)?;
            }
        }
        Ok(state)
    }

    /// Watches the last entry in the snapshot on disk.
    pub(crate) fn written(&self) -> watch::Receiver<Option<LogId>> {
        self.snapshots.written()
    }

    /// Watches the index up to which the log must be purged because of its size.
    pub(crate) fn purges(&self) -> watch::Receiver<u64> {
        self.log_size.purges()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.state.subscribe()
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut outcomes = Vec::new();
        // The copy consists of pointers only. Readers keep the old state, and see either all of these entries or
        // none.
        let mut next = None;
        for entry in entries {
            let log_id = entry.log_id;
            let outcome = match entry.payload {
                EntryPayload::Blank => Outcome::default(),
                EntryPayload::Normal(payload) => {
                    let (state, observer) = next.get_or_insert_with(|| {
                        let before = Arc::clone(&self.state.borrow());
                        (State::clone(&before), Observer::new(before))
                    });
                    let applied = apply_payload(state, log_id, &payload);
                    let (proposal, outcome) = applied.map_err(|reason| {
                        tracing::error!("{reason}");
                        StorageIOError::apply(log_id, AnyError::error(reason))
                    })?;
                    let events = observer.events(state, &proposal, &outcome.results);
                    self.events.push(state.version(), events);
                    self.log_size.note_applied(log_id.index, payload.0.len());
                    outcome
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(log_id), membership);
                    Outcome::default()
                }
            };
            self.applied = Some(log_id);
            outcomes.push(outcome);
            if Marks::are_due(log_id.index) {
                let state = match &next {
                    Some((next, _)) => Arc::new(State::clone(next)),
                    None => Arc::clone(&self.state.borrow()),
                };
                let index = log_id.index;
                self.marks.note(Mark { index, state });
            }
        }
        if let Some((next, _)) = next {
            self.state.send_replace(Arc::new(next));
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.repair().await;
        Builder {
            applied: self.applied,
            membership: self.membership.clone(),
            state: Arc::clone(&self.state.borrow()),
            events: self.events.all(),
            snapshots: Arc::clone(&self.snapshots),
            replica: self.state.subscribe(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let snapshots = Arc::clone(&self.snapshots);
        let saved = meta.clone();
        let state = blocking(move || {
            let bytes = snapshot.into_inner();
            let state = decode(&bytes)?;
            snapshots
                .save(&saved, &bytes)
                .map_err(|error| error.to_string())?;
            Ok(state)
        })
        .await
        .map_err(|reason| {
            StorageIOError::write_snapshot(Some(meta.signature()), AnyError::error(reason))
        })?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.events.restart(&state);
        self.state.send_replace(Arc::new(state));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        let snapshots = Arc::clone(&self.snapshots);
        let stored = blocking(move || snapshots.load().map_err(|error| error.to_string()))
            .await
            .map_err(|reason| StorageIOError::read_snapshot(None, AnyError::error(reason)))?;
        Ok(stored.map(|stored| Snapshot {
            meta: stored.meta,
            snapshot: Box::new(Cursor::new(stored.state)),
        }))
    }
}

impl Builder {
    /// A removal on a full disk may be the entry after which a snapshot is due, and a failed snapshot stops the replica.
    async fn wait_for_room(&self) -> Result<(), String> {
        loop {
            let snapshots = Arc::clone(&self.snapshots);
            if !blocking(move || Ok(snapshots.lacks_room())).await? {
                return Ok(());
            }
            tokio::time::sleep(ROOM_INTERVAL).await;
            let stopped = "the manager has stopped while its disk was full";
            self.replica.has_changed().map_err(|_| stopped)?;
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        self.wait_for_room()
            .await
            .map_err(|reason| StorageIOError::write_snapshot(None, AnyError::error(reason)))?;
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            // The encoding is deterministic, so snapshots with the same name have the same bytes.
            snapshot_id: self
                .applied
                .map_or_else(|| "empty".to_owned(), |id| id.to_string()),
        };
        let (state, snapshots, saved) = (
            Arc::clone(&self.state),
            Arc::clone(&self.snapshots),
            meta.clone(),
        );
        let events = self.events.clone();
        let bytes = blocking(move || {
            let bytes = swarmlet_proto::encode_snapshot(&state);
            // First, because callers assume that all writes are done once the snapshot exists.
            snapshots.save_events(&events);
            snapshots
                .save(&saved, &bytes)
                .map_err(|error| error.to_string())?;
            Ok(bytes)
        })
        .await
        .map_err(|reason| {
            StorageIOError::write_snapshot(Some(meta.signature()), AnyError::error(reason))
        })?;
        Ok(Snapshot {
            meta,
            snapshot: Box::new(Cursor::new(bytes)),
        })
    }
}

/// Applies one entry, and returns it with its results. An unreadable entry stops this replica. Skipping the entry would silently make the state differ
/// from that of the other managers.
pub(crate) fn apply_payload(
    state: &mut State,
    log_id: LogId,
    payload: &Payload,
) -> Result<(Proposal, Outcome), String> {
    let index = log_id.index;
    let malformed = |error| unreadable(&format!("log entry {index} cannot be applied: {error}"));
    let translated = format_1::entry(state, &payload.0).map_err(malformed)?;
    let bytes = translated.as_deref().unwrap_or(&payload.0);
    let proposal = swarmlet_proto::decode_proposal(bytes).map_err(malformed)?;
    if translated.is_none() {
        apply::leave_format_1(state, Version(index), proposal.at);
    }
    let results = apply::apply(state, Version(index), &proposal);
    check_schema(state).map_err(|error| unreadable(&format!("after log entry {index} {error}")))?;
    Ok((proposal, Outcome { results }))
}

/// Decodes the state of a snapshot. If any part is unreadable, this replica stops as well.
pub(crate) fn decode(bytes: &[u8]) -> Result<State, String> {
    let state = swarmlet_proto::decode_snapshot(bytes)
        .map_err(|error| unreadable(&format!("the snapshot cannot be read: {error}")))?;
    check_schema(&state).map_err(|error| unreadable(&format!("in the snapshot {error}")))?;
    Ok(state)
}

/// Refuses a newer schema, because this program would silently drop its new fields.
fn check_schema(state: &State) -> Result<(), String> {
    match state.cluster() {
        Some(cluster) if cluster.schema > Cluster::SCHEMA => Err(format!(
            "the state has schema {}, but this version of swarmlet supports at most schema {}",
            cluster.schema,
            Cluster::SCHEMA
        )),
        _ => Ok(()),
    }
}

/// The seal proves that swarmlet wrote the data. So a program that cannot read the data is older than the one that
/// wrote it.
fn unreadable(what: &str) -> String {
    format!(
        "{what}; it was written by a newer version of swarmlet: upgrade this manager and start it \
         again"
    )
}

/// Runs disk access or long computations outside of the async threads.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    super::blocking::run(work)
        .await
        .map_err(|error| error.to_string())?
}
