//! A node: one host of the cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::Serialize;

use super::Cidr;
use super::id::NodeId;
use super::lifecycle::Lifecycle;
use super::ports::{PortMode, PortSpec, Protocol};
use super::problem::{DiskUser, Impairment, Problem, ProblemKind};
use super::resources::Resources;
use super::time::{Timestamp, Version};

/// A node as it is stored in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node {
    /// Its identifier, which its certificate contains as well.
    #[serde(rename = "ID")]
    pub id: NodeId,
    /// Index of the last change.
    pub version: Version,
    /// When it joined.
    pub created_at: Timestamp,
    /// The user's specification.
    pub spec: NodeSpec,
    /// What the node reports about itself, since its first session.
    pub description: NodeDescription,
    /// Its status.
    pub status: NodeStatus,
    /// Its Raft id and address, if it is a manager.
    #[serde(rename = "ManagerStatus", skip_serializing_if = "Option::is_none")]
    pub manager: Option<ManagerInfo>,
    /// Published ports that the node cannot serve.
    pub port_problems: Vec<PortProblem>,
    /// Other problems of the node.
    pub problems: Vec<Problem>,
    /// Whether it was a manager when another manager continued the cluster without it. Its state may have
    /// diverged, so it may not rejoin with this state.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub superseded: bool,
    /// Its origin and its future.
    #[serde(flatten)]
    pub lifecycle: Lifecycle,
}

impl Node {
    /// Whether other nodes reach both at the same address and task ports.
    pub(crate) fn has_address_of(&self, other: &Self) -> bool {
        let place = |node: &Self| (node.description.address, node.description.task_ports);
        place(self) == place(other)
    }

    pub(crate) fn is_same_machine(&self, other: &Self) -> bool {
        self.has_address_of(other) && self.description.hostname == other.description.hostname
    }

    /// Whether the disk of its state or of its engine is full or nearly full. New tasks may fail there.
    #[must_use]
    pub fn has_full_disk(&self) -> bool {
        let mut kinds = self.problems.iter().map(|problem| &problem.kind);
        kinds.any(|kind| matches!(kind, ProblemKind::Disk { user, .. } if *user != DiskUser::Mount))
    }

    /// Whether its engine has lost its chains in the firewall. Running tasks continue, but most new ones cannot start.
    pub(crate) fn lacks_engine_chains(&self) -> bool {
        self.fails_duty(Impairment::ENGINE_CHAINS)
    }

    /// Whether it cannot keep other clients from its task ports.
    pub(crate) fn lacks_packet_filter(&self) -> bool {
        self.fails_duty(Impairment::PACKET_FILTER)
    }

    fn fails_duty(&self, duty: &str) -> bool {
        let mut kinds = self.problems.iter().map(|problem| &problem.kind);
        kinds.any(|kind| matches!(kind, ProblemKind::Impaired(found) if found.duty == duty))
    }

    /// Whether other nodes reach its host although its heartbeats have stopped. Its containers may then still run.
    #[must_use]
    pub fn host_answers(&self) -> bool {
        let mut kinds = self.problems.iter().map(|problem| &problem.kind);
        self.status.state != NodeState::Ready
            && kinds.any(|kind| matches!(kind, ProblemKind::Silent | ProblemKind::CutOff { .. }))
    }
}

/// The user's specification of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeSpec {
    /// Its role.
    pub role: Role,
    /// Whether the node accepts tasks.
    pub availability: Availability,
    /// Labels that placement constraints and preferences can use.
    pub labels: BTreeMap<String, String>,
}

/// Role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Runs tasks.
    Worker,
    /// Runs tasks and stores a replica of the cluster's state.
    Manager,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        })
    }
}

/// Whether a node accepts tasks. Later values are stricter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// The node accepts tasks.
    Active,
    /// The node keeps its tasks, but accepts no new ones.
    Pause,
    /// The node's tasks move to other nodes.
    Drain,
}

/// The error for an unknown availability.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid availability {0:?}: expected active, pause or drain")]
pub struct InvalidAvailability(pub String);

impl FromStr for Availability {
    type Err = InvalidAvailability;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "active" => Ok(Self::Active),
            "pause" => Ok(Self::Pause),
            "drain" => Ok(Self::Drain),
            _ => Err(InvalidAvailability(text.to_owned())),
        }
    }
}

impl fmt::Display for Availability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        })
    }
}

