//! A task: a single run of a service's container on one node. Tasks are never reused.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::Serialize;

use super::container::TaskSpec;
use super::id::{NodeId, ServiceId, TaskId};
use super::network::TaskNetwork;
use super::ports::{PortMode, PortSpec, Protocol};
use super::primary::PrimaryClaim;
use super::reach::{Probed, Reach};
use super::settings::{PrimaryCheck, RestartCondition};
use super::shared::Shared;
use super::time::{Timestamp, Version};

/// A task as it is stored in the replicated state.
///
/// The manager writes `desired`. From [`TaskState::Accepted`] on, the node's agent writes `status`. Neither ever
/// goes backwards: of two observations, the greater one is correct.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task {
    /// Its identifier.
    #[serde(rename = "ID")]
    pub id: TaskId,
    /// Index of the last change.
    pub version: Version,
    /// The service that it belongs to.
    #[serde(rename = "ServiceID")]
    pub service: ServiceId,
    /// The service's name, kept here because a container's name shows it.
    pub service_name: String,
    /// The labels of its service at its creation, if a [placeholder](super::Property) may need them.
    #[serde(skip)]
    pub service_labels: BTreeMap<String, String>,
    /// Number of the replica, from 1. In global services, the number only says which tasks belong to the same
    /// node.
    pub slot: u32,
    /// The node that the task is intended for, if its service runs one task per node.
    #[serde(rename = "HomeID", skip_serializing_if = "Option::is_none")]
    pub home: Option<NodeId>,
    /// The node that the task is bound to, once it has been placed.
    #[serde(rename = "NodeID")]
    pub node: Option<NodeId>,
    /// The named generic resources of its node that the task may use, by kind.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub generic_names: BTreeMap<String, Vec<String>>,
    /// The recorded [identities](super::Volume::identity) of its plain volumes, by name. Its node starts it only with
    /// these volumes, and creates none of them.
    #[serde(skip)]
    pub volume_identities: BTreeMap<String, String>,
    /// The networks of its container, with its address in each. Empty until the task has a node, and on nodes without
    /// a container network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<TaskNetwork>,
    /// The specification of the service's tasks when this task was created.
    pub spec: Shared<TaskSpec>,
    /// The ports that the service published when the task was created.
    pub ports: Vec<PortSpec>,
    /// Whether its [private ports](crate::private_ports) have no port on its node. Set together with the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub private_ports: bool,
    /// Further TCP targets without a port on its node: such a port would bypass TLS or an inherited guard.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub relayed_targets: Vec<u16>,
    /// [`Service::spec_version`](super::Service::spec_version) when the task was created.
    pub spec_version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// Desired state.
    #[serde(rename = "DesiredState")]
    pub desired: TaskState,
    /// Observed status.
    pub status: TaskStatus,
    /// Earlier restarts of its slot, and the earliest start time.
    pub restart: RestartHistory,
    /// Why an operation on a volume has cut its work short. Its node stops it, and it then fails with this error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interruption: Option<String>,
    /// Whether its node may start it without a manager, although it writes to shared storage. It is set only in
    /// assignments: see [`local_start`](crate::local_start).
    #[serde(skip)]
    pub may_start_alone: Option<bool>,
    /// Whether it is work that only its restart policy may start again, even after a boot. It is set only in assignments.
    #[serde(skip)]
    pub counts_starts: bool,
    /// The present primary check of its service. It is set only in assignments.
    #[serde(skip)]
    pub primary_check: Option<Box<PrimaryCheck>>,
    /// Whether the services in its `depends_on` can explain a failed health check. It is set only in assignments: see
    /// [`reprieve`](crate::reprieve).
    #[serde(skip)]
    pub dependencies: Option<DependencyState>,
    /// What its node must know about the [slot data](crate::slot_data) of its predecessor. It is set only in assignments.
    #[serde(skip)]
    pub succession: Option<super::Succession>,
    /// Whether an equal task on another node will replace it. It continues until the replacement runs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub moving: bool,
    /// Set when the balancers must give it no new connections, because it is about to stop.
    pub draining: Option<Draining>,
}

