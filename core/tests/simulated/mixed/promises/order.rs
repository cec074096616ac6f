//! Promises about when a new version may start. Each deployment has its own image, which stands for the version.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{
    Deployment, DeploymentId, ReleasePhase, Service, ServiceSpec, Task, TaskState,
};

use super::{Breach, Sight, Watch, image};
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
            let is_awaited = |other: &&ServiceSpec| {
                stack
                    .spec(&name)
                    .is_some_and(|own| own.pre_start.is_empty())
                    && stack.shields(&other.name, &name)
                    && other.task.containers[0].image == image
                    && !stack.updated.contains(&name)
            };
            let others = with_steps().filter(is_awaited);
            let early = others.filter_map(|other| missing(&other.name, other.pre_start.len()));
            breaches.extend(early);
        }
    }
}

/// A service gets a version only after its dependencies have got theirs, and not if it was still held back when the
/// deployment failed. The moment is the leader's order to start, because agents cannot know of a later failure.
#[derive(Default)]
pub(super) struct Gate {
    started: BTreeSet<Version>,
    deployment: Option<DeploymentId>,
    images: Vec<String>,
    /// The services whose update has completed in this deployment, or that needed none.
    through: BTreeSet<String>,
    /// Those whose release of these images has begun, and was not promoted.
    on_trial: BTreeSet<String>,
    /// The versions that have passed their release, in any deployment.
    promoted: BTreeSet<Version>,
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

    fn rewind(&mut self) {
        *self = Self::default();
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
            (self.images, self.through, self.on_trial) = (images, BTreeSet::new(), BTreeSet::new());
        }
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
            let service = sight.state.service_named(&spec.name);
            let release = service
                .filter(|it| it.spec.task.containers == spec.task.containers)
                .and_then(Service::release);
            let version = (spec.name.clone(), spec.task.containers[0].image.clone());
            if release.is_some_and(|it| it.phase == ReleasePhase::Promoted) {
                self.promoted.insert(version.clone());
            }
            if self.through.contains(&spec.name) || self.promoted.contains(&version) {
                self.on_trial.remove(&spec.name);
            } else if release.is_some() {
                self.on_trial.insert(spec.name.clone());
            }
        }
        if latest.failure.is_some() && self.held.is_none() {
            let waiting = sight
                .state
                .services()
                .filter(|it| it.waiting || it.gate.is_some());
            self.held = Some(waiting.map(|it| it.spec.name.clone()).collect());
        }
    }

    fn check(&self, sight: &Sight<'_>, asked: &ServiceSpec, task: &Task) -> Option<Breach> {
        let (name, image) = version(task);
        let breach = |why: &str| {
            let text = format!("{name} starts {image}, although {why}");
            Some(Breach::new("nothing starts for a failed deployment", text))
        };
        let mut dependencies = asked.depends_on.iter().map(|it| &it.service);
        let is_behind = |other: &&String| {
            !self.through.contains(*other) && !sight.stack.updated.contains(*other)
        };
        if let Some(other) = dependencies.find(is_behind) {
            return breach(&format!("{other} has not got its new version"));
        }
        let has_guard = !asked.pre_start.is_empty() || asked.release.percent().is_some();
        if let Some(other) = self
            .on_trial
            .iter()
            .find(|other| sight.stack.shields(other, &name) && !has_guard)
        {
            return breach(&format!("the release of {other} was not promoted"));
        }
        let was_held = self.held.as_ref()?.contains(&name);
        breach("it still waited when the deployment failed").filter(|_| was_held)
    }
}
