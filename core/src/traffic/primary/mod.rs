//! Follows the primary of a replicated database. The database elects it; swarmlet only observes the result.
//!
//! ```text
//! task ◀─check─ its node ──claim──▶ leader ──PrimaryStatus──▶ routing table ──▶ all balancers and relays
//!                  └──────────── applies its newest claim itself, also without managers ──────┘
//! ```
//!
//! | the recorded primary | new connections | its connections |
//! |---|---|---|
//! | passes, healthy or not | reach it | continue |
//! | passed last, and its daemon is silent | reach it, until another task passes | continue until then |
//! | does not answer its check | wait | continue until another task passes |
//! | fails its check, ends, is told to stop, or loses its host | wait | are reset |
//!
//! `empty_volumes.rs` says how a lost member is rebuilt, `orchestrator/member_stops.rs` when a member may stop,
//! `scale_down.rs` how long the others are then watched, and `hold.rs` when clients wait for a restore.
//!
//! # Invariants
//!
//! - A table leads to at most one task of the service, and that task's last answer was a pass.
//! - A task that alone passes on a ready node becomes the primary. If several pass, the primary does not change.
//! - A former primary fails its check once before it wins against a successor that is only silent (`deposed.rs`).
//! - A member that started with an empty volume gets no traffic before it has been a healthy standby.
//! - An update or a drain stops a healthy member only while all others are healthy.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | none: claims and the record are in the state |
//! | there is no quorum | tables stay. The primary's node refuses clients once the check fails, and no successor gets them. |
//! | a host is cut off | it keeps its table, so its own clients reach its member for as long as that passes |
//! | a former primary returns and still passes | the present one keeps the traffic; a finding follows |
//! | a host reboots | its member is unhealthy and has no claim until its new container was checked |
//! | several pass, and none of them is the recorded primary | clients wait |
//! | no member takes over from a stopped primary | its slot starts again after [`TAKEOVER_TIMEOUT`], also on a drained node |

mod deposed;
mod empty_volumes;
mod hold;
mod node_drain;
mod scale_down;
#[cfg(test)]
mod tests;
mod vacancy;

use std::time::Duration;

use crate::command::Command;
use crate::model::{
    Availability, Node, NodeId, NodeState, PrimaryClaim, PrimaryNote, PrimaryStatus, Service,
    Switchover, Task, TaskId, TaskState, TaskStatus, Timestamp,
};
use crate::rules::{AWAITED_DUMPS, is_in_force};
use crate::state::State;

pub(crate) use empty_volumes::{other_copies_of, reason_not_to_place};
pub(crate) use hold::is_restoring;
pub use hold::{holds_clients, is_loading};
pub use node_drain::{DrainProgress, drain_progress};
pub(crate) use scale_down::{is_watched, watch_end, watched_until};
pub(crate) use vacancy::{Vacancy, vacancy, vacancy_in};

/// How long the members get to choose a primary. Patroni and Sentinel need about 30 s with their defaults.
pub const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);

/// After a change, the nodes have checked their tasks and reported the results by then.
pub(crate) const REPORTS_ARRIVE: Duration = Duration::from_secs(2);

/// Where the name, the ports and the routes of a service lead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrimaryRoute {
    /// Clients wait, and no task keeps connections.
    Vacant,
    /// This task gets all connections.
    Serving(TaskId),
    /// This task keeps its connections, and new clients wait.
    Unconfirmed(TaskId),
}

impl PrimaryRoute {
    /// The only task that may have connections.
    #[must_use]
    pub fn task(&self) -> Option<&TaskId> {
        match self {
            Self::Vacant => None,
            Self::Serving(task) | Self::Unconfirmed(task) => Some(task),
        }
    }
}

/// The route of a service; `None` if all its tasks get connections.
#[must_use]
pub fn route(state: &State, service: &Service) -> Option<PrimaryRoute> {
    if !service.spec.has_primary() {
        return None;
    }
    let task = reachable(state, &service.primary).filter(|_| !holds_clients(state, service));
    Some(match task.zip(task.and_then(Task::primary_claim)) {
        Some((task, PrimaryClaim::Passes)) => PrimaryRoute::Serving(task.id.clone()),
        Some((task, PrimaryClaim::Unanswered)) => PrimaryRoute::Unconfirmed(task.id.clone()),
        Some((_, PrimaryClaim::Fails)) | None => PrimaryRoute::Vacant,
    })
}

