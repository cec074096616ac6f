//! Container runtimes: the trait [`Runtime`], and the function that opens a node's runtime.
//!
//! A runtime keeps no state about tasks. The worker requests one step at a time. Each step may be repeated after a
//! crash at any time. Events only say that something has changed, not what. So a lost or duplicated event costs at
//! most one additional inspection.

pub mod copy;
mod cpu_quota;
pub mod docker;
pub mod exec;
mod exits;
pub(crate) mod filling;
mod generic;
pub(crate) mod inner_directories;
pub mod log;
mod memory;
mod open;
pub(crate) mod placeholder;
pub mod plain_files;
pub mod process;
pub mod socket_relay;
pub(crate) mod tail;
pub mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use swarmlet_core::cleanup::Unused;
use swarmlet_core::model::{
    ClusterId, ContainerStatus, NetworkId, NodeId, RegistryAuth, ResolvedImage, Resources,
    RuntimeKind, Task, TaskId, TaskPort,
};
use tokio::time::{Instant, sleep, timeout};

use self::exec::{ExecCommand, Execution};
use self::log::{LogLine, LogQuery};
pub use self::open::open;
use self::volume::{HostVolume, HostVolumes, WrittenMount};

/// Runs one container per task. A task with sidecars reaches it as its [parts](Task::parts).
///
/// Every step is idempotent and has its own deadline, so if an engine hangs, the step fails and the agent does not
/// block.
pub trait Runtime: Send + Sync {
    /// The kind of runtime.
    fn kind(&self) -> RuntimeKind;

    /// The value of `DOCKER_HOST` for its engine, if it has one.
    fn engine_address(&self) -> Option<&str> {
        None
    }

    /// Describes the engine and its machine.
    fn describe(&self) -> BoxFuture<'_, Result<Engine, RuntimeError>>;

