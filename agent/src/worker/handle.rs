//! The worker's interface for the rest of the agent.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarmlet_core::model::{Delivered, FileId, Task, TaskId};
use tokio::sync::{mpsc, oneshot, watch};

use super::local_endpoints::LocalEndpoints;
use super::orders::{StartProgress, StartTaskError};
use crate::network::OwnTasks;

/// The node's tasks as sent by a manager.
#[derive(Debug, Clone, Default)]
pub(crate) struct Assignments {
    /// Whether tasks that are not in `update` are no longer assigned to this node.
    pub(crate) complete: bool,
    pub(crate) update: Vec<Task>,
    /// Tasks that this version of the program cannot read, each with the reason.
    pub(crate) unreadable: Vec<(TaskId, String)>,
    pub(crate) remove: Vec<TaskId>,
    /// Secrets and configs that the tasks need.
    pub(crate) files: Vec<(FileId, Delivered)>,
    /// Secrets and configs that no task needs any more.
    pub(crate) remove_files: Vec<FileId>,
}

pub(super) enum Command {
    Assign(Assignments),
    Acknowledged(Arc<BTreeSet<TaskId>>),
    StartTask(
        String,
        oneshot::Sender<Result<StartProgress, StartTaskError>>,
    ),
    StopWriters(oneshot::Sender<()>),
    Leave(oneshot::Sender<()>),
}

/// Sends requests to the worker. Calls wait while the worker is busy. After the worker has ended they do nothing,
/// because the whole agent is about to end.
#[derive(Clone)]
pub(crate) struct WorkerHandle {
    commands: mpsc::Sender<Command>,
    local_endpoints: watch::Receiver<LocalEndpoints>,
    routed: watch::Sender<u64>,
    own_tasks: watch::Receiver<OwnTasks>,
    connected: watch::Sender<u64>,
}

/// The worker's side of a handle.
pub(super) struct Ends {
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) local_endpoints: watch::Sender<LocalEndpoints>,
    pub(super) routed: watch::Receiver<u64>,
    pub(super) own_tasks: watch::Sender<OwnTasks>,
    pub(super) connected: watch::Receiver<u64>,
}

impl WorkerHandle {
    /// Creates a handle and the worker's side of it.
    pub(super) fn new() -> (Self, Ends) {
        // Bounded, so that a flood of assignments slows the session down and does not fill the memory. The worker
        // empties the channel between any two steps.
        let (commands, receiver) = mpsc::channel(16);
        let (local_endpoints_in, local_endpoints) = watch::channel(LocalEndpoints::default());
        let (routed, routed_out) = watch::channel(0);
        let (own_tasks_in, own_tasks) = watch::channel(OwnTasks::default());
        let (connected, connected_out) = watch::channel(0);
        let handle = Self {
            commands,
            local_endpoints,
            routed,
            own_tasks,
            connected,
        };
        let ends = Ends {
            commands: receiver,
            local_endpoints: local_endpoints_in,
            routed: routed_out,
            own_tasks: own_tasks_in,
            connected: connected_out,
        };
        (handle, ends)
    }

    /// Watches the node's own endpoints.
    pub(crate) fn local_endpoints(&self) -> watch::Receiver<LocalEndpoints> {
        self.local_endpoints.clone()
    }

    /// Reports that the balancer has the own endpoints with this number or later ones.
    pub(crate) fn routed(&self, number: u64) {
        self.routed.send_replace(number);
    }

    /// Watches the node's own tasks with networks.
    pub(crate) fn own_tasks(&self) -> watch::Receiver<OwnTasks> {
        self.own_tasks.clone()
    }

    /// Reports that the host connects the own tasks with this number or later ones.
    pub(crate) fn connected(&self, number: u64) {
        self.connected.send_replace(number);
    }

    pub(crate) async fn assign(&self, assignments: Assignments) {
        self.send(Command::Assign(assignments)).await;
    }

    /// Reports that the node's balancer uses a table with exactly these tasks.
    pub(crate) async fn acknowledged(&self, tasks: Arc<BTreeSet<TaskId>>) {
        self.send(Command::Acknowledged(tasks)).await;
    }

    /// Lets a task start that waits for a manager. Returns at once.
    pub(crate) async fn start_task(&self, name: &str) -> Result<StartProgress, StartTaskError> {
        let (reply, progress) = oneshot::channel();
        self.send(Command::StartTask(name.to_owned(), reply)).await;
        let ended = || StartTaskError::NotRunning("the agent has stopped".to_owned());
        progress.await.map_err(|_| ended())?
    }

    /// Stops and removes the single writers that other nodes could take over. Returns once none is left. The worker takes no
    /// further tasks.
    pub(crate) async fn stop_writers(&self) {
        self.remove_tasks(Command::StopWriters).await;
    }

    /// Stops and removes every task. Returns once none is left.
    pub(crate) async fn leave(&self) {
        self.remove_tasks(Command::Leave).await;
    }

    async fn remove_tasks(&self, command: fn(oneshot::Sender<()>) -> Command) {
        let (done, waiting) = oneshot::channel();
        self.send(command(done)).await;
        if waiting.await.is_err() {
            tracing::debug!("the worker ended before all tasks were removed");
        }
    }

    async fn send(&self, command: Command) {
        if self.commands.send(command).await.is_err() {
            tracing::debug!("the worker has ended");
        }
    }
}
