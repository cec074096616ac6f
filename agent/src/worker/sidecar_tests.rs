//! Tasks of several containers.

use swarmlet_core::model::{
    Condition, ContainerSpec, Dependency, Mount, MountKind, MountOptions, Sidecar,
};

use super::*;
use crate::runtime::RuntimeError;

/// Task 1 of `ng`, with the sidecar `proxy`.
fn with_proxy(edit: impl FnOnce(&mut Sidecar)) -> Task {
    let mut sidecar = Sidecar {
        name: "proxy".to_owned(),
        ..Sidecar::default()
    };
    edit(&mut sidecar);
    task(1, |task| {
        task.spec.containers.push(ContainerSpec {
            image: "nginx".to_owned(),
            sidecar: Some(sidecar),
            ..ContainerSpec::default()
        });
    })
}

fn after_health(sidecar: &mut Sidecar) {
    sidecar.after = vec![Dependency {
        service: "ng".to_owned(),
        condition: Condition::Healthy,
    }];
}

fn ng() -> TaskId {
    TaskId::from_random(1)
}

fn proxy() -> TaskId {
    ng().of_part(1)
}

fn exited(code: i32) -> ContainerState {
    ContainerState::Exited { code, reason: None }
}

/// The calls to the runtime, with the names of the containers.
fn calls(runtime: &FakeRuntime) -> Vec<String> {
    let proxy = proxy();
    let digits = proxy.as_str().trim_start_matches('0');
    let calls = runtime.calls().into_iter();
    calls
        .map(|call| call.replace(digits, "proxy").replace('1', "ng"))
        .collect()
}

async fn running(task: Task) -> (FakeRuntime, Setup) {
    let runtime = FakeRuntime::new();
    let mut setup = worker(&runtime);
    setup.assign(&[task]).await;
    setup.reaches(1, TaskState::Running).await;
    (runtime, setup)
}

#[tokio::test(start_paused = true)]
async fn the_main_container_starts_first_and_stops_last() {
    let mut task = with_proxy(|_| {});
    let (runtime, mut setup) = running(task.clone()).await;
    // A list must not take the sidecar for a container without a task.
    tokio::time::sleep(RELIST * 3).await;
    let status = setup.reaches(1, TaskState::Running).await;
    let sidecars = status.container.unwrap().sidecars;
    assert_eq!(sidecars[0].id, format!("container-{}", proxy()));
    task.desired = TaskState::Shutdown;
    setup.assign(&[task]).await;
    setup.reaches(1, TaskState::Shutdown).await;
    setup.assign(&[]).await;
    setup.until("removed", |it| it.all().is_empty()).await;
    let expected = [
        "prepare ng",
        "prepare proxy",
        "start ng",
        "start proxy",
        "stop proxy",
        "stop ng",
        "remove proxy",
        "remove ng",
    ];
    assert_eq!(calls(&runtime), expected);
}

