//! Asks a task about every second whether it is the primary of its service, and reports each change.
//!
//! | result | claim |
//! |---|---|
//! | status 2xx, or exit code 0 | `Passes` |
//! | any other status or exit code | `Fails` |
//! | a refused connection, an error of the engine, or no result in time | `Unanswered` |
//!
//! One result decides, because the database has made the decision already. A task has one check at a time.
//! `worker/task_state/primary.rs` says which containers are checked, and how long a claim holds.

mod command;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::model::{PrimaryClaim, ProxyProtocol, TaskId};
use swarmlet_primitives::Backoff;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{jittered, probe};
use crate::random::random;
use crate::runtime::{Runtime, Scope};

/// Clients should reach a new primary within two seconds, and the news needs a part of that time.
const INTERVAL: Duration = Duration::from_secs(1);

/// A busy database may need longer than the interval.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How long the next check waits for a command that cannot be killed, for example on a disk that hangs. The wait grows,
/// because each further command may hang too.
const STUCK_WAIT: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(3600));

/// What to check. Any difference needs a new checker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PrimarySubject {
    pub(crate) task: TaskId,
    pub(crate) container: String,
    /// A container keeps its identifier when it is restarted.
    pub(crate) pid: u32,
    pub(crate) probe: PrimaryProbe,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PrimaryProbe {
    Http {
        address: SocketAddr,
        path: String,
        proxy_protocol: Option<ProxyProtocol>,
    },
    Command(String),
}

#[derive(Debug)]
pub(crate) struct ClaimReport {
    pub(crate) subject: PrimarySubject,
    pub(crate) claim: PrimaryClaim,
}

/// A running check. Dropping it stops the check.
#[derive(Debug)]
pub(crate) struct PrimaryChecker {
    pub(crate) subject: PrimarySubject,
    _task: AbortOnDropHandle<()>,
}

/// The result of one check.
#[derive(Debug)]
struct CheckResult {
    claim: PrimaryClaim,
    /// For the log. It has no output of a command, which may contain secrets.
    reason: String,
}

impl PrimaryChecker {
    /// The first result is always reported.
    pub(crate) fn spawn(
        subject: PrimarySubject,
        runtime: Arc<dyn Runtime>,
        scope: Arc<Scope>,
        reports: mpsc::Sender<ClaimReport>,
    ) -> Self {
        let task = tokio::spawn(run(subject.clone(), runtime, scope, reports));
        Self {
            subject,
            _task: AbortOnDropHandle::new(task),
        }
    }
}

impl CheckResult {
    fn answered(has_passed: bool, reason: String) -> Self {
        let claim = if has_passed {
            PrimaryClaim::Passes
        } else {
            PrimaryClaim::Fails
        };
        Self { claim, reason }
    }

    fn unanswered(reason: impl ToString) -> Self {
        Self {
            claim: PrimaryClaim::Unanswered,
            reason: reason.to_string(),
        }
    }

    fn late() -> Self {
        Self::unanswered("no result in time")
    }
}

async fn run(
    subject: PrimarySubject,
    runtime: Arc<dyn Runtime>,
    scope: Arc<Scope>,
    reports: mpsc::Sender<ClaimReport>,
) {
    let (mut reported, mut stuck_wait) = (None, STUCK_WAIT.first);
    loop {
        let next = Instant::now() + jittered(INTERVAL, random());
        let (sender, result) = oneshot::channel();
        // A separate task, so that a command that hangs is ended even after a change of the check.
        let check = tokio::spawn(check(
            subject.clone(),
            runtime.clone(),
            scope.clone(),
            sender,
        ));
        let CheckResult { claim, reason } = result.await.unwrap_or_else(CheckResult::unanswered);
        if reported.replace(claim) != Some(claim) {
            tracing::info!(task = %subject.task, ?claim, reason, "the primary check has a new result");
            let subject = subject.clone();
            if reports.send(ClaimReport { subject, claim }).await.is_err() {
                return;
            }
        }
        stuck_wait = match timeout(stuck_wait, check).await {
            Ok(_) => STUCK_WAIT.first,
            Err(_) => STUCK_WAIT.after(stuck_wait),
        };
        sleep_until(next).await;
    }
}

/// Sends a result within [`TIMEOUT`], and returns once nothing is left of the check.
async fn check(
    subject: PrimarySubject,
    runtime: Arc<dyn Runtime>,
    scope: Arc<Scope>,
    sender: oneshot::Sender<CheckResult>,
) {
    // The checker may have ended.
    let report = |result| drop(sender.send(result));
    match &subject.probe {
        PrimaryProbe::Http {
            address,
            path,
            proxy_protocol,
        } => {
            let result = timeout(TIMEOUT, ask(*address, path, *proxy_protocol)).await;
            report(result.unwrap_or_else(|_| CheckResult::late()));
        }
        PrimaryProbe::Command(script) => {
            let (runtime, scope, task) = (&*runtime, &*scope, &subject.task);
            let exec = move |command| runtime.exec(scope, task, command);
            command::run(&exec, script, TIMEOUT, report).await;
        }
    }
}

async fn ask(
    address: SocketAddr,
    path: &str,
    proxy_protocol: Option<ProxyProtocol>,
) -> CheckResult {
    let status = match probe::connect(address, proxy_protocol).await {
        Ok(stream) => probe::get(stream, "localhost", path).await,
        Err(error) => Err(format!("{address}: {}", error.kind())),
    };
    status.map_or_else(CheckResult::unanswered, |status| {
        CheckResult::answered(status.is_success(), format!("status {}", status.as_u16()))
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_a_status_of_2xx_passes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        for (response, expected) in [
            ("HTTP/1.0 200 OK\r\n\r\n", PrimaryClaim::Passes),
            ("HTTP/1.1 204 No Content\r\n\r\n", PrimaryClaim::Passes),
            // Some standbys redirect to their primary.
            (
                "HTTP/1.1 307 Temporary Redirect\r\n\r\n",
                PrimaryClaim::Fails,
            ),
            (
                "HTTP/1.1 503 Service Unavailable\r\n\r\n",
                PrimaryClaim::Fails,
            ),
            ("", PrimaryClaim::Unanswered),
        ] {
            let server = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 1024];
                let len = stream.read(&mut request).await.unwrap();
                assert!(request[..len].starts_with(b"GET /primary "));
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let (result, ()) = tokio::join!(ask(address, "/primary", None), server);
            assert_eq!(result.claim, expected, "{response}");
        }
    }
}
