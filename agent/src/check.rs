//! Health checks that this node runs for its own tasks, from outside of the container.
//!
//! Each task with such a check has its own asynchronous task, which sends the probes and counts the results with
//! [`swarmlet_core::check`]. It tells the worker when the health changes, and why a task is not healthy yet.

pub(crate) mod primary;
mod probe;

use std::net::SocketAddr;
use std::time::Duration;

use swarmlet_core::check::{Health, Tally};
use swarmlet_core::model::{Check, ProxyProtocol, TaskId};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::random::random;

/// A change of a task's health, or the reason why the task is not healthy yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) task: TaskId,
    /// The container that was checked. A report about an earlier container is ignored.
    pub(crate) container: String,
    pub(crate) health: Health,
    /// The reason if the task is unhealthy or not healthy yet.
    pub(crate) reason: Option<String>,
}

/// What to check.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(crate) task: TaskId,
    pub(crate) container: String,
    pub(crate) address: SocketAddr,
    pub(crate) check: Check,
    /// The PROXY header that the port expects.
    pub(crate) proxy_protocol: Option<ProxyProtocol>,
    /// The health known so far.
    pub(crate) health: Health,
}

/// How long a task may be starting before the first failure reason is reported, and the minimum time between two
/// reported reasons. Few programs listen immediately, and each report costs an entry in the managers' log.
const PATIENCE: Duration = Duration::from_secs(2);

/// A running check. Dropping it stops the check.
#[derive(Debug)]
pub(crate) struct Checker {
    /// The container that is checked.
    pub(crate) container: String,
    ends: AbortHandle,
}

impl Checker {
    /// Checks `subject` until the checker is dropped or the receiver of the reports is closed.
    pub(crate) fn spawn(subject: Subject, reports: mpsc::Sender<Report>) -> Self {
        Self {
            container: subject.container.clone(),
            ends: tokio::spawn(run(subject, reports)).abort_handle(),
        }
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        self.ends.abort();
    }
}

async fn run(subject: Subject, reports: mpsc::Sender<Report>) {
    let started = Instant::now();
    let mut tally = Tally::new(subject.health);
    let mut told: (Instant, Option<String>) = (started, None);
    loop {
        let asked = Instant::now();
        let result = probe::ask(subject.address, &subject.check, subject.proxy_protocol).await;
        if let Err(reason) = &result {
            tracing::debug!(task = %subject.task, reason, "a check failed");
        }
        let changed = tally.record(&subject.check, result.is_ok(), started.elapsed());
        let waits = tally.health() == Health::Starting && told.0.elapsed() >= PATIENCE;
        let reason = result.err();
        if changed || waits && reason.is_some() && reason != told.1 {
            told = (Instant::now(), reason.clone());
            let report = Report {
                task: subject.task.clone(),
                container: subject.container.clone(),
                health: tally.health(),
                reason,
            };
            if reports.send(report).await.is_err() {
                return;
            }
        }
        tokio::time::sleep_until(asked + jittered(tally.pause(&subject.check), random())).await;
    }
}

/// Shortens a pause by up to a tenth. This spreads the probes of tasks that started together, and failures are still
/// noticed in time.
fn jittered(pause: Duration, seed: u64) -> Duration {
    let nanoseconds = u64::try_from(pause.as_nanos()).unwrap_or(u64::MAX);
    pause.saturating_sub(Duration::from_nanos(seed % (nanoseconds / 10).max(1)))
}
