//! Tests the worker with a fake runtime in memory, in virtual time.

#[path = "adoption_tests.rs"]
mod adoption;
#[path = "writer_tests.rs"]
mod writers;

#[path = "alone_tests.rs"]
mod alone;
#[path = "files_tests.rs"]
mod files;
#[path = "primary_tests.rs"]
mod primary;
#[path = "sidecar_tests.rs"]
mod sidecar;
#[path = "silent_tests.rs"]
mod silent;

use swarmlet_core::model::{
    NetworkId, NodeId, PortMode, PortSpec, Protocol, RestartCondition, TaskNetwork, TaskPort,
    TaskState,
};

use super::fake::{FakeRuntime, scope, task};
use super::*;
use crate::network::NoNetwork;
use crate::ports::SavedPorts;
use crate::runtime::{ContainerState, Health};

/// Far longer than any test takes, and the time is virtual.
const LIMIT: Duration = Duration::from_secs(600);

pub(super) struct Setup {
    pub(super) runtime: FakeRuntime,
    handle: WorkerHandle,
    outbox: watch::Receiver<Outbox>,
    engine: watch::Receiver<bool>,
    session: watch::Sender<Connection>,
    stop: CancellationToken,
    ended: tokio::task::JoinHandle<()>,
    store: Store,
    _dir: Option<tempfile::TempDir>,
}

/// Creates a worker with nothing on disk.
pub(super) fn worker(runtime: &FakeRuntime) -> Setup {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path()).unwrap();
    let mut setup = restart(runtime, store);
    setup._dir = Some(dir);
    setup
}

/// Creates a worker that continues from the stored data.
fn restart(runtime: &FakeRuntime, store: Store) -> Setup {
    restart_with(runtime, store, scope("/tasks"), Files::default())
}

fn restart_with(runtime: &FakeRuntime, store: Store, scope: Scope, files: Files) -> Setup {
    let kept = store.load();
    let ports = Ports::new(
        &NodeId::from_random(1),
        "127.0.0.1".parse().unwrap(),
        (31_000, 31_099),
        kept.ports,
    );
    let (session, connected) = watch::channel(with_manager());
    let (worker, handle, told) = Worker::new(
        scope,
        Arc::new(runtime.clone()),
        Arc::new(NoNetwork::new("")),
        store.clone(),
        ports,
        kept.tasks,
        connected,
    );
    let stop = CancellationToken::new();
    Setup {
        runtime: runtime.clone(),
        handle,
        outbox: told.statuses,
        engine: told.engine,
        session,
        ended: tokio::spawn(worker.with_files(files).run(stop.clone())),
        stop,
        store,
        _dir: None,
    }
}

fn with_manager() -> Connection {
    Connection {
        manager: Some("127.0.0.1:2377".parse().unwrap()),
        ..Connection::default()
    }
}

impl Setup {
    /// From now on no manager answers.
    fn leave_alone(&self) {
        self.session.send_replace(Connection {
            alone: true,
            ..Connection::default()
        });
    }

    pub(super) async fn assign(&self, tasks: &[Task]) {
        self.handle
            .assign(Assignments {
                complete: true,
                update: tasks.to_vec(),
                ..Assignments::default()
            })
            .await;
    }

    /// Waits until a task's latest status has the given state, and returns it.
    pub(super) async fn reaches(&mut self, id: u128, state: TaskState) -> TaskStatus {
        let id = TaskId::from_random(id);
        let mut seen = None;
        let wait = async {
            loop {
                let (statuses, _) = self.outbox.borrow_and_update().since(0);
                seen = statuses
                    .into_iter()
                    .find(|(task, _)| *task == id)
                    .map(|(_, status)| status);
                if let Some(status) = seen.as_ref().filter(|status| status.state == state) {
                    return status.clone();
                }
                self.outbox.changed().await.unwrap();
            }
        };
        match tokio::time::timeout(LIMIT, wait).await {
            Ok(status) => status,
            Err(_) => panic!("task {id} is not {state} but {seen:?}"),
        }
    }

