//! Tests a single writer on shared storage while its node has no manager, and when it leaves.

use swarmlet_core::model::{Mount, MountKind};

use super::*;
use crate::worker::orders::{StartProgress, StartTaskError};

fn writer(number: u128) -> Task {
    task(number, |task| {
        task.service_name = "db".to_owned();
        task.spec.containers[0].mounts = vec![Mount {
            kind: MountKind::Bind,
            source: "/mnt/db".to_owned(),
            target: "/data".to_owned(),
            read_only: false,
            options: Default::default(),
        }];
    })
}

async fn pause() {
    tokio::time::sleep(ALONE * 30).await;
}

/// A writer and another task have run. The host has booted since, and finds them in this state, but no manager.
async fn booted(found: ContainerState) -> (Setup, Option<tempfile::TempDir>) {
    let mut before = worker(&FakeRuntime::new());
    before.assign(&[writer(1), task(2, |_| {})]).await;
    before.reaches(1, TaskState::Running).await;
    before.reaches(2, TaskState::Running).await;
    before.stop.cancel();
    before.ended.await.unwrap();
    for number in [1, 2] {
        before
            .runtime
            .change(&TaskId::from_random(number), found.clone());
    }
    let after = restart(&before.runtime, before.store);
    after.leave_alone();
    pause().await;
    (after, before._dir)
}

#[tokio::test(start_paused = true)]
async fn after_a_boot_a_writer_waits_for_a_manager() {
    let (code, reason) = (255, None);
    for found in [
        ContainerState::Interrupted { code },
        ContainerState::Exited { code, reason },
    ] {
        let (setup, _dir) = booted(found).await;
        assert_eq!(setup.runtime.running(), ids(&[2]));
    }
    let (setup, _dir) = booted(ContainerState::Interrupted { code }).await;
    setup.session.send_replace(with_manager());
    pause().await;
    assert_eq!(
        setup.runtime.running(),
        ids(&[2]),
        "the manager has not sent the tasks yet"
    );
    setup.assign(&[writer(1), task(2, |_| {})]).await;
    pause().await;
    assert_eq!(setup.runtime.running(), ids(&[1, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_user_starts_a_writer_that_waits() {
    let (setup, _dir) = booted(ContainerState::Interrupted { code: 0 }).await;
    let (name, waiting) = ("bd".to_owned(), vec!["db.1".to_owned()]);
    let typo = setup.handle.start_task("bd").await;
    assert_eq!(typo, Err(StartTaskError::NotFound { name, waiting }));
    assert!(setup.handle.start_task("db").await.is_ok());
    pause().await;
    assert_eq!(setup.runtime.running(), ids(&[1, 2]));
    assert_eq!(
        setup.handle.start_task("db.1").await,
        Ok(StartProgress::Running)
    );
}

#[tokio::test(start_paused = true)]
async fn a_writer_restarts_alone_unless_a_manager_may_know_of_its_end() {
    for is_reported in [false, true] {
        let mut setup = worker(&FakeRuntime::new());
        setup.assign(&[writer(1)]).await;
        setup.reaches(1, TaskState::Running).await;
        if !is_reported {
            setup.leave_alone();
        }
        let (code, reason) = (1, None);
        setup.runtime.change(
            &TaskId::from_random(1),
            ContainerState::Exited { code, reason },
        );
        setup.reaches(1, TaskState::Failed).await;
        setup.leave_alone();
        pause().await;
        assert_eq!(setup.runtime.running().is_empty(), is_reported);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_stops_its_writers_first() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[writer(1), task(2, |_| {})]).await;
    setup.reaches(1, TaskState::Running).await;
    setup.reaches(2, TaskState::Running).await;
    setup.handle.stop_writers().await;
    assert_eq!(setup.runtime.running(), ids(&[2]));
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_ran_after_its_replacement_is_reported_beyond_its_end() {
    // Alarms belong to the process, so no other test has this task.
    let (number, mut task) = (4711, writer(4711));
    let id = task.id.to_string();
    let is_reported = || crate::alarm::Alarms::of_process().mentions(&id);
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(std::slice::from_ref(&task)).await;
    setup.reaches(number, TaskState::Running).await;
    assert!(!is_reported());
    (task.desired, task.status.state) = (TaskState::Shutdown, TaskState::Orphaned);
    task.status.at = now();
    setup.assign(&[task]).await;
    pause().await;
    assert!(setup.runtime.running().is_empty());
    assert!(is_reported());
    tokio::time::sleep(Duration::from_secs(610)).await;
    assert!(!is_reported());
}
