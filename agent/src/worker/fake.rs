//! A fake runtime in memory for tests, and tasks to run in it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use swarmlet_core::model::{
    ClusterId, ContainerSettings, ContainerSpec, ContainerStatus, NodeId, Resources,
    RestartHistory, RuntimeKind, ServiceId, Task, TaskId, TaskPort, TaskSpec, TaskState,
    TaskStatus, Timestamp, Version,
};
use tokio::sync::{Semaphore, broadcast, mpsc};
use tokio_stream::wrappers::{BroadcastStream, UnboundedReceiverStream};
use tokio_util::codec::{BytesCodec, FramedRead};

use crate::runtime::exec::{ExecCommand, ExecProcess, Execution, TerminalSize, Written};
use crate::runtime::log::{LogLine, LogQuery, LogStream};
use crate::runtime::{
    Container, ContainerState, Engine, Health, Listed, Runtime, RuntimeError, RuntimeEvent, Scope,
};

/// A task of service `ng` with desired state running.
pub(crate) fn task(id: u128, edit: impl FnOnce(&mut Task)) -> Task {
    let container = ContainerSpec {
        image: "whoami".to_owned(),
        settings: ContainerSettings {
            stop_grace_period: Some(Duration::from_secs(1)),
            ..ContainerSettings::default()
        },
        ..ContainerSpec::default()
    };
    let mut task = Task {
        id: TaskId::from_random(id),
        version: Version(1),
        service: ServiceId::from_random(1),
        service_name: "ng".to_owned(),
        slot: 1,
        home: None,
        node: Some(NodeId::from_random(1)),
        generic_names: Default::default(),
        interruption: None,
        may_start_alone: None,
        succession: None,
        counts_starts: false,
        primary_check: None,
        dependencies: None,
        volume_identities: Default::default(),
        spec: TaskSpec {
            containers: vec![container],
            ..TaskSpec::default()
        }
        .into(),
        ports: Vec::new(),
        spec_version: Version(1),
        created_at: Timestamp(1),
        desired: TaskState::Running,
        status: TaskStatus {
            state: TaskState::Assigned,
            at: Timestamp(1),
            message: "assigned".to_owned(),
            error: None,
            container: None,
            ports: Vec::new(),
        },
        restart: RestartHistory::default(),
        private_ports: false,
        relayed_targets: Vec::new(),
        service_labels: Default::default(),
        moving: false,
        networks: Vec::new(),
        draining: None,
    };
    edit(&mut task);
    task
}

/// The scope of a node on 127.0.0.1.
pub(crate) fn scope(dir: impl Into<PathBuf>) -> Scope {
    let dir = dir.into();
    Scope {
        cluster: ClusterId::from_random(1),
        node: NodeId::from_random(1),
        hostname: "host1".to_owned(),
        advertise: "127.0.0.1".parse().unwrap(),
        files: Some(dir.join("files")),
        docker_socket: "docker.sock".into(),
        blobs: crate::blobs::Blobs::new(dir.join("blobs")),
        dir,
    }
}

/// Containers in memory. Clones share them, like two agents that share an engine.
#[derive(Clone)]
pub(crate) struct FakeRuntime {
    shared: Arc<Mutex<Shared>>,
    events: broadcast::Sender<RuntimeEvent>,
    /// Each pull takes one permit and keeps it.
    pulls: Arc<Semaphore>,
}

#[derive(Default)]
struct Shared {
    containers: BTreeMap<TaskId, Container>,
    calls: Vec<String>,
    failures: BTreeMap<&'static str, VecDeque<RuntimeError>>,
    health: Option<Health>,
    /// The tasks whose containers the engine does not describe.
    silent: BTreeSet<TaskId>,
    description_time: Duration,
    /// How long a command needs to start, and its exit code.
    commands: Option<(Duration, i32)>,
}

impl FakeRuntime {
    pub(crate) fn new() -> Self {
        Self::with_pulls(Semaphore::MAX_PERMITS)
    }