#[tokio::test(start_paused = true)]
async fn the_first_end_ends_the_task_and_is_named() {
    let early = "proxy: the sidecar exited with code 0: if it should run only once, set restart: on-failure";
    for (container, code, error) in [
        (proxy(), 3, Some("proxy: non-zero exit (3)")),
        (proxy(), 0, Some(early)),
        (ng(), 1, Some("ng: non-zero exit (1)")),
        (ng(), 0, None),
    ] {
        let (runtime, mut setup) = running(with_proxy(|_| {})).await;
        runtime.change(&container, exited(code));
        let state = error.map_or(TaskState::Complete, |_| TaskState::Failed);
        let status = setup.reaches(1, state).await;
        assert_eq!(status.error.as_deref(), error);
        assert_eq!(status.container.unwrap().exit_code, Some(code));
        setup.until("stopped", |it| it.running().is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_container_fails_the_task() {
    for (container, name) in [(proxy(), "proxy"), (ng(), "ng")] {
        let (runtime, mut setup) = running(with_proxy(|_| {})).await;
        runtime.take(&container);
        let status = setup.reaches(1, TaskState::Failed).await;
        let expected = format!("{name}: the container no longer exists");
        assert_eq!(status.error, Some(expected));
        setup.until("stopped", |it| it.running().is_empty()).await;
        setup.assign(&[]).await;
        setup.until("removed", |it| it.all().is_empty()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_that_may_complete_leaves_the_task_running() {
    let (runtime, mut setup) = running(with_proxy(|it| it.may_complete = true)).await;
    runtime.change(&proxy(), exited(0));
    tokio::time::sleep(RELIST * 3).await;
    let status = setup.reaches(1, TaskState::Running).await;
    assert_eq!(status.container.unwrap().sidecars[0].exit_code, Some(0));
    assert_eq!((runtime.running(), calls(&runtime).len()), (vec![ng()], 4));
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_sidecar_is_named() {
    let (runtime, mut setup) = running(with_proxy(|_| {})).await;
    runtime.change(&proxy(), ContainerState::Running(Health::Unhealthy));
    let status = setup.reaches(1, TaskState::Failed).await;
    assert_eq!(status.error.as_deref(), Some("unhealthy container: proxy"));
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_waits_for_health_across_a_restart_of_the_daemon() {
    let runtime = FakeRuntime::new();
    runtime.start_with(Health::Starting);
    let setup = worker(&runtime);
    let tasks = [with_proxy(after_health)];
    setup.assign(&tasks).await;
    tokio::time::sleep(RELIST * 3).await;
    assert_eq!(runtime.all(), [ng()]);
    let (store, dir) = setup.end().await;

    let mut setup = restart(&runtime, store);
    setup._dir = dir;
    setup.assign(&tasks).await;
    runtime.change(&ng(), ContainerState::Running(Health::Healthy));
    setup.until("started", |it| it.running().len() == 2).await;
    tokio::time::sleep(RELIST).await;
    setup.reaches(1, TaskState::Starting).await;
    runtime.change(&proxy(), ContainerState::Running(Health::Healthy));
    setup.reaches(1, TaskState::Running).await;
    let mut starts = calls(&runtime);
    starts.retain(|call| !call.starts_with("prepare"));
    assert_eq!(starts, ["start ng", "start proxy"]);
}

#[tokio::test(start_paused = true)]
async fn a_refused_sidecar_stops_the_main_container_before_the_task_is_rejected() {
    let runtime = FakeRuntime::new();
    runtime.start_with(Health::Starting);
    let mut setup = worker(&runtime);
    setup.assign(&[with_proxy(after_health)]).await;
    setup.until("started", |it| it.running().len() == 1).await;
    runtime.fail(
        "start",
        RuntimeError::Rejected("no such file".to_owned()),
        1,
    );
    runtime.change(&ng(), ContainerState::Running(Health::Healthy));
    let status = setup.reaches(1, TaskState::Rejected).await;
    assert_eq!(status.error.as_deref(), Some("proxy: no such file"));
    assert_eq!(runtime.running(), ids(&[]));
}

#[tokio::test(start_paused = true)]
async fn a_writer_of_shared_data_fails_only_once_all_containers_have_stopped() {
    let mut task = with_proxy(|_| {});
    task.spec.containers[0].mounts.push(Mount {
        kind: MountKind::Bind,
        source: "/mnt/nfs".to_owned(),
        target: "/data".to_owned(),
        read_only: false,
        options: MountOptions::default(),
    });
    let (runtime, mut setup) = running(task).await;
    runtime.fail("stop", RuntimeError::Refused("busy".to_owned()), 2);
    runtime.change(&proxy(), exited(3));
    let status = setup.reaches(1, TaskState::Failed).await;
    assert_eq!(runtime.running(), ids(&[]));
    assert_eq!(status.error.as_deref(), Some("proxy: non-zero exit (3)"));
}

#[tokio::test(start_paused = true)]
async fn without_managers_no_sidecar_keeps_the_network_of_an_ended_container() {
    let (runtime, setup) = running(with_proxy(|_| {})).await;
    setup.leave_alone();
    runtime.change(&ng(), exited(1));
    setup.until("restarted", |it| it.calls().len() >= 12).await;
    let expected = [
        "stop proxy",
        "stop ng",
        "remove proxy",
        "remove ng",
        "prepare ng",
        "prepare proxy",
        "start ng",
        "start proxy",
    ];
    assert_eq!(calls(&runtime)[4..], expected);
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_engine_creates_all_containers_again() {
    let (runtime, mut setup) = running(with_proxy(|_| {})).await;
    for container in [ng(), proxy()] {
        runtime.change(&container, ContainerState::Interrupted { code: 0 });
    }
    setup.until("restarted", |it| it.running().len() == 2).await;
    tokio::time::sleep(RELIST).await;
    let status = setup.reaches(1, TaskState::Running).await;
    assert_eq!(status.message, "restarted in place (1)");
}

#[tokio::test(start_paused = true)]
async fn an_agent_without_its_files_adopts_all_containers() {
    let runtime = FakeRuntime::new();
    runtime.put(&ng(), &[]);
    runtime.put(&proxy(), &[]);
    let mut setup = worker(&runtime);
    tokio::time::sleep(RELIST).await;
    setup.assign(&[with_proxy(|_| {})]).await;
    setup.reaches(1, TaskState::Running).await;
    tokio::time::sleep(RELIST * 3).await;
    let mut changes = calls(&runtime);
    changes.retain(|call| !call.starts_with("prepare"));
    assert_eq!((changes, runtime.running().len()), (Vec::new(), 2));
}
