//! Containers that exist before the worker knows a task for them.

use super::*;

#[tokio::test(start_paused = true)]
async fn running_containers_are_adopted_after_a_restart() {
    let runtime = FakeRuntime::new();
    let mut setup = worker(&runtime);
    setup
        .assign(&[publishing(1), desired(2, TaskState::Running)])
        .await;
    let before = setup.reaches(1, TaskState::Running).await;
    setup.reaches(2, TaskState::Running).await;
    let calls = runtime.calls();
    let (store, dir) = setup.end().await;
    runtime.take(&TaskId::from_random(2));

    // No manager is there. The stored data is enough.
    let mut setup = restart(&runtime, store);
    setup._dir = dir;
    let gone = setup.reaches(2, TaskState::Failed).await;
    assert_eq!(
        gone.error.as_deref(),
        Some("the container no longer exists")
    );
    let after = setup.reaches(1, TaskState::Running).await;
    assert_eq!(after.ports, before.ports);
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(runtime.calls(), calls, "nothing was started or stopped");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_needs_a_client_is_stopped_after_a_restart() {
    use swarmlet_core::model::{OneOff, RestartCondition};

    let runtime = FakeRuntime::new();
    let mut setup = worker(&runtime);
    let mut attached = desired(1, TaskState::Running);
    attached.spec.restart.condition = Some(RestartCondition::None);
    let labels = &mut attached.spec.containers[0].labels;
    labels.insert(OneOff::LABEL.to_owned(), OneOff::RUN.to_owned());
    setup
        .assign(&[attached, desired(2, TaskState::Running)])
        .await;
    setup.reaches(1, TaskState::Running).await;
    setup.reaches(2, TaskState::Running).await;
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(runtime.running(), ids(&[1, 2]));
    let (store, dir) = setup.end().await;

    let mut setup = restart(&runtime, store);
    setup._dir = dir;
    let is_stopped = |runtime: &FakeRuntime| runtime.running() == ids(&[2]);
    setup.until("stopped", is_stopped).await;
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(runtime.running(), ids(&[2]));
}

#[tokio::test(start_paused = true)]
async fn tasks_get_the_new_address_of_their_host_one_after_the_other() {
    let runtime = FakeRuntime::new();
    let mut setup = worker(&runtime);
    let tasks = [publishing(1), publishing(2), desired(3, TaskState::Running)];
    setup.assign(&tasks).await;
    for id in 1..=3 {
        setup.reaches(id, TaskState::Running).await;
    }
    let before = setup.reaches(1, TaskState::Running).await.ports;
    let calls = runtime.calls().len();
    let (store, dir) = setup.end().await;
    for id in ids(&[1, 2]) {
        runtime.bind(&id, "10.0.0.9");
    }

    let mut setup = restart(&runtime, store);
    setup._dir = dir;
    setup.assign(&tasks).await;
    let all = |runtime: &FakeRuntime| runtime.calls().len() == calls + 8;
    setup.until("started again", all).await;
    tokio::time::sleep(RELIST * 2).await;
    let steps = |id| ["stop", "remove", "prepare", "start"].map(|step| format!("{step} {id}"));
    assert_eq!(runtime.calls()[calls..], [steps(1), steps(2)].concat());
    let after = setup.reaches(1, TaskState::Running).await;
    assert_eq!(after.ports, before, "other nodes know it by its port");
}

#[tokio::test(start_paused = true)]
async fn containers_are_adopted_without_anything_on_disk() {
    let runtime = FakeRuntime::new();
    let ports = [TaskPort {
        target: 80,
        host: 31_007,
        protocol: Protocol::Tcp,
        mode: PortMode::Ingress,
    }];
    runtime.put(&TaskId::from_random(1), &ports);
    let mut setup = worker(&runtime);
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(
        runtime.running(),
        ids(&[1]),
        "left alone until a manager has spoken"
    );
    let mut known = publishing(1);
    known.status.state = TaskState::Running;
    setup.assign(&[known]).await;
    let status = setup.reaches(1, TaskState::Running).await;
    setup.until("adopted", |_| true).await;
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(setup.reaches(1, status.state).await.ports, ports);
    assert_eq!(runtime.calls(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn containers_without_a_task_are_removed() {
    let runtime = FakeRuntime::new();
    runtime.put(&TaskId::from_random(7), &[]);
    let mut setup = worker(&runtime);
    setup
        .handle
        .assign(Assignments {
            update: vec![desired(1, TaskState::Running)],
            ..Assignments::default()
        })
        .await;
    setup.reaches(1, TaskState::Running).await;
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(runtime.running(), ids(&[1, 7]), "that was no complete set");

    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup
        .until("removed", |runtime| runtime.all() == ids(&[1]))
        .await;
    assert_eq!(runtime.running(), ids(&[1]));
}
