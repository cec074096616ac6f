//! Runs tasks as plain processes, for machines without a container engine, for the demo and for large tests.
//!
//! Each task has a directory and a shim. The shim is a small process in its own session. It starts the command and
//! records how the command ends. So tasks continue to run without the agent, and a restarted agent finds their state
//! on disk.
//!
//! | file | content |
//! |---|---|
//! | `spec.json` | what the shim must start |
//! | `lock` | held by the shim while it runs |
//! | `started.json` | the command's process id, its start time and the machine's boot |
//! | `exit.json` | how the command ended; exists only after its end |
//! | `log.1`, `log.2`, … | the command's output; the oldest file is removed first (`records`) |
//!
//! The kernel reuses process ids, so an id alone does not identify a process. The start time is compared before every
//! signal.

mod cgroup;
mod command;
mod exec;
mod files;
mod log_reader;
mod log_writer;
mod records;
pub mod shim;
pub(super) mod stat;
mod watch;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use rustix::process::Signal;
use swarmlet_core::model::{ContainerStatus, PortMode, RuntimeKind, Task, TaskId, TaskPort};
use swarmlet_proto::durable;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use self::files::{Ended, Started, TaskDir};
use self::watch::Watcher;
use super::exec::{ExecCommand, Execution};
use super::log::{LogLine, LogQuery};
use super::memory::KILLED;
use super::{
    Container, ContainerProcesses, ContainerState, Engine, Health, Listed, Runtime, RuntimeError,
    RuntimeEvent, Scope, machine, plain_files,
};
use crate::task_use::family;

/// Time limit for a shim to start its command. It only opens files and forks.
const START_DEADLINE: Duration = Duration::from_secs(20);

/// How long to wait until a killed process has ended. After that, stopping is tried again later.
const KILL_DEADLINE: Duration = Duration::from_secs(10);

/// Runs tasks as processes.
pub struct ProcessRuntime {
    program: PathBuf,
    watcher: Watcher,
}

impl ProcessRuntime {
    /// Creates a runtime whose shims run `program shim DIR`. The built-in image `whoami` runs `program whoami`.
    #[must_use]
    pub fn new(program: PathBuf) -> Self {
        Self {
            program,
            watcher: Watcher::default(),
        }
    }

    async fn start_task(
        &self,
        scope: &Scope,
        task: &Task,
        ports: &[TaskPort],
    ) -> Result<Container, RuntimeError> {
        let dir = TaskDir::of(scope, &task.id);
        if let Some(found) = self.look(&dir, &task.id)? {
            return Ok(found);
        }
        let mut spec = command::spec(scope, task, ports, &self.program)?;
        spec.groups = limit(task);
        if let Some((uid, gid)) = spec.user {
            plain_files::open_for(scope, &task.id, uid, gid).map_err(|error| {
                RuntimeError::Refused(format!("cannot give the task its secrets: {error}"))
            })?;
        }
        durable::private_directory(dir.path())
            .map_err(|error| failed("make", dir.path(), &error))?;
        files::write(&dir.spec(), &spec).map_err(|error| failed("write", &dir.spec(), &error))?;
        self.run_shim(&dir).await?;
        match self.look(&dir, &task.id)? {
            Some(container) => Ok(container),
            None => Err(RuntimeError::Refused(
                "the shim ended before the command was started".to_owned(),
            )),
        }
    }

