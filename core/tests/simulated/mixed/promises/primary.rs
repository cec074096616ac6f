//! Promises about services whose traffic follows a primary.

use swarmlet_core::endpoints::{self, EndpointState};
use swarmlet_core::model::{Availability, Node, PrimaryClaim, Service, Task, TaskId, Timestamp};
use swarmlet_core::primary::{self, TAKEOVER_TIMEOUT};
use swarmlet_core::state::State;

use super::{Breach, Sight, Watch};

/// Clients reach the task that alone passes, and never a standby or an empty member.
#[derive(Default)]
pub(super) struct TrafficFollows {
    /// The tasks that pass on ready nodes, and since when.
    passing: (Vec<TaskId>, Timestamp),
}

impl Watch for TrafficFollows {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state = sight.state;
        let Some(service) = database(state) else {
            return;
        };
        let table = endpoints::derive(state);
        let listeners = table
            .listeners
            .iter()
            .filter(|listener| listener.service == service.id);
        let ready = listeners
            .flat_map(|listener| &listener.endpoints)
            .filter(|endpoint| endpoint.state == EndpointState::Ready);
        let reached: Vec<&Task> = ready
            .map(|endpoint| state.task(&endpoint.task).unwrap())
            .collect();
        let mut note = |promise, task: &Task| breaches.push(Breach::new(promise, task.name()));
        for task in &reached {
            if reached.len() > 1 || !passes(task) {
                note("traffic goes to one task, which passes", task);
            }
            // A new host may have joined under the name of a lost one.
            let node = node(state, task).unwrap();
            let host = sight.simulation.host(&node.id);
            let host = host.map_or(&node.description.hostname, |host| &host.name);
            if !sight.simulation.database.has_data(host, task.slot) {
                note("an empty member gets no traffic", task);
            }
        }
        let passing = state
            .tasks_of(&service.id)
            .filter(|task| passes(task) && is_heard(state, task));
        let passing: Vec<TaskId> = passing.map(|task| task.id.clone()).collect();
        if passing != self.passing.0 {
            self.passing = (passing.clone(), sight.now);
        }
        if let [id] = &passing[..]
            && let Some(task) = state
                .task(id)
                .filter(|task| !service.primary.is_copying(task))
            && sight.is_long_after(self.passing.1)
            && !service.removing
            && !service.primary.deposed_slots.contains(&task.slot)
            && reached.iter().all(|other| other.id != *id)
        {
            note("a task that alone passes gets the traffic", task);
        }
        if let Some(old) = database(sight.before)
            && old.primary.deposed_slots.contains(&service.primary.slot)
            && let Some(silent) = old.primary.task.as_ref().and_then(|id| state.task(id))
            && silent.is_member()
            && silent
                .primary_claim()
                .is_some_and(|claim| claim != PrimaryClaim::Fails)
            && !service.primary.is_copying(silent)
        {
            note(
                "a silent primary loses no traffic to its predecessor",
                silent,
            );
        }
        let former = database(sight.before).and_then(|old| primary::confirmed(sight.before, old));
        if let Some(former) = former.filter(|task| passing.contains(&task.id))
            && service.primary.task.as_ref() != Some(&former.id)
        {
            note("a primary that passes keeps the traffic", former);
        }
    }
}

/// Updates, drains and rebuilds never put the last good member at risk.
pub(super) struct OperationsKnowRoles;

impl Watch for OperationsKnowRoles {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let (state, before) = (sight.state, sight.before);
        let Some(service) = database(state) else {
            return;
        };
        let tasks = || state.tasks_of(&service.id);
        for task in tasks() {
            let mut note = |promise| breaches.push(Breach::new(promise, task.name()));
            let old = before.task(&task.id);
            let is_placed = task.node.is_some() && old.is_none_or(|old| old.node.is_none());
            let had_primary = database(before).and_then(|old| primary::serving(before, old));
            if is_placed
                && service.primary.is_copying(task)
                && had_primary.or(primary::serving(state, service)).is_none()
            {
                note("an empty member starts only while a primary serves");
            }
            let has_successor = state.tasks_in(&service.id, task.slot).any(Task::is_member);
            let is_stopped =
                !task.is_member() && old.is_some_and(Task::is_member) && is_heard(state, task);
            if !is_stopped || !task.is_healthy() {
                continue;
            }
            let is_primary = service.primary.task.as_ref() == Some(&task.id);
            let others = || tasks().filter(|other| other.slot != task.slot && other.is_member());
            // The round that stops a member may also be the one that notices the silence of another.
            let was_heard = |other: &Task| is_heard(state, other) || is_heard(before, other);
            let serves = |other: &Task| other.is_member() && other.is_healthy() && was_heard(other);
            let is_drained =
                node(state, task).is_some_and(|node| node.spec.availability == Availability::Drain);
            if has_successor
                && !others().all(|other| state.tasks_in(&service.id, other.slot).any(serves))
            {
                note("a healthy member stops only while all others are healthy");
            }
            if is_primary
                && !is_drained
                && others().any(|other| {
                    !has_successor || (other.is_healthy() && service.is_outdated(other))
                })
            {
                note("the primary stops last");
            }
        }
        if let Some(wait) = service
            .primary
            .switchover
            .as_ref()
            .filter(|wait| !wait.has_failed)
            && sight.is_long_after(wait.since.after(TAKEOVER_TIMEOUT))
            && tasks().filter(|task| task.draining.is_some()).all(|task| {
                !task.is_live() && sight.is_long_after(task.status.at.after(TAKEOVER_TIMEOUT / 2))
            })
        {
            breaches.push(Breach::new(
                "a switchover ends after a minute",
                format!("{wait:?}"),
            ));
        }
    }
}

fn database(state: &State) -> Option<&Service> {
    state.services().find(|service| service.spec.has_primary())
}

fn passes(task: &Task) -> bool {
    task.primary_claim() == Some(PrimaryClaim::Passes)
}

fn node<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    state.node(task.node.as_ref()?)
}

fn is_heard(state: &State, task: &Task) -> bool {
    node(state, task).is_some_and(Node::is_ready)
}
