//! Decides which tasks should exist.
//!
//! ```text
//! slot:  free → member → … ended → successor (after a back-off) → …
//!                     ↘ displaced (node down, drained or excluded) → replacement runs → old one stops
//!                     ↘ surplus (scaled down, removed) → drained → stopped → deleted
//! ```
//!
//! Every decision depends only on the state, and every command can be repeated without harm: a batch that was
//! applied partly or twice leads to the same result. The successor of a task is created before the ended task is
//! retired, so that a slot never loses the restart history that its back-off depends on.
//!
//! # Modes
//!
//! Every decision about the tasks of a service is made per slot (`reconcile_slot.rs`): which task stays, which task
//! replaces another one, what an update does. The modes differ only in their slots:
//!
//! - Replicated services number their slots (`replicated.rs`).
//! - Global services have one slot for each eligible node (`global.rs`). Their tasks have that node as their `home`,
//!   and the scheduler places them nowhere else.
//! - Jobs fill a limited number of slots at a time (`job.rs`). Those with triggers do so only during a run
//!   (`triggered.rs`).
//!
//! `updater.rs` returns the slots that a rolling update may change now, and the state of the update.
//! `side_by_side.rs` takes its place while a canary or a blue-green update is undecided.
//! `fallback.rs` chooses the version of new tasks while an update stands still, and `core::removal` the order in which
//! removed services stop.

mod fallback;
mod global;
mod job;
pub(crate) mod kept_ports;
pub(crate) mod member_stops;
pub(crate) mod ports;
mod reap;
mod reconcile_slot;
mod replicated;
pub(crate) mod restart;
pub(crate) mod side_by_side;
pub(crate) mod slot;
mod surplus;
pub(crate) mod task_list;
#[cfg(test)]
mod tests;
mod triggered;
pub(crate) mod updater;

use std::fmt;

use crate::command::Command;
use crate::decision::{self, Decision, Effect};
use crate::endpoints;
use crate::model::{
    Node, NodeId, NodeState, Service, ServiceId, ServiceMode, Task, TaskState, TaskStatus,
    Timestamp,
};
use crate::one_off;
use crate::random::Random;
use crate::rules::work;
use crate::scheduler::{dependencies, displacement, is_awaited};
use crate::second_servers;
use crate::state::State;
use crate::wal;

pub use global::nowhere;
pub(crate) use global::takes_part;
pub use restart::restart_in_place;
pub(crate) use slot::was_deployed;
pub(crate) use updater::fail as fail_update;

/// The maximum number of tasks that one pass creates; the next pass creates more. A mistyped number of replicas
/// must not lead to a single proposal that fills the leader's memory.
const MAX_NEW_TASKS: usize = 10_000;

/// Why an update stops a task.
const OUTDATED: &str = "it belongs to an earlier version of the service";

/// Creates, promotes, replaces, stops and deletes tasks until each service has what its specification asks for.
/// `seed` determines the identifiers of new tasks and the jitter of their back-off. The same seed may be used
/// again for another version of the state.
#[must_use]
pub fn reconcile(state: &State, now: Timestamp, seed: u64) -> Vec<Decision> {
    let mut pass = Pass {
        state,
        now,
        random: Random::for_version(seed, state.version().0),
        decisions: Vec::new(),
        created: 0,
        stopped_member: None,
    };
    for service in state.services() {
        if service.removing {
            reap::service(&mut pass, service);
            continue;
        }
        let command = one_off::clean_up(state, service, now);
        if let Some(command) = command.or_else(|| second_servers::scale_down(state, service)) {
            pass.decisions.push(command.into());
            continue;
        }
        if let Some(command) = dependencies::run_steps(state, service, now, &mut pass.random) {
            pass.decisions.push(command.into());
        }
        if let Some(command) = dependencies::advance(state, service) {
            pass.decisions.push(command.into());
        }
        match service.spec.mode {
            _ if service.spec.is_triggered() => triggered::reconcile(&mut pass, service),
            ServiceMode::Replicated { replicas } => {
                replicated::reconcile(&mut pass, service, replicas);
            }
            ServiceMode::Global {} => global::reconcile(&mut pass, service),
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob {} => {
                job::reconcile(&mut pass, service);
            }
        }
    }
    let is_down = |node: &&Node| node.status.state == NodeState::Down;
    let on_it = state.nodes().filter(is_down);
    let on_it = on_it.flat_map(|node| state.tasks_on(&node.id));
    for task in on_it.filter(|task| is_lost(state, task)) {
        let cause = abandon_reason(state, task);
        let command = Command::ReportTask {
            id: task.id.clone(),
            by: None,
            status: Box::new(TaskStatus {
                state: TaskState::Orphaned,
                message: cause.to_owned(),
                ..task.status.clone()
            }),
        };
        pass.decide(command, Effect::Orphaned, cause);
    }
    pass.decisions
}

