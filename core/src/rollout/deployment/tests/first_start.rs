//! The time before a deployment, as `stack history` shows it.

use super::*;
use crate::model::{ContainerStatus, OneOffCommand, Problem, ProblemKind};
use crate::testing::{node_id, observed};

/// Reports the task of a service, whose node began to start it this long after the acceptance.
/// Returns the new time, from one second before the acceptance.
fn report(shop: &mut Shop, name: &str, state: TaskState, started_ms: Option<u64>) -> Timestamp {
    shop.world.settle();
    let accepted = shop.world.state.history(STACK)[0].started_at;
    let task = shop
        .world
        .state
        .tasks()
        .find(|task| task.service_name == name)
        .unwrap()
        .clone();
    let mut status = Box::new(observed(&task, state));
    status.container = (state != TaskState::Failed).then(|| ContainerStatus {
        started_after: started_ms.map(|delay| Timestamp(accepted.0 + delay)),
        ..ContainerStatus::default()
    });
    shop.world.pass(Duration::from_secs(20));
    shop.world.ok(Command::ReportTask {
        id: task.id,
        by: task.node,
        status,
    });
    let before = shop.world.state.history(STACK)[0].before();
    Timestamp(before.0 + 1000 - accepted.0)
}

fn begin() -> Shop {
    let (mut shop, mut web) = (Shop::new(), service("web", "v1"));
    web.pre_start = vec![OneOffCommand {
        args: vec!["migrate".to_owned()],
        ..OneOffCommand::default()
    }];
    shop.world.pass(Duration::from_secs(1));
    shop.begin(&[web, service("cache", "other")]).unwrap();
    shop
}

#[test]
fn the_earliest_start_counts_whenever_its_report_arrives() {
    for (state, started_ms, expected) in [
        (TaskState::Complete, Some(8123), 9123),
        (TaskState::Complete, Some(15_000), 13_000),
        // An older agent, and a node that was lost.
        (TaskState::Complete, None, 0),
        (TaskState::Failed, None, 0),
    ] {
        let mut shop = begin();
        assert_eq!(
            report(&mut shop, "cache", TaskState::Running, Some(12_000)),
            Timestamp(13_000)
        );
        assert_eq!(
            report(&mut shop, "web-pre-start-1", state, started_ms),
            Timestamp(expected),
            "{state} {started_ms:?}"
        );
    }
}

#[test]
fn a_wrong_clock_is_not_believed() {
    let mut shop = begin();
    let problems = vec![Problem {
        since: shop.world.now,
        kind: ProblemKind::Clock { ahead_ms: 5000 },
    }];
    shop.world.ok(Command::ReportProblems {
        id: node_id(1),
        problems,
    });
    assert_eq!(
        report(&mut shop, "cache", TaskState::Running, Some(12_000)),
        Timestamp(0)
    );
}
