//! A copy of the state that develops without real agents.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::apply::{Rejection, apply};
use crate::changed::Changed;
use crate::command::{Command, Proposal};
use crate::model::{
    ContainerStatus, JobAction, NodeState, ServiceId, Task, TaskId, TaskState, TaskStatus,
    Timestamp, UpdateConfig, Version,
};
use crate::round::{Heard, Rounds, next_deadline};
use crate::state::State;

/// The maximum number of rounds for an update. Each round inspects all tasks several times. Replacing ten thousand
/// tasks one by one would take hours.
const MOST_ROUNDS: usize = 20;

/// The number of rounds for an update with very many tasks. If half of the tasks were replaced at once, nodes
/// could be full that have room for a few at a time.
const LEAST_ROUNDS: usize = 5;

/// Between these two limits, the number of rounds depends on how many tasks are inspected in total. This limit
/// keeps every plan within seconds, even in builds without optimisation.
const MOST_LOOKS: usize = 50_000;

/// The maximum number of passes. Each round of an update takes about seven, and a bug must not block a manager.
const MOST_PASSES: usize = 600;

/// A possible future of the state.
pub(super) struct Projection {
    pub(super) state: State,
    pub(super) now: Timestamp,
    /// Why tasks were pending at some time, by service and slot. An update finally gives up tasks that found no
    /// node, and their reasons would be lost.
    pub(super) waited: BTreeMap<(ServiceId, u32), String>,
    /// The tasks that have changed since their simulated agents last ran; at first, all of them. An agent's next
    /// step depends only on the task itself, because no node joins or leaves here.
    unseen: BTreeSet<TaskId>,
    seed: u64,
}

impl Projection {
    pub(super) fn new(state: &State, now: Timestamp, seed: u64) -> Self {
        let mut copy = state.clone();
        // A plan assumes that new tasks answer well.
        for service in state
            .services()
            .filter(|service| !service.failed_requests.is_empty())
        {
            if let Some(service) = copy.service_mut(&service.id) {
                service.failed_requests = crate::model::FailedRequests::default();
            }
        }
        Self {
            state: copy,
            now,
            waited: BTreeMap::new(),
            unseen: state.tasks().map(|task| task.id.clone()).collect(),
            seed,
        }
    }

    /// Applies a user's command.
    ///
    /// # Errors
    /// The reason why the command is refused.
    pub(super) fn submit(&mut self, command: Command) -> Result<(), Rejection> {
        let outcomes = self.apply(vec![command]);
        outcomes.into_iter().try_for_each(|outcome| outcome)
    }

    /// Runs deciders and agents until they have nothing more to do. Returns whether they reached that point.
    pub(super) fn settle(&mut self) -> bool {
        let patience = self.hasten();
        let settled = self.run();
        for (id, (update, rollback)) in patience {
            if let Some(service) = self.state.service_mut(&id) {
                service.spec.update = update;
                service.spec.rollback = rollback;
            }
        }
        settled
    }

    fn run(&mut self) -> bool {
        for _ in 0..MOST_PASSES {
            let commands = self.decide();
            if !commands.is_empty() {
                for command in &commands {
                    self.note(command);
                }
                self.apply(commands);
                continue;
            }
            match next_deadline(&self.state, self.now) {
                Some(at) => self.now = at,
                None => return true,
            }
        }
        false
    }

    fn decide(&mut self) -> Vec<Command> {
        let unseen = std::mem::take(&mut self.unseen);
        let (state, now) = (&self.state, self.now);
        // The plan shows what happens, not in which order.
        let waiting = state
            .services()
            .filter(|service| service.waiting && service.gate.is_none());
        let waiting: Vec<Command> = waiting
            .map(|service| Command::EndWait {
                id: service.id.clone(),
                expected: service.spec_version,
            })
            .collect();
        if !waiting.is_empty() {
            self.unseen = unseen;
            return waiting;
        }
        let mut commands: Vec<Command> = unseen
            .iter()
            .filter_map(|id| agent(state, state.task(id)?))
            .collect();
        if commands.is_empty() {
            // A leader that has just been elected judges neither nodes nor deployments, and does no chores.
            let decisions = Rounds::default().decide(state, Heard::default(), now, self.seed);
            let decided = decisions.into_iter().map(Command::from);
            commands = decided.filter(is_predicted).collect();
        }
        commands
    }

