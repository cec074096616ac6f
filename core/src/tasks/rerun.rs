//! Decides whether asking for the same specification again must run a service again.

use crate::model::{Service, Task, TaskState};
use crate::one_off::steps;
use crate::restart_policy::is_over;
use crate::state::State;

/// Whether a task of the current specification has failed, and the restart policy has given its slot up. Nothing
/// starts in such a slot until the tasks change, so a user who asks again gets a higher `force_update`. The same
/// applies to a failed `pre_start` step.
#[must_use]
pub fn needs_another_run(state: &State, service: &Service) -> bool {
    let is_current = |task: &&Task| task.is_member() && !service.is_outdated(task);
    let is_given_up = |task: &Task| {
        // An update that is in progress replaces the failed tasks of earlier attempts.
        let is_replaced = service.is_updating() && service.is_past(task);
        let mut slot = state.tasks_in(&service.id, task.slot).filter(is_current);
        is_over(task, &service.spec.task.restart)
            && !is_replaced
            && slot.all(|other| other.status.state > TaskState::Complete)
    };
    let tasks = state.tasks_of(&service.id).filter(is_current);
    tasks.filter(|task| !task.is_live()).any(is_given_up) || steps::are_given_up(state, service)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{RestartCondition, ServiceMode};
    use crate::testing::{World, service_id, spec};

    fn needs(world: &World) -> bool {
        needs_another_run(&world.state, world.state.service(&service_id(1)).unwrap())
    }

    #[test]
    fn only_a_failure_without_a_restart_needs_another_run() {
        let job = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        let plain = ServiceMode::Replicated { replicas: 1 };
        for mode in [
            plain,
            ServiceMode::Global {},
            job,
            ServiceMode::GlobalJob {},
        ] {
            for (condition, end, expected) in [
                (RestartCondition::None, TaskState::Failed, true),
                (RestartCondition::None, TaskState::Rejected, true),
                (RestartCondition::None, TaskState::Complete, false),
                (RestartCondition::None, TaskState::Shutdown, false),
                (RestartCondition::None, TaskState::Running, false),
                (RestartCondition::OnFailure, TaskState::Failed, false),
            ] {
                // A job that its node has stopped counts as failed.
                let expected = expected || (end == TaskState::Shutdown && mode.is_job());
                let mut world = World::new(1);
                let mut migrate = spec("migrate", 1);
                migrate.mode = mode;
                migrate.task.restart.condition = Some(condition);
                world.create(1, migrate);
                world.settle();
                world.report(&world.members()[0].id, end);
                assert_eq!(needs(&world), expected, "{mode:?} {condition:?} {end}");
                world.settle();
                assert_eq!(needs(&world), expected, "{mode:?} {condition:?} {end}");
                world.update(1, |spec| spec.task.force_update += 1);
                assert!(!needs(&world), "the next run has been asked for");
            }
        }
    }

    #[test]
    fn the_last_attempt_decides() {
        let mut world = World::new(1);
        let mut migrate = spec("migrate", 1);
        migrate.task.restart.max_attempts = Some(1);
        world.create(1, migrate);
        for expected in [false, true] {
            world.settle();
            world.report(&world.members()[0].id, TaskState::Failed);
            assert_eq!(needs(&world), expected);
        }
    }
}