/// What the node of a task knows about the services that the task depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DependencyState {
    /// One has a primary, whose loss the task may notice before the managers do.
    MayFailOver,
    /// One has no primary, or is stopped or held for an operation on its data.
    Unavailable,
}

impl Task {
    /// Whether its node binds a task port for it.
    #[must_use]
    pub fn has_task_ports(&self) -> bool {
        let mut ports = self.ports.iter();
        ports.any(|port| {
            port.mode == PortMode::Ingress && !self.is_private(port.protocol, port.target)
        })
    }

    /// Whether only the balancer and the relay of its node reach a published target.
    #[must_use]
    pub fn is_private(&self, protocol: Protocol, target: u16) -> bool {
        if protocol == Protocol::Tcp && self.relayed_targets.contains(&target) {
            return true;
        }
        self.private_ports
            && PortSpec::private(&self.ports)
                .any(|port| (port.protocol, port.target) == (protocol, target))
    }

    /// The network through which its container reaches the outside, and gets connections to published ports. The
    /// engine chooses the first by name that is not internal.
    #[must_use]
    pub fn main_network(&self) -> Option<&TaskNetwork> {
        let networks = self.networks.iter();
        networks.min_by_key(|network| (network.internal, &network.name))
    }

    /// Whether its node has reported an open TCP port in a network of the cluster.
    #[must_use]
    pub fn listens(&self) -> bool {
        let container = self.status.container.as_ref();
        container.is_some_and(|container| !container.listening.is_empty())
    }

    /// The name in tables: `service.slot`, or `service.node` if the service runs one task per node.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{}.{}", self.service_name, self.place())
    }

    /// The name of its container, as in Docker Swarm: `service.slot.id`, or `service.node.id`.
    #[must_use]
    pub fn container_name(&self) -> String {
        format!("{}.{}.{}", self.service_name, self.place(), self.id)
    }

    /// What distinguishes it from the other tasks of its service: the number of its slot, or the identifier of its
    /// node if the service runs one task per node.
    #[must_use]
    pub fn place(&self) -> String {
        match &self.home {
            Some(node) => node.to_string(),
            None => self.slot.to_string(),
        }
    }

    /// Whether it has a container on its node, or may still get one.
    #[must_use]
    pub fn is_live(&self) -> bool {
        !self.status.state.is_terminal()
    }

    /// Whether it runs and passes its checks, if it has any.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let ejected = |container: &ContainerStatus| container.ejected;
        self.status.state == TaskState::Running
            && !self.status.container.as_ref().is_some_and(ejected)
    }

    /// Whether its container accepts connections on a TCP port. Tasks without a container network do not report their
    /// ports, so they count as open.
    #[must_use]
    pub fn listens_on(&self, port: u16) -> bool {
        let container = self.status.container.as_ref();
        let known = container.filter(|_| !self.networks.is_empty());
        known.is_none_or(|container| {
            let ports = [port, ContainerStatus::ALL_PORTS];
            ports.iter().any(|port| container.listening.contains(port))
        })
    }

    /// The ports of its container that get datagrams from the balancers.
    pub fn udp_targets(&self) -> impl Iterator<Item = u16> {
        let udp = self.ports.iter().filter(|port| port.is_ingress_udp());
        udp.map(|port| port.target)
    }

    /// Whether its container has opened a port. Only the [UDP targets](Self::udp_targets) are known for UDP.
    #[must_use]
    pub fn has_opened(&self, protocol: Protocol, port: u16) -> bool {
        let container = self.status.container.as_ref();
        match protocol {
            // A port that the container redirects has no socket, and the list of sockets may be late.
            Protocol::Tcp => self.listens_on(port) || self.reach(port) == Reach::Answers,
            Protocol::Udp => container.is_none_or(|container| !container.unbound.contains(&port)),
        }
    }

    /// Whether its node must have the secrets and configs of its container: the container runs, or the node may start
    /// it. Without managers, a node restarts tasks that have ended.
    #[must_use]
    pub fn needs_files(&self) -> bool {
        let has_ended_for_good = match self.spec.restart.condition() {
            RestartCondition::Any => false,
            RestartCondition::OnFailure => self.status.state == TaskState::Complete,
            RestartCondition::None => !self.is_live(),
        };
        self.desired <= TaskState::Running && !has_ended_for_good
    }

    /// The desired state that its node gets. An interrupted task stays a member of its slot, so that its end counts as a
    /// failure.
    #[must_use]
    pub fn desired_of_node(&self) -> TaskState {
        match self.interruption {
            Some(_) => self.desired.max(TaskState::Shutdown),
            None => self.desired,
        }
    }

    /// Whether it counts as the current task of its slot: it has not been told to stop, and is not about to be. It
    /// may still have ended on its own.
    #[must_use]
    pub fn is_member(&self) -> bool {
        self.desired <= TaskState::Running && self.draining.is_none()
    }
}