/// What a node reports about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeDescription {
    /// Host name.
    pub hostname: String,
    /// Address at which other nodes reach it and its tasks.
    pub address: IpAddr,
    /// Operating system and architecture.
    pub platform: Platform,
    /// What tasks may reserve: the machine's CPU and memory without the system's reserve, and the generic
    /// resources configured for its daemon.
    pub resources: Resources,
    /// Names of the individual generic resources by kind, such as the identifiers of GPUs. Their number is in
    /// `resources`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub generic_names: BTreeMap<String, Vec<String>>,
    /// The runtime for its containers.
    pub runtime: RuntimeKind,
    /// Version of the engine; empty while the engine is unavailable.
    pub engine_version: String,
    /// Labels of the engine.
    pub engine_labels: BTreeMap<String, String>,
    /// First and last port of the range that its agent uses for tasks.
    pub task_ports: (u16, u16),
    /// TCP ports on which its daemon listens: for other nodes and for the health page.
    pub daemon_ports: Vec<u16>,
    /// A port in the task range on which its agent answers other nodes that check whether the range is open. Zero
    /// if there is none.
    pub probe_port: u16,
    /// The TCP port on which it accepts connections between containers. Zero if it has no container network.
    pub relay_port: u16,
    /// Why it has no container network, or one that does not work.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub network_problem: String,
    /// IPv4 blocks that its host uses itself. Networks of containers must not overlap them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Cidr>,
    /// The newest schema version of the state that its program supports.
    pub schema: u32,
    /// Version of its swarmlet program.
    pub program_version: String,
}

/// Operating system and architecture. As in Docker, the names are those of Go (`linux`, `amd64`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Platform {
    /// Operating system.
    #[serde(rename = "OS")]
    pub os: String,
    /// Architecture.
    #[serde(rename = "Architecture")]
    pub arch: String,
}

impl Platform {
    /// Go's name for the architecture.
    #[must_use]
    pub fn go_arch(&self) -> &str {
        go_architecture(&self.arch)
    }

    /// Whether the other platform matches this one. Empty fields of this platform match anything.
    #[must_use]
    pub fn includes(&self, found: &Self) -> bool {
        let same = |own: &str, found: &str| own.is_empty() || own.eq_ignore_ascii_case(found);
        same(&self.os, &found.os) && same(self.go_arch(), found.go_arch())
    }

    /// Whether programs for this platform run on the other one: on the same platform, and on 64-bit machines that
    /// also run the programs of their 32-bit predecessors.
    #[must_use]
    pub fn runs_on(&self, machine: &Self) -> bool {
        let heirs = [("386", "amd64"), ("arm", "arm64")];
        let is_heir = heirs.contains(&(self.go_arch(), machine.go_arch()));
        self.includes(machine) || (is_heir && self.os.eq_ignore_ascii_case(&machine.os))
    }
}

/// Converts an architecture to Go's name. Users, kernels and engines also use the kernel's names.
#[must_use]
pub fn go_architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.arch.is_empty() { "" } else { "/" };
        write!(f, "{}{slash}{}", self.os, self.arch)
    }
}

/// The runtime for a node's containers. It is chosen when the node joins, and never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RuntimeKind {
    /// A Docker engine.
    Docker,
    /// Plain processes; an image is the path of an executable.
    Process,
}

impl fmt::Display for RuntimeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Docker => "docker",
            Self::Process => "process",
        })
    }
}

/// Status of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeStatus {
    /// Its state.
    pub state: NodeState,
    /// The reason, if the node is not ready.
    pub message: String,
    /// When the state began, by the leader's clock.
    pub since: Timestamp,
}

/// State of a node as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node's heartbeats arrive.
    Ready,
    /// The heartbeats have stopped: the node gets no connections and no new tasks.
    Unknown,
    /// The heartbeats have been missing for so long that the node's tasks are replaced.
    Down,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ready => "ready",
            Self::Unknown => "unknown",
            Self::Down => "down",
        })
    }
}

/// A manager's id and address in Raft.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ManagerInfo {
    /// Its Raft id, which is never reused.
    #[serde(rename = "RaftID")]
    pub raft_id: u64,
    /// The address at which it accepts calls from other nodes.
    #[serde(rename = "Addr")]
    pub address: SocketAddr,
}

/// A published port that a node cannot serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortProblem {
    /// The published port.
    pub port: u16,
    /// Transport protocol.
    pub protocol: Protocol,
    /// The error of the operating system.
    pub reason: String,
}

impl PortProblem {
    /// The maximum length of a reason in bytes. Errors of the system have a few dozen bytes.
    pub const MAX_REASON_BYTES: usize = 256;

    /// Whether a service publishes this port through the balancers.
    #[must_use]
    pub fn concerns(&self, port: &PortSpec) -> bool {
        port.mode == PortMode::Ingress
            && (port.published, port.protocol) == (self.port, self.protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn availabilities_are_read_as_they_are_written() {
        for availability in [
            Availability::Active,
            Availability::Pause,
            Availability::Drain,
        ] {
            assert_eq!(availability.to_string().parse(), Ok(availability));
        }
        let unknown = "Drain".parse::<Availability>();
        assert_eq!(unknown, Err(InvalidAvailability("Drain".to_owned())));
    }
}
