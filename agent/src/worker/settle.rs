//! Starts the next step of each task.

use std::collections::BTreeMap;

use swarmlet_core::local_start::{ObservedRun, StartCause};
use swarmlet_core::logs::kept::Ending;
use swarmlet_core::model::{TaskId, TaskState};
use swarmlet_proto::clock::now;
use tokio::time::Instant;

use super::run_step::RunStep;
use super::task_state::{Entry, Step};
use super::{Done, Worker, outbox, owner};
use crate::cause::chain;
use crate::check::Checker;
use crate::check::primary::PrimaryChecker;
use crate::network::listening::Listener;
use crate::random::random;
use crate::runtime::RuntimeError;

impl Worker {
    /// Starts the next step of every task that has one, and publishes what has changed.
    pub(super) fn settle(&mut self) {
        let moment = Instant::now();
        self.attend_list(moment);
        self.attend_session(moment);
        self.report_second_writers(moment);
        let ids: Vec<TaskId> = self.entries.keys().cloned().collect();
        for id in &ids {
            self.note(id, moment);
            self.check_primary(id);
        }
        if self.listed && self.complete {
            let entries = &self.entries;
            self.files.hide_others(|id| owner(entries, id).is_some());
            if let Some(credentials) = &self.credentials {
                let holders = entries.values().filter(|entry| entry.needs_credentials());
                credentials.keep(holders.map(|entry| entry.id.clone()).collect());
            }
        }
        self.rebind(moment);
        // Published before anything is started, because a new container may get the address of one that is gone.
        self.publish_own();
        self.publish_own_tasks();
        self.publish_guarded();
        self.publish_reservations();
        let unclear = self.entries.values().any(Entry::is_unclear);
        for id in &ids {
            self.settle_task(id, moment, unclear);
        }
        self.save();
        self.report_held();
        self.note_stopped_writers();
        if self.entries.is_empty() && self.listed && self.listing.is_none() {
            for done in self.leaving.drain(..) {
                // The caller may have stopped waiting.
                let _gone = done.send(());
            }
        }
    }

    /// Updates everything that depends on a task's status.
    fn note(&mut self, id: &TaskId, moment: Instant) {
        let (contact, has_session) = (self.contact(moment), self.alone_since.is_none());
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        entry.settle(now());
        entry.is_held = false;
        entry.evidence = entry.evidence.after(if entry.runs() {
            ObservedRun::Running
        } else if has_session && entry.status.state.is_terminal() {
            ObservedRun::EndReported
        } else {
            ObservedRun::Stopped
        });
        if self.listed {
            entry.resume(contact, now());
            entry.restart_in_place(contact, now(), moment, random());
        }
        match entry.to_check(self.scope.advertise) {
            None => drop(self.checkers.remove(id)),
            Some(subject) => {
                let known = self.checkers.get(id);
                if known.is_none_or(|checker| checker.container != subject.container) {
                    let checker = Checker::spawn(subject, self.reports.0.clone());
                    self.checkers.insert(id.clone(), checker);
                }
            }
        }
        match entry.to_read(self.scope.advertise) {
            None => drop(self.listeners.remove(id)),
            Some(subject) => {
                let known = self.listeners.get(id);
                if known.is_none_or(|listener| !listener.reads(&subject)) {
                    let listener = Listener::spawn(subject, self.listening.0.clone());
                    self.listeners.insert(id.clone(), listener);
                }
            }
        }
        let found = entry.found_ports();
        if entry.runs() {
            self.ports.adopt(id, found);
        } else if entry.status.state.is_terminal()
            && entry.is_leaving()
            && entry.step.is_none()
            && self.ports.holds(id)
        {
            // Only now, because a task that is restarted in place keeps its ports.
            self.ports.release(id, now());
        }
        if self.listed && !entry.needs_plain_files() {
            for part in entry.part_ids() {
                self.files.hide(&part);
            }
        }
        if entry.is_gone() {
            self.forget(id);
        }
    }