    /// Checks whether the engine answers. This is cheap enough to be called every second. A runtime without an engine
    /// always succeeds.
    fn alive(&self) -> BoxFuture<'_, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Checks that the host's firewall still has the rules that the engine has written.
    fn firewall_rules(&self) -> BoxFuture<'_, FirewallRules> {
        Box::pin(std::future::ready(FirewallRules::Intact))
    }

    /// Asks an image's registry about the image. `None` if there is no registry to ask, because images are paths or
    /// the name is not a valid reference.
    fn resolve<'a>(
        &'a self,
        _image: &'a str,
        _auth: Option<&'a RegistryAuth>,
    ) -> BoxFuture<'a, Result<Option<ResolvedImage>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Prepares everything that a start needs, above all the image.
    fn prepare<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Creates and starts the task's container. If it was already started, by this process or an earlier one, it is
    /// returned unchanged, with its original ports.
    fn start<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a Task,
        ports: &'a [TaskPort],
    ) -> BoxFuture<'a, Result<Container, RuntimeError>>;

    /// As [`start`](Self::start), for a container that joins the network of `main`.
    fn start_sidecar<'a>(
        &'a self,
        _scope: &'a Scope,
        _part: &'a Task,
        _main: &'a Container,
    ) -> BoxFuture<'a, Result<Container, RuntimeError>> {
        let reason =
            "this node runs tasks without Docker, so it cannot run a task with several containers";
        Box::pin(std::future::ready(Err(RuntimeError::Rejected(
            reason.to_owned(),
        ))))
    }

    /// Tells the runtime which container the task had when its status was written. Users can rename containers and
    /// copy them with their labels, but identifiers never change.
    fn recognize(&self, _task: &TaskId, _container: &str) {}

    /// Whether the process of a container is still the one that ran when the task's status was written. This needs no
    /// engine. Events report its end from then on.
    fn still_runs(&self, _task: &TaskId, _container: &ContainerStatus) -> bool {
        false
    }

    /// The processes of all containers, without the engine. A container may take all memory before its start has returned,
    /// so these include containers that no status names yet. This blocks.
    fn processes(&self, _scope: &Scope) -> Vec<ContainerProcesses> {
        Vec::new()
    }

    /// Kills a container at once, without the engine. It is then reported as out of memory. This blocks.
    ///
    /// # Errors
    /// The container has ended, or the daemon may not kill it.
    fn evict(&self, _scope: &Scope, _container: &ContainerProcesses) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the task's container; `None` if there is none.
    fn inspect<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<Option<Container>, RuntimeError>>;

    /// Returns all containers of the scope's node and cluster, including those that have ended. Fails only if the
    /// containers cannot be listed. One that cannot be inspected does not affect the others. A container may be missing
    /// while a call of [`start`](Self::start) starts it.
    fn list<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Listed, RuntimeError>>;

    /// Says when to inspect containers. The first event is a [`RuntimeEvent::Relist`], once the runtime answers. The
    /// stream never ends.
    fn events(&self, scope: &Scope) -> BoxStream<'static, RuntimeEvent>;

    /// Sends the container's stop signal, waits for `grace`, and kills it. Succeeds if the container is not running
    /// or does not exist.
    fn stop<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
        grace: Duration,
    ) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Removes the container, running or not, and everything that belongs only to it. Succeeds if the container does
    /// not exist.
    fn remove<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<(), RuntimeError>>;

    /// Creates the [slot volumes](Task::slot_volumes) that were added to a task after its container had started.
    fn reserve_volumes<'a>(&'a self, _task: &'a Task) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// From now on, the removal of a task keeps its anonymous volumes.
    fn keep_volumes(&self) {}

    /// Removes this node's networks in the runtime, except those in use.
    fn tidy_networks<'a>(
        &'a self,
        _scope: &'a Scope,
        _used: &'a BTreeSet<NetworkId>,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the images and directories that this node has brought to its host, and that no container uses.
    fn unused<'a>(&'a self, _scope: &'a Scope) -> BoxFuture<'a, Result<Vec<Unused>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Removes an item of [`unused`](Self::unused), unless a container or a user has taken it since.
    fn discard<'a>(
        &'a self,
        _scope: &'a Scope,
        _id: &'a str,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the engine's named volumes.
    fn volumes(&self) -> BoxFuture<'_, Result<HostVolumes, RuntimeError>> {
        Box::pin(std::future::ready(volume::unsupported()))
    }

    /// Returns a named volume; `None` if there is none.
    fn volume<'a>(
        &'a self,
        _name: &'a str,
    ) -> BoxFuture<'a, Result<Option<HostVolume>, RuntimeError>> {
        Box::pin(std::future::ready(volume::unsupported()))
    }

    /// Creates an empty volume with a new identity. Fails with [`RuntimeError::Rejected`] if the name is in use.
    fn create_volume<'a>(
        &'a self,
        _name: &'a str,
        _labels: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<HostVolume, RuntimeError>> {
        Box::pin(std::future::ready(volume::unsupported()))
    }

    /// Removes a volume with its data, and the containers of ended tasks that have it. Succeeds without a change if no
    /// volume has this name and identity. Fails if any other container has it.
    fn remove_volume<'a>(
        &'a self,
        _name: &'a str,
        _identity: &'a str,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(volume::unsupported()))
    }

    /// Returns the directories with data that [`complete_volume`](Self::complete_volume) adds once their containers end.
    fn pending_data<'a>(
        &'a self,
        _name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<PathBuf>, RuntimeError>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Moves into a volume what ended containers have in anonymous volumes below it.
    fn complete_volume<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the names of the running containers that have a volume mounted, including those that are no tasks.
    fn volume_users<'a>(
        &'a self,
        _name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, RuntimeError>> {
        Box::pin(std::future::ready(volume::unsupported()))
    }

    /// Returns the mounts to which the tasks of a node write, or wrote in the last minutes.
    fn written_mounts<'a>(
        &'a self,
        _node: &'a NodeId,
    ) -> BoxFuture<'a, Result<Vec<WrittenMount>, RuntimeError>> {
        Box::pin(std::future::ready(volume::unsupported()))
    }

    /// Says when a volume was created or removed. The stream ends with the connection to the engine.
    fn volume_events(&self) -> BoxStream<'static, ()> {
        Box::pin(futures_util::stream::pending())
    }

    /// Streams the output of the task's container in order, without reading ahead. With `follow` the stream ends with
    /// the container, otherwise with the last line.
    fn logs(
        &self,
        scope: &Scope,
        task: &TaskId,
        query: LogQuery,
    ) -> BoxStream<'static, Result<LogLine, RuntimeError>>;

    /// Gives access to the files of the task's container, which need not be running.
    fn container_files<'a>(
        &'a self,
        _scope: &'a Scope,
        _task: &'a TaskId,
    ) -> BoxFuture<'a, Result<Box<dyn copy::ContainerFiles>, RuntimeError>> {
        let reason =
            "the task is a process without a container: copy the files of its host instead";
        Box::pin(std::future::ready(Err(RuntimeError::Refused(
            reason.to_owned(),
        ))))
    }

    /// Runs another command in the task's container, which must be running. A command that does not exist is started
    /// all the same: it ends with code 126 or 127, and its output contains the reason.
    fn exec<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'a, Result<Execution, RuntimeError>>;

    /// Waits for the start of a task that [needs a client](swarmlet_core::model::TaskSpec::needs_client), and returns its
    /// main process with all its output. Such a task starts only while this call waits.
    fn attach<'a>(&'a self, _task: &'a TaskId) -> BoxFuture<'a, Result<Execution, RuntimeError>> {
        let refusal = RuntimeError::Refused(NO_CLIENTS.to_owned());
        Box::pin(std::future::ready(Err(refusal)))
    }
}

