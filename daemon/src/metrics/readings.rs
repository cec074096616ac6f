//! Collects the values of one page from the parts of the daemon.

use std::collections::BTreeSet;
use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::disk_space::FullDisks;
use swarmlet_core::metrics::{DaemonFacts, DaemonFault, LeaderFacts};
use swarmlet_core::model::{Task, Timestamp};
use swarmlet_core::state::State;
use swarmlet_lb::status::{KernelPathStatus, Status};
use swarmlet_manager::Manager;

use crate::balancer::Condition;
use crate::record::StoredSettings;
use crate::view::{Active, Phase};

pub(super) struct Readings {
    pub(super) daemon: DaemonFacts,
    /// `None` unless the node is active.
    pub(super) node: Option<NodeReadings>,
}

pub(super) struct NodeReadings {
    pub(super) has_session: bool,
    pub(super) is_balancer_up: bool,
    pub(super) manager: Option<ManagerReadings>,
    /// Each container with its CPU time and its bytes of memory.
    pub(super) usage: Vec<(Task, Duration, u64)>,
    pub(super) generations: Vec<Status>,
    pub(super) kernel_path: Option<KernelPathStatus>,
}

pub(super) struct ManagerReadings {
    pub(super) term: u64,
    pub(super) is_leader: bool,
    pub(super) has_leader: bool,
    pub(super) voters: BTreeSet<u64>,
    pub(super) reachable: BTreeSet<u64>,
    pub(super) full_disks: Option<FullDisks>,
    pub(super) state: Arc<State>,
    pub(super) now: Timestamp,
}

impl Readings {
    pub(super) async fn take(phase: &Phase) -> Self {
        let Some(active) = phase.active() else {
            let daemon = DaemonFacts {
                hostname: StoredSettings::default().node_name(),
                faults: Vec::from_iter(phase.waits_for().map(|_| DaemonFault::AddressMissing)),
                ..DaemonFacts::default()
            };
            return Self { daemon, node: None };
        };
        let usage = active.agent.usage().await;
        let mut generations = active.balancer.generations().await;
        hide_private_ports(&mut generations);
        let condition = active.balancer.condition().borrow().clone();
        let node = NodeReadings {
            has_session: active.agent.connected().borrow().manager.is_some(),
            is_balancer_up: condition != Condition::Down,
            manager: active.manager.as_ref().map(ManagerReadings::take),
            usage,
            generations,
            kernel_path: active.balancer.kernel_path(),
        };
        let daemon = DaemonFacts {
            node: Some(active.node.clone()),
            hostname: active.hostname.clone(),
            faults: faults(active, &node, &condition),
            problems: active.agent.problems().borrow().clone(),
        };
        Self {
            daemon,
            node: Some(node),
        }
    }
}

impl ManagerReadings {
    fn take(manager: &Manager) -> Self {
        let raft = manager.raft();
        let leadership = *raft.watch_leadership().borrow();
        Self {
            term: leadership.term,
            is_leader: leadership.is_self,
            has_leader: leadership.leader.is_some(),
            voters: raft.voters().into_keys().collect(),
            reachable: raft.reachable(),
            full_disks: raft.full_disks(),
            state: manager.state(),
            now: raft.now(),
        }
    }

    pub(super) fn leader_facts(&self) -> Option<LeaderFacts<'_>> {
        self.is_leader.then(|| LeaderFacts {
            state: &self.state,
            now: self.now,
            full_disks: self.full_disks.clone(),
            unreachable_voters: &self.voters - &self.reachable,
        })
    }
}

fn faults(active: &Active, node: &NodeReadings, balancer: &Condition) -> Vec<DaemonFault> {
    let mut faults = match balancer {
        Condition::Down => vec![DaemonFault::BalancerDown],
        Condition::Up(errors) => vec![DaemonFault::PortUnserved; errors.len()],
    };
    if active.expelled().is_some() {
        faults.push(DaemonFault::Expelled);
        return faults;
    }
    faults.extend((!node.has_session).then_some(DaemonFault::NoSession));
    let lacks_leader = node
        .manager
        .as_ref()
        .is_some_and(|manager| !manager.has_leader);
    faults.extend(lacks_leader.then_some(DaemonFault::NoLeader));
    if let Some(status) = &node.kernel_path {
        let listeners = status.listeners.iter().map(|listener| &listener.forwarding);
        let all = listeners.chain(status.networks.iter().map(|network| &network.forwarding));
        let curable = all.filter(|forwarding| !forwarding.remedy.is_empty());
        faults.extend(repeat_n(DaemonFault::KernelPathUnused, curable.count()));
    }
    faults
}

/// The page has no authentication, and the task port behind a loopback address is open in containers of earlier versions.
fn hide_private_ports(generations: &mut [Status]) {
    let listeners = generations
        .iter_mut()
        .flat_map(|status| &mut status.listeners);
    let private =
        listeners.filter(|listener| listener.listen.ip.is_some_and(|ip| ip.is_loopback()));
    for endpoint in private.flat_map(|listener| &mut listener.endpoints) {
        endpoint.address.set_port(0);
    }
}