/// State of a task, in the order in which it goes through them.
///
/// ```text
/// New → Pending → Assigned → Accepted → Preparing → Ready → Starting → Running → Complete
///                                                             any of them → Shutdown | Failed | Rejected | Orphaned
/// ```
///
/// The numbers are the same as in swarmkit. [`TaskState::Remove`] is only used as a desired state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
#[repr(u16)]
pub enum TaskState {
    /// Created.
    New = 0,
    /// Waiting for a node.
    Pending = 64,
    /// Bound to a node, which does not know about the task yet.
    Assigned = 192,
    /// Received by the node's agent.
    Accepted = 256,
    /// Its image is being pulled.
    Preparing = 320,
    /// Prepared: it can be started at once.
    Ready = 384,
    /// Started, but not known to be healthy yet.
    Starting = 448,
    /// Running, and healthy if it has a check.
    Running = 512,
    /// Ended with exit code 0.
    Complete = 576,
    /// Stopped on request.
    Shutdown = 640,
    /// Ended with a failure.
    Failed = 704,
    /// Could not be started.
    Rejected = 768,
    /// Desired state only: stop the task and delete it.
    Remove = 800,
    /// Its node has been gone for too long, so its final state is unknown.
    Orphaned = 832,
}

impl TaskState {
    /// All states, in order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// Whether this state is final: the container no longer runs.
    #[must_use]
    pub fn is_terminal(self) -> bool {
        self > Self::Running
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        })
    }
}

/// Observed status of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskStatus {
    /// The observed state.
    pub state: TaskState,
    /// When the cluster received the status, by the leader's clock. Waits are measured from this time, because the
    /// clocks of nodes may differ.
    #[serde(rename = "Timestamp")]
    pub at: Timestamp,
    /// A short description of the current step.
    pub message: String,
    /// Why the task is pending, or what went wrong.
    #[serde(rename = "Err")]
    pub error: Option<String>,
    /// Its container, once it exists.
    pub container: Option<ContainerStatus>,
    /// Where its ports can be reached, once the task has started.
    pub ports: Vec<TaskPort>,
}

impl TaskStatus {
    /// The maximum length of a message and of an error in bytes. People read them in a table column, and one log
    /// entry contains hundreds of them.
    pub const MAX_TEXT_BYTES: usize = 2048;

    /// The message of a task that failed without ever being healthy, although it had at least
    /// [`DEFAULT_START_PERIOD`](super::HealthCheck::DEFAULT_START_PERIOD).
    pub const NEVER_HEALTHY: &str = super::released_texts::NEVER_HEALTHY;

    /// [`ContainerStatus::restarts`], or zero without a container.
    #[must_use]
    pub fn restarts(&self) -> u32 {
        self.container
            .as_ref()
            .map_or(0, |container| container.restarts)
    }
}

