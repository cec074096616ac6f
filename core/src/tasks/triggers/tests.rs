use std::time::Duration;

use super::{advance, next_deadline};
use crate::command::Command;
use crate::condition;
use crate::deployment::continue_service;
use crate::edit::{EditError, ServiceEdit};
use crate::model::{
    Concurrency, MissedFires, ModeKind, NodeState, Service, ServiceSpec, TaskState, Timestamp,
    Triggers,
};
use crate::testing::{World, service_id, spec};
use crate::verdict::{Aim, Goal, PATIENCE, Verdict, judge};

/// The job `dump` in normal form.
pub(super) fn job(schedule: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut job = spec("dump", 1);
    job.mode = ModeKind::ReplicatedJob.initial();
    job.triggers.schedule = Some(schedule.to_owned());
    edit(&mut job);
    job.normalize();
    job.validate().unwrap();
    job
}

fn minute(number: u64) -> Timestamp {
    Timestamp(number * 60_000)
}

/// Two nodes, and a job that is due at minute 60, 120 and so on. It is created at minute 16.
fn hourly(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::new(2);
    world.create(1, job("0 * * * *", edit));
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    world.settle();
    assert_eq!(advance(&world.state, world.now), []);
    world.run_all();
}

fn at(world: &mut World, number: u64) {
    world.now = minute(number);
    settle(world);
}

/// Ends all tasks that have a node. Those that were told to stop do that.
fn end(world: &mut World, state: TaskState) {
    let tasks = world.state.tasks();
    let live = tasks.filter(|task| task.is_live() && task.node.is_some());
    for task in live.cloned().collect::<Vec<_>>() {
        let state = if task.is_member() {
            state
        } else {
            TaskState::Shutdown
        };
        world.report(&task.id, state);
    }
    settle(world);
}

fn stored(world: &World) -> &Service {
    world.state.service(&service_id(1)).unwrap()
}