    /// Creates a runtime in which only this number of pulls complete.
    pub(crate) fn with_pulls(pulls: usize) -> Self {
        Self {
            shared: Arc::default(),
            events: broadcast::channel(64).0,
            pulls: Arc::new(Semaphore::new(pulls)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap()
    }

    /// Makes the next `times` calls of a step fail.
    pub(crate) fn fail(&self, step: &'static str, error: RuntimeError, times: usize) {
        let failures = std::iter::repeat_n(error, times);
        self.lock()
            .failures
            .entry(step)
            .or_default()
            .extend(failures);
    }

    /// Sets the health of containers that are started from now on.
    pub(crate) fn start_with(&self, health: Health) {
        self.lock().health = Some(health);
    }

    /// Returns the steps that were carried out, without inspections.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.lock().calls.clone()
    }

    pub(crate) fn running(&self) -> Vec<TaskId> {
        let shared = self.lock();
        shared
            .containers
            .values()
            .filter(|container| container.is_running())
            .map(|container| container.task.clone())
            .collect()
    }

    pub(crate) fn all(&self) -> Vec<TaskId> {
        self.lock().containers.keys().cloned().collect()
    }

    /// Changes a container's state from outside, and sends an event.
    pub(crate) fn change(&self, task: &TaskId, state: ContainerState) {
        self.lock().containers.get_mut(task).unwrap().state = state;
        self.tell(task);
    }

    /// Sends an event that a container has ended, whether this is true or not.
    pub(crate) fn tell_end(&self, task: &TaskId) {
        let _unheard = self.events.send(RuntimeEvent::Ended(task.clone()));
    }

    /// Moves a container's ports to another address of the host, as if it had been started there.
    pub(crate) fn bind(&self, task: &TaskId, address: &str) {
        let address = address.parse().unwrap();
        self.lock().containers.get_mut(task).unwrap().host_address = Some(address);
    }

    /// Removes a container from outside, and sends an event.
    pub(crate) fn take(&self, task: &TaskId) {
        self.lock().containers.remove(task).unwrap();
        self.tell(task);
    }

    /// From now on, the engine does not describe the containers of these tasks.
    pub(crate) fn silence(&self, tasks: &[TaskId]) {
        self.lock().silent = tasks.iter().cloned().collect();
    }

    /// Adds a running container, as if an earlier agent had started it.
    pub(crate) fn put(&self, task: &TaskId, ports: &[TaskPort]) {
        let container = container(task, ports, ContainerState::Running(Health::Unchecked));
        self.lock().containers.insert(task.clone(), container);
    }

    fn tell(&self, task: &TaskId) {
        // Without a worker there is no receiver.
        let _unheard = self.events.send(RuntimeEvent::Changed(task.clone()));
    }

    /// Sets how long the engine needs to describe itself.
    pub(crate) fn describe_in(&self, time: Duration) {
        self.lock().description_time = time;
    }

    /// Sets how long later commands need to start, and their exit code.
    pub(crate) fn answer_commands(&self, delay: Duration, code: i32) {
        self.lock().commands = Some((delay, code));
    }

    /// Gives a container another process, as `docker restart` does, and sends an event.
    pub(crate) fn restart(&self, task: &TaskId) {
        self.lock().containers.get_mut(task).unwrap().pid += 1;
        self.tell(task);
    }

    fn step(&self, name: &'static str, task: &TaskId) -> Result<(), RuntimeError> {
        let mut shared = self.lock();
        if !matches!(name, "inspect" | "list" | "describe" | "alive" | "logs") {
            let digits = task.as_str().trim_start_matches('0');
            shared.calls.push(format!("{name} {digits}"));
        }
        match shared.failures.get_mut(name).and_then(VecDeque::pop_front) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

/// The answer about a container that the engine does not describe.
fn silent() -> RuntimeError {
    RuntimeError::Unavailable("the engine does not answer docker inspect".to_owned())
}

/// Runs a test with a single thread for all reads and writes of the disk.
pub(crate) fn with_one_disk(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(1)
        .build();
    runtime.unwrap().block_on(test);
}

/// Lets this disk stand still until the result is dropped.
pub(crate) fn stop_disk() -> std::sync::mpsc::Sender<()> {
    let (goes_on, stands_still) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || stands_still.recv());
    goes_on
}

fn container(task: &TaskId, ports: &[TaskPort], state: ContainerState) -> Container {
    Container {
        task: task.clone(),
        task_name: "ng.1".to_owned(),
        id: format!("container-{task}"),
        // Without a process, the worker reads no sockets and connects to no port.
        pid: 0,
        address: Some("172.17.0.2".parse().unwrap()),
        ports: ports.to_vec(),
        host_address: (!ports.is_empty()).then(|| "127.0.0.1".parse().unwrap()),
        state,
        failing: None,
        image_volumes: Vec::new(),
        volume_files: None,
        last_memory_kill: 0,
    }
}

impl Runtime for FakeRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Docker
    }