    fn apply(&mut self, commands: Vec<Command>) -> Vec<Result<(), Rejection>> {
        let index = Version(self.state.version().0 + 1);
        let at = self.now;
        let outcomes = apply(&mut self.state, index, &Proposal::new(at, commands));
        let outcomes = outcomes.into_iter();
        outcomes
            .map(|outcome| outcome.map(|changed| self.see(changed)))
            .collect()
    }

    fn see(&mut self, changed: Vec<Changed>) {
        let tasks = changed.into_iter().filter_map(|one| match one {
            Changed::Task(id) => Some(id),
            _ => None,
        });
        self.unseen.extend(tasks);
    }

    fn note(&mut self, command: &Command) {
        if let Command::ExplainTask { id, reason, .. } = command
            && let Some(task) = self.state.task(id)
        {
            let slot = (task.service.clone(), task.slot);
            self.waited.insert(slot, reason.clone());
        }
    }

    /// Removes the waiting times from updates, because the plan does not show how long an update takes. Returns
    /// the original settings.
    fn hasten(&mut self) -> BTreeMap<ServiceId, (UpdateConfig, UpdateConfig)> {
        let ids: Vec<ServiceId> = self.state.services().map(|s| s.id.clone()).collect();
        let mut before = BTreeMap::new();
        for id in ids {
            let slots = self.state.tasks_of(&id).count();
            let Some(service) = self.state.service_mut(&id) else {
                continue;
            };
            // A plan shows the result of a release that succeeds.
            if let Some(status) = &mut service.update_status {
                status.release = None;
            }
            let spec = &mut service.spec;
            before.insert(id, (spec.update, spec.rollback));
            for config in [&mut spec.update, &mut spec.rollback] {
                config.delay = Some(Duration::ZERO);
                config.monitor = Some(Duration::ZERO);
                if config.parallelism() != 0 {
                    let least = slots.div_ceil(rounds(slots));
                    let least = u32::try_from(least).unwrap_or(u32::MAX);
                    config.parallelism = Some(config.parallelism().max(least));
                }
            }
        }
        before
    }
}

/// Whether a plan follows a decision of the round.
fn is_predicted(command: &Command) -> bool {
    match command {
        // Time leaps here. A run that falls due meanwhile is no effect of the change.
        Command::StepJob(step) => step.action == JobAction::End,
        // These follow from the silence of drivers and nodes, which only the copy has.
        Command::StepOperation(_) | Command::ReportProblems { .. } => false,
        // A plan assumes that another member takes over.
        Command::NotePrimary(note) => note.status.switchover.iter().all(|wait| !wait.has_failed),
        // The change was checked against the present nodes, networks, files and schema.
        Command::RemoveNode { .. }
        | Command::CreateNetwork { .. }
        | Command::RemoveFile { .. }
        | Command::RaiseSchema { .. } => false,
        _ => true,
    }
}

/// In how many rounds an update replaces this number of tasks.
pub(super) fn rounds(tasks: usize) -> usize {
    (MOST_LOOKS / tasks.max(1)).clamp(LEAST_ROUNDS, MOST_ROUNDS)
}

/// The next report of the agent of a task's node; `None` if the node is unavailable.
fn agent(state: &State, task: &Task) -> Option<Command> {
    let node = state.node(task.node.as_ref()?)?;
    if !task.is_live() {
        return None;
    }
    if task.draining.is_some() && task.desired <= TaskState::Running {
        return Some(Command::SetDesired {
            id: task.id.clone(),
            desired: TaskState::Shutdown,
        });
    }
    let next = task.desired.min(TaskState::Shutdown);
    if node.status.state != NodeState::Ready || task.status.state >= next {
        return None;
    }
    let has_roles = state.service(&task.service)?.spec.has_primary();
    Some(Command::ReportTask {
        id: task.id.clone(),
        by: Some(node.id.clone()),
        status: Box::new(TaskStatus {
            state: next,
            container: task
                .status
                .container
                .clone()
                .or_else(|| has_roles.then(ContainerStatus::default)),
            ..task.status.clone()
        }),
    })
}
