//! Decides when an update, a drain or a rebalance may stop a member.
//!
//! | the member | stops |
//! |---|---|
//! | is healthy, or the primary | while all others are healthy |
//! | is an unhealthy standby that an update replaces | also next to other broken members of the old version, one at a time |
//! | is unhealthy and outdated, and the service has long had no primary | at once: the members may need each other to recover |
//!
//! During a failover no member stops. Standbys often fail their health checks then, and one of them is about to take over.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::model::{Service, Task, Timestamp};
use crate::primary::{
    REPORTS_ARRIVE, TAKEOVER_TIMEOUT, confirmed, has_fresh_reports, is_loading, node_of, serving,
    switchover,
};
use crate::rules::members::member_slots;
use crate::scheduler::{Displacement, displacement, engine_answers, is_displaced, wanted};
use crate::state::State;

/// For this long after a change among the members, a failing health check may only reflect that change.
const SETTLING_TIME: Duration = Duration::from_secs(30);

/// Every node has reported the result of a new check by then.
const FIRST_CLAIMS: Duration = Duration::from_secs(5);

/// Why a member must keep running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StopObstacle {
    NoPrimary,
    /// The name of another member.
    Unhealthy(String),
    ScalingDown,
    Loading,
}

impl fmt::Display for StopObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoPrimary => f.write_str("exactly one task passes the primary check"),
            Self::Unhealthy(name) => write!(f, "{name} is healthy"),
            Self::ScalingDown => f.write_str("the surplus members have stopped"),
            Self::Loading => f.write_str("the restore has ended"),
        }
    }
}

/// What keeps a member from a planned stop.
pub(crate) fn stop_obstacle(
    state: &State,
    service: &Service,
    task: &Task,
    now: Timestamp,
) -> Option<StopObstacle> {
    let others = || {
        let tasks = state.tasks_of(&service.id);
        tasks.filter(|other| other.slot != task.slot && (other.is_member() || other.is_live()))
    };
    if task.has_started() && is_loading(state, service) {
        return Some(StopObstacle::Loading);
    }
    if !task.has_started() || others().next().is_none() {
        return None;
    }
    let slots: BTreeSet<u32> = others().map(|other| other.slot).collect();
    if slots.len() >= wanted(state, service) {
        return Some(StopObstacle::ScalingDown);
    }
    let primary = confirmed(state, service);
    if primary.is_none() && outage_from(service).is_none_or(|from| now < from) {
        return Some(StopObstacle::NoPrimary);
    }
    let slot_of = |other: &Task| state.tasks_in(&service.id, other.slot);
    let unfit =
        || others().filter(|other| !slot_of(other).any(|one| is_fit(state, service, one, now)));
    let is_repair = service.is_updating()
        && is_old_member(service, task)
        && !task.is_healthy()
        && !is_displaced(state, task);
    let obstacle = match primary {
        None if is_repair => None,
        Some(primary)
            if is_repair && primary.id != task.id && settled_at(state, service) <= now =>
        {
            unfit()
                .filter(|other| other.slot != primary.slot)
                .find(|other| !slot_of(other).any(|one| is_old_member(service, one)))
        }
        _ => unfit().next(),
    };
    let missing = || {
        let mut wanted = member_slots(state, service).into_iter();
        let slot = wanted.find(|slot| !is_repair && *slot != task.slot && !slots.contains(slot))?;
        Some(format!("{}.{slot}", service.spec.name))
    };
    obstacle
        .map(Task::name)
        .or_else(missing)
        .map(StopObstacle::Unhealthy)
}

/// Whether a member that must leave its node may stop now.
pub(crate) fn may_leave_node(
    state: &State,
    service: &Service,
    task: &Task,
    now: Timestamp,
) -> bool {
    match displacement(state, task) {
        // Without its daemon the container would keep its role, so no other member would take over.
        Some(Displacement::Down(_)) => {
            serving(state, service).is_none_or(|primary| primary.id != task.id)
        }
        Some(
            Displacement::Drained(_)
            | Displacement::Constraint(_)
            | Displacement::Spare(_)
            | Displacement::Rebalance,
        ) => stop_obstacle(state, service, task, now).is_none(),
        Some(
            Displacement::Removed
            | Displacement::Volume(_)
            | Displacement::HostPath(_)
            | Displacement::Held(_),
        )
        | None => true,
    }
}