/// Each entry as `DUE_MINUTE RESULT`, with `+N` for skipped due times.
#[track_caller]
fn check(world: &World, expected: &[&str]) {
    let history = stored(world).runs.history.iter();
    let found = history.map(|run| {
        let due = run
            .due
            .map_or("-".to_owned(), |at| (at.0 / 60_000).to_string());
        let text = format!("{due} {} +{}", run.outcome, run.skipped);
        text.trim_end_matches(" +0").to_owned()
    });
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

fn shown(world: &World) -> String {
    let state = &world.state;
    let found = condition::of(stored(world), state.tasks(), state.nodes(), world.now);
    format!("{}: {}", found.word, found.detail.unwrap_or_default())
}

fn request(world: &mut World) {
    world.update(1, |spec| spec.task.force_update += 1);
    settle(world);
}

#[test]
fn a_changed_job_shows_the_count_of_its_latest_run() {
    let counts = |world: &World| {
        let found = condition::of(stored(world), world.state.tasks(), [], world.now);
        found.counts.to_string()
    };
    let mut world = hourly(|_| {});
    at(&mut world, 60);
    end(&mut world, TaskState::Complete);
    world.update(1, |spec| spec.task.containers[0].args = vec!["x".into()]);
    at(&mut world, 119);
    assert_eq!(counts(&world), "0/1 (1/1 completed)");
    at(&mut world, 120);
    assert_eq!(counts(&world), "1/1 (0/1 completed)");
}

#[test]
fn a_job_runs_at_its_due_times_and_not_when_it_is_deployed() {
    let mut world = hourly(|_| {});
    world.update(1, |spec| spec.task.containers[0].args = vec!["x".into()]);
    at(&mut world, 59);
    assert_eq!(world.state.tasks().count(), 0);
    assert_eq!(
        shown(&world),
        "scheduled: no run yet; next: Thu 1970-01-01 01:00 UTC"
    );
    assert_eq!(next_deadline(&world.state, world.now), Some(minute(60)));
    let goal = Goal {
        aim: Aim::Update,
        since: world.now,
        earlier_update: None,
        patience: PATIENCE,
    };
    let report = judge(&world.state, &service_id(1), &goal, world.now);
    assert_eq!(report.verdict, Verdict::Converged);

    at(&mut world, 60);
    check(&world, &["60 running"]);
    assert_eq!(world.members().len(), 1);
    end(&mut world, TaskState::Complete);
    assert_eq!(
        shown(&world),
        "scheduled: last: run 1 succeeded (Thu 1970-01-01 01:00 UTC); next: Thu 1970-01-01 02:00 UTC"
    );
    at(&mut world, 120);
    check(&world, &["60 succeeded", "120 running"]);
}

#[test]
fn a_step_counts_once() {
    let mut world = hourly(|_| {});
    world.now = minute(60);
    let start = advance(&world.state, world.now).remove(0);
    let outcomes = world.propose([start.clone(), start.clone()]);
    assert!(outcomes[0].is_ok() && outcomes[1].is_err(), "{outcomes:?}");
    let create =
        Command::from(crate::orchestrator::reconcile(&world.state, world.now, 1).remove(0));
    settle(&mut world);
    end(&mut world, TaskState::Failed);
    assert!(matches!(create, Command::CreateTask { .. }));
    world.refusal(create);
    world.refusal(start);
    check(&world, &["60 failed"]);
}

#[test]
fn an_overlap_is_skipped_or_queued_once() {
    for (policy, expected) in [
        (Concurrency::Forbid, &["60 succeeded +2"][..]),
        (Concurrency::Queue, &["60 succeeded", "120 running"][..]),
    ] {
        let mut world = hourly(|spec| {
            spec.triggers.concurrency = Some(policy);
            spec.triggers.missed_fires = Some(MissedFires::Skip);
        });
        for number in [60, 120, 180, 190] {
            at(&mut world, number);
            assert_eq!(world.members().len(), 1);
        }
        end(&mut world, TaskState::Complete);
        check(&world, expected);
    }
}

#[test]
fn missed_due_times_give_one_entry() {
    for (policy, back_at, expected) in [
        (MissedFires::One, 60_010, "60 running"),
        (MissedFires::Skip, 60_010, "60 missed"),
        (MissedFires::One, 60_000, "60000 running"),
        (MissedFires::Skip, 60_000, "60000 running"),
    ] {
        let mut world = hourly(|spec| spec.triggers.missed_fires = Some(policy));
        at(&mut world, back_at);
        check(&world, &[expected]);
    }
}

#[test]
fn a_late_report_does_not_prevent_the_catch_up() {
    let mut world = hourly(|_| {});
    at(&mut world, 60);
    at(&mut world, 310);
    end(&mut world, TaskState::Complete);
    check(&world, &["60 succeeded", "120 running"]);
}

#[test]
fn the_time_limit_ends_a_run_that_hangs_or_has_no_node() {
    for constraint in ["node.hostname!=none", "node.hostname==none"] {
        let mut world = hourly(|spec| {
            spec.triggers.timeout = Some(Duration::from_secs(600));
            spec.task.placement.constraints = vec![constraint.parse().unwrap()];
        });
        at(&mut world, 60);
        assert_eq!(next_deadline(&world.state, world.now), Some(minute(70)));
        at(&mut world, 69);
        assert_eq!(world.members().len(), 1);
        at(&mut world, 70);
        end(&mut world, TaskState::Complete);
        check(&world, &["60 timed-out"]);
        let text = shown(&world);
        let expected = "failed: last: run 1 timed out: the run took longer than 10m";
        assert!(text.starts_with(expected), "{text}");
    }
}

#[test]
fn a_failed_run_is_repeated_only_by_its_restart_policy() {
    let mut world = hourly(|_| {});
    at(&mut world, 60);
    end(&mut world, TaskState::Failed);
    let mut deployed = stored(&world).spec.clone();
    continue_service(&world.state, stored(&world), &mut deployed);
    assert_eq!(deployed, stored(&world).spec);
    check(&world, &["60 failed"]);

    let mut world = hourly(|spec| spec.task.restart.max_attempts = Some(1));
    at(&mut world, 60);
    end(&mut world, TaskState::Failed);
    check(&world, &["60 running"]);
    at(&mut world, 70);
    end(&mut world, TaskState::Complete);
    check(&world, &["60 succeeded"]);
}

#[test]
fn a_change_lets_a_started_task_finish() {
    let mut world = hourly(|_| {});
    at(&mut world, 60);
    let running = world.members();
    world.update(1, |spec| spec.task.containers[0].args = vec!["new".into()]);
    settle(&mut world);
    assert_eq!(world.members(), running);
    end(&mut world, TaskState::Complete);
    check(&world, &["60 succeeded"]);
    at(&mut world, 120);
    assert_eq!(world.members()[0].spec.containers[0].args, ["new"]);
}

#[test]
fn a_correction_reaches_a_run_that_waits() {
    let nowhere = "node.hostname==none".parse().unwrap();
    let mut world = hourly(|spec| spec.task.placement.constraints = vec![nowhere]);
    at(&mut world, 60);
    world.update(1, |spec| spec.task.placement.constraints.clear());
    settle(&mut world);
    end(&mut world, TaskState::Complete);
    check(&world, &["60 succeeded"]);
}

#[test]
fn a_request_waits_for_the_active_run_and_does_not_move_the_schedule() {
    let mut world = hourly(|_| {});
    request(&mut world);
    request(&mut world);
    request(&mut world);
    check(&world, &["- running"]);
    end(&mut world, TaskState::Complete);
    end(&mut world, TaskState::Complete);
    at(&mut world, 60);
    check(&world, &["- succeeded", "- succeeded", "60 running"]);
}

#[test]
fn zero_replicas_stop_the_run_and_suspend_the_schedule() {
    let mut world = hourly(|_| {});
    at(&mut world, 60);
    world.update(1, |spec| spec.mode = spec.mode.scaled(0).unwrap());
    settle(&mut world);
    end(&mut world, TaskState::Complete);
    at(&mut world, 190);
    assert_eq!(next_deadline(&world.state, world.now), None);
    world.update(1, |spec| spec.mode = spec.mode.scaled(1).unwrap());
    settle(&mut world);
    at(&mut world, 240);
    check(&world, &["60 interrupted", "240 running"]);
}

#[test]
fn a_new_schedule_has_no_past() {
    let mut world = hourly(|_| {});
    at(&mut world, 40);
    world.update(1, |spec| spec.triggers.schedule = Some("30 * * * *".into()));
    settle(&mut world);
    check(&world, &[]);
    assert_eq!(next_deadline(&world.state, world.now), Some(minute(90)));
}

#[test]
fn a_global_job_waits_for_nodes_of_unknown_state() {
    let mut world = hourly(|spec| spec.mode = ModeKind::GlobalJob.initial());
    world.node_is(2, NodeState::Unknown);
    at(&mut world, 60);
    end(&mut world, TaskState::Complete);
    check(&world, &["60 running"]);
    world.node_is(2, NodeState::Ready);
    settle(&mut world);
    assert_eq!(world.spread(), [0, 1]);
    end(&mut world, TaskState::Complete);
    at(&mut world, 120);
    assert_eq!(world.spread(), [1, 1]);
    check(&world, &["60 succeeded", "120 running"]);
}

#[test]
fn the_history_is_bounded_and_keeps_the_last_failure_with_its_task() {
    let mut world = hourly(|_| {});
    for hour in 1..=20 {
        at(&mut world, hour * 60);
        let fails = hour <= 2;
        end(
            &mut world,
            if fails {
                TaskState::Failed
            } else {
                TaskState::Complete
            },
        );
    }
    let history = &stored(&world).runs.history;
    let numbers: Vec<u64> = history.iter().map(|run| run.number).collect();
    assert_eq!(numbers, [2, 12, 13, 14, 15, 16, 17, 18, 19, 20]);
    let has_task = |version| world.state.tasks().any(|task| task.spec_version == version);
    let with_logs = history.iter().filter(|run| has_task(run.version));
    let with_logs: Vec<u64> = with_logs.map(|run| run.number).collect();
    assert_eq!(with_logs, [2, 16, 17, 18, 19, 20]);
    assert_eq!(world.state.tasks().count(), 6);
}

#[test]
fn a_plain_job_keeps_its_run_when_it_gets_a_schedule() {
    let mut world = World::new(1);
    world.create(1, job("", |_| {}));
    settle(&mut world);
    world.update(1, |spec| spec.triggers.schedule = Some("0 * * * *".into()));
    settle(&mut world);
    end(&mut world, TaskState::Complete);
    check(&world, &["- succeeded"]);
}

#[test]
fn edits_keep_a_trigger() {
    let edited = |before: &ServiceSpec, schedule: Option<&str>, manual| {
        let (mut edit, mut spec) = (ServiceEdit::default(), before.clone());
        edit.set.triggers.schedule = schedule.map(str::to_owned);
        edit.set.triggers.manual = manual;
        edit.apply(&mut spec).unwrap();
        spec
    };
    let scheduled = job("0 * * * *", |_| {});
    let manual = edited(&scheduled, Some(""), None);
    let expected = Triggers {
        manual: Some(true),
        ..Triggers::default()
    };
    assert_eq!(manual.triggers, expected);
    assert_eq!(edited(&scheduled, None, Some(true)), manual);
    assert_eq!(edited(&manual, Some("0 * * * *"), None), scheduled);
    assert!(
        edited(&manual, Some("0 * * * *"), Some(true))
            .validate()
            .is_err()
    );
    assert!(
        edited(&spec("web", 1), Some("0 * * * *"), None)
            .validate()
            .is_err()
    );
    let (mut retry, mut retried) = (ServiceEdit::default(), scheduled.clone());
    retry.set.restart.max_attempts = Some(2);
    retry.apply(&mut retried).unwrap();
    let expected = job("0 * * * *", |spec| spec.task.restart.max_attempts = Some(2));
    assert_eq!(retried, expected);
    let force = ServiceEdit {
        force: true,
        ..ServiceEdit::default()
    };
    let mut forbidden = edited(&scheduled, None, Some(false));
    assert_eq!(force.apply(&mut forbidden), Err(EditError::NoManualRun));
}

#[test]
fn the_warning_about_an_ended_pause_names_no_key_that_a_job_lacks() {
    let file = job("0 * * * *", |job| {
        job.labels
            .insert(crate::model::NAMESPACE_LABEL.to_owned(), "shop".to_owned());
    });
    let mut paused = file.clone();
    paused.mode = crate::model::ServiceMode::ReplicatedJob {
        max_concurrent: 0,
        total_completions: 0,
    };
    crate::edit::note_changes_by_hand(&file, &mut paused);
    let undone = crate::edit::undone(&paused, &file);
    assert!(!undone.is_empty());
    for warning in undone.iter().map(ToString::to_string) {
        assert!(warning.ends_with("repeat that command"), "{warning}");
    }
}
