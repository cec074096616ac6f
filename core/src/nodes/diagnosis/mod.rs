//! Finds problems of nodes from what the nodes report about themselves and each other.
//!
//! Nodes try each other's ports in turn, check their own disks, engine and limits, and report the results to
//! the leader. The rules here derive the problems from these reports. From a single node, three situations look
//! the same: a closed port, a dead node, and a node that cannot reach the managers. The rules tell them apart:
//!
//! | other nodes fail to connect | its heartbeats | diagnosis |
//! |---|---|---|
//! | yes | continue | its port is closed to those nodes |
//! | yes | stopped, too | it is down: its state already says so |
//! | they are refused | stopped | its daemon has stopped, and its containers may run (`silent.rs`) |
//! | no | stopped | it is cut off from the managers |
//!
//! All nodes try a node as soon as it is not ready. What a node has seen of it counts only once it is
//! [`Observation::tried`].
//!
//! Clock readings come with the heartbeats. Problems are part of the state (`Node::problems`), so that every manager
//! can report them to every node. A node without a session reports what it knows itself.

pub mod memory;
pub mod probes;
mod silent;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use crate::command::Command;
use crate::liveness::LEFT;
use crate::model::{
    Closed, DiskUser, Impairment, Node, NodeId, NodeProblem, NodeState, Place, Problem,
    ProblemKind, RuntimeKind, Timestamp,
};
use crate::schema::{self, Asked, Feature};
use crate::state::State;
pub(crate) use silent::{HostReach, reach};

/// Attempts must fail for this long before a port counts as closed. Even over a lossy network, a host answers one
/// of the dozen attempts in this time. A new firewall rule is still reported within 5 s.
pub const FAILING: Duration = Duration::from_secs(3);

/// Nodes report failures that have lasted this long, earlier than [`FAILING`], so that a dead node is recognised
/// in time.
pub const SUSPECT: Duration = Duration::from_secs(1);

/// Heartbeats arrive about every second. A node was alive while attempts failed if its last heartbeat is younger
/// than the failure by more than this.
const MARGIN: Duration = Duration::from_millis(500);

/// People notice a clock difference of this size in logs, but certificates and back-offs still tolerate it. etcd
/// warns at the same value.
const CLOCK_LIMIT_MS: u64 = 1000;

/// A clock problem ends only below this value, so that a difference near the limit does not flap.
const CLOCK_SOLVED_MS: u64 = 800;

/// A disk is nearly full if less than a twentieth is free, and less than this: a large disk with a gigabyte left
/// still lasts for long.
const DISK_FREE_BYTES: u64 = 1 << 30;

/// A disk is nearly full below this value in any case: managers refuse changes below 64 MiB.
const DISK_FLOOR_BYTES: u64 = 128 << 20;

/// One in this many descriptors must be free.
const DESCRIPTORS_FREE: u64 = 20;

/// The maximum number of problems recorded per node. A host behind a closed firewall has one problem for each
/// other host, and the first few are enough to understand it.
const MAX_PROBLEMS: usize = 20;

/// The leader keeps this many failures of one observation: all ports of 333 nodes. A list of this length may have been
/// cut, so it does not show that other ports answer.
pub const MAX_FAILING: usize = 1000;

/// What a node observes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observation {
    /// Ports of other nodes that it fails to connect to.
    pub failing: Vec<Failing>,
    /// The nodes that are not ready, and whose ports it has tried since it knows that. `None` for a node of version 0.2 or
    /// older, which tries all ports all the time.
    pub tried: Option<BTreeSet<NodeId>>,
    /// Its disks.
    pub disks: Vec<DiskSpace>,
    /// Its processes.
    pub descriptors: Vec<DescriptorUse>,
    /// Why its engine is unavailable, if it has an engine and that is the case.
    pub engine: Option<String>,
    /// What its daemon cannot do.
    pub impairments: Vec<Impairment>,
}

