//! The one list of what is wrong with a cluster. `doctor` prints it, [`notifications`](crate::notifications) post
//! its changes, and [`metrics`](crate::metrics) count it.
//!
//! # Invariants
//!
//! - [`all`] reads only the state and the time, so every leader has the same list. Only [`of_full_disks`] is not in it,
//!   because the state cannot record that nothing can be written.
//! - A finding stays in the list until it is known to be over. Meanwhile its level may be [`FindingLevel::Unclear`]: a
//!   lost node is unknown, or a service that was down is starting.
//! - What also happens in a healthy cluster, such as the stop for a backup, is posted only if it lasts.
//! - Each warning and each problem has a kind. docs/reference lists them in events.md or, without a notification, in
//!   metrics.md.

mod aws;
mod data;
mod hosts_of_data;
mod inner_volumes;
mod nodes;
mod ports;
mod primary;
mod protection;
mod requests;
mod restarts;
mod services;
#[cfg(test)]
mod tests;
mod wal;

use crate::certificates;
use crate::model::{NodeId, Notifier, Service, Timestamp};
use crate::removal::RemainingGuards;
use crate::rules::private_ports::Routes;
use crate::state::State;
pub use nodes::{of_full_disks, of_problem};

/// The kinds that other modules name. Receivers of notifications and alert rules compare all kinds, so none may change.
pub(super) const BACKUP: &str = "backup-failed";
pub(super) const JOB: &str = "job-failed";
pub(super) const NODE: &str = "node-lost";
pub(super) const DISK: &str = "disk-full";
pub(super) const NODE_PROBLEM: &str = "node-problem";
const CRASH_LOOP: &str = "crash-loop";
const DOWN: &str = "service-down";
const FAILING: &str = "service-failing";
const NO_PRIMARY: &str = "no-primary";
const RESTORE_INCOMPLETE: &str = "restore-incomplete";
const CERTIFICATE: &str = "certificate-failed";

/// The subject of [`of_full_disks`]. That of a single disk has a host and a path.
pub(super) const WHOLE_CLUSTER: &str = "cluster";

/// An authority that misses a request or two is no news.
const INTERRUPTIONS: u32 = 3;

/// The result of one check of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub level: FindingLevel,
    /// Whether clients of a service get no useful answer now. Such a finding is shown before others of its level.
    pub is_outage: bool,
    /// What was checked, as `doctor` names it: `services`.
    pub check: String,
    /// A sentence that names the object. It may contain text from outside.
    pub text: String,
    /// What a user can do; it may be empty.
    pub remedy: String,
    /// The node that has it among its problems.
    pub node: Option<NodeId>,
    /// What it is about; `None` for the cluster as a whole. It is not sent to clients.
    pub object: Option<FindingObject>,
    /// A name for programs: `crash-loop`. It may be empty if the check has passed.
    pub kind: String,
    /// With the kind, it identifies the notification over time. It may contain a path.
    pub subject: String,
    /// Tells one failure of the object from the next, even if the finding does not end in between.
    pub occurrence: String,
    /// When it becomes worth a notification; `None` if it does not in its present form.
    pub posted_from: Option<Timestamp>,
}

/// The object of a finding, by its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FindingObject {
    /// A node, by its host name.
    Node(String),
    /// A service, or one of its tasks or ports.
    Service(String),
    /// A volume, or its backups.
    Volume(String),
    /// A stored image.
    Image(String),
    /// The certificate for a DNS name.
    Certificate(String),
}

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingLevel {
    /// The check has passed.
    Ok,
    /// There is nothing to show, but an earlier failure is not known to be over.
    Unclear,
    /// It needs attention. Trouble of services and volumes is more only if it damages data, because `up` and `reboot`
    /// stop at a problem. An outage makes `doctor` fail too.
    Warning,
    /// It makes `doctor` fail.
    Problem,
}

