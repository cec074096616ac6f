//! Promises about work that has an end: jobs, steps and the commands of `run`.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{
    Availability, DeploymentState, JobOutcome, NodeState, OperationId, RestartCondition, ServiceId,
    Task, TaskId, TaskState, Timestamp, Version,
};

use super::{Breach, Sight, Watch, image};
use crate::mixed::copier::MAX_WAIT;

/// All schedules are `* * * * *`, so the due times come from arithmetic.
const MINUTE_MS: u64 = 60_000;

/// No due time has two runs. It has one, unless the job was busy or paused, or there was no leader.
#[derive(Default)]
pub(super) struct DueTimes {
    /// The number of the run for each due time.
    runs: BTreeMap<(ServiceId, Timestamp), u64>,
    /// When each job was last unable to start a run.
    excused: BTreeMap<ServiceId, Timestamp>,
}

impl Watch for DueTimes {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for job in sight
            .state
            .services()
            .filter(|it| it.spec.is_triggered() && !it.removing)
        {
            let mut breach = |text: String| {
                breaches.push(Breach::new(
                    "one run for each due time",
                    format!("{} {text}", job.spec.name),
                ))
            };
            for (due, run) in job
                .runs
                .history
                .iter()
                .filter_map(|run| Some((run.due?, run)))
            {
                if *self.runs.entry((job.id.clone(), due)).or_insert(run.number) != run.number {
                    breach(format!("has two runs for {due}"));
                }
                if !due.0.is_multiple_of(MINUTE_MS) || run.started_at < due {
                    breach(format!("ran at {} for {due}", run.started_at));
                }
            }
            let excused = self.excused.entry(job.id.clone()).or_insert(sight.now);
            // A run that has ended since the last look may have been active at the due time.
            let both = [Some(job), sight.before.service(&job.id)];
            if both
                .into_iter()
                .flatten()
                .any(|it| it.runs.active().is_some() || it.spec.is_suspended() || it.waiting)
            {
                *excused = sight.now;
            }
            let due = Timestamp(sight.now.0 / MINUTE_MS * MINUTE_MS);
            if sight.is_long_after(due)
                && *excused < due
                && !self.runs.contains_key(&(job.id.clone(), due))
            {
                breach(format!("has no run for {due}"));
            }
        }
    }

    fn rewind(&mut self) {
        *self = Self::default();
    }
}

/// No work gets a node while an operation waits for work, and a hold interrupts none before the end of that wait.
#[derive(Default)]
pub(super) struct HoldsWait(BTreeMap<OperationId, Timestamp>);

impl Watch for HoldsWait {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for one in sight.state.operations().filter(|it| it.is_active()) {
            let was_barred = sight
                .before
                .operation(&one.id)
                .is_some_and(|it| it.bars_work);
            let since = self.0.entry(one.id.clone()).or_insert(sight.now);
            if !one.bars_work {
                *since = sight.now;
            }
            for task in sight.state.users_of(one) {
                let old = sight.before.task(&task.id).filter(|it| it.node.is_some());
                let is_job = sight
                    .state
                    .service(&task.service)
                    .is_some_and(|it| it.spec.mode.is_job());
                let is_cut =
                    old.is_some_and(|it| it.interruption != task.interruption) && one.is_holding();
                let wrong = if was_barred && is_job && old.is_none() {
                    "begins"
                } else if is_cut && sight.now.since(*since) < MAX_WAIT {
                    "is stopped"
                } else {
                    continue;
                };
                let text = format!("{} {wrong} during the wait", task.name());
                breaches.push(Breach::new("an operation waits for work", text));
            }
        }
    }
}

/// After a user has removed a step, its version of the service starts no further step.
#[derive(Default)]
pub(super) struct RemovedSteps(BTreeSet<(ServiceId, Version)>);

impl Watch for RemovedSteps {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let mut removed = Vec::new();
        for job in sight.state.services() {
            let Some(step) = job
                .spec
                .one_off
                .as_ref()
                .filter(|one_off| one_off.step.is_some())
            else {
                continue;
            };
            let version = (step.parent.clone(), step.version);
            if job.is_retained {
                removed.push(version);
            } else if self.0.contains(&version) && sight.before.service(&job.id).is_none() {
                let text = format!("{} starts", job.spec.name);
                breaches.push(Breach::new("a removed step stays stopped", text));
            }
        }
        self.0.extend(removed);
    }

    fn rewind(&mut self) {
        self.0.clear();
    }
}

/// A job without restarts starts at most one container for each slot of a run, whatever happens to its node.
#[derive(Default)]
pub(super) struct StartsOnce(BTreeSet<(Work, String)>);

impl Watch for StartsOnce {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for task in sight.reached(TaskState::Starting) {
            let service = sight.state.service(&task.service);
            let is_single = service.is_some_and(|service| service.spec.mode.is_job())
                && task.spec.restart.condition() == RestartCondition::None
                && !task.spec.is_loader();
            let work = (task.service.clone(), task.spec_version);
            if is_single && !self.0.insert((work, task.place())) {
                let text = format!("{} starts again", task.name());
                breaches.push(Breach::new("a job without restarts starts once", text));
            }
        }
    }

    fn rewind(&mut self) {
        self.0.clear();
    }
}

const WHOLE: &str = "no success for work that was cut short";