/// The primary of a service, even if its clients are [held](holds_clients).
#[must_use]
pub fn serving<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    reachable(state, &service.primary).filter(|task| service.spec.has_primary() && passes(task))
}

/// The primary, if its node still renews its pass and no other task passes. Decisions that risk data need this.
#[must_use]
pub fn confirmed<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    let primary = serving(state, service)?;
    let mut rivals = claimants(state, service)
        .filter(|task| task.id != primary.id && !service.primary.is_copying(task));
    (is_on_ready_node(state, primary) && rivals.next().is_none()).then_some(primary)
}

/// The primary between its drain and its stop, if no other task passes. It gets no clients, but has the last commits.
pub(crate) fn draining<'a>(state: &'a State, service: &Service) -> Option<&'a Task> {
    let mut passing = state.tasks_of(&service.id).filter(|task| {
        let container = task.status.container.as_ref();
        container.is_some_and(|container| container.primary_claim == Some(PrimaryClaim::Passes))
            && task.status.state == TaskState::Running
            && task.desired <= TaskState::Running
            && is_on_ready_node(state, task)
    });
    let task = passing.next()?;
    let is_recorded = service.primary.task.as_ref() == Some(&task.id);
    (is_recorded && task.draining.is_some() && passing.next().is_none()).then_some(task)
}

/// The tasks whose pass has not expired.
pub(crate) fn claimants<'a>(state: &'a State, service: &Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(&service.id);
    tasks.filter(|task| passes(task) && is_on_ready_node(state, task))
}

/// What a node reports about a task that it has started again in place, as after a reboot.
///
/// Managers ignore a state that goes back. They would keep a member's earlier health and claim until it is healthy again, so
/// it is reported as running and unhealthy.
#[must_use]
pub fn status_after_restart(task: &Task, mut status: TaskStatus) -> TaskStatus {
    if task.primary_check.is_some() && status.state < TaskState::Running {
        status.state = TaskState::Running;
        status.container.get_or_insert_default().ejected = true;
    }
    status
}

/// Brings the record of each service up to date.
#[must_use]
pub fn advance(state: &State, now: Timestamp) -> Vec<Command> {
    let services = state.services();
    let services =
        services.filter(|service| service.spec.has_primary() || !service.primary.is_empty());
    let changes = services.filter_map(|service| {
        let note = next_note(state, service, now);
        let is_news = note.status != service.primary || !note.lost_volumes.is_empty();
        is_news.then(|| Command::NotePrimary(Box::new(note)))
    });
    changes.collect()
}

/// When a decision about the roles may change only because time passes.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    let services = state
        .services()
        .filter(|service| service.spec.has_primary());
    services.flat_map(|service| {
        let switchover = service.primary.switchover.iter();
        let takeover =
            switchover.filter_map(|wait| takeover_deadline(state, &service.primary, wait.since));
        let watches = state
            .tasks_of(&service.id)
            .filter_map(|task| watched_until(state, service, task));
        takeover
            .chain(empty_volumes::deadlines(state, service))
            .chain(watches)
    })
}

fn next_note(state: &State, service: &Service, now: Timestamp) -> PrimaryNote {
    let mut note = PrimaryNote {
        service: service.id.clone(),
        status: PrimaryStatus {
            version: service.primary.version,
            ..PrimaryStatus::default()
        },
        lost_volumes: Vec::new(),
    };
    if service.spec.has_primary() {
        note.status = next_status(state, service, now);
        empty_volumes::advance(state, service, now, &mut note);
    }
    note
}