    /// Starts the shim and waits until it has recorded the result.
    async fn run_shim(&self, dir: &TaskDir) -> Result<(), RuntimeError> {
        let mut command = tokio::process::Command::new(&self.program);
        command
            .arg("shim")
            .arg(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut shim = crate::oom::spawn_unprotected(|| command.spawn())
            .map_err(|error| failed("start", &self.program, &error))?;
        let mut ready = shim.stdout.take();
        let answered = timeout(START_DEADLINE, async {
            match &mut ready {
                // The end of the file means that the shim has ended. Its files contain the reason.
                Some(pipe) => pipe.read_u8().await.is_ok(),
                None => false,
            }
        })
        .await;
        // Reaps the shim. If this agent ends first, init does so.
        tokio::spawn(async move { shim.wait().await });
        match answered {
            Ok(true) => Ok(()),
            Ok(false) => match files::read::<Ended>(&dir.exit()) {
                Ok(Some(Ended {
                    refusal: Some(reason),
                    ..
                })) => Err(RuntimeError::Rejected(reason)),
                Ok(Some(_)) => Ok(()),
                _ => Err(RuntimeError::Refused("the shim could not start".to_owned())),
            },
            Err(_) => Err(RuntimeError::Unavailable(format!(
                "the shim did not start its command within {} s",
                START_DEADLINE.as_secs()
            ))),
        }
    }

    /// Returns the state of the task's process, from its files and the kernel.
    fn look(&self, dir: &TaskDir, task: &TaskId) -> Result<Option<Container>, RuntimeError> {
        let unreadable = |error: io::Error| failed("read", dir.path(), &error);
        let Some(spec) = files::read::<files::Spec>(&dir.spec()).map_err(unreadable)? else {
            return Ok(None);
        };
        let shim_lives = dir.is_locked().map_err(unreadable)?;
        let started = files::read::<Started>(&dir.started()).map_err(unreadable)?;
        // Read after checking the lock: a shim records the command's end before it releases the lock.
        let mut ended = files::read::<Ended>(&dir.exit()).map_err(unreadable)?;
        if let Some(ended) = &mut ended
            && ended.code == KILLED
            && dir.evicted().exists()
        {
            ended.reason = Some(ContainerStatus::OUT_OF_MEMORY.to_owned());
            ended.memory_kills += 1;
        }
        let last_memory_kill = match &ended {
            Some(ended) => ended.memory_kills,
            None => cgroup::memory_kills(&spec.groups).unwrap_or_default(),
        };
        let (pid, state) = match (ended, started, shim_lives) {
            // A machine that shuts down sends every process a SIGTERM, and many then exit with 0.
            (ended, Some(started), _) if started.boot != stat::boot() => {
                let code = ended.map_or(KILLED, |ended| ended.code);
                (0, ContainerState::Interrupted { code })
            }
            (Some(ended), _, _) => (0, ended.into()),
            (None, Some(started), true) => {
                self.watcher.watch(task, dir, started.shim, &spec.groups);
                (started.pid, ContainerState::Running(Health::Unchecked))
            }
            (None, Some(started), false) => (0, abandoned(dir, &started)),
            // The shim is about to start its command, or has failed before that.
            (None, None, _) => return Ok(None),
        };
        let ports: Vec<_> = spec.ports.iter().map(TaskPort::from).collect();
        let is_ingress = |port: &TaskPort| port.mode == PortMode::Ingress;
        Ok(Some(Container {
            task: task.clone(),
            task_name: spec.name,
            id: task.to_string(),
            pid,
            address: None,
            host_address: spec.address.filter(|_| ports.iter().any(is_ingress)),
            ports,
            state,
            failing: None,
            image_volumes: Vec::new(),
            volume_files: None,
            last_memory_kill,
        }))
    }

    async fn stop_task(&self, dir: &TaskDir, grace: Duration) -> Result<(), RuntimeError> {
        let unreadable = |error: io::Error| failed("read", dir.path(), &error);
        let Some(started) = files::read::<Started>(&dir.started()).map_err(unreadable)? else {
            return Ok(());
        };
        let signal = match files::read::<files::Spec>(&dir.spec()).map_err(unreadable)? {
            Some(spec) => command::signal(spec.stop_signal.as_deref())?,
            None => Signal::TERM,
        };
        stat::signal(started.pid, started.start_time, signal);
        if watch::ended(dir, started.shim, grace).await {
            return Ok(());
        }
        stat::kill_group(started.pid, started.start_time);
        if watch::ended(dir, started.shim, KILL_DEADLINE).await {
            return Ok(());
        }
        Err(RuntimeError::Unavailable(format!(
            "process {} is still running after SIGKILL",
            started.pid
        )))
    }
}

impl Runtime for ProcessRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Process
    }

    fn describe(&self) -> BoxFuture<'_, Result<Engine, RuntimeError>> {
        let (resources, arch) = machine();
        let engine = Engine {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            labels: BTreeMap::new(),
            resources,
            arch,
            storage: Vec::new(),
        };
        async move { Ok(engine) }.boxed()
    }

    fn prepare<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move { command::spec(scope, task, &[], &self.program).map(|_| ()) }.boxed()
    }

    fn start<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a Task,
        ports: &'a [TaskPort],
    ) -> BoxFuture<'a, Result<Container, RuntimeError>> {
        self.start_task(scope, task, ports).boxed()
    }

    fn processes(&self, scope: &Scope) -> Vec<ContainerProcesses> {
        let tasks = task_ids(&scope.dir).unwrap_or_default().into_iter();
        let find = |task: TaskId| {
            let started = running(&TaskDir::of(scope, &task))?;
            Some(ContainerProcesses {
                id: task.to_string(),
                task,
                pids: family(started.pid),
            })
        };
        tasks.filter_map(find).collect()
    }

    fn evict(&self, scope: &Scope, container: &ContainerProcesses) -> io::Result<()> {
        let task = &container.task;
        let dir = TaskDir::of(scope, task);
        let started = running(&dir).ok_or(io::ErrorKind::NotFound)?;
        if let Err(error) = fs::write(dir.evicted(), "") {
            tracing::warn!(%task, %error, "cannot record why a task is killed");
        }
        stat::kill_group(started.pid, started.start_time);
        Ok(())
    }

    fn inspect<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<Option<Container>, RuntimeError>> {
        async move { self.look(&TaskDir::of(scope, task), task) }.boxed()
    }

    fn list<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Listed, RuntimeError>> {
        async move {
            let mut listed = Listed::default();
            for task in task_ids(&scope.dir)? {
                match self.look(&TaskDir::of(scope, &task), &task) {
                    Ok(container) => listed.containers.extend(container),
                    Err(error) => listed.unclear.push((task, error)),
                }
            }
            Ok(listed)
        }
        .boxed()
    }

    fn events(&self, _scope: &Scope) -> BoxStream<'static, RuntimeEvent> {
        stream::once(async { RuntimeEvent::Relist })
            .chain(self.watcher.events())
            .boxed()
    }

    fn stop<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
        grace: Duration,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move { self.stop_task(&TaskDir::of(scope, task), grace).await }.boxed()
    }

    fn remove<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            let dir = TaskDir::of(scope, task);
            self.stop_task(&dir, Duration::ZERO).await?;
            if let Ok(Some(spec)) = files::read::<files::Spec>(&dir.spec()) {
                // The shim has already done this, unless it was killed.
                cgroup::remove(&spec.groups);
            }
            swarmlet_removal::remove_tree(dir.path())
                .map_err(|error| failed("remove", dir.path(), &error))
        }
        .boxed()
    }

    fn logs(
        &self,
        scope: &Scope,
        task: &TaskId,
        query: LogQuery,
    ) -> BoxStream<'static, Result<LogLine, RuntimeError>> {
        let (scope, task) = (scope.clone(), task.clone());
        super::tail::whole_lines(query, move |query| {
            log_reader::stream(TaskDir::of(&scope, &task), query)
        })
    }

    fn exec<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'a, Result<Execution, RuntimeError>> {
        async move { exec::start(&TaskDir::of(scope, task), command) }.boxed()
    }
}

