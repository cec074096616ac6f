//! Writes log entries, and checks each one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::apply::{Outcome, apply};
use swarmlet_core::command::{Command, Proposal};
use swarmlet_core::events::{Action, Observer};
use swarmlet_core::invariants;
use swarmlet_core::model::{Task, TaskState, Version};
use swarmlet_core::state::State;

use super::Simulation;

impl Simulation {
    /// One log entry.
    pub(super) fn write(&mut self, commands: Vec<Command>) -> Vec<Outcome> {
        if commands.is_empty() {
            return Vec::new();
        }
        let before = self.state.clone();
        let proposal = Proposal::new(self.time(), commands);
        let index = Version(before.version().0 + 1);
        let outcomes = apply(&mut self.state, index, &proposal);
        let checked = invariants::check(&self.state)
            .and_then(|()| invariants::check_step(&before, &self.state));
        if let Err(violation) = checked {
            panic!("{violation}\nafter {:#?}", proposal.commands);
        }
        self.check_connections(&before);
        self.check_events(&before, &proposal, &outcomes);
        let mut replica = before;
        assert_eq!(apply(&mut replica, index, &proposal), outcomes);
        assert_eq!(replica, self.state, "replicas differ");
        outcomes
    }

    /// A manager that has just started derives the same events, and each end of a task is one of them.
    fn check_events(&mut self, before: &State, proposal: &Proposal, outcomes: &[Outcome]) {
        let events = self.observer.events(&self.state, proposal, outcomes);
        for event in &events {
            let (name, action, details) = (&event.name, event.action, &event.details);
            self.trace(format_args!(
                "  {name} {action:?} {details:?} {}",
                event.reason
            ));
        }
        let mut started = Observer::new(Arc::new(before.clone()));
        let others = started.events(&self.state, proposal, outcomes);
        assert_eq!(events, others, "events depend on when a manager started");
        let dead = events.iter().filter(|event| event.action == Action::Die);
        let dead: BTreeSet<&str> = dead.map(|event| event.id.as_str()).collect();
        let was_live = |task: &&Task| before.task(&task.id).is_some_and(Task::is_live);
        let ended = self.state.tasks().filter(|task| !task.is_live());
        let ended: BTreeSet<&str> = ended
            .filter(was_live)
            .map(|task| task.id.as_str())
            .collect();
        assert_eq!(dead, ended);
    }

    /// No task that drains is told to stop while it has connections, before its drain timeout. The
    /// cluster's time may run faster by a twentieth.
    fn check_connections(&mut self, before: &State) {
        for task in self.state.tasks().filter(|task| task.draining.is_some()) {
            let since = *self.drains.entry(task.id.clone()).or_insert(self.now);
            let was_kept = before
                .task(&task.id)
                .is_some_and(|task| task.desired <= TaskState::Running);
            let told = was_kept && task.desired > TaskState::Running && task.is_live();
            let connections = self
                .connections
                .get(&task.id)
                .is_some_and(|&count| count > 0);
            if told && connections {
                let service = self.state.service(&task.service);
                let timeout =
                    service.map_or(Duration::ZERO, |service| service.spec.lb.drain_timeout());
                let waited = self.now.since(since) + self.tick;
                assert!(
                    waited >= timeout * 19 / 20,
                    "{} lost connections after {waited:?}",
                    task.name()
                );
            }
        }
    }
}