/// The findings of a cluster.
#[must_use]
pub fn all(state: &State, now: Timestamp) -> Vec<Finding> {
    let state = &*crate::selftest::hide(state);
    let mut found = nodes::find(state);
    found.extend(state.is_drill().then(drill));
    let (routes, guards) = (Routes::of(state), RemainingGuards::of(state));
    for service in state.services().filter(|it| it.spec.one_off.is_none()) {
        let object = FindingObject::Service(service.spec.name.clone());
        found.extend(object.owning(of_service(state, &routes, &guards, service, now)));
    }
    found.extend(ports::public_metrics(state));
    found.extend(ports::unprotected(state));
    found.extend(data::find(state, now));
    found.extend(protection::find(state, now));
    found.extend(wal::find(state, now));
    found.extend(hosts_of_data::returned_copies(state, now));
    let shared = crate::losses::stacks::shared_databases(state).into_iter();
    found.extend(shared.map(|(service, text, remedy)| {
        let finding = FindingLevel::Warning.of("volumes", text, remedy);
        finding
            .named("database-shared")
            .about(FindingObject::Service(service.to_owned()))
    }));
    found.extend(data::second_servers(state));
    found.extend(aws::find(state, now));
    let names = certificates::wanted(state).into_iter();
    found.extend(names.filter_map(|name| certificate(state, name, now)));
    if let Some(notifier) = state.notifier() {
        found.extend(delivery(notifier).into_iter().chain(ping(notifier)));
    }
    #[cfg(test)]
    assert!(
        found
            .iter()
            .all(|finding| finding.level == FindingLevel::Ok || !finding.kind.is_empty()),
        "a finding has no kind: {found:?}"
    );
    found
}

fn of_service(
    state: &State,
    routes: &Routes<'_>,
    guards: &RemainingGuards<'_>,
    service: &Service,
    now: Timestamp,
) -> Vec<Finding> {
    let mut found = ports::closed(state, service, now);
    found.extend(services::find(state, service, now));
    found.extend(restarts::find(state, service, now));
    found.extend(primary::find(state, service, now));
    found.extend(requests::find(service));
    found.extend(requests::avoided(state, service));
    found.extend(ports::private(state, guards, service));
    found.extend(ports::bypassing(state, routes, service));
    found.extend(ports::open_metadata(state, service));
    found.extend(inner_volumes::find(state, service));
    found.extend(data::unchecked_dumps(service));
    found.extend(hosts_of_data::single_host(state, service));
    found
}

/// Whether a notification of this kind is about an outage.
#[must_use]
pub fn is_outage_kind(kind: &str) -> bool {
    [DOWN, FAILING, NO_PRIMARY, RESTORE_INCOMPLETE].contains(&kind)
}

/// Whether a notification of this kind goes before all others. A service whose tasks all crash is posted only as a crash
/// loop.
#[must_use]
pub fn is_urgent_kind(kind: &str) -> bool {
    is_outage_kind(kind) || [NODE, CRASH_LOOP].contains(&kind)
}

impl FindingObject {
    /// The name that users give to commands.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::Node(name)
        | Self::Service(name)
        | Self::Volume(name)
        | Self::Image(name)
        | Self::Certificate(name)) = self;
        name
    }

    fn owning(self, found: impl IntoIterator<Item = Finding>) -> impl Iterator<Item = Finding> {
        found
            .into_iter()
            .map(move |finding| finding.about(self.clone()))
    }
}

impl FindingLevel {
    /// A finding of this level, without a notification.
    pub(super) fn of(self, check: &str, text: impl Into<String>, remedy: &str) -> Finding {
        Finding {
            level: self,
            is_outage: false,
            check: check.to_owned(),
            text: text.into(),
            remedy: remedy.to_owned(),
            node: None,
            object: None,
            kind: String::new(),
            subject: String::new(),
            occurrence: "lasting".to_owned(),
            posted_from: None,
        }
    }
}

