//! Finds the failures that users are told about.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::condition::{self, Word};
use crate::events::{Event, Kind};
use crate::model::{
    Availability, Deployment, Incident, Node, NodeState, ProblemKind, Service, Timestamp,
};
use crate::rules::was_stable;
use crate::state::State;
use crate::{certificates, liveness};

/// The kinds, as messages name them.
pub(super) const BACKUP: &str = "backup-failed";
pub(super) const RESTORE: &str = "restore-failed";
pub(super) const MOVE: &str = "move-failed";
pub(super) const DEPLOYMENT: &str = "deployment-failed";
pub(super) const JOB: &str = "job-failed";
const CRASH_LOOP: &str = "crash-loop";
const NODE: &str = "node-lost";
const CERTIFICATE: &str = "certificate-failed";

/// The occurrence of a condition. It is news again only after it has ended.
pub(super) const LASTING: &str = "lasting";

/// A failed deployment stays in its stack's history, but needs no room among the incidents for longer.
const RECENT: Duration = Duration::from_secs(24 * 3600);
/// An update that pauses this soon after its deployment has failed belongs to that failure.
const AFTERMATH: Duration = Duration::from_secs(60);
/// An authority that misses a request or two is no news.
const INTERRUPTIONS: u32 = 3;

/// A failure as the leader sees it now. [`Incident`] describes the fields.
#[derive(Debug)]
pub(super) struct Trouble {
    pub(super) kind: &'static str,
    pub(super) subject: String,
    pub(super) occurrence: String,
    pub(super) text: String,
}

impl Trouble {
    fn new(kind: &'static str, subject: &str, occurrence: impl ToString, text: String) -> Self {
        Self {
            kind,
            subject: subject.to_owned(),
            occurrence: occurrence.to_string(),
            text,
        }
    }

    pub(super) fn is_about(&self, incident: &Incident) -> bool {
        self.kind == incident.kind && self.subject == incident.subject
    }
}

/// The latest trouble of each kind and subject. Deployments that failed before `since` are left out.
pub(super) fn find(
    state: &State,
    events: &[Event],
    since: Timestamp,
    now: Timestamp,
) -> Vec<Trouble> {
    let since = since.max(now.before(RECENT));
    let mut deployments: Vec<&Deployment> = state.deployments().collect();
    deployments.sort_by_key(|deployment| deployment.number);
    let events = events.iter().filter(|event| event.at >= since);
    let services = state.services().filter(|it| it.spec.one_off.is_none());
    let all = state
        .nodes()
        .filter_map(node)
        .chain(deployments.iter().filter_map(|it| deployment(it, since)))
        .chain(events.filter_map(|event| update(state, event)))
        .chain(services.filter_map(|it| service(state, it, now)))
        .chain(state.nodes().filter_map(node_certificate))
        .chain(names(state));
    let latest: BTreeMap<_, _> = all.map(|it| ((it.kind, it.subject.clone()), it)).collect();
    latest.into_values().collect()
}

/// A node that was drained, has left or has announced its end is not lost.
fn node(node: &Node) -> Option<Trouble> {
    let (name, status) = (&node.description.hostname, &node.status);
    let is_planned = node.spec.availability == Availability::Drain
        || node.noticed().is_some()
        || status.message == liveness::HAS_LEFT;
    (status.state == NodeState::Down && !is_planned).then(|| {
        let text = format!("node {name} is down: {}", status.message);
        Trouble::new(NODE, name, status.since.0, text)
    })
}

fn deployment(deployment: &Deployment, since: Timestamp) -> Option<Trouble> {
    // Without a service, a later deployment has replaced it.
    let failure = deployment.failure.as_ref();
    let failure = failure.filter(|it| !it.service.is_empty())?;
    let (stack, number) = (&deployment.stack, deployment.number);
    (deployment.ended_at? >= since).then(|| {
        let text = format!(
            "deployment {number} of stack {stack} failed: {}",
            failure.reason
        );
        Trouble::new(DEPLOYMENT, stack, &deployment.id, text)
    })
}

