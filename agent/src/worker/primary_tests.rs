//! The claims of tasks with a primary check.

use swarmlet_core::model::PrimaryCheck;
use swarmlet_core::model::PrimaryClaim::{self, Fails, Passes, Unanswered};

use super::*;

const SLOW: Duration = Duration::from_secs(2);

fn member(command: &str) -> Task {
    let check = PrimaryCheck {
        command: Some(command.to_owned()),
        ..PrimaryCheck::default()
    };
    task(1, |task| task.primary_check = Some(check.into()))
}

/// A worker whose task passes the check, although it is not healthy yet.
async fn passing() -> (FakeRuntime, Setup) {
    let runtime = FakeRuntime::new();
    runtime.start_with(Health::Starting);
    runtime.answer_commands(Duration::ZERO, 0);
    let setup = worker(&runtime);
    setup.assign(&[member("check")]).await;
    setup.until("checked", |runtime| checks(runtime) > 0).await;
    assert_eq!(claim_after(&setup, 100).await, Some(Passes));
    (runtime, setup)
}

async fn claim_after(setup: &Setup, pause_ms: u64) -> Option<PrimaryClaim> {
    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    let (statuses, _) = setup.outbox.borrow().since(0);
    statuses[0].1.container.as_ref()?.primary_claim
}

fn checks(runtime: &FakeRuntime) -> usize {
    runtime
        .calls()
        .iter()
        .filter(|call| *call == "exec 1")
        .count()
}

#[tokio::test(start_paused = true)]
async fn only_changes_are_reported_and_a_new_check_needs_no_restart() {
    let (runtime, mut setup) = passing().await;
    setup.outbox.mark_unchanged();
    assert_eq!(claim_after(&setup, 10_000).await, Some(Passes));
    assert!(!setup.outbox.has_changed().unwrap());
    assert!((11..=12).contains(&checks(&runtime)));
    runtime.answer_commands(Duration::ZERO, 1);
    assert_eq!(claim_after(&setup, 1_001).await, Some(Fails));
    let own = setup.handle.local_endpoints();
    assert_eq!(own.borrow().claims[&TaskId::from_random(1)].claim, Fails);

    runtime.answer_commands(Duration::ZERO, 0);
    setup.assign(&[member("another check")]).await;
    assert_eq!(claim_after(&setup, 1).await, Some(Passes));
    let calls = runtime.calls();
    setup.assign(&[task(1, |_| {})]).await;
    assert_eq!(claim_after(&setup, 10_000).await, None);
    assert_eq!(runtime.calls(), calls);
    assert_eq!(
        calls.len() - checks(&runtime),
        2,
        "one preparation and one start"
    );
}

#[tokio::test(start_paused = true)]
async fn checks_that_cannot_be_ended_are_rare_and_do_not_block_later_ones() {
    let (runtime, setup) = passing().await;
    runtime.answer_commands(LIMIT * 10, 0);
    assert_eq!(claim_after(&setup, 4_000).await, Some(Unanswered));
    assert_eq!(claim_after(&setup, 200_000).await, Some(Unanswered));
    assert_eq!(checks(&runtime), 5);
    runtime.answer_commands(Duration::ZERO, 0);
    assert_eq!(claim_after(&setup, 60_000).await, Some(Passes));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_container_inherits_no_pass() {
    let (runtime, setup) = passing().await;
    runtime.answer_commands(SLOW, 0);
    // A check of the first run is in progress.
    assert_eq!(claim_after(&setup, 2_000).await, Some(Passes));
    runtime.restart(&TaskId::from_random(1));
    assert_eq!(claim_after(&setup, 1_900).await, None);
    assert_eq!(claim_after(&setup, 200).await, Some(Passes));
}

#[tokio::test(start_paused = true)]
async fn a_pass_survives_a_restart_of_the_daemon_but_no_reboot() {
    for (has_rebooted, is_engine_silent, first, later) in [
        (false, false, Some(Passes), Some(Fails)),
        (false, true, Some(Passes), Some(Fails)),
        (true, true, Some(Unanswered), Some(Unanswered)),
        (true, false, None, None),
    ] {
        let (runtime, setup) = passing().await;
        let (store, _dir) = setup.end().await;
        runtime.answer_commands(SLOW, 1);
        if has_rebooted {
            runtime.change(
                &TaskId::from_random(1),
                ContainerState::Interrupted { code: 255 },
            );
        }
        if is_engine_silent {
            runtime.silence(&ids(&[1]));
        }
        let setup = restart(&runtime, store);
        assert_eq!(claim_after(&setup, 1).await, first);
        assert_eq!(claim_after(&setup, 2_100).await, later);
    }
}