/// Identifies the agent that owns a container, because several agents may share one engine.
#[derive(Debug, Clone)]
pub struct Scope {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The node's host name, for placeholders.
    pub hostname: String,
    /// The address on which task ports are bound.
    pub advertise: IpAddr,
    /// Directory for the runtime's files, with a subdirectory per task.
    pub dir: PathBuf,
    /// Directory in memory for secrets and configs; see [`plain_files::directory`].
    pub files: Option<PathBuf>,
    /// The daemon's socket for Docker's API.
    pub docker_socket: PathBuf,
    /// The node's store of layers and directories.
    pub blobs: crate::blobs::Blobs,
}

/// An engine's description of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Engine {
    /// Its version.
    pub version: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The machine's CPU and memory.
    pub resources: Resources,
    /// The architecture, with Go's name for it.
    pub arch: String,
    /// The directories with the engine's images, containers and volumes.
    pub storage: Vec<PathBuf>,
}

/// The state of an engine's rules in the host's firewall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirewallRules {
    /// They are there, or the engine needs none.
    Intact,
    /// Another program has removed them.
    Missing,
    /// Their chains are gone too, so the engine can connect no new container.
    MissingChains,
    /// The firewall or the engine does not answer.
    Unknown,
}

/// All containers of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Listed {
    /// The containers that could be inspected.
    pub containers: Vec<Container>,
    /// The tasks of the other containers, each with the reason. Nothing follows about their state.
    pub unclear: Vec<(TaskId, RuntimeError)>,
}

impl Listed {
    /// The tasks of all containers.
    pub fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        let unclear = self.unclear.iter().map(|(task, _)| task);
        self.containers
            .iter()
            .map(|container| &container.task)
            .chain(unclear)
    }
}

/// The observed state of a task's container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// The task that it runs.
    pub task: TaskId,
    /// The name that the task had when the container was created, such as `web.1`.
    pub task_name: String,
    /// The runtime's identifier for it.
    pub id: String,
    /// Process id of the container's main process; zero if it is not running.
    pub pid: u32,
    /// The container's own address on this node, if it has one.
    pub address: Option<IpAddr>,
    /// The ports that it was started with.
    pub ports: Vec<TaskPort>,
    /// The host's address on which its ingress ports are bound, if it has any.
    pub host_address: Option<IpAddr>,
    /// Its state.
    pub state: ContainerState,
    /// The paths that its image declares with `VOLUME`, sorted.
    pub image_volumes: Vec<String>,
    /// What the runtime has found at these paths, and wherever else the container can write.
    pub volume_files: Option<swarmlet_core::model::VolumeFiles>,
    /// The last result of the runtime's own health check, if the check fails.
    pub failing: Option<String>,
    /// Grows each time the kernel kills one of its processes for lack of memory. Zero if no kill is known, and one if
    /// the runtime knows only that there was a kill.
    pub last_memory_kill: u64,
}

/// A container that has at least one process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerProcesses {
    /// The task that it runs.
    pub task: TaskId,
    /// The runtime's identifier for it.
    pub id: String,
    /// For a task without a control group, the first one is the ancestor of the others.
    pub pids: Vec<u32>,
}

/// The state of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerState {
    /// Created but never started.
    Created,
    /// Running.
    Running(Health),
    /// Frozen by `docker pause`: its processes exist but do not run.
    Paused,
    /// Ended by itself, or stopped by a command.
    Exited {
        /// The exit code; 128 plus the signal's number if a signal ended it.
        code: i32,
        /// Additional information from the runtime, for instance that memory ran out.
        reason: Option<String>,
    },
    /// Stopped by the shutdown of its engine or its machine, before its work was done.
    Interrupted {
        /// The exit code, which says nothing about the work.
        code: i32,
    },
}

impl Container {
    /// Whether it has a process, frozen or not.
    #[must_use]
    pub fn is_running(&self) -> bool {
        matches!(
            self.state,
            ContainerState::Running(_) | ContainerState::Paused
        )
    }
}