/// The event of a single writer is the only trace of an overlap if its host never returns.
fn abandon_reason(state: &State, task: &Task) -> &'static str {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let mut writers = node
        .into_iter()
        .flat_map(|node| crate::scheduler::possible_writers(state, node));
    if task.is_member() {
        "its node was lost"
    } else if writers.any(|writer| writer.id == task.id) {
        "its node was down when the task had to stop: if that host still runs, the data may get two writers"
    } else {
        "its node was down when the task had to stop"
    }
}

/// One run of the orchestrator.
struct Pass<'a> {
    state: &'a State,
    now: Timestamp,
    random: Random,
    decisions: Vec<Decision>,
    /// Number of tasks that this pass has created.
    created: usize,
    /// The service of the last primary or standby that this pass has stopped.
    stopped_member: Option<ServiceId>,
}

impl Pass<'_> {
    fn decide(&mut self, command: Command, effect: Effect, cause: impl fmt::Display) {
        self.decisions.push(Decision::new(command, effect, cause));
    }

    /// Stops a task. If balancers use it, or a continuous backup lacks its last commits, it is drained first.
    fn stop(&mut self, task: &Task, cause: impl fmt::Display) {
        if task.draining.is_some() || task.desired > TaskState::Running {
            return;
        }
        let id = task.id.clone();
        let service = self.state.service(&task.service);
        let has_role = service.is_some_and(|service| service.role_of(task).is_some());
        if has_role {
            self.stopped_member = Some(task.service.clone());
        }
        if has_role
            || endpoints::is_routable(self.state, task)
            || wal::needs_last_check(self.state, task, self.now)
        {
            self.decide(Command::DrainTask { id }, Effect::Drained, cause);
        } else {
            let desired = TaskState::Shutdown;
            self.decide(Command::SetDesired { id, desired }, Effect::Stopped, cause);
        }
    }

    /// Whether the stop of a task must wait for the next pass, which sees that another member is no longer healthy.
    fn is_second_stop(&self, task: &Task) -> bool {
        task.has_started() && self.stopped_member.as_ref() == Some(&task.service)
    }

    /// Stops a task that its slot no longer needs. `stays` is the task that the slot keeps.
    fn give_up(&mut self, service: &Service, task: &Task, stays: Option<&Task>) {
        match (displacement(self.state, task), stays) {
            (Some(cause), _) => self.stop(task, cause),
            (None, _) if service.is_outdated(task) => self.stop(task, OUTDATED),
            (None, Some(stays)) => {
                self.stop(
                    task,
                    format_args!("task {} has taken over its slot", stays.id),
                );
            }
            (None, None) => self.stop(task, "the service has more tasks than desired"),
        }
    }

    /// Removes an ended task from the members of its slot.
    fn retire(&mut self, task: &Task) {
        if task.is_member() {
            let command = Command::SetDesired {
                id: task.id.clone(),
                desired: TaskState::Shutdown,
            };
            self.decide(command, Effect::Succeeded, decision::ended(task));
        }
    }

    /// Adds a task to a slot. `home` is the node of the slot, if the service runs one task per node.
    fn create(
        &mut self,
        service: &Service,
        mut plan: restart::Plan,
        slot: u32,
        home: Option<&NodeId>,
    ) {
        if self.created == MAX_NEW_TASKS {
            return;
        }
        self.created += 1;
        let place = (slot, home.cloned());
        let others = self.state.tasks_in(&service.id, slot);
        let members = others.filter(|task| task.is_member() && task.is_live());
        let members = members.map(|task| task.id.clone()).collect();
        let (effect, cause) = (plan.effect, std::mem::take(&mut plan.cause));
        let task = restart::task(service, plan, place, members, self.now, &mut self.random);
        let task = Box::new(task);
        self.decide(Command::CreateTask { task }, effect, cause);
    }
}

/// Whether a task on a node that is down is given up. No agent will report its end, and the service would wait for ever.
/// If the node comes back, its agent finds that the task has ended, and stops it.
fn is_lost(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    // The next run of the job would overlap this one.
    let may_still_work = || {
        node.is_some_and(Node::host_answers)
            && work::counts_starts(state, task)
            && state
                .service(&task.service)
                .is_some_and(|job| !job.removing)
    };
    task.is_live()
        && (task.desired > TaskState::Running || work::is_counted_start(state, task))
        && !is_awaited(state, task)
        && !may_still_work()
}