    /// Starts, replaces or stops the task's primary check.
    fn check_primary(&mut self, id: &TaskId) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let Some(subject) = entry.primary_subject(self.scope.advertise) else {
            self.primary_checkers.remove(id);
            return entry.expire_claim();
        };
        let known = self.primary_checkers.get(id);
        if known.is_none_or(|checker| checker.subject != subject) {
            let (runtime, scope) = (self.runtime.clone(), self.scope.clone());
            let checker = PrimaryChecker::spawn(subject, runtime, scope, self.claims.0.clone());
            self.primary_checkers.insert(id.clone(), checker);
        }
    }

    /// Starts the task's next step, if there is one, and publishes its status.
    fn settle_task(&mut self, id: &TaskId, moment: Instant, unclear: bool) {
        let contact = self.contact(moment);
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        if let Some(step) = entry.step
            && entry.is_obsolete(step)
            && let Some(abort) = self.aborts.get(id)
        {
            abort.abort();
        }
        let waits = entry.retry_at.is_some_and(|at| at > moment);
        let step = entry.next().filter(|_| self.listed && !waits);
        let step = step
            .filter(|step| *step != Step::Start || entry.may_start(StartCause::Prepared, contact));
        match step {
            // Containers that are being inspected may be gone, and the new one could get one of their addresses.
            Some(Step::Start) if unclear => {}
            Some(Step::Start) if self.has_predecessor(id) => {
                if let Some(entry) = self.entries.get_mut(id) {
                    entry.wait_for_predecessor(now());
                }
            }
            Some(step) => self.begin(id, step, moment),
            None => {}
        }
        self.publish(id);
    }

    /// Whether the container of an ended task must stop before this one starts.
    fn has_predecessor(&self, id: &TaskId) -> bool {
        let others = || self.entries.values();
        let entry = self.entries.get(id);
        entry.is_some_and(|entry| others().any(|other| entry.waits_for(other, others())))
    }

    fn begin(&mut self, id: &TaskId, step: Step, moment: Instant) {
        let Some(entry) = self.entries.get_mut(id) else {
            return;
        };
        let mut task = entry.task.clone();
        if let (Step::Prepare | Step::Start, Some(task)) = (step, &mut task)
            && let Err(error) = self.files.fill_variables(&self.scope, task)
        {
            return entry.failed(step, &error, moment, now());
        }
        let (mut ports, mut files) = (Vec::new(), BTreeMap::new());
        match step {
            Step::Prepare => entry.advance(TaskState::Preparing, "preparing", None, now()),
            Step::Start => {
                let Some(task) = &entry.task else { return };
                match self.files.expose_parts(&self.scope, task) {
                    Ok(found) => files = found,
                    Err(error) => {
                        entry.failed(step, &error, moment, now());
                        return;
                    }
                }
                match self.ports.allot(task, now()) {
                    Ok(allotted) => ports = allotted,
                    Err(error) => {
                        let error = RuntimeError::Unavailable(error.to_string());
                        entry.failed(step, &error, moment, now());
                        return;
                    }
                }
                if entry.status.state < TaskState::Starting {
                    entry.started_after = Some(now());
                }
                entry.advance(TaskState::Starting, "starting", None, now());
            }
            Step::Inspect | Step::Stop | Step::Remove => {}
        }
        entry.look = false;
        entry.step = Some(step);
        let run_step = RunStep {
            ending: task
                .as_ref()
                .map_or(Ending::Normal, |task| Ending::of(task, &entry.status)),
            step,
            id: id.clone(),
            task,
            credentials: self.credentials.clone(),
            filter: self.filter.clone(),
            ports,
            files,
            grace: entry.grace(),
            scope: self.scope.clone(),
            runtime: self.runtime.clone(),
            routed: (self.routed.clone(), self.local_endpoints.borrow().number),
            network: self.network.clone(),
            connected: (self.connected.clone(), self.own_tasks.borrow().number),
        };
        if step == Step::Start {
            self.publish_guarded();
        }
        let places = match step {
            Step::Start => Some(self.slots.clone()),
            // These steps are not limited. A stop mostly waits for the task itself, and an inspection is cheap. The
            // runtime limits pulls, so that a pull that stalls does not delay tasks whose image is already there.
            Step::Prepare | Step::Inspect | Step::Stop | Step::Remove => None,
        };
        let saving = self.saving_ports();
        let handle = self.calls.spawn(async move {
            if let Some(saving) = saving
                && let Err(error) = saving.await
            {
                return Done::Step(Err(RuntimeError::Unavailable(chain(&error))));
            }
            let _place = match &places {
                Some(places) => places.acquire().await.ok(),
                None => None,
            };
            Done::Step(run_step.run().await)
        });
        self.running.insert(handle.id(), (id.clone(), step));
        self.aborts.insert(id.clone(), handle);
    }

    fn forget(&mut self, id: &TaskId) {
        self.ports.release(id, now());
        self.entries.remove(id);
        self.primary_checkers.remove(id);
        self.checkers.remove(id);
        self.listeners.remove(id);
        self.published.remove(id);
        outbox::forget(&self.outbox, id);
        self.changed();
    }
}