/// A failed `service update`. Only its event has the cause: a rollback may be complete a moment later.
fn update(state: &State, event: &Event) -> Option<Trouble> {
    let mut details = event.details.iter();
    let (_, reached) = details.find(|(name, _)| name == "updatestate.new")?;
    let has_failed = match reached.as_str() {
        "paused" | "rollback_paused" => true,
        "rollback_started" => !event.reason.starts_with("manually"),
        _ => false,
    };
    let covers = |it: &Deployment| {
        let slack = it.failure.as_ref().map_or(Duration::ZERO, |_| AFTERMATH);
        it.has_changed(&event.name)
            && it.started_at <= event.at
            && it.ended_at.is_none_or(|end| event.at <= end.after(slack))
    };
    (event.kind == Kind::Service && has_failed && !state.deployments().any(covers)).then(|| {
        let text = format!("update of service {} failed: {}", event.name, event.reason);
        Trouble::new(
            DEPLOYMENT,
            &format!("service {}", event.name),
            event.index,
            text,
        )
    })
}

fn service(state: &State, service: &Service, now: Timestamp) -> Option<Trouble> {
    // The next run may start at once, so the condition may never show the failure.
    if let Some(run) = service
        .runs
        .standing_failure()
        .filter(|_| !service.removing)
    {
        let name = &service.spec.name;
        let text = format!("job {name}: {run}");
        return Some(Trouble::new(JOB, name, run.version, text));
    }
    let tasks = || state.tasks_of(&service.id);
    let found = condition::of(service, tasks(), state.nodes(), now);
    let (name, detail) = (&service.spec.name, found.detail.unwrap_or_default());
    let is_repeated = || tasks().any(|task| task.is_member() && task.restart.failures > 1);
    // A loop whose tasks run for a while each time must stay one failure.
    let may_continue = || {
        let mut repeated = tasks().filter(|task| task.is_member() && task.restart.failures > 1);
        repeated.any(|task| task.is_live() && !was_stable(&task.status, now))
    };
    let (kind, occurrence, what) = match found.word {
        Word::Failed if service.spec.is_triggered() => return None,
        Word::Failed => (
            JOB,
            service.spec_version.to_string(),
            "failed, and is not restarted",
        ),
        Word::CrashLoop => (CRASH_LOOP, LASTING.to_owned(), "is in a crash loop"),
        Word::Running if may_continue() => (CRASH_LOOP, LASTING.to_owned(), "was in a crash loop"),
        Word::Rejected if is_repeated() => (CRASH_LOOP, LASTING.to_owned(), "cannot start"),
        _ => return None,
    };
    let text = format!("service {name} {what}: {detail}");
    Some(Trouble::new(kind, name, occurrence, text))
}

fn node_certificate(node: &Node) -> Option<Trouble> {
    node.problems
        .iter()
        .find_map(|problem| match &problem.kind {
            ProblemKind::Impaired(it) if it.duty == "renew" => {
                let subject = format!("node {}", node.description.hostname);
                let text = format!("{subject} {}: {}", it.failure, it.reason);
                Some(Trouble::new(CERTIFICATE, &subject, LASTING, text))
            }
            _ => None,
        })
}

fn names(state: &State) -> impl Iterator<Item = Trouble> {
    certificates::wanted(state)
        .into_iter()
        .filter_map(move |name| {
            let record = state.certificate(name)?;
            let failure = record.failure.as_ref();
            let failure =
                failure.filter(|it| it.refusals > 0 || it.interruptions >= INTERRUPTIONS)?;
            let what = match &record.issued {
                Some(issued) => format!("expires at {}, and cannot be renewed", issued.not_after),
                None => "cannot be obtained".to_owned(),
            };
            let text = format!("the certificate of {name} {what}: {}", failure.reason);
            Some(Trouble::new(CERTIFICATE, name, LASTING, text))
        })
}