/// What the runtime reports about a task's container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerStatus {
    /// The runtime's identifier for the container.
    #[serde(rename = "ContainerID")]
    pub id: String,
    /// Process id on the node; zero after the process has ended.
    #[serde(rename = "PID")]
    pub pid: u32,
    /// Exit code; `None` until the process has ended.
    pub exit_code: Option<i32>,
    /// The container's own address on its node, if it has one.
    pub address: Option<IpAddr>,
    /// Whether it runs but fails its checks, and therefore gets no connections.
    pub ejected: bool,
    /// The latest result of its primary check; `None` before the first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary_claim: Option<PrimaryClaim>,
    /// TCP ports on which its programs listen for other containers, sorted. [`ContainerStatus::ALL_PORTS`] stands for
    /// all, if the ports cannot be listed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub listening: Vec<u16>,
    /// Targets of published UDP ports that its programs have not bound yet.
    #[serde(rename = "UnboundUDP", skip_serializing_if = "Vec::is_empty")]
    pub unbound: Vec<u16>,
    /// The paths that its image declares with `VOLUME`, sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_volumes: Vec<String>,
    /// What the node has found in the image's `VOLUME`s; `None` if nothing needs attention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_files: Option<super::VolumeFiles>,
    /// Whether its published TCP ports answer: see [`Task::reach`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probed: Option<Probed>,
    /// When the node last noticed that the kernel had killed one of its processes for lack of memory, by the node's
    /// clock. The container may have continued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_kill: Option<Timestamp>,
    /// The last moment before the node began to start the task, by the node's clock. `None` if the node does not know it.
    #[serde(skip)]
    pub started_after: Option<Timestamp>,
    /// How often the node has started the task again without a new task, for example after a restart of the engine.
    #[serde(skip_serializing_if = "is_zero")]
    pub restarts: u32,
    /// The other containers of its task that have started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<SidecarStatus>,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

impl ContainerStatus {
    /// In `listening`: every port is open.
    pub const ALL_PORTS: u16 = 0;

    /// The maximum number of [`image_volumes`](Self::image_volumes). Each status goes through the managers' log.
    pub const MAX_IMAGE_VOLUMES: usize = 16;

    /// The text for a [`memory_kill`](Self::memory_kill).
    pub const MEMORY_KILL: &str = super::released_texts::MEMORY_KILL;

    /// The reason of an exit that such a kill has caused.
    pub const OUT_OF_MEMORY: &str = super::released_texts::OUT_OF_MEMORY;
}

/// The container of a [sidecar](super::Sidecar).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct SidecarStatus {
    /// The name of the sidecar.
    pub name: String,
    /// The runtime's identifier for the container.
    #[serde(rename = "ContainerID")]
    pub id: String,
    /// Process id on the node; zero after the process has ended.
    #[serde(rename = "PID")]
    pub pid: u32,
    /// Exit code; `None` until the process has ended.
    pub exit_code: Option<i32>,
    /// Whether its image declares a `VOLUME`.
    #[serde(skip)]
    pub has_image_volumes: bool,
    /// What the node has found in the image's `VOLUME`s; `None` if nothing needs attention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume_files: Option<super::VolumeFiles>,
}

/// A port of a running task, with the address at which other nodes reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskPort {
    /// The port inside the container.
    pub target: u16,
    /// The port on the node: one of the agent's range, or the published port with [`PortMode::Host`].
    pub host: u16,
    /// Transport protocol.
    pub protocol: Protocol,
    /// How the service publishes it.
    pub mode: PortMode,
}

/// The drain of a task: balancers give it no new connections, and the existing ones may finish.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Draining {
    /// When the drain began.
    pub since: Timestamp,
    /// Routing tables of this version or later no longer choose the task.
    pub version: Version,
}

/// Restarts of a slot. Each task passes them to its successor, so that a new leader finds them in the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RestartHistory {
    /// Failures in a row without a stable run in between. The back-off grows with this number.
    pub failures: u32,
    /// Restarts in the current window, which `max_attempts` limits.
    pub attempts: u32,
    /// When the current window began.
    pub window_start: Timestamp,
    /// The earliest time at which the task may start.
    pub not_before: Timestamp,
    /// [`ContainerStatus::restarts`], also while the task has no container. It is set only in the files of its node.
    #[serde(skip)]
    pub in_place: u32,
}
