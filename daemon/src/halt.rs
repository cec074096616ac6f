//! Halts a node: stops its daemon, its balancer and its tasks, and keeps its state.
//!
//! Stopping only the daemon is not enough before the program is removed, because the balancer
//! and the tasks outlive the daemon on purpose and would run forever. The node stays a member
//! of its swarm, which moves its tasks to other nodes. The node returns if swarmlet is
//! installed again.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::stream::{self, StreamExt};
use rustix::process::{Signal, kill_process};
use swarmlet_agent::runtime::{self, Runtime, Scope, plain_files, socket_relay};
use swarmlet_core::model::TaskId;
use swarmlet_proto::identity::Identity;
use tokio::time::{Instant, sleep, timeout};

use crate::balancer::discovery;
use crate::layout::Layout;
use crate::network;
use crate::record::{NodeRecord, StoredRuntime};

/// Time for a daemon to exit: it stops its servers first, which takes seconds at most.
const DAEMON_DEADLINE: Duration = Duration::from_secs(20);

/// Interval between two checks.
const POLL: Duration = Duration::from_millis(50);

/// Time for the balancer's connections to end. It is short, because clients see nothing worse
/// than when a machine is switched off. To avoid dropped connections, drain the node first.
const BALANCER_GRACE: Duration = Duration::from_secs(3);

/// Time between a task's stop signal and its kill, the same as Docker's default. The service's
/// own value is only known to the managers, which may be unreachable.
const TASK_GRACE: Duration = Duration::from_secs(10);

/// Time for all tasks to stop; the removal of a package waits for this.
const TASKS_DEADLINE: Duration = Duration::from_secs(90);

/// Number of tasks to stop at a time, so that the engine is not overloaded by hundreds of
/// requests.
const TASKS_AT_ONCE: usize = 16;

/// What was stopped.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Halted {
    daemon: Option<u32>,
    balancer: Option<u32>,
    tasks: usize,
}

impl fmt::Display for Halted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(pid) = self.daemon {
            writeln!(f, "Stopped the daemon (pid {pid}).")?;
        }
        if let Some(pid) = self.balancer {
            writeln!(f, "Stopped the balancer (pid {pid}).")?;
        }
        match self.tasks {
            0 => Ok(()),
            1 => writeln!(f, "Stopped and removed 1 task."),
            tasks => writeln!(f, "Stopped and removed {tasks} tasks."),
        }
    }
}

/// Stops the daemon of a data directory, then its balancer and its tasks, and removes the container
/// network and the kernel path from the kernel.
///
/// # Errors
/// Something could not be stopped. Everything else has been stopped.
pub async fn halt(layout: &Layout) -> Result<Halted> {
    if !layout.root().is_dir() {
        return Ok(Halted::default());
    }
    let daemon = stop_daemon(layout).await?;
    let _nobody_starts_meanwhile = layout.lock()?;
    let balancer = stop_balancer(layout).await;
    let tasks = match layout.load()? {
        Some(record) => {
            let tasks = stop_tasks(layout, &record).await;
            if record.runtime == StoredRuntime::Docker {
                network::clear().await?;
            }
            tasks?
        }
        None => 0,
    };
    Ok(Halted {
        daemon,
        balancer: balancer?,
        tasks,
    })
}

/// Stops the daemon that uses a data directory, and returns its process id. Tasks and balancer
/// continue.
///
/// # Errors
/// The daemon does not exit, or its process id cannot be determined.
pub async fn stop_daemon(layout: &Layout) -> Result<Option<u32>> {
    if !layout.root().is_dir() || layout.lock().is_ok() {
        return Ok(None);
    }
    let process = layout.owner().context("cannot find the daemon")?;
    kill_process(process, Signal::TERM).context("cannot stop the daemon")?;
    let deadline = Instant::now() + DAEMON_DEADLINE;
    while layout.lock().is_err() {
        if Instant::now() > deadline {
            bail!(
                "the daemon (pid {}) did not exit within {} s",
                process.as_raw_nonzero(),
                DAEMON_DEADLINE.as_secs()
            );
        }
        sleep(POLL).await;
    }
    Ok(u32::try_from(process.as_raw_nonzero().get()).ok())
}

/// Stops the balancer, and the replaced ones that finish their connections. Returns the process
/// id of the first.
async fn stop_balancer(layout: &Layout) -> Result<Option<u32>> {
    let stopped = discovery::stop_all(layout, BALANCER_GRACE).await;
    stopped.context("cannot stop the balancer")
}

async fn stop_tasks(layout: &Layout, record: &NodeRecord) -> Result<usize> {
    let identity = Identity::load(&layout.certificates())?
        .context("the node's certificate is missing: cannot identify the tasks of the node")?;
    let docker_host = record.settings.docker_host.as_deref();
    let runtime = runtime::open(record.runtime.into(), docker_host)?;
    let scope = Scope {
        cluster: identity.cluster.clone(),
        node: identity.node.clone(),
        hostname: record.settings.node_name(),
        advertise: record.advertise.ip(),
        dir: layout.agent().join("tasks"),
        files: plain_files::directory(&identity.node),
        // No task starts.
        docker_socket: PathBuf::new(),
        blobs: swarmlet_agent::blobs::Blobs::new(layout.agent().join("blobs")),
    };
    socket_relay::stop(&scope).context("cannot stop the proxy for the Docker socket")?;
    let stopped = timeout(TASKS_DEADLINE, stop_all(runtime, scope)).await;
    stopped.unwrap_or_else(|_| {
        bail!(
            "not all tasks stopped within {} s",
            TASKS_DEADLINE.as_secs()
        )
    })
}

async fn stop_all(runtime: Arc<dyn Runtime>, scope: Scope) -> Result<usize> {
    let found = runtime
        .list(&scope)
        .await
        .context("cannot list the node's tasks")?;
    let stops: Vec<_> = found
        .tasks()
        .map(|task| stop_task(runtime.as_ref(), &scope, task))
        .collect();
    // A balancer that does not exit must not delay stopping the others.
    let results: Vec<Result<()>> = stream::iter(stops)
        .buffer_unordered(TASKS_AT_ONCE)
        .collect()
        .await;
    let all = results.len();
    results.into_iter().collect::<Result<()>>()?;
    plain_files::remove_all(&scope);
    runtime
        .tidy_networks(&scope, &BTreeSet::new())
        .await
        .context("cannot remove the node's networks from Docker")?;
    Ok(all)
}

async fn stop_task(runtime: &dyn Runtime, scope: &Scope, task: &TaskId) -> Result<()> {
    let stopped = runtime.stop(scope, task, TASK_GRACE).await;
    // Removing a running task kills it.
    runtime
        .remove(scope, task)
        .await
        .with_context(|| format!("cannot remove task {task}"))?;
    stopped.with_context(|| format!("task {task} had to be killed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn where_nothing_is_nothing_is_halted() {
        let dir = tempfile::tempdir().unwrap();
        let nowhere = Layout::new(dir.path().join("none"));
        assert_eq!(halt(&nowhere).await.unwrap(), Halted::default());
        let empty = Layout::new(dir.path().to_owned());
        assert_eq!(halt(&empty).await.unwrap(), Halted::default());
        assert_eq!(Halted::default().to_string(), "");
    }

    #[tokio::test]
    async fn a_daemon_that_cannot_be_told_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        let _lock = layout.lock().unwrap();
        // This process itself holds the lock, and it does not stop itself.
        let error = format!("{:#}", stop_daemon(&layout).await.unwrap_err());
        assert!(error.contains("no process has"), "{error}");
    }
}
