//! Tasks that end, and the pauses before their successors.

use super::*;

#[test]
fn an_ended_task_has_a_successor_and_stays_for_a_while() {
    let mut world = running(1, 1);
    for _ in 0..10 {
        let task = world.members().remove(0);
        world.report(&task.id, TaskState::Failed);
        world.settle();
        world.now = world.members()[0].restart.not_before.max(world.now);
        world.settle();
        world.run_all();
    }
    let lines = world.lines();
    assert_eq!(
        lines
            .iter()
            .filter(|line| *line == "ng.1 n1 shutdown/failed")
            .count(),
        5
    );
    assert_eq!(lines.last().unwrap(), "ng.1 n1 shutdown/failed");
    assert_eq!(lines[0], "ng.1 n1 running/running");
    assert_eq!(lines.len(), 6, "five ended tasks are kept");
}

/// Starts per minute of a service's only slot, if each task ends at once with `end`.
fn starts_per_minute(end: TaskState, minutes: usize) -> Vec<usize> {
    let mut world = World::new(1);
    world.create(1, spec("ng", 1));
    let begin = world.now;
    let mut starts = vec![0; minutes];
    loop {
        world.settle();
        let task = world.members().remove(0);
        if task.node.is_none() {
            world.now = crate::next_deadline(&world.state, world.now).unwrap();
            continue;
        }
        let minute = world.now.since(begin).as_secs() / 60;
        let Some(count) = starts.get_mut(usize::try_from(minute).unwrap()) else {
            return starts;
        };
        *count += 1;
        assert!(*count < 1_000, "there is no pause between starts");
        world.report(&task.id, end);
    }
}

#[test]
fn a_crash_loop_backs_off() {
    let starts = starts_per_minute(TaskState::Failed, 40);
    assert!((6..=10).contains(&starts[0]), "{starts:?}");
    assert!(starts[1..].iter().all(|&count| count <= 2), "{starts:?}");
    assert!(
        starts[20..].iter().sum::<usize>() >= 2,
        "it goes on: {starts:?}"
    );
}

#[test]
fn a_missing_image_is_asked_for_every_ten_seconds_at_most() {
    let starts = starts_per_minute(TaskState::Rejected, 2);
    assert!((4..=6).contains(&starts[0]), "{starts:?}");
}

#[test]
fn pauses_double_up_to_five_minutes() {
    let pause = |failures| restart::back_off(failures, &mut Random::new(3)).as_millis();
    assert_eq!(pause(0), 0);
    for (failures, seconds) in [
        (1, 1),
        (2, 2),
        (3, 4),
        (9, 256),
        (10, 300),
        (40, 300),
        (u32::MAX, 300),
    ] {
        let shortest = seconds * 1000;
        assert!(
            (shortest..shortest + shortest / 4).contains(&pause(failures)),
            "{failures}"
        );
    }
}

#[track_caller]
fn check_policy(policy: RestartPolicy, ends: &[TaskState], expected_starts: usize) {
    let mut world = World::new(1);
    let mut ng = spec("ng", 1);
    ng.task.restart = policy;
    world.create(1, ng);
    let mut starts = 0;
    for &end in ends {
        world.settle();
        let Some(waiting) = world.members().pop() else {
            break;
        };
        world.now = waiting.restart.not_before.max(world.now);
        world.settle();
        let task = world.members().remove(0);
        starts += 1;
        world.report(&task.id, end);
    }
    assert_eq!(starts, expected_starts);
    world.settle();
    let slots = world.state.tasks().filter(|task| task.is_member()).count();
    assert_eq!(slots, 1, "a slot is never lost");
}

