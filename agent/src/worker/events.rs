//! Records what the managers, the runtime and the health checks report.

use swarmlet_core::model::TaskId;
use swarmlet_proto::clock::now;
use tokio::task::{Id, JoinError};
use tokio::time::Instant;

use super::handle::{Assignments, Command};
use super::task_state::Entry;
use super::{Done, Worker, owner};
use crate::check::Report;
use crate::check::primary::ClaimReport;
use crate::network::listening::Listening;
use crate::runtime::{RuntimeError, RuntimeEvent};

impl Worker {
    pub(super) fn command(&mut self, command: Command) {
        match command {
            Command::Assign(assignments) => self.assign(assignments),
            Command::Acknowledged(tasks) => self.ports.acknowledge(&tasks),
            Command::StartTask(name, reply) => {
                // The caller may have stopped waiting.
                let _gone = reply.send(self.start_by_order(&name));
            }
            Command::StopWriters(done) => self.stop_writers(done),
            Command::Leave(done) => {
                self.left = true;
                self.leaving.push(done);
                // Only a list that starts from now on shows what is left.
                self.listed = false;
                self.assign(Assignments {
                    complete: true,
                    ..Assignments::default()
                });
            }
        }
    }

    pub(super) fn event(&mut self, event: RuntimeEvent) {
        match event {
            RuntimeEvent::Relist => self.list(),
            RuntimeEvent::Ended(task) => {
                if let Some(entry) = self.entry_of(&task) {
                    entry.suspect();
                }
            }
            RuntimeEvent::Changed(task) => {
                if let Some(entry) = self.entry_of(&task) {
                    entry.look = true;
                }
            }
        }
    }

    fn entry_of(&mut self, part: &TaskId) -> Option<&mut Entry> {
        let id = owner(&self.entries, part)?;
        self.entries.get_mut(&id)
    }

    pub(super) fn report(&mut self, report: Report) {
        let Some(entry) = self.entries.get_mut(&report.task) else {
            return;
        };
        tracing::info!(task = %report.task, health = ?report.health, reason = report.reason, "the health of a task changed");
        entry.report(report, now());
    }

    /// Ignores the result of an earlier check or container.
    pub(super) fn note_claim(&mut self, report: &ClaimReport) {
        if let Some(entry) = self.entries.get_mut(&report.subject.task)
            && entry.primary_subject(self.scope.advertise).as_ref() == Some(&report.subject)
        {
            entry.set_claim(Some(report.claim));
        }
    }

    pub(super) fn listens(&mut self, listening: Listening) {
        if let Some(entry) = self.entries.get_mut(&listening.task) {
            tracing::debug!(task = %listening.task, ports = ?listening.ports, "open ports");
            entry.listens(listening);
        }
    }

    pub(super) fn done(&mut self, done: Result<(Id, Done), JoinError>) {
        let (id, done) = match done {
            Ok((id, done)) => (id, Some(done)),
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(%error, "an operation on a task panicked");
                }
                (error.id(), None)
            }
        };
        if self.listing == Some(id) {
            let listed = match done {
                Some(Done::Listed(listed)) => Some(listed),
                _ => None,
            };
            self.listed(listed);
            return;
        }
        let Some((task, step)) = self.running.remove(&id) else {
            return;
        };
        self.aborts.remove(&task);
        let Some(entry) = self.entries.get_mut(&task) else {
            return;
        };
        entry.step = None;
        match done {
            Some(Done::Step(Ok(outcome))) => {
                entry.succeeded(step);
                entry.finished(outcome, now());
            }
            Some(Done::Step(Err(error))) => {
                tracing::warn!(task = %task, ?step, %error, "an operation on a task failed");
                entry.failed(step, &error, Instant::now(), now());
                match error {
                    RuntimeError::PortTaken(_) => self.ports.release(&task, now()),
                    // An engine that comes back may have assigned new addresses, so nothing is started before all
                    // containers were inspected.
                    RuntimeError::Unavailable(_) => {
                        self.listed = false;
                        self.list();
                    }
                    RuntimeError::Rejected(_)
                    | RuntimeError::Unprepared(_)
                    | RuntimeError::Unfinished(_)
                    | RuntimeError::Refused(_) => {}
                }
            }
            // The step was cancelled or panicked. The runtime must say how far it came.
            _ => entry.look = true,
        }
    }
}