impl Observation {
    /// Whether `failing` is current for a node that is not ready.
    fn has_tried(&self, node: &NodeId) -> bool {
        self.tried.as_ref().is_none_or(|all| all.contains(node))
    }

    /// The same observation some time later, if the node observed nothing new since.
    #[must_use]
    pub fn after(&self, time: Duration) -> Self {
        let mut later = self.clone();
        for failing in &mut later.failing {
            failing.lasting = failing.lasting.saturating_add(time);
        }
        later
    }
}

/// A port that a node fails to connect to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Failing {
    /// The node that has the port.
    pub node: NodeId,
    /// The kind of port.
    pub port: ProbedPort,
    /// How attempts fail.
    pub found: Closed,
    /// How long every attempt has failed.
    pub lasting: Duration,
}

/// Ports that nodes try on each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProbedPort {
    /// A port of the range for tasks.
    Tasks,
    /// The port on which managers accept calls.
    Cluster,
    /// The port for connections between containers.
    Relay,
}

/// Free space of a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskSpace {
    /// What the disk is used for.
    pub user: DiskUser,
    /// The path that was checked.
    pub path: String,
    /// Bytes that can still be written.
    pub free_bytes: u64,
    /// Total size in bytes.
    pub total_bytes: u64,
}

/// A process and its number of open files and connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescriptorUse {
    /// `daemon` or `balancer`.
    pub process: String,
    /// Descriptors in use.
    pub open: u64,
    /// Its limit.
    pub limit: u64,
}

/// What a node must know about another node to try its ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The other node.
    pub place: Place,
    /// The port in its task range on which its agent answers; zero if there is none.
    pub probe_port: u16,
    /// The port on which it accepts connections between containers; zero if it has no container network.
    pub relay_port: u16,
    /// Where it accepts calls, if it is a manager.
    pub manager: Option<SocketAddr>,
    /// It is not ready, and the leader needs to know whether its host answers.
    pub is_silent: bool,
}

/// Leader-local knowledge about all nodes; it is not replicated.
#[derive(Debug, Clone, Default)]
pub struct Heard {
    /// The last observation of each node.
    pub observations: BTreeMap<NodeId, Observation>,
    /// The age of each node's last heartbeat (see [`crate::liveness::ages`]).
    pub ages: BTreeMap<NodeId, Duration>,
    /// By how many milliseconds each node's clock is ahead of the leader's.
    pub clocks: BTreeMap<NodeId, i64>,
    /// Managers whose state differs (see [`crate::divergence`]).
    pub differing: BTreeSet<NodeId>,
}

impl Heard {
    /// Judges ready nodes and their ports later by the delay of the managers themselves, through whom all reports pass.
    pub fn excuse(&mut self, state: &State, delay: Duration) {
        for (id, age) in &mut self.ages {
            if *age != LEFT && state.node(id).is_some_and(Node::is_ready) {
                *age = age.saturating_sub(delay);
            }
        }
        for failing in self
            .observations
            .values_mut()
            .flat_map(|it| &mut it.failing)
        {
            failing.lasting = failing.lasting.saturating_sub(delay);
        }
    }
}