/// The running member that an update replaces next: broken ones first, and the primary last.
pub(crate) fn next_to_replace<'a>(
    state: &'a State,
    service: &Service,
    now: Timestamp,
) -> Option<&'a Task> {
    let is_settled = settled_at(state, service) <= now;
    let rank = |task: &Task| {
        let is_primary = service.primary.task.as_ref() == Some(&task.id);
        let is_broken =
            !task.is_healthy() && !is_displaced(state, task) && (is_settled || !is_primary);
        (!is_broken, is_primary, task.slot)
    };
    let old = state
        .tasks_of(&service.id)
        .filter(|task| is_old_member(service, task));
    old.min_by_key(|task| rank(task))
}

/// Why the successor of a stopped primary must not start.
pub(crate) enum StartHold {
    /// Another member should take over. A former primary that returns at once may keep its role.
    Takeover,
    /// None has taken over, and the primary's data may be in a directory of the drained node.
    WrongNode,
}

pub(crate) fn start_hold(state: &State, task: &Task, now: Timestamp) -> Option<StartHold> {
    let service = state
        .service(&task.service)
        .filter(|service| service.primary.slot == task.slot)?;
    let switchover = switchover(state, service, now)?;
    if !switchover.has_failed {
        return Some(StartHold::Takeover);
    }
    let drained = state.node(switchover.drained_node.as_ref()?)?;
    (drained.is_ready() && *task.node.as_ref()? != drained.id).then_some(StartHold::WrongNode)
}

/// What the update of a service waits for because of the roles.
pub(crate) fn update_wait(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    if !service.spec.has_primary() || !service.is_updating() {
        return None;
    }
    let (name, slot) = (&service.spec.name, service.primary.slot);
    if switchover(state, service, now).is_some_and(|switchover| !switchover.has_failed) {
        return Some(format!(
            "waits up to a minute for another member to take over from {name}.{slot}"
        ));
    }
    let next = next_to_replace(state, service, now)?;
    let obstacle = stop_obstacle(state, service, next, now)?;
    Some(format!("{} is replaced once {obstacle}", next.name()))
}

/// When a stop may become possible, or the reports of a node fresh, only because time passes.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    let services = state
        .services()
        .filter(|service| service.spec.has_primary());
    services.flat_map(|service| {
        let reports = changes(state, service).map(|at| at.after(REPORTS_ARRIVE));
        reports
            .chain([settled_at(state, service)])
            .chain(outage_from(service))
    })
}

fn is_old_member(service: &Service, task: &Task) -> bool {
    task.is_member() && task.has_started() && service.is_outdated(task)
}

/// Whether a member can take over.
fn is_fit(state: &State, service: &Service, task: &Task, now: Timestamp) -> bool {
    task.is_member()
        && task.is_healthy()
        && task.status.at.after(REPORTS_ARRIVE) <= now
        && has_fresh_reports(state, task, now)
        && node_of(state, task).is_some_and(engine_answers)
        && !service.primary.is_copying(task)
        && state.hold_of(task).is_none()
}

/// From when the lack of a primary is more than a failover.
fn outage_from(service: &Service) -> Option<Timestamp> {
    let status = &service.primary;
    let wait = status
        .task
        .as_ref()
        .map_or(FIRST_CLAIMS, |_| TAKEOVER_TIMEOUT);
    Some(status.vacant_since?.after(wait))
}

fn settled_at(state: &State, service: &Service) -> Timestamp {
    let last = changes(state, service).chain(service.primary.since).max();
    last.unwrap_or_default().after(SETTLING_TIME)
}

/// When the running members and their nodes got their states.
fn changes(state: &State, service: &Service) -> impl Iterator<Item = Timestamp> {
    let running = state
        .tasks_of(&service.id)
        .filter(|task| task.has_started());
    running.flat_map(|task| {
        node_of(state, task)
            .map(|node| node.status.since)
            .into_iter()
            .chain([task.status.at])
    })
}
