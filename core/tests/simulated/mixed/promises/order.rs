//! Promises about when a new version may start. Each deployment has its own image, which stands for the version.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{
    Deployment, DeploymentId, Service, ServiceSpec, Task, TaskId, TaskState, UpdateState,
};

use super::{Breach, Known, Sight, Watch, image};
use crate::deployments::STACK;

/// The name of a service, and an image.
type Version = (String, String);

fn version(task: &Task) -> Version {
    (task.service_name.clone(), image(task).to_owned())
}

/// No container starts before the containers of all earlier steps of its version have exited with code 0.
#[derive(Default)]
pub(super) struct StepsFirst {
    steps: BTreeMap<Version, usize>,
    completed: BTreeSet<Version>,
}

impl Watch for StepsFirst {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        const PROMISE: &str = "no new task before its steps";
        let stack = sight.stack;
        let with_steps = || stack.asked.iter().filter(|spec| !spec.pre_start.is_empty());
        for spec in with_steps() {
            let version = (spec.name.clone(), spec.task.containers[0].image.clone());
            self.steps.insert(version, spec.pre_start.len());
        }
        self.completed
            .extend(sight.reached(TaskState::Complete).map(version));
        for task in sight.reached(TaskState::Starting) {
            let (name, image) = version(task);
            let (parent, count) = match name.split_once("-pre-start-") {
                Some((parent, number)) => (parent, number.parse::<usize>().unwrap() - 1),
                None => (&*name, self.steps.get(&version(task)).copied().unwrap_or(0)),
            };
            let missing = |parent: &str, count: usize| {
                let mut steps = (1..=count).map(|number| format!("{parent}-pre-start-{number}"));
                let step =
                    steps.find(|step| !self.completed.contains(&(step.clone(), image.clone())))?;
                Some(Breach::new(
                    PROMISE,
                    format!("{name} starts {image} before {step} has completed"),
                ))
            };
            breaches.extend(missing(parent, count));
            // `Gate` watches services that depend on each other.
            let is_unrelated = |other: &&ServiceSpec| {
                stack
                    .spec(&name)
                    .is_some_and(|own| own.pre_start.is_empty())
                    && other.name != name
                    && other.task.containers[0].image == image
                    && !stack.depends(&name, &other.name)
                    && !stack.depends(&other.name, &name)
            };
            let others = with_steps().filter(is_unrelated);
            let early = others.filter_map(|other| missing(&other.name, other.pre_start.len()));
            breaches.extend(early.map(|breach| breach.known_if(true, Known::SharedImageIsNotHeld)));
        }
    }
}

/// A service gets a version only after its dependencies have got theirs, and not if it was still held back when the
/// deployment failed. The moment is the leader's order to start, because agents cannot know of a later failure.
#[derive(Default)]
pub(super) struct Gate {
    started: BTreeSet<Version>,
    /// The tasks that had no node while their service waited.
    pending: BTreeSet<TaskId>,
    deployment: Option<DeploymentId>,
    images: Vec<String>,
    /// The services whose update has completed in this deployment, or that needed none.
    through: BTreeSet<String>,
    /// Those whose update was paused or rolled back instead.
    failed: BTreeSet<String>,
    /// The services that still waited when it failed.
    held: Option<BTreeSet<String>>,
}

impl Watch for Gate {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state = sight.state;
        if state.version() == sight.before.version() {
            return;
        }
        let Some(latest) = state.history(STACK).pop() else {
            return;
        };
        self.follow(sight, latest);
        let waiting = state
            .services()
            .filter(|it| it.waiting)
            .flat_map(|it| state.tasks_of(&it.id));
        self.pending.extend(
            waiting
                .filter(|it| it.node.is_none())
                .map(|it| it.id.clone()),
        );
        for task in state
            .tasks()
            .filter(|it| it.is_live() && it.node.is_some() && it.desired == TaskState::Running)
        {
            let is_first = self.started.insert(version(task));
            let asked = sight.stack.spec(&task.service_name);
            if let Some(asked) =
                asked.filter(|it| is_first && it.task.containers[0].image == image(task))
                && latest.restores.is_none()
                && !sight.stack.updated.contains(&asked.name)
            {
                breaches.extend(self.check(sight, asked, task));
            }
        }
    }
}

