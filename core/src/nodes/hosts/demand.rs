//! Which tasks wait for room that a new host would give.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{HostGroup, has_booted, mode, status};
use crate::model::{
    HostPhase, Node, NodeState, PortMode, Resources, Service, ServiceSpec, Task, Timestamp,
};
use crate::operations::{STILL_HELD, held_until};
use crate::scheduler::{self, NewHost};
use crate::state::State;

/// A daemon restarts in less time, and a short job ends.
const GROW_AFTER: Duration = Duration::from_secs(30);

/// How long a task waits for the place of one that stops. A new host would take about as long.
const AWAIT_STOP: Duration = Duration::from_secs(180);

/// What the waiting tasks need.
pub(super) struct Demand {
    /// Zero if they need other hosts than those of the group.
    pub(super) hosts: u32,
    pub(super) cause: String,
}

/// Warns about a service that cannot make the group grow.
#[must_use]
pub fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    mode(state)?;
    let always_fits = spec.task.reservations() == Resources::default()
        && spec.task.placement.max_replicas == 0
        && !spec
            .ports
            .iter()
            .any(|it| it.mode == PortMode::Host && it.published != 0);
    (always_fits && !spec.mode.is_global() && spec.one_off.is_none()).then(|| {
        format!(
            "warning: service {} reserves no CPU or memory, so its tasks never cause a host to be added: set \
             --reserve-memory or --reserve-cpu, or deploy.resources.reservations",
            spec.name
        )
    })
}

/// When the tasks of a service last waited for an operation or for a new host. Its time limits begin no earlier.
pub(crate) fn excused_until(state: &State, service: &Service) -> Option<Timestamp> {
    let held = held_until(state, service);
    if mode(state).is_none() {
        return held;
    }
    let tasks = || {
        state
            .tasks_of(&service.id)
            .filter(|it| it.is_live() && it.is_member())
    };
    // A host has just joined, and the scheduler places the task in this round.
    let gets_room = |task: &Task| task.node.is_none() && !scheduler::is_homeless(state, task);
    let grows = status(state).is_some_and(|it| it.phase == HostPhase::Growing);
    if outlook(state, service).is_some() || (grows && tasks().any(gets_room)) {
        return Some(STILL_HELD);
    }
    // The state does not say when a task got its node, so each step of its start counts.
    let first = tasks()
        .filter(|it| it.node.is_some() && it.restart.failures == 0 && !service.is_outdated(it));
    first.map(|task| task.status.at).max().max(held)
}

/// What to tell a user whose service waits for a host that can be expected.
pub(crate) fn outlook(state: &State, service: &Service) -> Option<String> {
    mode(state)?;
    waiting(state, state.tasks_of(&service.id)).next()?;
    match status(state).map(|it| (it.phase, it.capacity)) {
        Some((HostPhase::Stuck, _)) => None,
        Some((HostPhase::Growing, capacity)) => Some(format!(
            "waits for new hosts: the Auto Scaling group grows to {capacity}; timeouts are paused until then"
        )),
        _ => Some(format!(
            "waits for capacity; the Auto Scaling group adds hosts if tasks still wait after {} s",
            GROW_AFTER.as_secs()
        )),
    }
}

/// The end of a failure's reason, if the service waits for a host that does not come. Otherwise it is empty.
pub(crate) fn obstacle(state: &State, service: &Service) -> String {
    let waits = || waiting(state, state.tasks_of(&service.id)).next().is_some();
    let stuck = status(state).filter(|it| it.phase == HostPhase::Stuck && waits());
    stuck
        .map(|it| format!("; {}", it.reason))
        .unwrap_or_default()
}

/// Whether any task waits for room that a new host would give.
pub(super) fn exists(state: &State) -> bool {
    waiting(state, state.unplaced_tasks()).next().is_some()
}

/// The demand, once a task has waited for [`GROW_AFTER`].
pub(super) fn lasting(state: &State, group: &HostGroup, now: Timestamp) -> Option<Demand> {
    let mut tasks: Vec<&Task> = waiting(state, state.unplaced_tasks()).collect();
    tasks.first()?;
    for old in state.tasks().filter(|it| it.is_live() && !it.is_member()) {
        if let Some(heir) = tasks.iter().position(|task| {
            now.since(task.created_at) < AWAIT_STOP && scheduler::fits_in_place_of(state, task, old)
        }) {
            tasks.swap_remove(heir);
        }
    }
    tasks
        .iter()
        .find(|task| now.since(task.created_at.max(task.restart.not_before)) >= GROW_AFTER)?;
    let services: BTreeSet<&str> = tasks
        .iter()
        .map(|task| task.service_name.as_str())
        .collect();
    let cause = format!(
        "tasks of {} need more capacity",
        Vec::from_iter(services).join(", ")
    );
    // If a new host cannot run the task, more hosts of the same kind cannot either.
    let is_useless = |node: &Node, task: &Task| {
        group.has(node)
            && node.created_at > task.created_at
            && has_booted(node, now)
            && (node.status.state == NodeState::Down
                || !is_sound(node)
                || !scheduler::suits(node, &task.spec))
    };
    tasks.retain(|task| !state.nodes().any(|node| is_useless(node, task)));
    let host = new_host(state, |node| group.has(node));
    let hosts = host.map_or(0, |host| host.needed_for(tasks, group.max));
    Some(Demand { hosts, cause })
}

/// The state does not name the members of the group, so this assumes all instances that may be managers.
fn waiting<'a>(
    state: &'a State,
    tasks: impl Iterator<Item = &'a Task>,
) -> impl Iterator<Item = &'a Task> {
    let trust = state.cluster().and_then(|it| it.spec.aws.as_ref());
    let is_member = move |node: &Node| {
        let role = trust.zip(node.lifecycle.iam_role.as_ref());
        node.lifecycle.instance.is_some()
            && !role.is_some_and(|(trust, role)| trust.worker_roles.contains(role))
    };
    let host = std::cell::LazyCell::new(move || new_host(state, is_member));
    tasks.filter(move |task| {
        scheduler::lacks_node(state, task)
            && crate::selftest::run_of(&task.service_name).is_none()
            && host.as_ref().is_some_and(|host| host.takes(task))
    })
}

/// The newest host shows what the launch template starts. If it turns out to be too small, the group stops growing.
fn new_host(state: &State, is_member: impl Fn(&Node) -> bool) -> Option<NewHost> {
    let members = state
        .nodes()
        .filter(|node| node.is_ready() && is_sound(node) && is_member(node));
    Some(NewHost::like(
        state,
        members.max_by_key(|node| node.created_at)?,
    ))
}

fn is_sound(node: &Node) -> bool {
    !node.description.engine_version.is_empty() && !crate::schema::is_outdated(node)
}