    fn describe(&self) -> BoxFuture<'_, Result<Engine, RuntimeError>> {
        let engine = Engine {
            version: "1.0".to_owned(),
            labels: BTreeMap::new(),
            resources: Resources::default(),
            arch: "amd64".to_owned(),
            storage: Vec::new(),
        };
        async move {
            self.step("describe", &TaskId::from_random(0))?;
            let time = self.lock().description_time;
            if !time.is_zero() {
                tokio::time::sleep(time).await;
            }
            Ok(engine)
        }
        .boxed()
    }

    fn alive(&self) -> BoxFuture<'_, Result<(), RuntimeError>> {
        async move { self.step("alive", &TaskId::from_random(0)) }.boxed()
    }

    fn prepare<'a>(
        &'a self,
        _scope: &'a Scope,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            self.step("prepare", &task.id)?;
            self.pulls.acquire().await.unwrap().forget();
            Ok(())
        }
        .boxed()
    }

    fn start<'a>(
        &'a self,
        _scope: &'a Scope,
        task: &'a Task,
        ports: &'a [TaskPort],
    ) -> BoxFuture<'a, Result<Container, RuntimeError>> {
        async move {
            self.step("start", &task.id)?;
            let mut shared = self.lock();
            let health = shared.health.unwrap_or(Health::Unchecked);
            let made = container(&task.id, ports, ContainerState::Running(health));
            Ok(shared
                .containers
                .entry(task.id.clone())
                .or_insert(made)
                .clone())
        }
        .boxed()
    }

    fn start_sidecar<'a>(
        &'a self,
        scope: &'a Scope,
        part: &'a Task,
        main: &'a Container,
    ) -> BoxFuture<'a, Result<Container, RuntimeError>> {
        assert!(main.is_running(), "a sidecar joins a dead network");
        self.start(scope, part, &[])
    }

    fn inspect<'a>(
        &'a self,
        _scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<Option<Container>, RuntimeError>> {
        async move {
            self.step("inspect", task)?;
            if self.lock().silent.contains(task) {
                tokio::time::sleep(Duration::from_secs(30)).await;
                return Err(silent());
            }
            Ok(self.lock().containers.get(task).cloned())
        }
        .boxed()
    }

    fn still_runs(&self, task: &TaskId, container: &ContainerStatus) -> bool {
        let shared = self.lock();
        let found = shared.containers.get(task);
        found.is_some_and(|found| found.id == container.id && found.is_running())
    }

    fn list<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Listed, RuntimeError>> {
        async move {
            self.step("list", &TaskId::from_random(0))?;
            assert_eq!(scope.node, NodeId::from_random(1));
            let shared = self.lock();
            let is_silent = |found: &&Container| shared.silent.contains(&found.task);
            let (hidden, described): (Vec<_>, Vec<_>) =
                shared.containers.values().partition(is_silent);
            Ok(Listed {
                containers: described.into_iter().cloned().collect(),
                unclear: hidden
                    .iter()
                    .map(|found| (found.task.clone(), silent()))
                    .collect(),
            })
        }
        .boxed()
    }

    fn events(&self, _scope: &Scope) -> BoxStream<'static, RuntimeEvent> {
        let events = BroadcastStream::new(self.events.subscribe())
            .map(|event| event.unwrap_or(RuntimeEvent::Relist));
        stream::once(async { RuntimeEvent::Relist })
            .chain(events)
            .boxed()
    }

    fn stop<'a>(
        &'a self,
        _scope: &'a Scope,
        task: &'a TaskId,
        _grace: Duration,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            self.step("stop", task)?;
            if let Some(container) = self.lock().containers.get_mut(task) {
                container.state = ContainerState::Exited {
                    code: 143,
                    reason: None,
                };
            }
            Ok(())
        }
        .boxed()
    }

    fn remove<'a>(
        &'a self,
        _scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            self.step("remove", task)?;
            self.lock().containers.remove(task);
            Ok(())
        }
        .boxed()
    }

    /// One line per microsecond on standard output, counting from 1. The log has ten lines, or no end when it is
    /// followed.
    fn logs(
        &self,
        _scope: &Scope,
        task: &TaskId,
        query: LogQuery,
    ) -> BoxStream<'static, Result<LogLine, RuntimeError>> {
        if let Err(error) = self.step("logs", task) {
            return stream::iter([Err(error)]).boxed();
        }
        let last = if query.follow { u64::MAX } else { 10 };
        stream::iter(1..=last)
            .filter(move |at| std::future::ready(query.wants(at * 1000)))
            .map(|at| {
                Ok(LogLine {
                    at_ns: at * 1000,
                    stream: LogStream::Stdout,
                    data: format!("line {at}\n").into(),
                    details: String::new(),
                })
            })
            .boxed()
    }

    /// A command that writes its words, then its standard input, and ends with code 3. It writes the sizes of its
    /// terminal to standard error.
    fn exec<'a>(
        &'a self,
        _scope: &'a Scope,
        task: &'a TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'a, Result<Execution, RuntimeError>> {
        async move {
            self.step("exec", task)?;
            let (delay, code) = self.lock().commands.unwrap_or((Duration::ZERO, 3));
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            let (input, received) = tokio::io::duplex(64);
            let written = |stream, data: bytes::Bytes| Ok(Written { stream, data });
            let words = command.words.join(" ").into_bytes();
            let words = stream::once(async move { written(LogStream::Stdout, words.into()) });
            let received = FramedRead::new(received, BytesCodec::new());
            let received =
                received.map(move |data| written(LogStream::Stdout, data.unwrap().freeze()));
            let (resized, sizes) = mpsc::unbounded_channel::<TerminalSize>();
            let sizes = UnboundedReceiverStream::new(sizes).map(move |size| {
                let size = format!("{}x{}", size.rows, size.columns);
                written(LogStream::Stderr, size.into())
            });
            // The sizes never end: the command ends with its input.
            let output = stream::select(
                words.chain(received).map(Some).chain(stream::iter([None])),
                sizes.map(Some),
            );
            Ok(Execution {
                input: command.input.then(|| Box::pin(input) as _),
                output: output
                    .take_while(|part| std::future::ready(part.is_some()))
                    .filter_map(std::future::ready)
                    .boxed(),
                process: Box::new(FakeProcess(resized, code)),
            })
        }
        .boxed()
    }
}

struct FakeProcess(mpsc::UnboundedSender<TerminalSize>, i32);

impl ExecProcess for FakeProcess {
    fn resize(&self, size: TerminalSize) -> BoxFuture<'_, Result<(), RuntimeError>> {
        self.0.send(size).unwrap();
        async { Ok(()) }.boxed()
    }

    fn exit_code(&self) -> BoxFuture<'_, Result<Option<i32>, RuntimeError>> {
        async { Ok(Some(self.1)) }.boxed()
    }
}