impl Finding {
    pub(super) fn unclear(kind: &str, subject: &str) -> Self {
        FindingLevel::Unclear
            .of("", "", "")
            .posted(kind, subject, None)
    }

    pub(super) fn posted(self, kind: &str, subject: &str, posted_from: Option<Timestamp>) -> Self {
        Self {
            kind: kind.to_owned(),
            subject: subject.to_owned(),
            posted_from,
            ..self
        }
    }

    /// Sets a kind that has no notification. The kind of a notification would keep its incident open.
    pub(super) fn named(self, kind: &str) -> Self {
        self.posted(kind, "", None)
    }

    pub(super) fn about(self, object: FindingObject) -> Self {
        Self {
            object: Some(object),
            ..self
        }
    }

    fn outage(self) -> Self {
        Self {
            is_outage: true,
            ..self
        }
    }

    pub(super) fn numbered(self, occurrence: impl ToString) -> Self {
        Self {
            occurrence: occurrence.to_string(),
            ..self
        }
    }
}

fn drill() -> Finding {
    let found = FindingLevel::Warning.of(
        "drill",
        "this cluster is a drill: it makes no backups, starts no scheduled jobs, and its tasks reach nothing outside it",
        "to end the drill and delete its volumes, on each of its hosts run `swarmlet leave --force`",
    );
    found.named("drill")
}

fn certificate(state: &State, name: &str, now: Timestamp) -> Option<Finding> {
    let record = state.certificate(name)?;
    let failure = record.failure.as_ref()?;
    // After the first refusal, the other challenge may succeed at once.
    let tries_again = record.prefers_http
        && failure.refusals == 1
        && failure.interruptions == 0
        && failure.retry_at <= now;
    if tries_again || (failure.refusals == 0 && failure.interruptions < INTERRUPTIONS) {
        return Some(Finding::unclear(CERTIFICATE, name));
    }
    let what = match &record.issued {
        Some(issued) => format!("expires at {}, and cannot be renewed", issued.not_after),
        None => "cannot be obtained".to_owned(),
    };
    let text = format!("the certificate of {name} {what}: {}", failure.reason);
    let found = FindingLevel::Warning.of(
        "certificates",
        text,
        "fix the cause; the leader retries automatically",
    );
    let found = found.about(FindingObject::Certificate(name.to_owned()));
    Some(found.posted(CERTIFICATE, name, Some(now)))
}

fn delivery(notifier: &Notifier) -> Option<Finding> {
    let (error, waiting, lost) = (&notifier.error, notifier.waiting(), notifier.lost);
    notifier.is_on().then(|| match (error.is_empty(), lost) {
        (true, 0) => FindingLevel::Ok.of("notify", "notifications are on", ""),
        (true, _) => FindingLevel::Warning.of(
            "notify",
            format!("{} could not be delivered", counted(lost, "notification")),
            "read `swarmlet events`; the next delivered notification clears this warning",
        ).named("notify-lost"),
        (false, _) => FindingLevel::Problem.of(
            "notify",
            format!("notifications are not delivered ({waiting} waiting, {lost} dropped): {error}"),
            "repair the server that receives the notifications, or set another URL, then run `swarmlet cluster \
             update --notify-test`",
        ).named("notify-failed"),
    })
}

fn ping(notifier: &Notifier) -> Option<Finding> {
    Some(match notifier.ping.as_ref()?.error.as_str() {
        "" => FindingLevel::Ok.of("notify", "pings are on", ""),
        error => FindingLevel::Warning.of(
            "notify",
            format!("the last monitoring ping was not delivered: {error}"),
            "repair the server that receives the pings, or set another URL with `swarmlet cluster update \
             --notify-ping URL`",
        ).named("ping-failed"),
    })
}

fn counted(count: u32, word: &str) -> String {
    format!("{count} {word}{}", if count == 1 { "" } else { "s" })
}
