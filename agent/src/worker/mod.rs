//! The worker: a loop that brings the node's tasks to their desired state.
//!
//! One asynchronous task owns all data. It receives assignments and the runtime's events, and sends statuses. Each of
//! the node's tasks has at most one running [`Step`], in its own asynchronous task, so that a slow pull delays
//! nothing else. [`task_state`] decides what to do, and this module carries it out.
//!
//! The session delivers one complete set of tasks, then differences, each with the version that it leads to. The worker
//! compares the assigned tasks with those in the runtime, and reports what it observes.
//!
//! - *Without managers*, containers and connections continue, because assignments and tables are on disk. The agent
//!   restarts a task that ends in place (same task, same port), after the pause from
//!   `core::orchestrator::restart_in_place`. It reports this once a manager is available. It starts nothing itself
//!   before it has tried every known manager, because these may have moved the node's tasks. A single writer on
//!   shared storage may have to wait even then: `core::local_start` decides.
//! - *Without an engine*, no task changes its status. The node reports an empty engine version, and starts nothing
//!   until it has listed all containers again. If the engine does not describe one container, only that task and its
//!   successor wait.
//! - *Health checks by the node* are made by `agent/src/check` and counted by `core::check`. `task_state/follow.rs`
//!   defines their effect on the task.
//! - *Primary checks* are made by `agent/src/check/primary.rs`. They change only the claim in the task's status.
//! - *Published ports* are tried by `agent/src/network/reach.rs`. A closed port is reported, and changes nothing else.

mod assign;
mod events;
mod group_step;
mod handle;
mod listing;
mod local_endpoints;
mod orders;
mod outbox;
mod predecessor;
mod publish;
mod rebind;
mod run_step;
mod saving;
mod second_writers;
mod settle;
mod start_limit;
mod task_state;

#[cfg(test)]
pub(crate) mod fake;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use swarmlet_core::local_start::ManagerContact;
use swarmlet_core::model::{ContainerStatus, Task, TaskId, TaskStatus};
use swarmlet_proto::clock::now;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::handle::{Assignments, WorkerHandle};
pub(crate) use self::local_endpoints::{LocalClaim, LocalEndpoints};
pub(crate) use self::orders::StartProgress;
pub use self::orders::StartTaskError;
pub(crate) use self::outbox::Outbox;

use self::handle::Command;
use self::task_state::{Entry, Outcome, Step};
use crate::alarm::{Alarm, Duty};
use crate::check::primary::{ClaimReport, PrimaryChecker};
use crate::check::{Checker, Report};
use crate::connection::Connection;
use crate::credentials::Credentials;
use crate::evictor::Reservations;
use crate::files::Files;
use crate::network::listening::{Listener, Listening};
use crate::network::{HostNetwork, OwnTasks};
use crate::packet_filter::PacketFilter;
use crate::ports::Ports;
use crate::runtime::{Container, Listed, Runtime, RuntimeError, RuntimeEvent, Scope};
use crate::store::{Store, StoreError};

/// Interval for listing all containers without an event. An engine's events can be lost, and a container without a
/// task must be removed within ten seconds.
const RELIST: Duration = Duration::from_secs(5);

/// How long there must be no session before the node restarts tasks itself, even if all managers were tried earlier. A
/// manager that restarts is back after a second.
const ALONE: Duration = Duration::from_secs(1);