    /// Waits until a task's latest status has the given error, or none, and returns it.
    async fn says(&mut self, id: u128, error: Option<&str>) -> TaskStatus {
        let id = TaskId::from_random(id);
        let has = |outbox: &Outbox| {
            let (statuses, _) = outbox.since(0);
            let mut found = statuses.into_iter().filter(|(task, _)| *task == id);
            found.find(|(_, status)| status.error.as_deref() == error)
        };
        let wait = self.outbox.wait_for(|outbox| has(outbox).is_some());
        let outbox = tokio::time::timeout(LIMIT, wait).await.expect("the error");
        has(&outbox.unwrap()).unwrap().1
    }

    async fn until(&self, what: &str, holds: impl Fn(&FakeRuntime) -> bool) {
        let wait = async {
            while !holds(&self.runtime) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        if tokio::time::timeout(LIMIT, wait).await.is_err() {
            panic!("not {what}: {:?}", self.runtime.calls());
        }
    }

    async fn end(self) -> (Store, Option<tempfile::TempDir>) {
        self.stop.cancel();
        self.ended.await.unwrap();
        (self.store, self._dir)
    }
}

fn desired(id: u128, desired: TaskState) -> Task {
    task(id, |task| task.desired = desired)
}

fn publishing(id: u128) -> Task {
    task(id, |task| {
        task.ports = vec![PortSpec {
            target: 80,
            published: 8080,
            protocol: Protocol::Tcp,
            mode: PortMode::Ingress,
            proxy_protocol: None,
            options: Default::default(),
            address: None,
        }];
    })
}

fn ids(ids: &[u128]) -> Vec<TaskId> {
    ids.iter().map(|&id| TaskId::from_random(id)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_task_is_prepared_then_started() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[desired(1, TaskState::Ready)]).await;
    assert_eq!(setup.reaches(1, TaskState::Ready).await.message, "prepared");
    assert_eq!(setup.runtime.calls(), ["prepare 1"]);

    setup.assign(&[publishing(1)]).await;
    let status = setup.reaches(1, TaskState::Running).await;
    assert_eq!(setup.runtime.calls(), ["prepare 1", "start 1"]);
    let container = status.container.unwrap();
    assert_eq!((container.pid, container.exit_code), (0, None));
}

#[tokio::test(start_paused = true)]
async fn a_task_is_connected_before_its_start_until_its_end() {
    let mut setup = worker(&FakeRuntime::new());
    let place = TaskNetwork {
        id: NetworkId::from_random(1),
        name: "default".to_owned(),
        subnet: "10.208.0.0/16".parse().unwrap(),
        internal: false,
        mtu: None,
        address: [10, 208, 0, 9].into(),
    };
    let wanted = |desired| {
        task(1, |task| {
            (task.networks, task.desired) = (vec![place.clone()], desired)
        })
    };
    let mut own = setup.handle.own_tasks();
    let serves = |own: &OwnTasks| own.tasks.values().map(|task| task.serving).next();
    setup.assign(&[wanted(TaskState::Ready)]).await;
    setup.reaches(1, TaskState::Ready).await;
    assert_eq!(serves(&own.borrow()), Some(false));
    setup.assign(&[wanted(TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;
    own.wait_for(|own| serves(own) == Some(true)).await.unwrap();
    setup.assign(&[wanted(TaskState::Shutdown)]).await;
    own.wait_for(|own| serves(own).is_none()).await.unwrap();
    assert_eq!(setup.runtime.running(), []);
}

#[tokio::test(start_paused = true)]
async fn a_published_port_is_reported() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[publishing(1)]).await;
    let status = setup.reaches(1, TaskState::Running).await;
    assert_eq!(status.ports.len(), 1);
    assert_eq!(status.ports[0].target, 80);
    assert!((31_000..=31_099).contains(&status.ports[0].host));
}

#[tokio::test(start_paused = true)]
async fn assignments_again_change_nothing() {
    let mut setup = worker(&FakeRuntime::new());
    for _ in 0..3 {
        setup.assign(&[desired(1, TaskState::Running)]).await;
        setup.reaches(1, TaskState::Running).await;
    }
    tokio::time::sleep(RELIST * 3).await;
    assert_eq!(setup.runtime.calls(), ["prepare 1", "start 1"]);
}

#[tokio::test(start_paused = true)]
async fn a_task_is_stopped_kept_and_removed() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;

    setup.assign(&[desired(1, TaskState::Shutdown)]).await;
    let status = setup.reaches(1, TaskState::Shutdown).await;
    assert_eq!(status.container.unwrap().exit_code, Some(143));
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(
        setup.runtime.all(),
        ids(&[1]),
        "its container can still be looked at"
    );

    setup
        .handle
        .assign(Assignments {
            remove: ids(&[1]),
            ..Assignments::default()
        })
        .await;
    setup
        .until("removed", |runtime| runtime.all().is_empty())
        .await;
    assert_eq!(
        setup.runtime.calls(),
        ["prepare 1", "start 1", "stop 1", "remove 1"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_cuts_off_a_pull() {
    let runtime = FakeRuntime::with_pulls(0);
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Preparing).await;
    setup.assign(&[desired(1, TaskState::Shutdown)]).await;
    setup.reaches(1, TaskState::Shutdown).await;
    assert_eq!(setup.runtime.calls(), ["prepare 1"]);
}

#[tokio::test(start_paused = true)]
async fn pulls_that_stand_still_hold_up_no_other_task() {
    let runtime = FakeRuntime::with_pulls(0);
    let setup = worker(&runtime);
    let tasks: Vec<_> = (1..=20)
        .map(|task| desired(task, TaskState::Running))
        .collect();
    setup.assign(&tasks).await;
    // Each of them gets as far as checking whether its image exists.
    setup
        .until("twenty tries", |runtime| runtime.calls().len() == 20)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_pull_holds_up_no_other_task() {
    let runtime = FakeRuntime::with_pulls(1);
    let mut setup = worker(&runtime);
    setup
        .assign(&[
            desired(1, TaskState::Running),
            desired(2, TaskState::Running),
        ])
        .await;
    setup
        .until("one of two", |runtime| runtime.running().len() == 1)
        .await;
    let other = if setup.runtime.running() == ids(&[1]) {
        2
    } else {
        1
    };
    setup.reaches(other, TaskState::Preparing).await;
}

#[tokio::test(start_paused = true)]
async fn ends_are_told_apart() {
    let exited = |code, reason: Option<&str>| ContainerState::Exited {
        code,
        reason: reason.map(str::to_owned),
    };
    for (state, expected, error) in [
        (exited(0, None), TaskState::Complete, None),
        (
            exited(1, None),
            TaskState::Failed,
            Some("task: non-zero exit (1)"),
        ),
        (
            exited(137, Some("out of memory")),
            TaskState::Failed,
            Some("task: non-zero exit (137): out of memory"),
        ),
        (
            ContainerState::Running(Health::Unhealthy),
            TaskState::Failed,
            Some("unhealthy container"),
        ),
    ] {
        let mut setup = worker(&FakeRuntime::new());
        setup.assign(&[desired(1, TaskState::Running)]).await;
        setup.reaches(1, TaskState::Running).await;
        setup.runtime.change(&TaskId::from_random(1), state);
        let status = setup.reaches(1, expected).await;
        assert_eq!(status.error.as_deref(), error);
        setup
            .until("stopped", |runtime| runtime.running().is_empty())
            .await;
        tokio::time::sleep(RELIST * 2).await;
        assert_eq!(setup.reaches(1, expected).await.error.as_deref(), error);
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_container_gets_no_connections_and_is_not_replaced() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[desired(1, TaskState::Running)]).await;
    let before = setup.reaches(1, TaskState::Running).await;
    let id = TaskId::from_random(1);
    setup.runtime.change(&id, ContainerState::Paused);
    let paused = setup.says(1, Some(task_state::follow::RESUME)).await;
    assert_eq!(paused.state, TaskState::Running);
    assert!(paused.container.unwrap().ejected);
    assert!(setup.handle.local_endpoints().borrow().serving.is_empty());
    tokio::time::sleep(RELIST * 100).await;
    assert_eq!(setup.runtime.running(), ids(&[1]));

    let resumed = ContainerState::Running(Health::Unchecked);
    setup.runtime.change(&id, resumed);
    assert_eq!(setup.says(1, None).await, before);
    assert_eq!(setup.runtime.calls(), ["prepare 1", "start 1"]);
}

/// The restart policy does not apply, because the task did not end.
#[tokio::test(start_paused = true)]
async fn what_a_shutdown_stopped_is_started_again_in_place() {
    for condition in [RestartCondition::OnFailure, RestartCondition::None] {
        let mut setup = worker(&FakeRuntime::new());
        let task = task(1, |task| {
            task.desired = TaskState::Complete;
            task.spec.restart.condition = Some(condition);
        });
        setup.assign(&[task]).await;
        setup.reaches(1, TaskState::Running).await;
        let interrupted = ContainerState::Interrupted { code: 0 };
        setup.runtime.change(&TaskId::from_random(1), interrupted);
        setup
            .until("started again", |runtime| {
                runtime.calls().len() == 5 && runtime.running().len() == 1
            })
            .await;
        assert_eq!(
            setup.runtime.calls(),
            ["prepare 1", "start 1", "remove 1", "prepare 1", "start 1"]
        );
        tokio::time::sleep(RELIST * 2).await;
        setup.reaches(1, TaskState::Running).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_that_vanishes_is_a_failure() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;
    setup.runtime.take(&TaskId::from_random(1));
    let status = setup.reaches(1, TaskState::Failed).await;
    assert_eq!(
        status.error.as_deref(),
        Some("the container no longer exists")
    );
}

#[tokio::test(start_paused = true)]
async fn an_unhealthy_start_is_not_running_yet() {
    let runtime = FakeRuntime::new();
    runtime.start_with(Health::Starting);
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup
        .until("started", |runtime| runtime.running().len() == 1)
        .await;
    tokio::time::sleep(RELIST * 2).await;
    setup.reaches(1, TaskState::Starting).await;
    setup.runtime.change(
        &TaskId::from_random(1),
        ContainerState::Running(Health::Healthy),
    );
    setup.reaches(1, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_image_is_rejected_at_once() {
    let runtime = FakeRuntime::new();
    let reason = "No such image: x";
    runtime.fail("prepare", RuntimeError::Rejected(reason.to_owned()), 1);
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    let status = setup.reaches(1, TaskState::Rejected).await;
    assert_eq!(status.error.as_deref(), Some(reason));
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(setup.runtime.calls(), ["prepare 1"]);
}

#[tokio::test(start_paused = true)]
async fn an_engine_that_is_away_is_waited_for() {
    let runtime = FakeRuntime::new();
    let away = || RuntimeError::Unavailable("away".to_owned());
    runtime.fail("list", away(), 2);
    runtime.fail("prepare", away(), 5);
    runtime.fail("start", away(), 5);
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    let status = setup.reaches(1, TaskState::Running).await;
    assert_eq!(status.error, None, "the trouble is over");
    setup.runtime.fail("inspect", away(), 3);
    setup.runtime.fail("list", away(), 3);
    setup.runtime.change(
        &TaskId::from_random(1),
        ContainerState::Running(Health::Unchecked),
    );
    tokio::time::sleep(RELIST * 10).await;
    setup.reaches(1, TaskState::Running).await;
    assert_eq!(setup.runtime.running(), ids(&[1]));
}

/// `docker image prune` runs while the task waits for its predecessor to stop.
#[tokio::test(start_paused = true)]
async fn an_image_that_was_removed_is_pulled_again() {
    let runtime = FakeRuntime::new();
    let gone = || RuntimeError::Unprepared("No such image: x".to_owned());
    runtime.fail("start", gone(), 1);
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;
    let calls = ["prepare 1", "start 1", "prepare 1", "start 1"];
    assert_eq!(runtime.calls(), calls);

    // The image is removed again each time.
    runtime.fail("start", gone(), 10);
    setup.assign(&[desired(2, TaskState::Running)]).await;
    setup.reaches(2, TaskState::Rejected).await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_that_does_not_pass_is_given_up() {
    let runtime = FakeRuntime::new();
    runtime.fail("start", RuntimeError::Refused("no space".to_owned()), 3);
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    let status = setup.reaches(1, TaskState::Rejected).await;
    assert_eq!(status.error.as_deref(), Some("no space"));

    // An engine that needs more time, or does not answer, has refused nothing.
    let creates = || RuntimeError::Unfinished("still creating".to_owned());
    runtime.fail("start", creates(), 5);
    runtime.fail("start", RuntimeError::Refused("no space".to_owned()), 2);
    setup.assign(&[desired(2, TaskState::Running)]).await;
    setup.reaches(2, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn events_between_refusals_do_not_keep_a_task_starting() {
    let runtime = FakeRuntime::new();
    runtime.fail(
        "start",
        RuntimeError::Refused("no such user".to_owned()),
        10,
    );
    let mut setup = worker(&runtime);
    setup.assign(&[desired(1, TaskState::Running)]).await;
    for _ in 0..50 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        runtime.tell_end(&TaskId::from_random(1));
    }
    let status = setup.reaches(1, TaskState::Rejected).await;
    assert_eq!(status.error.as_deref(), Some("no such user"));
}

#[tokio::test(start_paused = true)]
async fn a_taken_port_is_replaced_by_another() {
    let runtime = FakeRuntime::new();
    runtime.fail("start", RuntimeError::PortTaken("taken".to_owned()), 2);
    let mut setup = worker(&runtime);
    setup.assign(&[publishing(1)]).await;
    let status = setup.reaches(1, TaskState::Running).await;
    let kept: SavedPorts = setup.store.load().ports;
    assert!(!kept.resting.contains_key(&status.ports[0].host));
    assert_eq!(kept.resting.len(), 2, "those that were taken rest");
}

#[tokio::test(start_paused = true)]
async fn a_complete_set_removes_what_it_does_not_name() {
    let mut setup = worker(&FakeRuntime::new());
    setup
        .assign(&[
            desired(1, TaskState::Running),
            desired(2, TaskState::Running),
        ])
        .await;
    setup.reaches(1, TaskState::Running).await;
    setup.reaches(2, TaskState::Running).await;
    setup.assign(&[desired(2, TaskState::Running)]).await;
    setup
        .until("removed", |runtime| runtime.all() == ids(&[2]))
        .await;
    assert_eq!(setup.runtime.running(), ids(&[2]));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_managers_gave_up_is_stopped() {
    let mut setup = worker(&FakeRuntime::new());
    setup.assign(&[desired(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;
    let mut orphan = desired(1, TaskState::Running);
    orphan.status.state = TaskState::Orphaned;
    setup.assign(&[orphan]).await;
    setup
        .until("stopped", |runtime| runtime.running().is_empty())
        .await;
    // Managers accept no other report, and a restored cluster needs it.
    setup.reaches(1, TaskState::Shutdown).await;
}

#[tokio::test(start_paused = true)]
async fn leaving_removes_everything() {
    let runtime = FakeRuntime::new();
    runtime.put(&TaskId::from_random(9), &[]);
    let mut setup = worker(&runtime);
    setup
        .assign(&[
            desired(1, TaskState::Running),
            desired(9, TaskState::Running),
        ])
        .await;
    setup.reaches(1, TaskState::Running).await;
    runtime.put(&TaskId::from_random(8), &[]);
    runtime.fail("list", RuntimeError::Unavailable("away".to_owned()), 1);
    setup.handle.leave().await;
    assert_eq!(runtime.all(), ids(&[]));
    setup.assign(&[desired(2, TaskState::Running)]).await;
    tokio::time::sleep(RELIST * 2).await;
    assert_eq!(runtime.all(), ids(&[]), "nothing is started any more");
}
