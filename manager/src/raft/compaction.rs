//! Compacts the log by its size. The library counts only entries, and one entry may have a megabyte.

use std::time::Duration;

use tokio::sync::watch;

use super::types::Consensus;

/// Every start reads and applies the whole log.
const MAX_LOG_BYTES: usize = 32 << 20;

/// The newest entries stay, so that a follower that lags a little needs no snapshot.
const KEPT_BYTES: usize = 4 << 20;

/// The library ignores the request for a snapshot while it writes an earlier one.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Decides from the applied entries which ones to purge.
#[derive(Debug, Default)]
pub(super) struct LogSize {
    /// The size of the entries after `purge_up_to`.
    bytes: usize,
    /// The last entry of the next purge, and `bytes` at that entry.
    next_purge: (u64, usize),
    purge_up_to: watch::Sender<u64>,
}

impl LogSize {
    pub(super) fn note_applied(&mut self, index: u64, bytes: usize) {
        if self.bytes < MAX_LOG_BYTES - KEPT_BYTES {
            self.next_purge = (index, self.bytes + bytes);
        }
        self.bytes += bytes;
        if self.bytes >= MAX_LOG_BYTES {
            let (last, purged_bytes) = self.next_purge;
            self.bytes -= purged_bytes;
            self.next_purge = (index, self.bytes);
            self.purge_up_to.send_replace(last);
        }
    }

    pub(super) fn purges(&self) -> watch::Receiver<u64> {
        self.purge_up_to.subscribe()
    }
}

/// Writes a snapshot before each purge. Ends when the library stops.
pub(super) async fn run(consensus: Consensus, mut purges: watch::Receiver<u64>) {
    let mut metrics = consensus.metrics();
    while purges.changed().await.is_ok() {
        let last = *purges.borrow_and_update();
        loop {
            if consensus.trigger().snapshot().await.is_err() {
                return;
            }
            let written = metrics.wait_for(|now| now.snapshot.is_some_and(|id| id.index >= last));
            if tokio::time::timeout(RETRY_AFTER, written).await.is_ok() {
                break;
            }
        }
        if consensus.trigger().purge_log(last).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_is_due_at_32_mib_and_keeps_the_last_4() {
        let (mut size, mut purges) = (LogSize::default(), Vec::new());
        for index in 1..=100 {
            let due = size.purges();
            size.note_applied(index, 1 << 20);
            purges.extend(due.has_changed().unwrap().then(|| (index, *due.borrow())));
        }
        assert_eq!(purges, [(32, 28), (60, 56), (88, 84)]);
    }
}