/// Updates the problems of all nodes; returns commands only for nodes whose problems changed.
///
/// A node that this leader has not heard yet keeps its problems. So does every node while other nodes that could
/// report about it have not been heard. `features` are those that nodes may lack: [`schema::FEATURES`].
#[must_use]
pub fn judge(state: &State, heard: &Heard, features: &[Feature], now: Timestamp) -> Vec<Command> {
    let ready = |node: &&Node| node.status.state == NodeState::Ready;
    let mut ready = state.nodes().filter(ready);
    let is_complete = ready.all(|node| heard.ages.contains_key(&node.id));
    // With only a few clocks to compare, the wrong one could seem right.
    let clocks = match is_complete {
        true => clocks(state, heard),
        false => BTreeMap::new(),
    };
    let in_use = schema::in_use(state, features);
    let mut commands = Vec::new();
    for node in state.nodes() {
        let known = heard.observations.contains_key(&node.id);
        if !known && node.status.state == NodeState::Ready {
            continue;
        }
        let mut found = Vec::from_iter(schema::lacking(node, &in_use));
        found.extend(self::found(state, heard, node, now));
        found.extend(clock(node, clocks.get(&node.id).copied()));
        if !is_complete {
            keep_shared(&node.problems, &mut found);
        }
        found.retain(|kind| !schema::is_early(state, features, Asked::Problem(kind)));
        found.truncate(MAX_PROBLEMS);
        let problems = merge(&node.problems, found, now);
        if problems != node.problems {
            commands.push(Command::ReportProblems {
                id: node.id.clone(),
                problems,
            });
        }
    }
    commands
}

/// Problems that a node can find without other nodes.
#[must_use]
pub fn own(observation: &Observation, runtime: RuntimeKind) -> Vec<ProblemKind> {
    let mut found = Vec::new();
    if let (RuntimeKind::Docker, Some(reason)) = (runtime, &observation.engine) {
        found.push(ProblemKind::Engine {
            reason: reason.clone(),
        });
    }
    found.extend(
        observation
            .disks
            .iter()
            .filter(|disk| is_full(disk))
            .map(|disk| ProblemKind::Disk {
                user: disk.user,
                path: disk.path.clone(),
                free_bytes: disk.free_bytes,
                total_bytes: disk.total_bytes,
            }),
    );
    let scarce = |used: &&DescriptorUse| {
        used.open.saturating_add(used.limit / DESCRIPTORS_FREE) >= used.limit
    };
    found.extend(observation.descriptors.iter().filter(scarce).map(|used| {
        ProblemKind::Descriptors {
            process: used.process.clone(),
            open: used.open,
            limit: used.limit,
        }
    }));
    let impairments = observation.impairments.iter().cloned();
    found.extend(impairments.map(ProblemKind::Impaired));
    found
}

/// Managers that a node without a session cannot connect to. Whether these managers are alive is unknown, but they
/// are still the first thing to check.
#[must_use]
pub fn alone(observation: &Observation, managers: &[(Place, u16)]) -> Vec<ProblemKind> {
    let closed = |failing: &Failing| {
        let (to, port) = managers.iter().find(|(to, _)| to.node == failing.node)?;
        Some(ProblemKind::Closed {
            to: to.clone(),
            ports: vec![(*port, *port)],
            found: failing.found,
            instead: None,
        })
    };
    observation
        .failing
        .iter()
        .filter(|failing| failing.port == ProbedPort::Cluster && failing.lasting >= FAILING)
        .filter_map(closed)
        .collect()
}

/// All nodes, as each of them needs the list to try the others' ports.
#[must_use]
pub fn peers(state: &State) -> Vec<Peer> {
    let peer = |node: &Node| Peer {
        place: place(node),
        probe_port: node.description.probe_port,
        relay_port: node.description.relay_port,
        is_silent: node.status.state != NodeState::Ready,
        manager: node.manager.as_ref().map(|manager| manager.address),
    };
    state.nodes().map(peer).collect()
}

/// All problems of the cluster, newest first.
#[must_use]
pub fn all(state: &State) -> Vec<NodeProblem> {
    let of = |node: &Node| {
        let at = place(node);
        let with = move |problem: &Problem| NodeProblem {
            at: at.clone(),
            problem: problem.clone(),
        };
        node.problems.iter().map(with).collect::<Vec<_>>()
    };
    let mut all: Vec<NodeProblem> = state.nodes().flat_map(of).collect();
    all.sort_by_key(|found| std::cmp::Reverse(found.problem.since));
    all
}

