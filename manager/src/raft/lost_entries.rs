//! Notices a leader that lacks entries which this manager has applied.
//!
//! Raft excludes this, unless a voter forgets what it has acknowledged: it was started from an old copy of its files, and
//! has elected a manager that lagged behind. The library assumes that committed entries match, and would continue with
//! a mixed log. This manager may have the only copy of the lost writes, so it refuses all further entries and snapshots
//! until a user has chosen a side. After a restart, the leader's messages show the conflict again.

use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tonic::Status;

use super::Raft;
use super::types::{Consensus, LogId, TypeConfig};

/// The index of the last applied entry, once a leader has contradicted it. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LostEntries(watch::Sender<Option<u64>>);

impl LostEntries {
    pub(super) fn examine(&self, raft: &Consensus, message: &AppendEntriesRequest<TypeConfig>) {
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        let entries = message.entries.iter().map(|entry| entry.log_id);
        // A former leader may have any entries, and the library refuses them.
        if let Some(applied) = metrics.last_applied
            && message.vote >= metrics.vote
            && entries
                .chain(message.prev_log_id)
                .any(|sent| contradicts(sent, applied))
        {
            self.0.send_replace(Some(applied.index));
        }
    }

    pub(super) fn check(&self) -> Result<(), Status> {
        match *self.0.borrow() {
            None => Ok(()),
            Some(index) => Err(Status::data_loss(format!(
                "the leader lacks entry {index}, which this manager has committed"
            ))),
        }
    }
}

impl Raft {
    /// Resolves once a leader lacks entries that this manager has committed, with the index of the last one.
    pub async fn lost_entries(&self) -> u64 {
        let mut lost = self.inner.lost.0.subscribe();
        // `self` owns the sender.
        let index = lost.wait_for(Option::is_some).await;
        index.ok().and_then(|index| *index).unwrap_or_default()
    }
}

/// Whether no log can contain both entries. Terms only grow within a log.
fn contradicts(sent: LogId, applied: LogId) -> bool {
    (sent.index <= applied.index && sent > applied)
        || (sent.index == applied.index && sent != applied)
}