/// A run of a job.
type Work = (ServiceId, Version);

/// Work succeeds only if a container has done all of it. A job with restarts is begun again only if its node was lost or
/// drained, as the manual says.
#[derive(Default)]
pub(super) struct WholeWork {
    /// Why the leader has stopped each task.
    causes: BTreeMap<TaskId, Cause>,
    /// Work whose container was stopped halfway, on a node that could have kept it.
    cut: BTreeSet<Work>,
    done: BTreeSet<Work>,
    /// The same by the job's name and image.
    done_images: BTreeSet<(String, String)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Node,
    /// The job was removed or scaled to zero.
    User,
    Other,
}

impl Watch for WholeWork {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for task in sight.state.tasks().filter(|task| !task.is_member()) {
            if !self.causes.contains_key(&task.id) {
                self.causes.insert(task.id.clone(), cause(sight, task));
            }
        }
        for task in sight.state.tasks().filter(|it| it.interruption.is_some()) {
            breaches.extend(self.interrupted(task));
        }
        for &(task, former, present) in &sight.changes {
            match (former, present) {
                (TaskState::Running, TaskState::Shutdown) => {
                    breaches.extend(self.stopped(sight, task))
                }
                // The true state of a container that a shutdown has stopped.
                (TaskState::Ready, TaskState::Complete) => {
                    let text = format!("{} is complete after a shutdown", task.name());
                    breaches.push(Breach::new(WHOLE, text));
                }
                (_, TaskState::Complete) => self.completed(sight, task, breaches),
                _ => {}
            }
        }
        if sight.state.version() != sight.before.version() {
            self.check_claims(sight, breaches);
        }
    }

    fn rewind(&mut self) {
        self.causes.clear();
        self.cut.clear();
    }
}

impl WholeWork {
    /// No job of a scenario has a restart policy, so work that a hold has stopped stays failed.
    fn interrupted(&mut self, task: &Task) -> Option<Breach> {
        if !matches!(task.status.state, TaskState::Shutdown | TaskState::Failed) {
            return None;
        }
        if self
            .causes
            .get(&task.id)
            .is_none_or(|it| *it == Cause::Other)
        {
            self.cut.insert((task.service.clone(), task.spec_version));
        }
        let text = format!("{} does not fail because of its hold", task.name());
        (task.status.error != task.interruption).then(|| Breach::new(WHOLE, text))
    }

    fn stopped(&mut self, sight: &Sight<'_>, task: &Task) -> Option<Breach> {
        let cause = self.causes.get(&task.id);
        cause.filter(|it| **it == Cause::Other && task.interruption.is_none())?;
        self.cut.insert((task.service.clone(), task.spec_version));
        // Without an error, the client has only the exit code, which is 0 if the command handles the signal.
        let is_silent =
            task.spec.needs_client() && sight.state.task(&task.id)?.status.error.is_none();
        let breach = Breach::new(
            WHOLE,
            format!("{} is stopped without an error", task.name()),
        );
        is_silent.then_some(breach)
    }

    fn completed(&mut self, sight: &Sight<'_>, task: &Task, breaches: &mut Vec<Breach>) {
        let work = (task.service.clone(), task.spec_version);
        // A host that is cut off may finish a task that was given up.
        let known = sight.state.task(&task.id);
        if self.cut.contains(&work)
            && known.is_some_and(|it| it.status.state != TaskState::Orphaned)
        {
            let breach = Breach::new(
                WHOLE,
                format!(
                    "{} was stopped halfway, began again, and succeeds",
                    task.name()
                ),
            );
            breaches.push(breach);
        }
        self.done.insert(work);
        self.done_images
            .insert((task.service_name.clone(), image(task).to_owned()));
    }

    fn check_claims(&self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for job in sight.state.services() {
            for run in job
                .runs
                .history
                .iter()
                .filter(|run| run.outcome == JobOutcome::Succeeded)
            {
                if !self.done.contains(&(job.id.clone(), run.version)) {
                    breaches.push(Breach::new(
                        WHOLE,
                        format!("{}: {run}, but no container completed", job.spec.name),
                    ));
                }
            }
        }
        // A record of a stack that runs well has no user, and says nothing about its jobs.
        let deployments = sight.state.deployments();
        for one in
            deployments.filter(|it| it.state == DeploymentState::Succeeded && !it.user.is_empty())
        {
            for job in one
                .services
                .iter()
                .filter(|it| it.mode.is_job() && !it.is_triggered())
            {
                if !self
                    .done_images
                    .contains(&(job.name.clone(), job.task.containers[0].image.clone()))
                {
                    breaches.push(Breach::new(
                        WHOLE,
                        format!("deployment {} succeeded without {}", one.number, job.name),
                    ));
                }
            }
        }
    }
}

/// The decision may have been made in the state before.
fn cause(sight: &Sight<'_>, task: &Task) -> Cause {
    let causes = [sight.before, sight.state].map(|state| {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        if node.is_none_or(|it| {
            it.status.state == NodeState::Down || it.spec.availability == Availability::Drain
        }) {
            Cause::Node
        } else if state
            .service(&task.service)
            .is_none_or(|it| it.removing || it.spec.is_suspended())
        {
            Cause::User
        } else {
            Cause::Other
        }
    });
    causes[0].min(causes[1])
}