pub(crate) struct Worker {
    scope: Arc<Scope>,
    runtime: Arc<dyn Runtime>,
    store: Store,
    /// The secrets and configs of the tasks.
    files: Files,
    credentials: Option<Arc<Credentials>>,
    ports: Ports,
    filter: Option<PacketFilter>,
    commands: mpsc::Receiver<Command>,
    outbox: watch::Sender<Outbox>,
    entries: BTreeMap<TaskId, Entry>,
    published: BTreeMap<TaskId, TaskStatus>,
    /// Tasks of this node that this version of the program cannot read.
    rejected: BTreeSet<TaskId>,
    /// Running calls to the runtime.
    calls: JoinSet<Done>,
    running: HashMap<Id, (TaskId, Step)>,
    aborts: BTreeMap<TaskId, AbortHandle>,
    /// The health checks that this node runs.
    checkers: BTreeMap<TaskId, Checker>,
    reports: (mpsc::Sender<Report>, mpsc::Receiver<Report>),
    primary_checkers: BTreeMap<TaskId, PrimaryChecker>,
    claims: (mpsc::Sender<ClaimReport>, mpsc::Receiver<ClaimReport>),
    /// The containers with networks or published ports whose open ports are read.
    listeners: BTreeMap<TaskId, Listener>,
    listening: (mpsc::Sender<Listening>, mpsc::Receiver<Listening>),
    slots: Arc<Semaphore>,
    /// Whether the containers were listed once. Nothing is started before that.
    listed: bool,
    listing: Option<Id>,
    list_again: bool,
    /// When to list without an event, or when the running list has taken too long.
    list_due: Option<Instant>,
    /// Whether the engine answers, for the managers.
    engine: watch::Sender<bool>,
    /// Running containers that belong to no known task.
    strangers: BTreeMap<TaskId, Container>,
    local_endpoints: watch::Sender<LocalEndpoints>,
    /// The number of the own endpoints that the balancer has.
    routed: watch::Receiver<u64>,
    network: Arc<dyn HostNetwork>,
    own_tasks: watch::Sender<OwnTasks>,
    reservations: watch::Sender<Reservations>,
    /// The number of the own tasks that the host connects.
    connected: watch::Receiver<u64>,
    session: watch::Receiver<Connection>,
    /// Time since when there is no session with a manager.
    alone_since: Option<Instant>,
    /// Whether a manager has sent the complete set of the node's tasks.
    complete: bool,
    /// Whether the present session has sent it.
    is_confirmed: bool,
    /// Raised while a single writer waits for a manager.
    held: Alarm,
    second_writers: second_writers::SecondWriters,
    /// When to write the tasks to disk.
    save_at: Option<Instant>,
    /// The running write, if any.
    saves: JoinSet<Result<(), StoreError>>,
    unsaved: Alarm,
    /// The task that is restarted because its ports are bound to another address.
    rebinding: Option<TaskId>,
    /// Whether the node is leaving. Nothing is started any more.
    left: bool,
    /// Callers that wait until the node has left.
    leaving: Vec<oneshot::Sender<()>>,
    /// Callers that wait until its single writers have stopped.
    stopping_writers: Vec<oneshot::Sender<()>>,
}

/// The worker's reports for the managers.
pub(crate) struct Told {
    /// The latest status of each task.
    pub(crate) statuses: watch::Receiver<Outbox>,
    /// Whether the engine answers.
    pub(crate) engine: watch::Receiver<bool>,
    pub(crate) reservations: watch::Receiver<Reservations>,
}

/// The result of a call.
#[expect(
    clippy::large_enum_variant,
    reason = "each value is moved once, after a call to the engine"
)]
enum Done {
    Step(Result<Outcome, RuntimeError>),
    Listed(Result<Listed, RuntimeError>),
}

impl Worker {
    /// Creates a worker that continues from `kept`, and its handle.
    pub(crate) fn new(
        scope: Scope,
        runtime: Arc<dyn Runtime>,
        network: Arc<dyn HostNetwork>,
        store: Store,
        ports: Ports,
        kept: Vec<Task>,
        session: watch::Receiver<Connection>,
    ) -> (Self, WorkerHandle, Told) {
        let (handle, ends) = WorkerHandle::new();
        let (engine, answers) = watch::channel(true);
        let (outbox, statuses) = watch::channel(Outbox::default());
        let entries = kept
            .into_iter()
            .map(|task| (task.id.clone(), Entry::assigned(task, now())))
            .collect();
        let worker = Self {
            scope: Arc::new(scope),
            runtime,
            store,
            files: Files::default(),
            credentials: None,
            ports,
            filter: None,
            commands: ends.commands,
            outbox,
            entries,
            published: BTreeMap::new(),
            rejected: BTreeSet::new(),
            calls: JoinSet::new(),
            running: HashMap::new(),
            aborts: BTreeMap::new(),
            checkers: BTreeMap::new(),
            // Health rarely changes, and a checker can wait.
            reports: mpsc::channel(16),
            primary_checkers: BTreeMap::new(),
            claims: mpsc::channel(16),
            listeners: BTreeMap::new(),
            listening: mpsc::channel(16),
            slots: Arc::new(Semaphore::new(start_limit::of_this_host())),
            listed: false,
            listing: None,
            list_again: false,
            list_due: None,
            engine,
            strangers: BTreeMap::new(),
            local_endpoints: ends.local_endpoints,
            routed: ends.routed,
            network,
            own_tasks: ends.own_tasks,
            reservations: watch::Sender::default(),
            connected: ends.connected,
            session,
            alone_since: Some(Instant::now()),
            complete: false,
            is_confirmed: false,
            held: Alarm::new(Duty::StartWriter),
            second_writers: second_writers::SecondWriters::new(),
            save_at: None,
            saves: JoinSet::new(),
            unsaved: Alarm::new(Duty::Save),
            rebinding: None,
            left: false,
            leaving: Vec::new(),
            stopping_writers: Vec::new(),
        };
        let told = Told {
            reservations: worker.reservations.subscribe(),
            statuses,
            engine: answers,
        };
        (worker, handle, told)
    }

