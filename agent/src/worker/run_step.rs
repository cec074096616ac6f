//! Runs one step of a task.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::logs::kept::Ending;
use swarmlet_core::model::{EngineNetwork, RuntimeKind, Task, TaskId, TaskPort};
use tokio::sync::watch;

use super::task_state::{Outcome, Step};
use crate::credentials::{Credentials, Way};
use crate::kept_logs;
use crate::network::HostNetwork;
use crate::packet_filter::PacketFilter;
use crate::runtime::plain_files::{self, PlainFile};
use crate::runtime::{Container, ContainerState, Runtime, RuntimeError, Scope};

/// A step with everything that it needs.
pub(super) struct RunStep {
    pub(super) step: Step,
    pub(super) id: TaskId,
    /// Its variables contain the values of secrets.
    pub(super) task: Option<Task>,
    pub(super) credentials: Option<Arc<Credentials>>,
    pub(super) filter: Option<PacketFilter>,
    pub(super) ports: Vec<TaskPort>,
    /// The secrets and configs of the containers that are to start, by the identifiers of the task's parts.
    pub(super) files: BTreeMap<TaskId, Vec<PlainFile>>,
    pub(super) grace: Duration,
    pub(super) ending: Ending,
    pub(super) scope: Arc<Scope>,
    pub(super) runtime: Arc<dyn Runtime>,
    /// The number of the own endpoints that the balancer has, and the number that it must reach.
    pub(super) routed: (watch::Receiver<u64>, u64),
    pub(super) network: Arc<dyn HostNetwork>,
    /// The number of the own tasks that the host connects, and the number that it must reach.
    pub(super) connected: (watch::Receiver<u64>, u64),
}

/// How long a start waits for the balancer. A balancer that is being replaced is back by then, and a missing one
/// sends no connections.
const ROUTED_WAIT: Duration = Duration::from_millis(500);

/// How long the start of a container with networks waits for the host to connect it. The kernel needs milliseconds, but
/// `iptables` needs many seconds on an overloaded host. A host that refuses ends the wait earlier.
const CONNECTED_WAIT: Duration = Duration::from_secs(30);

impl RunStep {
    /// Waits until the balancer no longer uses the containers that are gone, because the engine may give the address
    /// of one of them to the new container.
    async fn wait_for_balancer(&self) {
        let (mut routed, number) = self.routed.clone();
        let has = routed.wait_for(|has| *has >= number);
        if tokio::time::timeout(ROUTED_WAIT, has).await.is_err() {
            tracing::debug!("starting a container although the balancer is not up to date");
        }
    }

    /// Waits until the host connects the container, so that it reaches others from its first moment on.
    async fn wait_for_network(&self) {
        let (mut connected, number) = self.connected.clone();
        let has = connected.wait_for(|has| *has >= number);
        if tokio::time::timeout(CONNECTED_WAIT, has).await.is_err() {
            tracing::warn!(task = %self.id, "the container network is not ready: starting the container anyway");
        }
    }

    /// Returns the task without the default network if this host cannot be in it. A service that does not use the
    /// network must not depend on it.
    async fn connectable(&self, mut task: Task) -> Result<Task, RuntimeError> {
        for network in &task.networks {
            let Err(reason) = self.network.check(network).await else {
                continue;
            };
            if !task.spec.networks.is_empty() || self.task.as_ref().is_some_and(has_role) {
                let name = &network.name;
                return Err(RuntimeError::Rejected(format!("network {name}: {reason}")));
            }
            tracing::warn!(task = %self.id, reason, "a container gets no container network");
            task.networks.clear();
            break;
        }
        if !task.networks.is_empty() {
            self.wait_for_network().await;
        }
        Ok(task)
    }

    pub(super) fn files_of(&self, part: &TaskId) -> &[PlainFile] {
        self.files.get(part).map_or(&[], Vec::as_slice)
    }

    /// Starts the container that has the task's networks and ports.
    pub(super) async fn start(&self, task: Task) -> Result<Container, RuntimeError> {
        if swarmlet_primitives::drill::current().is_some()
            && self.runtime.kind() == RuntimeKind::Process
        {
            let reason = "a drill cannot isolate plain processes: use a host with Docker";
            return Err(RuntimeError::Rejected(reason.to_owned()));
        }
        self.wait_for_balancer().await;
        let task = self.connectable(task).await?;
        plain_files::write(&self.scope, &self.id, self.files_of(&self.id))?;
        self.runtime.start(&self.scope, &task, &self.ports).await
    }

