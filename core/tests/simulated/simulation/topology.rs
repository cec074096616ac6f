//! Who reaches whom, who leads, and which agents have a session as a result.
//!
//! Raft is a model: a manager leads if it connects to a majority, and writes if a majority stores its entries. What
//! managers do about full disks is real (`core::disk_space`). A cluster
//! without managers among its nodes has a leader on a machine that never fails.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::disk_space::{self, Lead, Voter};
use swarmlet_core::fixtures;
use swarmlet_core::model::{ManagerInfo, Node, NodeId, Role, Timestamp};
use swarmlet_core::state::State;

use super::Simulation;
use super::probes::FailingProbes;
use crate::agent::{Host, LeavePhase, SessionReply};

/// How long managers take to notice that they have no leader, and to elect one.
const ELECTION: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Topology {
    /// The hosts that reach nothing, and that nothing reaches.
    pub(crate) isolated: BTreeSet<String>,
    /// The first host cannot connect to the second one.
    pub(crate) cuts: BTreeSet<(String, String)>,
    /// No manager can lead before this time.
    pub(crate) leaderless_until: Timestamp,
    leader: Option<Leader>,
    /// When there last was a leader.
    led_at: Timestamp,
    /// When the cluster last could not write.
    stuck_at: Timestamp,
    /// The states of the managers that the leader does not replicate to.
    pub(super) lagging: BTreeMap<NodeId, State>,
    pub(super) failing: FailingProbes,
}

#[derive(Clone, PartialEq, Eq)]
enum Leader {
    Outside,
    Manager(NodeId),
}

impl Simulation {
    /// From now on, the hosts determine sessions, and report their volumes and what they observe. The first nodes become
    /// managers.
    pub(crate) fn add_topology(&mut self, managers: usize) {
        self.topology = Some(Topology::default());
        for node in self.state.clone().nodes().take(managers) {
            self.update_node(&node.id, |spec| spec.role = Role::Manager)
                .unwrap();
            let (id, manager) = (node.id.clone(), Some(seat(&self.state, node)));
            self.user(Command::SetManager { id, manager }).unwrap();
        }
        self.topology_mut().leader = Some(match self.managers().first() {
            Some(first) => Leader::Manager(first.id.clone()),
            None => Leader::Outside,
        });
    }

    pub(crate) fn topology_mut(&mut self) -> &mut Topology {
        self.topology.as_mut().expect("the cluster has a topology")
    }

    /// A worker like the others.
    pub(crate) fn new_node(&self, number: u8) -> Node {
        let mut node = fixtures::node(&format!("n{number}"), number, 4, 8 << 30);
        let model = &self.state.nodes().next().unwrap().description;
        node.description.relay_port = model.relay_port;
        node.description.probe_port = model.probe_port;
        node
    }

    pub(crate) fn host(&self, node: &NodeId) -> Option<&Host> {
        self.agents.get(node).map(|agent| &agent.host)
    }

    /// The present node of a host.
    pub(crate) fn node_named(&self, name: &str) -> Option<NodeId> {
        let mut agents = self.agents.iter();
        let (id, _) = agents.find(|(_, agent)| agent.host.name == name)?;
        Some(id.clone())
    }

    /// Whether packets from one host get an answer from the kernel of another one.
    pub(crate) fn reaches(&self, from: &Host, to: &Host) -> bool {
        let is_cut = |it: &Topology| {
            let mut cuts = it.cuts.iter();
            it.isolated.contains(&from.name)
                || it.isolated.contains(&to.name)
                || cuts.any(|(one, other)| *one == from.name && *other == to.name)
        };
        !from.is_off && !to.is_off && (from.name == to.name || !self.topology.iter().any(is_cut))
    }

    /// Whether the daemon of one node can call that of another one.
    pub(crate) fn can_call(&self, from: &NodeId, to: &NodeId) -> bool {
        let hosts = self.host(from).zip(self.host(to));
        hosts.is_some_and(|(from, to)| {
            from.runs_daemon() && to.runs_daemon() && self.reaches(from, to)
        })
    }

    pub(crate) fn managers(&self) -> Vec<&Node> {
        let nodes = self.state.nodes();
        nodes.filter(|node| node.manager.is_some()).collect()
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.topology.iter().all(|it| it.leader.is_some())
    }

    pub(crate) fn leads(&self, node: &NodeId) -> bool {
        let leader = self.topology.as_ref().and_then(|it| it.leader.as_ref());
        matches!(leader, Some(Leader::Manager(id)) if id == node)
    }

    /// Whether the cluster accepts changes.
    pub(crate) fn can_write(&self) -> bool {
        match self.topology.as_ref().map(|it| &it.leader) {
            None | Some(Some(Leader::Outside)) => true,
            Some(None) => false,
            Some(Some(Leader::Manager(leader))) => self.could_write(leader),
        }
    }

    /// Whether a manager could commit entries if it led.
    pub(crate) fn could_write(&self, leader: &NodeId) -> bool {
        self.stores(leader, leader) && self.is_majority(|other| self.stores(leader, other))
    }

    /// For how long this leader has been able to write.
    pub(crate) fn writing_for(&self) -> Duration {
        let stuck = self.topology.iter().map(|it| self.now.since(it.stuck_at));
        stuck.fold(self.leader_for(), Duration::min)
    }

    fn stores(&self, leader: &NodeId, follower: &NodeId) -> bool {
        self.can_call(leader, follower) && self.host(follower).is_some_and(|it| !it.is_disk_full)
    }

    fn is_majority(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        let managers = self.managers();
        2 * managers.iter().filter(|it| counts(&it.id)).count() > managers.len()
    }