#[test]
fn the_policy_decides_about_restarts() {
    use TaskState::{Complete, Failed, Rejected, Shutdown};
    let policy = |condition| RestartPolicy {
        condition: Some(condition),
        ..RestartPolicy::default()
    };
    let any = policy(RestartCondition::Any);
    let on_failure = policy(RestartCondition::OnFailure);
    let none = policy(RestartCondition::None);
    check_policy(any, &[Complete, Failed, Rejected, Complete], 4);
    check_policy(on_failure, &[Failed, Rejected, Complete, Failed], 3);
    check_policy(none, &[Failed, Failed], 1);
    check_policy(none, &[Shutdown, Shutdown], 2);
    let limited = RestartPolicy {
        max_attempts: Some(3),
        ..any
    };
    check_policy(limited, &[Failed; 10], 4);
    let hourly = RestartPolicy {
        window: Some(Duration::from_secs(3600)),
        ..limited
    };
    check_policy(hourly, &[Failed; 10], 4);
    let windowed = RestartPolicy {
        window: Some(Duration::from_secs(2)),
        ..limited
    };
    // Because of the back-off, at most three attempts fall into two seconds.
    check_policy(windowed, &[Failed; 6], 6);
}

#[test]
fn the_delay_comes_on_top() {
    let mut world = World::new(1);
    let mut ng = spec("ng", 1);
    ng.task.restart.delay = Some(Duration::from_secs(5));
    world.create(1, ng);
    world.settle();
    let task = world.members().remove(0);
    world.report(&task.id, TaskState::Failed);
    world.settle();
    let next = world.members().remove(0);
    assert_eq!(
        next.restart.not_before,
        world.now.after(Duration::from_secs(5))
    );
    assert_eq!(
        crate::next_deadline(&world.state, world.now),
        Some(next.restart.not_before)
    );
}

#[test]
fn a_restart_in_place_waits_as_a_successor_would() {
    let world = running(1, 1);
    let mut task = world.members()[0].clone();
    task.status.state = TaskState::Failed;
    let now = world.now;
    let minute = Duration::from_secs(60);
    let mut pauses = Vec::new();
    for _ in 0..4 {
        task.restart = restart_in_place(&task, Duration::ZERO, now, 1).unwrap();
        pauses.push(task.restart.not_before.since(now).as_secs());
    }
    assert_eq!(pauses, [0, 1, 2, 4]);
    let after_stable_run = restart_in_place(&task, minute, now, 1).unwrap();
    assert_eq!(
        (after_stable_run.failures, after_stable_run.not_before),
        (1, now)
    );

    task.spec.restart.max_attempts = Some(4);
    assert_eq!(restart_in_place(&task, minute, now, 1), None);
    task.spec.restart.max_attempts = Some(0);
    task.spec.restart.condition = Some(RestartCondition::OnFailure);
    task.status.state = TaskState::Complete;
    assert_eq!(restart_in_place(&task, minute, now, 1), None);
}

/// The back-off depends on the history of the last task. A leader may stop between two decisions.
#[test]
fn a_slot_keeps_its_last_task_until_the_successor_exists() {
    let job = || {
        let mut world = World::new(1);
        let mode = ServiceMode::ReplicatedJob {
            total_completions: 1,
            max_concurrent: 1,
        };
        world.create(
            1,
            ServiceSpec {
                mode,
                ..spec("ng", 1)
            },
        );
        world.settle();
        world
    };
    let updating = || {
        let mut world = running(1, 1);
        world.update(1, |spec| {
            spec.update.failure_action = Some(FailureAction::Continue);
            spec.task.force_update += 1;
        });
        world.settle();
        world
    };
    for mut world in [running(1, 1), job(), updating()] {
        let mut fail_newest = || {
            let members = world.members().into_iter();
            let newest = members.max_by_key(|task| task.version).unwrap();
            world.pass(Duration::from_millis(1));
            world.report(&newest.id, TaskState::Failed);
            let decisions = reconcile(&world.state, world.now, 1);
            world.propose(decisions.clone());
            world.propose(crate::scheduler::schedule(&world.state, world.now, 1));
            let retired = decisions
                .into_iter()
                .filter_map(|decision| match decision.command {
                    Command::SetDesired { id, .. } => Some(id),
                    _ => None,
                });
            (newest.id, retired.collect::<Vec<_>>())
        };
        let (first, retired) = fail_newest();
        assert_eq!(retired, []);
        assert_eq!(fail_newest().1, [first]);
    }
}
