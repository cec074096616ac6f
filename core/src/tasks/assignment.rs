//! A task as its node gets it.
//!
//! Jobs and migrations often share the image of a server, whose health check asks a port that they never open. Their
//! nodes are told to turn that check off. The stored specification stays as it is, because a change would run a
//! completed migration again.
//!
//! The loader of a failed restore gets no time to stop. Its files are discarded, and the database may wait for its place.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::model::{Condition, DependencyState, HealthCheck, HealthTest, PrimaryCheck, Task};
use crate::state::State;
use crate::{local_start, one_off, reprieve};

pub use crate::rules::work::counts_starts;

/// The tasks, in which containers that are meant to end have only a health check that their service sets. Each one
/// also says whether it [may start alone](Task::may_start_alone).
#[must_use]
pub fn for_node<'a>(
    state: &State,
    tasks: impl IntoIterator<Item = &'a Task>,
) -> Vec<Cow<'a, Task>> {
    let awaited = |condition: Condition| -> BTreeSet<&str> {
        let all = state.present_and_held_specs().flat_map(|spec| {
            let inner = spec.task.sidecars().flat_map(|one| &one.after);
            spec.depends_on.iter().chain(inner)
        });
        let matching = all.filter(|one| one.condition == condition);
        matching.map(|one| one.service.as_str()).collect()
    };
    let (completing, checked) = (awaited(Condition::Completed), awaited(Condition::Healthy));
    let adapt = |task: &'a Task| {
        let service = state.service(&task.service);
        let is_job = service.is_some_and(|it| it.spec.mode.is_job());
        let mut sent = Cow::Borrowed(task);
        if task.desired_of_node() != task.desired {
            sent.to_mut().desired = task.desired_of_node();
        }
        if let Some(may) = local_start::may_start_alone(state, task) {
            sent.to_mut().may_start_alone = Some(may);
        }
        if counts_starts(state, task) {
            sent.to_mut().counts_starts = true;
        }
        if let Some(check) = primary_check(state, task) {
            sent.to_mut().primary_check = Some(Box::new(check.clone()));
        }
        if let Some(known) = dependencies(state, task) {
            sent.to_mut().dependencies = Some(known);
        }
        if let Some(succession) = crate::slot_data::succession(state, task) {
            sent.to_mut().succession = Some(succession);
        }
        if task.spec.is_loader() && service.is_some_and(|job| one_off::is_load_over(state, job)) {
            for container in &mut sent.to_mut().spec.containers {
                container.settings.stop_grace_period = Some(Duration::ZERO);
            }
        }
        if state.is_drill() {
            crate::drill::confine(&mut sent.to_mut().spec);
        }
        for (index, container) in task.spec.containers.iter().enumerate() {
            let sidecar = container.sidecar.as_ref();
            let name = sidecar.map_or(task.service_name.as_str(), |it| &it.name);
            let ends = (is_job && sidecar.is_none()) || completing.contains(name);
            if ends && container.health.is_none() && !checked.contains(name) {
                sent.to_mut().spec.containers[index].health = Some(HealthCheck {
                    test: HealthTest::Disabled,
                    ..HealthCheck::default()
                });
            }
        }
        sent
    };
    tasks.into_iter().map(adapt).collect()
}

/// The [`Task::primary_check`] that its node gets.
#[must_use]
pub fn primary_check<'a>(state: &'a State, task: &Task) -> Option<&'a PrimaryCheck> {
    let spec = &state.service(&task.service)?.spec;
    spec.has_primary().then_some(&spec.primary)
}

/// The [`Task::dependencies`] that its node gets.
#[must_use]
pub fn dependencies(state: &State, task: &Task) -> Option<DependencyState> {
    let service = state.service(&task.service).filter(|_| task.is_member())?;
    reprieve::dependency_state(state, service)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Dependency, ModeKind};
    use crate::testing::{World, spec};

    #[test]
    fn only_containers_that_are_meant_to_end_lose_the_check_of_their_image() {
        let (job, plain) = (ModeKind::ReplicatedJob, ModeKind::Replicated);
        let own = || Some(HealthTest::Shell("true".to_owned()));
        let off = || Some(HealthTest::Disabled);
        for (mode, given, awaited, expected) in [
            (job, None, None, off()),
            (ModeKind::GlobalJob, None, None, off()),
            (plain, None, Some(Condition::Completed), off()),
            (plain, None, Some(Condition::Started), None),
            (job, None, Some(Condition::Healthy), None),
            (job, own(), None, own()),
        ] {
            let (mut first, mut web) = (spec("first", 1), spec("web", 0));
            first.mode = mode.initial();
            first.task.containers[0].health = given.map(|test| HealthCheck {
                test,
                ..HealthCheck::default()
            });
            first.normalize();
            web.depends_on.extend(awaited.map(|condition| Dependency {
                service: "first".to_owned(),
                condition,
            }));
            let mut world = World::new(1);
            world.create(1, first);
            world.create(2, web);
            world.settle();
            let sent = for_node(&world.state, world.state.tasks());
            let health = sent[0].spec.containers[0].health.clone();
            assert_eq!(health.map(|it| it.test), expected, "{mode} {awaited:?}");
        }
    }
}