/// Whether a disk is full, or so nearly full that something is about to fail.
#[must_use]
pub fn is_full(disk: &DiskSpace) -> bool {
    if disk.user == DiskUser::Mount {
        // Such a disk may have any size, and only its share says how fast it has filled.
        return disk.free_bytes < disk.total_bytes / 20;
    }
    let enough = (disk.total_bytes / 20).min(DISK_FREE_BYTES);
    disk.free_bytes < enough.max(DISK_FLOOR_BYTES)
}

/// Identifier, host name and address of a node.
#[must_use]
pub fn place(node: &Node) -> Place {
    Place {
        node: node.id.clone(),
        hostname: node.description.hostname.clone(),
        address: node.description.address,
    }
}

/// The first and the last port of each range.
type PortRanges = Vec<(u16, u16)>;

/// The problems of one node, except for its clock.
fn found(state: &State, heard: &Heard, node: &Node, now: Timestamp) -> Vec<ProblemKind> {
    if node.status.state != NodeState::Ready {
        let found = cut_off(state, heard, node).or_else(|| silent::find(state, heard, node, now));
        return found.into_iter().collect();
    }
    let Some(observation) = heard.observations.get(&node.id) else {
        return Vec::new();
    };
    let mut found = own(observation, node.description.runtime);
    if heard.differing.contains(&node.id) {
        found.push(ProblemKind::State);
    }
    // Closed ports that only cost speed are reported separately.
    let mut closed: BTreeMap<(&NodeId, Closed, Option<u16>), PortRanges> = BTreeMap::new();
    // These failures are from the time when the other node was not ready.
    let is_old = |to| observation.tried.iter().any(|all| all.contains(to));
    for failing in observation.failing.iter().filter(|it| !is_old(&it.node)) {
        if let Some(ports) = closed_ports(state, heard, failing) {
            let instead = instead(state, node, &observation.failing, failing);
            let key = (&failing.node, failing.found, instead);
            closed.entry(key).or_default().push(ports);
        }
    }
    for ((to, how, instead), ports) in closed {
        found.extend(state.node(to).map(|to| ProblemKind::Closed {
            to: place(to),
            ports,
            found: how,
            instead,
        }));
    }
    found
}

/// The port that connections to published ports use while the task ports are closed: that of the container network,
/// if both nodes have one and it is open.
fn instead(state: &State, from: &Node, all: &[Failing], failing: &Failing) -> Option<u16> {
    let is_relay = |other: &Failing| other.node == failing.node && other.port == ProbedPort::Relay;
    if failing.port != ProbedPort::Tasks || all.iter().any(is_relay) {
        return None;
    }
    let port = state.node(&failing.node)?.description.relay_port;
    (port != 0 && from.description.relay_port != 0).then_some(port)
}

/// The ports that are closed if an attempt fails; `None` if the node itself may be down.
fn closed_ports(state: &State, heard: &Heard, failing: &Failing) -> Option<(u16, u16)> {
    let to = state.node(&failing.node)?;
    let age = *heard.ages.get(&failing.node)?;
    // If a node has never reported to a new leader, its silence counts from the election. It may still be dead.
    let lived_on = age + MARGIN < failing.lasting && age < crate::liveness::grace(state);
    if failing.lasting < FAILING || to.status.state != NodeState::Ready || !lived_on {
        return None;
    }
    match failing.port {
        ProbedPort::Tasks => Some(to.description.task_ports),
        ProbedPort::Cluster => {
            let port = to.manager.as_ref()?.address.port();
            Some((port, port))
        }
        ProbedPort::Relay => {
            let port = to.description.relay_port;
            (port != 0).then_some((port, port))
        }
    }
}