    /// Gets the credentials of the task's IAM roles, and tells its containers where they are.
    async fn add_credentials(&mut self) -> Result<(), RuntimeError> {
        let (Step::Prepare | Step::Start, Some(task)) =
            (self.step, self.task.as_mut().filter(|it| has_role(it)))
        else {
            return Ok(());
        };
        let needs = |what| {
            RuntimeError::Rejected(format!(
                "the task cannot start, because its IAM role needs {what}"
            ))
        };
        let way = if self.runtime.kind() == RuntimeKind::Process
            || task.spec.engine_network() == Some(EngineNetwork::Host)
        {
            Way::Loopback
        } else if task.networks.is_empty() {
            return Err(needs(
                "the container network: on that node, run `swarmlet doctor`",
            ));
        } else if task.networks.iter().all(|network| network.internal) {
            return Err(needs(
                "a network that is not internal: add one to the service",
            ));
        } else {
            Way::Relay
        };
        let credentials = self.credentials.as_ref().ok_or_else(|| {
            needs("a directory in memory for the credentials: on that node, mount a tmpfs at /run")
        })?;
        credentials.provide(task, way).await
    }

    pub(super) async fn run(mut self) -> Result<Outcome, RuntimeError> {
        // An update stops the old task before the start, but after the preparation.
        if let (Step::Prepare | Step::Start, Some(filter), Some(task)) =
            (self.step, &self.filter, &self.task)
        {
            filter.protect(task).await?;
        }
        self.add_credentials().await?;
        if self.step == Step::Remove {
            self.keep_logs().await;
        }
        let outcome = self.carry_out().await?;
        if matches!(self.step, Step::Inspect | Step::Start) {
            self.reserve_volumes().await;
        }
        let has_ended = |it: &Container| matches!(it.state, ContainerState::Exited { .. });
        let has_ended = match &outcome {
            Outcome::Found(found) => found.iter().any(has_ended),
            Outcome::FoundAll(found) => found.iter().all(has_ended),
            _ => false,
        };
        // A restore or a move of a volume removes ended containers without a step.
        if has_ended
            && self
                .task
                .as_ref()
                .is_some_and(|task| !task.volumes().is_empty())
        {
            tokio::spawn(async move { self.keep_logs().await });
        }
        Ok(outcome)
    }

    /// A failure loses nothing: the end of the container creates the volume, too.
    async fn reserve_volumes(&self) {
        let task = self
            .task
            .iter()
            .filter(|task| task.slot_volumes().next().is_some());
        for part in Vec::from_iter(task.flat_map(Task::parts)) {
            if let Err(error) = self.runtime.reserve_volumes(&part).await {
                tracing::warn!(task = %self.id, %error, "cannot create the volume of a database");
            }
        }
    }

    async fn keep_logs(&self) {
        if let Some(task) = &self.task {
            kept_logs::keep(&*self.runtime, &self.scope, task, self.ending).await;
        }
    }

    async fn carry_out(&self) -> Result<Outcome, RuntimeError> {
        if let Some(task) = self.task.as_ref().filter(|task| task.spec.has_sidecars()) {
            return self.run_group(task).await;
        }
        let (runtime, scope) = (&self.runtime, &*self.scope);
        let without_task = || RuntimeError::Rejected("a container without a task".to_owned());
        match self.step {
            Step::Prepare => {
                let task = self.task.as_ref().ok_or_else(without_task)?;
                runtime.prepare(scope, task).await?;
                Ok(Outcome::Prepared)
            }
            Step::Start => {
                let task = self.task.clone().ok_or_else(without_task)?;
                Ok(Outcome::Found(Some(self.start(task).await?)))
            }
            Step::Inspect => Ok(Outcome::Found(runtime.inspect(scope, &self.id).await?)),
            Step::Stop => {
                runtime.stop(scope, &self.id, self.grace).await?;
                Ok(Outcome::Found(runtime.inspect(scope, &self.id).await?))
            }
            Step::Remove => {
                runtime.remove(scope, &self.id).await?;
                Ok(Outcome::Removed)
            }
        }
    }
}

fn has_role(task: &Task) -> bool {
    task.spec.aws_roles().next().is_some()
}