    /// Ends the lead of a manager that has lost its majority. Call this after each fault, before the next write.
    pub(crate) fn check_leader(&mut self) {
        let Some(topology) = &self.topology else {
            return;
        };
        let stays = self.now >= topology.leaderless_until
            && match &topology.leader {
                Some(Leader::Manager(id)) => self.is_majority(|other| self.can_call(id, other)),
                Some(Leader::Outside) => true,
                None => false,
            };
        if !stays {
            self.depose_leader();
        }
        let Some(Leader::Manager(leader)) = self.topology_mut().leader.clone() else {
            return;
        };
        let managers = self.managers().into_iter();
        let managers = managers.map(|it| (it.id.clone(), self.stores(&leader, &it.id)));
        for (id, stores) in managers.collect::<Vec<_>>() {
            let lagging = &mut self.topology.as_mut().unwrap().lagging;
            if stores {
                lagging.remove(&id);
            } else {
                lagging.entry(id).or_insert_with(|| self.state.clone());
            }
        }
    }

    pub(super) fn depose_leader(&mut self) {
        self.topology_mut().leader = None;
    }

    pub(super) fn connect_hosts(&mut self) {
        if self.topology.is_none() {
            return;
        }
        self.check_leader();
        if let Some(next) = self.next_leader() {
            self.topology_mut().leader = Some(next);
            self.change_leader();
            self.check_leader();
        }
        let (now, has_leader, can_write) = (self.now, self.has_leader(), self.can_write());
        let topology = self.topology_mut();
        topology.led_at = if has_leader { now } else { topology.led_at };
        topology.stuck_at = if can_write { topology.stuck_at } else { now };
        for id in Vec::from_iter(self.agents.keys().cloned()) {
            let reply = self.reply_to(&id);
            let agent = self.agents.get_mut(&id).unwrap();
            let has_left = matches!(
                agent.leave_phase(),
                Some(LeavePhase::StoppingAll | LeavePhase::Left)
            );
            if has_left && agent.connected && reply == SessionReply::Welcome {
                self.left.insert(id);
            }
            agent.host.volumes.get_or_insert_default();
            agent.hear(
                if has_left {
                    SessionReply::Refusal
                } else {
                    reply
                },
                now,
            );
        }
        self.observe_hosts();
    }

    /// The manager that wins an election in this tick. It needs the whole log.
    fn next_leader(&self) -> Option<Leader> {
        let topology = self.topology.as_ref()?;
        let leaderless_for = self.now.since(topology.led_at);
        if let Some(Leader::Manager(leader)) = &topology.leader {
            let (own, voters) = self.voters_seen_by(leader);
            let Lead::HandOver { to } = disk_space::judge(own, &voters) else {
                return None;
            };
            let heir = self.managers().into_iter().find(|it| raft_id(it) == to)?;
            // Its election needs a majority, too.
            let wins = self.is_majority(|other| self.can_call(&heir.id, other));
            return wins.then(|| Leader::Manager(heir.id.clone()));
        }
        if topology.leader.is_some()
            || self.now < topology.leaderless_until
            || leaderless_for < ELECTION
        {
            return None;
        }
        let mut candidates = self.managers();
        if candidates.is_empty() {
            return Some(Leader::Outside);
        }
        candidates.retain(|it| {
            let replica = topology.lagging.get(&it.id).unwrap_or(&self.state);
            let (own, voters) = self.voters_seen_by(&it.id);
            replica.version() == self.state.version()
                && disk_space::may_stand(own, &voters, leaderless_for)
                && self.is_majority(|other| self.can_call(&it.id, other))
        });
        let winner = candidates.get(self.elections % candidates.len().max(1))?;
        Some(Leader::Manager(winner.id.clone()))
    }

    /// The Raft id of a manager, and what it knows about all voters.
    fn voters_seen_by(&self, manager: &NodeId) -> (u64, Vec<Voter>) {
        let voter = |other: &Node| Voter {
            raft_id: raft_id(other),
            is_reachable: self.can_call(manager, &other.id),
            free_bytes: self.host(&other.id).map(Host::free_bytes),
        };
        let own = raft_id(self.state.node(manager).unwrap());
        (own, self.managers().into_iter().map(voter).collect())
    }

    /// An agent needs a manager that is in contact with the leader in both directions, and stores its entries.
    pub(super) fn is_answered(&self, id: &NodeId) -> bool {
        let topology = self.topology.as_ref().unwrap();
        let host = &self.agents[id].host;
        match &topology.leader {
            None => false,
            Some(Leader::Outside) => host.runs_daemon() && !topology.isolated.contains(&host.name),
            Some(Leader::Manager(leader)) => self.managers().iter().any(|manager| {
                self.can_call(id, &manager.id)
                    && self.can_call(&manager.id, leader)
                    && (manager.id == *leader || self.stores(leader, &manager.id))
            }),
        }
    }

    fn reply_to(&self, id: &NodeId) -> SessionReply {
        match self.state.node(id) {
            _ if !self.is_answered(id) => SessionReply::Silence,
            Some(node) if !node.superseded => SessionReply::Welcome,
            Some(_) | None => SessionReply::Refusal,
        }
    }
}

fn raft_id(manager: &Node) -> u64 {
    manager.manager.as_ref().unwrap().raft_id
}

/// The place of a new manager in Raft.
pub(super) fn seat(state: &State, node: &Node) -> ManagerInfo {
    ManagerInfo {
        raft_id: state.cluster().unwrap().next_raft_id,
        address: SocketAddr::new(node.description.address, 2377),
    }
}
