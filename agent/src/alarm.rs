//! Tells users what the daemon cannot do, although one of swarmlet's promises depends on it.
//!
//! ```text
//! any part of the daemon ──raise, clear──▶ Alarms ──▶ diagnosis ──▶ managers ──▶ `doctor`, `node ls`
//! ```
//!
//! Code that falls back to something worse holds an [`Alarm`] for its [`Duty`]. The node reports an impairment for as
//! long as the alarm is raised. Alarms belong to the process, as its log does: a daemon has one node, and some of its
//! parts outlive the agent.

mod duty;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_core::model::Impairment;
use tokio::time::Instant;

pub use self::duty::Duty;

/// A failure is reported once it has lasted this long. Most end with the next attempt, and each report goes through
/// the managers' log.
const PATIENCE: Duration = Duration::from_secs(3);

/// The alarms that are raised. The default value is a separate set, for tests.
#[derive(Debug, Clone, Default)]
pub struct Alarms(Arc<Mutex<BTreeMap<u64, Raised>>>);

/// Raised while a duty fails. Dropping it clears it.
#[derive(Debug)]
pub struct Alarm {
    all: Alarms,
    number: u64,
    duty: Duty,
}

#[derive(Debug)]
struct Raised {
    duty: Duty,
    reason: String,
    since: Instant,
}

impl Alarms {
    /// The set that [`Alarm::new`] uses.
    #[must_use]
    pub fn of_process() -> Self {
        static ALL: LazyLock<Alarms> = LazyLock::new(Alarms::default);
        ALL.clone()
    }

    pub(crate) fn alarm(&self, duty: Duty) -> Alarm {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Alarm {
            all: self.clone(),
            number: NEXT.fetch_add(1, Ordering::Relaxed),
            duty,
        }
    }

    /// One impairment for each duty that fails, with the reason of its oldest alarm.
    pub(crate) fn impairments(&self) -> Vec<Impairment> {
        let raised = self.lock();
        let mut reasons = BTreeMap::new();
        for one in raised.values() {
            if one.since.elapsed() >= PATIENCE {
                reasons.entry(one.duty).or_insert(&one.reason);
            }
        }
        let reasons = reasons.into_iter();
        reasons
            .map(|(duty, reason)| duty.impairment(reason))
            .collect()
    }

    #[cfg(test)]
    pub(crate) fn mentions(&self, text: &str) -> bool {
        self.lock()
            .values()
            .any(|raised| raised.reason.contains(text))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Raised>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Alarm {
    /// An alarm of this process that is not raised yet.
    #[must_use]
    pub fn new(duty: Duty) -> Self {
        Alarms::of_process().alarm(duty)
    }

    /// Notes that the duty fails, and logs a new reason. The reason must not contain values that change with each
    /// attempt, because the managers store every change.
    pub fn raise(&self, reason: impl Display) {
        let reason = format!("{reason:#}");
        {
            let mut raised = self.all.lock();
            let before = raised.get(&self.number);
            if before.is_some_and(|before| before.reason == reason) {
                return;
            }
            let now = Raised {
                duty: self.duty,
                reason: reason.clone(),
                since: before.map_or_else(Instant::now, |before| before.since),
            };
            raised.insert(self.number, now);
        }
        tracing::warn!(reason, "{}", self.duty.failure());
    }

    /// Notes that the duty is fulfilled.
    pub fn clear(&self) {
        self.all.lock().remove(&self.number);
    }

    /// Raises the alarm for an error, and clears it for a success. Returns the value of a success.
    pub fn note<T>(&self, result: Result<T, impl Display>) -> Option<T> {
        match &result {
            Ok(_) => self.clear(),
            Err(error) => self.raise(error),
        }
        result.ok()
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[track_caller]
    fn check(all: &Alarms, expected: &[(&str, &str)]) {
        let found = all.impairments();
        let found = found.iter().map(|one| (&*one.duty, &*one.reason));
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_reported_while_it_lasts() {
        let all = Alarms::default();
        let alarm = all.alarm(Duty::Save);
        alarm.raise("no space");
        check(&all, &[]);
        advance(PATIENCE).await;
        check(&all, &[("save", "no space")]);
        alarm.raise("read-only");
        check(&all, &[("save", "read-only")]);
        assert_eq!(alarm.note(Ok::<_, String>(1)), Some(1));
        check(&all, &[]);
        // The next failure must last as well.
        alarm.raise("no space");
        check(&all, &[]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_duty_is_reported_once_until_its_last_alarm_is_gone() {
        let all = Alarms::default();
        let [first, second] = ["first", "second"].map(|reason| {
            let alarm = all.alarm(Duty::ReadPorts);
            alarm.raise(reason);
            alarm
        });
        advance(PATIENCE).await;
        check(&all, &[("read-ports", "first")]);
        drop(first);
        check(&all, &[("read-ports", "second")]);
        drop(second);
        check(&all, &[]);
    }
}