/// A silent node that every other node reaches is cut off from the managers: the agent that answers the attempts
/// also sends the heartbeats.
fn cut_off(state: &State, heard: &Heard, node: &Node) -> Option<ProblemKind> {
    if node.description.probe_port == 0 || silent::heir_of_address(state, node).is_some() {
        return None;
    }
    // The agent of a node that left still answers until its tasks have stopped.
    if heard.ages.get(&node.id) == Some(&LEFT) {
        return None;
    }
    // A node that has just joined answers attempts before its first heartbeat.
    let was_cut_off = node
        .problems
        .iter()
        .any(|problem| matches!(problem.kind, ProblemKind::CutOff { .. }));
    if !was_cut_off && !heard.observations.contains_key(&node.id) {
        return None;
    }
    let mut asked = 0;
    for other in state.nodes().filter(|other| other.id != node.id) {
        let observation = heard.observations.get(&other.id);
        let (NodeState::Ready, Some(observation)) = (other.status.state, observation) else {
            continue;
        };
        let vain = observation
            .failing
            .iter()
            .any(|failing| failing.node == node.id && failing.port == ProbedPort::Tasks);
        if vain || !(was_cut_off || observation.has_tried(&node.id)) {
            return None;
        }
        asked += 1;
    }
    let managers = state.nodes().filter_map(|manager| {
        let address = manager.manager.as_ref()?.address;
        Some((place(manager), address.port()))
    });
    let (places, ports): (Vec<Place>, Vec<u16>) =
        managers.filter(|(place, _)| place.node != node.id).unzip();
    let port = *ports.first()?;
    (asked > 0).then_some(ProblemKind::CutOff {
        managers: places,
        port,
    })
}

/// By how much each node's clock is ahead of the median. Compared only with the leader's clock, a leader with a
/// wrong clock would blame all other nodes.
fn clocks(state: &State, heard: &Heard) -> BTreeMap<NodeId, i64> {
    let ready: BTreeSet<&NodeId> = state
        .nodes()
        .filter(|node| node.status.state == NodeState::Ready)
        .map(|node| &node.id)
        .collect();
    let known = || heard.clocks.iter().filter(|(node, _)| ready.contains(node));
    let mut sorted: Vec<i64> = known().map(|(_, ahead)| *ahead).collect();
    sorted.sort_unstable();
    let middle = match sorted.len() {
        0 => return BTreeMap::new(),
        // Of the two middle values, use the one closer to the leader's clock.
        even if even % 2 == 0 => {
            let (low, high) = (sorted[even / 2 - 1], sorted[even / 2]);
            if low.unsigned_abs() < high.unsigned_abs() {
                low
            } else {
                high
            }
        }
        odd => sorted[odd / 2],
    };
    known()
        .map(|(node, ahead)| (node.clone(), ahead.saturating_sub(middle)))
        .collect()
}

fn clock(node: &Node, ahead_ms: Option<i64>) -> Option<ProblemKind> {
    let ahead_ms = ahead_ms?;
    let had = node
        .problems
        .iter()
        .any(|problem| matches!(problem.kind, ProblemKind::Clock { .. }));
    let limit = if had { CLOCK_SOLVED_MS } else { CLOCK_LIMIT_MS };
    (ahead_ms.unsigned_abs() > limit).then_some(ProblemKind::Clock { ahead_ms })
}

/// Adds earlier problems that more than one node can report.
fn keep_shared(before: &[Problem], found: &mut Vec<ProblemKind>) {
    for Problem { kind, .. } in before {
        let shared = matches!(
            kind,
            ProblemKind::Closed { .. } | ProblemKind::CutOff { .. } | ProblemKind::Clock { .. }
        );
        if shared && !found.iter().any(|other| other.is_same(kind)) {
            found.push(kind.clone());
        }
    }
}

/// Existing problems stay unchanged and keep the moment at which they began.
fn merge(before: &[Problem], found: Vec<ProblemKind>, now: Timestamp) -> Vec<Problem> {
    let keep = |kind: ProblemKind| {
        let same = before.iter().find(|problem| problem.kind.is_same(&kind));
        same.cloned().unwrap_or(Problem { since: now, kind })
    };
    found.into_iter().map(keep).collect()
}

#[cfg(test)]
mod tests;