/// The health check's result for a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// There is no health check.
    Unchecked,
    /// The check has not succeeded yet.
    Starting,
    /// The check succeeds.
    Healthy,
    /// The check has failed as many times in a row as allowed.
    Unhealthy,
}

/// A reason to inspect containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// A task's container has changed.
    Changed(TaskId),
    /// A task's container has just ended. The event may also repeat the end of an earlier container. So the task gets
    /// no new connections until its container was inspected.
    Ended(TaskId),
    /// Events may have been missed: inspect all containers.
    Relist,
}

/// Why a step failed, grouped by how to react.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    /// Trying again will fail, too: for instance the image is missing or access is denied, or the source of a mount
    /// does not exist.
    #[error("{0}")]
    Rejected(String),
    /// Something that was prepared is missing, such as a removed image: prepare the task again.
    #[error("{0}")]
    Unprepared(String),
    /// A host port is in use: try another one.
    #[error("{0}")]
    PortTaken(String),
    /// The engine refused for a reason that may be temporary.
    #[error("{0}")]
    Refused(String),
    /// The engine still works on an earlier attempt of this step, or another container must end first. That may take
    /// minutes: try again.
    #[error("{0}")]
    Unfinished(String),
    /// The engine does not answer. The state of the containers is unknown, and no conclusions may be drawn.
    #[error("{0}")]
    Unavailable(String),
}

impl RuntimeError {
    /// Names the container that it concerns, for a task that has several.
    pub(crate) fn of(mut self, container: &str) -> Self {
        let (Self::Rejected(text)
        | Self::Unprepared(text)
        | Self::PortTaken(text)
        | Self::Refused(text)
        | Self::Unfinished(text)
        | Self::Unavailable(text)) = &mut self;
        *text = format!("{container}: {text}");
        self
    }
}

/// Why a runtime cannot be opened on this machine.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The engine's address is invalid.
    #[error(
        "invalid engine address {0:?}: expected unix://PATH or tcp://HOST:PORT (set DOCKER_HOST)"
    )]
    InvalidHost(String),
    /// The path of the running program is unknown. The process runtime needs it to start shims.
    #[error("cannot find the path of the swarmlet binary")]
    OwnPath(#[from] io::Error),
}

/// Why a runtime without [`Runtime::attach`] refuses a task that needs a client.
const NO_CLIENTS: &str = "the process runtime does not support `swarmlet run`: use `swarmlet exec`";

/// Time limit for the engine's answer to one question.
const ANSWER_DEADLINE: Duration = Duration::from_secs(2);

/// Pause between two questions while the engine starts.
const READY_POLL: Duration = Duration::from_millis(250);

/// Waits until the engine answers, because it may start together with the machine.
///
/// # Errors
/// The engine's last error once `patience` has passed.
pub async fn ready(runtime: &dyn Runtime, patience: Duration) -> Result<(), RuntimeError> {
    let end = Instant::now() + patience;
    loop {
        let error = match timeout(ANSWER_DEADLINE, runtime.alive()).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error,
            Err(_) => RuntimeError::Unavailable(format!(
                "no response within {} s",
                ANSWER_DEADLINE.as_secs()
            )),
        };
        if Instant::now() >= end {
            return Err(error);
        }
        sleep(READY_POLL).await;
    }
}

/// Returns the machine's CPU and memory as reported by the kernel, and its architecture.
pub(crate) fn machine() -> (Resources, String) {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let info = rustix::system::sysinfo();
    let resources = Resources {
        nano_cpus: cores as u64 * 1_000_000_000,
        memory_bytes: u64::from(info.mem_unit).saturating_mul(info.totalram as u64),
        ..Resources::default()
    };
    (resources, go_arch(std::env::consts::ARCH).to_owned())
}

/// Returns Go's name for an architecture, as used in constraints.
pub(crate) fn go_arch(arch: &str) -> &str {
    match arch {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" | "i686" | "i386" => "386",
        "armv7l" | "armv6l" => "arm",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::fake::FakeRuntime;

    #[tokio::test(start_paused = true)]
    async fn an_engine_that_is_starting_is_waited_for() {
        let away = RuntimeError::Unavailable("no such file".to_owned());
        let engine = FakeRuntime::new();
        engine.fail("alive", away.clone(), 8);
        assert_eq!(ready(&engine, Duration::from_secs(1)).await, Err(away));
        assert_eq!(ready(&engine, Duration::from_secs(1)).await, Ok(()));
    }
}
