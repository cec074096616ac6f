//! Limits repeated entries of openraft. It logs six lines for each heartbeat to a manager that is down, which would push
//! all other entries out of the log.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Lets each log statement of openraft write once in an interval.
pub(super) struct RepeatLimit {
    interval: Duration,
    written: Mutex<HashMap<Identifier, Instant>>,
}

impl RepeatLimit {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            written: Mutex::default(),
        }
    }
}

impl<S: Subscriber> Layer<S> for RepeatLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if !event.metadata().target().starts_with("openraft") {
            return true;
        }
        let statement = event.metadata().callsite();
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        let last = written.get(&statement);
        let is_due = last.is_none_or(|at| at.elapsed() >= self.interval);
        if is_due {
            written.insert(statement, Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    /// How often each of three statements reaches the log, if each runs five times.
    fn written(interval: Duration) -> [usize; 3] {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::registry()
            .with(RepeatLimit::new(interval))
            .with(tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap()));
        tracing::subscriber::with_default(log, || {
            for attempt in 0..5 {
                tracing::warn!(target: "openraft::replication", attempt, "unreachable");
                tracing::error!(target: "openraft::replication", "storage");
                tracing::warn!("decision");
            }
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        ["unreachable", "storage", "decision"].map(|word| text.matches(word).count())
    }

    #[test]
    fn each_statement_of_openraft_writes_once_in_an_interval() {
        assert_eq!(written(Duration::MAX), [1, 1, 5]);
        assert_eq!(written(Duration::ZERO), [5, 5, 5]);
    }
}