impl Gate {
    fn follow(&mut self, sight: &Sight<'_>, latest: &Deployment) {
        if self.deployment.replace(latest.id.clone()).as_ref() != Some(&latest.id) {
            self.held = None;
        }
        // A retry continues where the last attempt was.
        let images = latest
            .services
            .iter()
            .map(|it| it.task.containers[0].image.clone());
        let images: Vec<String> = images.collect();
        if self.images != images {
            (self.images, self.through, self.failed) = (images, BTreeSet::new(), BTreeSet::new());
        }
        let has_failed = |it: &&Service| {
            it.update_status.iter().any(|it| {
                it.is_paused()
                    || matches!(
                        it.state,
                        UpdateState::RollbackStarted | UpdateState::RollbackCompleted
                    )
            })
        };
        let failed = sight
            .state
            .services()
            .filter(has_failed)
            .filter(|it| !it.waiting);
        self.failed.extend(failed.map(|it| it.spec.name.clone()));
        for spec in &latest.services {
            let is_through = |it: &Service| {
                it.spec.task.containers == spec.task.containers
                    && !it.waiting
                    && !it
                        .update_status
                        .iter()
                        .any(|it| it.is_active() || it.is_paused())
            };
            if sight
                .state
                .service_named(&spec.name)
                .is_some_and(is_through)
            {
                self.through.insert(spec.name.clone());
            }
        }
        if latest.failure.is_some() && self.held.is_none() {
            let waiting = sight.state.services().filter(|it| it.waiting);
            self.held = Some(waiting.map(|it| it.spec.name.clone()).collect());
        }
    }

    fn check(&self, sight: &Sight<'_>, asked: &ServiceSpec, task: &Task) -> Option<Breach> {
        let (name, image) = version(task);
        let service = sight.state.service(&task.service)?;
        let waits = service.waiting;
        let is_abandoned = !waits && service.is_outdated(task) && self.pending.contains(&task.id);
        let breach = |why: &str| {
            let text = format!("{name} starts {image}, although {why}");
            Breach::new("nothing starts for a failed deployment", text)
                .known_if(
                    is_last_resort(sight, service, task),
                    Known::ReplacementIsNotHeld,
                )
                .known_if(is_abandoned, Known::RollbackReleasesTask)
        };
        let mut dependencies = asked.depends_on.iter().map(|it| &it.service);
        if let Some(other) = dependencies.find(|other| !self.through.contains(*other)) {
            let is_released = !waits && self.failed.contains(other);
            let breach = breach(&format!("{other} has not got its new version"))
                .known_if(asked.is_triggered(), Known::ScheduledJobIsNotHeld)
                .known_if(is_released, Known::FailedDependencyReleases);
            return Some(breach);
        }
        let breach = breach("it still waited when the deployment failed")
            .known_if(!waits, Known::WaitEndsAfterFailure);
        self.held.as_ref()?.contains(&name).then_some(breach)
    }
}

/// Whether a task of a service that waits follows another one in its slot, and no earlier version had proved itself then.
fn is_last_resort(sight: &Sight<'_>, service: &Service, task: &Task) -> bool {
    let is_proven = |other: &Task| {
        let mut deployed = service.previous_spec.iter();
        let is_steady = other.is_healthy()
            && other.status.at.after(service.spec.update.monitor()) < task.created_at;
        other.is_member()
            && service.is_outdated(other)
            && (is_steady || deployed.any(|it| it.task == other.spec))
    };
    service.waiting
        && sight.state.tasks_in(&service.id, task.slot).count() > 1
        && !sight.state.tasks_of(&service.id).any(is_proven)
}
