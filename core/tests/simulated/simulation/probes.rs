//! What nodes report besides their tasks: the results of their probes, their disks, engines and volumes.
//!
//! `core::diagnosis::probes` says which ports a node tries. Here it tries all of them in every tick.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::command::Command;
use swarmlet_core::diagnosis::probes::{self, ProbeInterest, ProbeTarget};
use swarmlet_core::diagnosis::{self, DiskSpace, Failing, Observation, Peer, ProbedPort, SUSPECT};
use swarmlet_core::model::{Closed, DiskUser, NodeId, Timestamp};
use swarmlet_core::volumes;

use super::Simulation;
use crate::agent::Host;

/// Since when each probe of each node fails. A probe begins again when its target falls silent or returns.
pub(super) type FailingProbes = BTreeMap<(NodeId, ProbeTarget, ProbeInterest), Timestamp>;

impl Simulation {
    /// The leader gets the observation of each node that has a session, and keeps those of the others.
    pub(super) fn observe_hosts(&mut self) {
        let before = std::mem::take(&mut self.topology_mut().failing);
        let mut failing = FailingProbes::new();
        let topology = self.topology.as_ref().unwrap();
        // Most ticks have no fault, and probes would take much of their time.
        let is_calm = topology.cuts.is_empty()
            && self
                .state
                .nodes()
                .all(|node| node.is_ready() && self.is_connected(&node.id));
        let peers = if is_calm {
            Vec::new()
        } else {
            diagnosis::peers(&self.state)
        };
        for (id, agent) in self.agents.iter().filter(|(_, agent)| agent.connected) {
            let mut observation = own_observation(&agent.host);
            let silent = peers.iter().filter(|peer| peer.is_silent);
            let mut tried: BTreeSet<NodeId> = silent.map(|peer| peer.place.node.clone()).collect();
            for (target, interest) in probes::wanted(id, &peers) {
                let Some(found) = self.probe(&agent.host, &peers, &target) else {
                    continue;
                };
                let (node, port) = (target.node.clone(), target.port);
                let key = (id.clone(), target, interest);
                let since = before.get(&key).copied().unwrap_or(self.now);
                failing.insert(key, since);
                let lasting = self.now.since(since);
                if lasting < SUSPECT {
                    tried.remove(&node);
                } else {
                    observation.failing.push(Failing {
                        node,
                        port,
                        found,
                        lasting,
                    });
                }
            }
            observation.tried = Some(tried);
            self.observations
                .insert(id.clone(), (observation, self.now));
        }
        self.topology_mut().failing = failing;
    }

    /// How an attempt fails. It reaches the host that has the address now, and the relay outlives its daemon.
    fn probe(&self, from: &Host, peers: &[Peer], target: &ProbeTarget) -> Option<Closed> {
        let peer = peers.iter().find(|peer| peer.place.node == target.node)?;
        let mut hosts = self.agents.values().map(|agent| &agent.host);
        match hosts.find(|to| to.name == peer.place.hostname && self.reaches(from, to)) {
            None => Some(Closed::Dropped),
            Some(to) if to.runs_daemon() || target.port == ProbedPort::Relay => None,
            Some(_) => Some(Closed::Refused),
        }
    }

    /// Each node with a session says whether it has an engine, and keeps its volumes as `agent/src/session/volumes.rs` does.
    pub(super) fn hosts_report(&mut self) -> Vec<Command> {
        let (state, mut reports) = (&self.state, Vec::new());
        for (id, agent) in self.agents.iter_mut().filter(|(_, agent)| agent.connected) {
            let host = &mut agent.host;
            let (Some(node), Some(copies)) = (state.node(id), &mut host.volumes) else {
                continue;
            };
            if node.description.engine_version.is_empty() != host.is_engine_stopped {
                let mut description = Box::new(node.description.clone());
                description.engine_version =
                    if host.is_engine_stopped { "" } else { "29.0" }.to_owned();
                let id = id.clone();
                reports.push(Command::DescribeNode { id, description });
            }
            if host.is_engine_stopped {
                continue;
            }
            for due in volumes::stamps_due(state, id) {
                if let Some(copy) = copies
                    .get_mut(&due.name)
                    .filter(|it| it.identity == due.identity)
                {
                    copy.stamp = due.stamp;
                }
            }
            let removals = state.node_volumes(id).into_iter();
            for removal in removals.flat_map(|list| list.pending_removals()) {
                copies.retain(|name, copy| {
                    *name != removal.name || copy.identity != removal.identity
                });
            }
            reports.extend(volumes::report(state, id, &host.volume_list()));
        }
        reports
    }
}

fn own_observation(host: &Host) -> Observation {
    let disk = DiskSpace {
        user: DiskUser::State,
        path: "/var/lib".to_owned(),
        free_bytes: host.free_bytes(),
        total_bytes: 1 << 35,
    };
    Observation {
        disks: vec![disk],
        engine: host.is_engine_stopped.then(|| "it is stopped".to_owned()),
        ..Observation::default()
    }
}