    /// Continues with the secrets and configs of an earlier worker.
    pub(crate) fn with_files(self, files: Files) -> Self {
        Self { files, ..self }
    }

    /// Without them, tasks with an IAM role are rejected.
    pub(crate) fn with_credentials(self, credentials: Option<Arc<Credentials>>) -> Self {
        Self {
            credentials,
            ..self
        }
    }

    /// Tells the filter about the stored tasks at once: it must not replace the rules of an earlier daemon by fewer.
    pub(crate) fn with_filter(self, filter: PacketFilter) -> Self {
        let worker = Self {
            filter: Some(filter),
            ..self
        };
        worker.publish_guarded();
        worker
    }

    /// Runs until `stop` is cancelled. The tasks continue to run.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut events: BoxStream<'static, RuntimeEvent> = self.runtime.events(&self.scope);
        // After the subscription, because the end of a process is reported only once.
        for entry in self.entries.values_mut() {
            recognize(self.runtime.as_ref(), entry);
        }
        let mut relist = tokio::time::interval_at(Instant::now() + RELIST, RELIST);
        loop {
            self.settle();
            let deadline = self.next_deadline();
            tokio::select! {
                () = stop.cancelled() => break,
                Some(command) = self.commands.recv() => self.command(command),
                Some(event) = events.next() => self.event(event),
                Some(report) = self.reports.1.recv() => self.report(report),
                Some(report) = self.claims.1.recv() => self.note_claim(&report),
                Some(listening) = self.listening.1.recv() => self.listens(listening),
                Some(done) = self.calls.join_next_with_id() => self.done(done),
                Some(saved) = self.saves.join_next() => self.saved(saved),
                _ = relist.tick() => self.list(),
                // Its sender ends together with this worker.
                Ok(()) = self.session.changed() => {}
                () = tokio::time::sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {}
            }
        }
        self.save_rest().await;
    }

    fn attend_session(&mut self, moment: Instant) {
        let connected = self.session.borrow_and_update().manager.is_some();
        self.is_confirmed &= connected;
        self.alone_since = match (connected, self.alone_since) {
            (true, _) => None,
            (false, None) => Some(moment),
            (false, since) => since,
        };
    }

    /// Whether the node must look after its tasks itself, because no manager answers.
    fn is_alone(&self, moment: Instant) -> bool {
        let is_over = |since| moment.duration_since(since) >= ALONE;
        self.session.borrow().alone && self.alone_since.is_some_and(is_over)
    }

    fn contact(&self, moment: Instant) -> ManagerContact {
        ManagerContact {
            was_confirmed: self.complete,
            is_confirmed: self.is_confirmed,
            is_alone: self.is_alone(moment),
        }
    }

    /// Returns when the worker must act without an event.
    fn next_deadline(&self) -> Option<Instant> {
        let moment = Instant::now();
        self.entries
            .values()
            .filter(|entry| entry.step.is_none())
            .flat_map(|entry| {
                let again = entry.again_at().filter(|_| self.alone_since.is_some());
                let spared = entry.spared_until().map(|end| moment + end.since(now()));
                [entry.retry_at, again, spared]
            })
            .flatten()
            .chain(self.alone_since.map(|since| since + ALONE))
            .filter(|at| *at > moment)
            .chain(self.save_at.filter(|_| self.saves.is_empty()))
            .chain(self.list_due)
            .min()
    }
}

/// The task that has the container with this identifier, as its only one or as one of its [parts](Task::parts).
fn owner(entries: &BTreeMap<TaskId, Entry>, part: &TaskId) -> Option<TaskId> {
    let found = entries.get(part).or_else(|| {
        let mut groups = entries.values().filter(|entry| entry.has_sidecars());
        groups.find(|entry| entry.id.short() == part.short() && entry.part_ids().contains(part))
    });
    found.map(|entry| entry.id.clone())
}

/// Tells the runtime which container a task had when its status was written, and asks whether that still runs.
fn recognize(runtime: &dyn Runtime, entry: &mut Entry) {
    if let Some(container) = &entry.status.container {
        runtime.recognize(&entry.id, &container.id);
        entry.still_runs = runtime.still_runs(&entry.id, container);
    }
    for (part, sidecar) in entry.task.iter().flat_map(Task::started_sidecars) {
        let container = ContainerStatus {
            id: sidecar.id.clone(),
            pid: sidecar.pid,
            ..ContainerStatus::default()
        };
        runtime.recognize(&part, &container.id);
        entry.still_runs &= sidecar.exit_code.is_some() || runtime.still_runs(&part, &container);
    }
}