fn next_status(state: &State, service: &Service, now: Timestamp) -> PrimaryStatus {
    let mut status = service.primary.clone();
    for task in state.tasks_of(&service.id).filter(|task| task.is_member()) {
        status
            .empty_volumes
            .extend(empty_volumes::partial_copies(state, task));
    }
    status.switchover = switchover(state, service, now);
    let is_held = holds_clients(state, service);
    status.awaits_restore = is_held && !is_restoring(state, service);
    status.awaits_dump =
        is_held && is_in_force(state, AWAITED_DUMPS) && hold::awaits_dump(state, service);
    let eligible: Vec<&Task> = claimants(state, service)
        .filter(|task| !status.is_copying(task))
        .collect();
    if let [task] = eligible[..]
        && status.task.as_ref() != Some(&task.id)
        && has_fresh_reports(state, task, now)
        && !deposed::must_wait(state, service, task)
    {
        let is_awaited = status
            .switchover
            .take_if(|switchover| !switchover.has_failed)
            .is_some();
        if task.slot != status.slot {
            let is_failover = status.task.is_some() && !is_awaited;
            status.failover_at = is_failover.then_some(now).or(status.failover_at);
            status.switchover = None;
        }
        (status.task, status.slot, status.since) = (Some(task.id.clone()), task.slot, Some(now));
    }
    status.deposed_slots = deposed::slots(state, service, status.slot);
    // Until a first task has started, other findings say why the service does not serve.
    let mut members = state.tasks_of(&service.id).filter(|task| task.is_member());
    let is_due = members
        .any(|task| status.task.is_some() || status.vacant_since.is_some() || task.has_started());
    let is_vacant = is_due && !reachable(state, &status).is_some_and(passes);
    status.vacant_since = is_vacant.then(|| status.vacant_since.unwrap_or(now));
    let is_contested = claimants(state, service).count() > 1;
    status.contested_since = is_contested.then(|| status.contested_since.unwrap_or(now));
    status
}

/// The switchover as it is now, which the record may not show yet. Only a planned stop drains a task.
pub(crate) fn switchover(state: &State, service: &Service, now: Timestamp) -> Option<Switchover> {
    let status = &service.primary;
    let known = status.switchover.as_ref();
    let primary = status.task.as_ref().and_then(|id| state.task(id));
    let stop = primary.and_then(|task| Some((task.draining?.since, task.node.clone())));
    let mut members = state.tasks_of(&service.id);
    let has_standby =
        members.any(|task| task.slot != status.slot && task.is_member() && task.has_started());
    let is_new = |since| {
        has_standby
            && status.vacant_since.is_none()
            && known.is_none_or(|known| known.since != since)
    };
    let (since, node) = match stop {
        Some((since, node)) if is_new(since) => (since, node),
        _ => known.map(|known| (known.since, known.drained_node.clone()))?,
    };
    let is_drained = |id: &NodeId| {
        state
            .node(id)
            .is_some_and(|node| node.spec.availability == Availability::Drain)
    };
    Some(Switchover {
        since,
        has_failed: known.is_some_and(|known| known.has_failed && known.since == since)
            || takeover_deadline(state, status, since).is_some_and(|at| at <= now),
        drained_node: node.filter(is_drained),
    })
}

/// When the switchover that began at `since` fails; `None` while the primary still shuts down.
fn takeover_deadline(state: &State, status: &PrimaryStatus, since: Timestamp) -> Option<Timestamp> {
    let deadline = since.after(TAKEOVER_TIMEOUT);
    match status.task.as_ref().and_then(|id| state.task(id)) {
        Some(task) if task.is_live() => None,
        Some(task) => Some(deadline.max(task.status.at.after(TAKEOVER_TIMEOUT / 2))),
        None => Some(deadline),
    }
}

/// The recorded primary, unless its host is lost.
pub(crate) fn reachable<'a>(state: &'a State, status: &PrimaryStatus) -> Option<&'a Task> {
    let task = state.task(status.task.as_ref()?)?;
    let node = node_of(state, task)?;
    (node.status.state != NodeState::Down || node.host_answers()).then_some(task)
}

fn passes(task: &Task) -> bool {
    task.primary_claim() == Some(PrimaryClaim::Passes)
}

fn is_on_ready_node(state: &State, task: &Task) -> bool {
    node_of(state, task).is_some_and(Node::is_ready)
}

/// A node that returns is ready a moment before its reports replace those from before its absence.
pub(crate) fn has_fresh_reports(state: &State, task: &Task, now: Timestamp) -> bool {
    node_of(state, task)
        .is_some_and(|node| node.is_ready() && node.status.since.after(REPORTS_ARRIVE) <= now)
}

pub(crate) fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    state.node(task.node.as_ref()?)
}
