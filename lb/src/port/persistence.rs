//! Whether an endpoint keeps HTTP/1.1 connections open. Some servers, such as uWSGI, close after each response without
//! announcing it. A request that crosses such a close is lost, unless it can be sent again.

use std::sync::atomic::{AtomicU64, Ordering};

/// Some servers close only after certain responses. One open connection must not restore the trust at once.
const DISTRUST_MS: u64 = 60_000;
const PROVEN: u64 = u64::MAX;

/// [`PROVEN`], or the time from which a proof counts.
#[derive(Debug, Default)]
pub(crate) struct Persistence(AtomicU64);

impl Persistence {
    pub(crate) fn is_proven(&self) -> bool {
        self.0.load(Ordering::Relaxed) == PROVEN
    }

    /// A connection has served a second request, or has stayed open for as long as it was kept.
    pub(crate) fn note_open(&self, now_ms: impl Fn() -> u64) {
        let prove = |from| (from != PROVEN && from <= now_ms()).then_some(PROVEN);
        // An error only says that nothing has changed.
        let _ = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, prove);
    }

    /// The endpoint has closed a kept connection.
    pub(crate) fn note_closed(&self, now_ms: u64) {
        self.0.store(now_ms + DISTRUST_MS, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_close_outweighs_the_open_connections_of_a_minute() {
        let endpoint = Persistence::default();
        assert!(!endpoint.is_proven());
        endpoint.note_open(|| 1);
        assert!(endpoint.is_proven());
        endpoint.note_closed(2);
        endpoint.note_open(|| 60_001);
        assert!(!endpoint.is_proven());
        endpoint.note_open(|| 60_002);
        assert!(endpoint.is_proven());
    }
}