/// The process of a task, unless it has ended.
fn running(dir: &TaskDir) -> Option<Started> {
    let started = files::read::<Started>(&dir.started()).ok()??;
    let is_same =
        started.boot == stat::boot() && stat::start_time(started.pid) == Some(started.start_time);
    is_same.then_some(started)
}

/// Handles a killed shim. Without the shim, the exit code of the command cannot be learned, so the command is killed
/// here.
fn abandoned(dir: &TaskDir, started: &Started) -> ContainerState {
    stat::kill_group(started.pid, started.start_time);
    let ended = Ended {
        code: KILLED,
        reason: Some("the shim of the task was killed".to_owned()),
        refusal: None,
        memory_kills: 0,
    };
    if let Err(error) = files::write(&dir.exit(), &ended) {
        tracing::warn!(path = %dir.path().display(), %error, "cannot save the result of a task");
    }
    ended.into()
}

fn task_ids(dir: &Path) -> Result<Vec<TaskId>, RuntimeError> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed("read", dir, &error)),
    };
    Ok(entries
        .filter_map(|entry| TaskId::parse(entry.ok()?.file_name().to_str()?).ok())
        .collect())
}

fn failed(what: &str, path: &Path, error: &io::Error) -> RuntimeError {
    RuntimeError::Refused(format!("cannot {what} {}: {error}", path.display()))
}

/// Creates the control groups that limit a task. If this is impossible, the task runs without limits. Refusing it
/// would mean that a specification for an engine could never be tried without one.
fn limit(task: &Task) -> Vec<PathBuf> {
    match cgroup::make(&task.id, &task.spec.resources.limits) {
        Ok(groups) => groups,
        Err(error) => {
            tracing::warn!(task = %task.id, name = task.name(), %error, "cannot enforce the limits of the task");
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::fake;

    #[tokio::test]
    async fn a_damaged_directory_hides_no_other_task() {
        let dir = tempfile::tempdir().unwrap();
        let scope = fake::scope(dir.path());
        let runtime = ProcessRuntime::new("/bin/true".into());
        let ids = [1, 2].map(|id| {
            let task = fake::task(id, |_| {});
            let dir = TaskDir::of(&scope, &task.id);
            durable::private_directory(dir.path()).unwrap();
            let spec = command::spec(&scope, &task, &[], &runtime.program).unwrap();
            files::write(&dir.spec(), &spec).unwrap();
            let ended = Ended {
                code: 0,
                reason: None,
                refusal: None,
                memory_kills: 0,
            };
            files::write(&dir.exit(), &ended).unwrap();
            task.id
        });
        fs::write(TaskDir::of(&scope, &ids[1]).spec(), "{").unwrap();
        let listed = runtime.list(&scope).await.unwrap();
        let found: Vec<_> = listed.containers.iter().map(|found| &found.task).collect();
        assert_eq!(found, [&ids[0]]);
        let [(unclear, RuntimeError::Refused(reason))] = &listed.unclear[..] else {
            panic!("{listed:?}");
        };
        assert_eq!(*unclear, ids[1]);
        assert!(reason.contains("cannot read"), "{reason}");
    }
}
