//! Replaces the state of a cluster that has no leader, and lets hosts join again.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use swarmlet_core::events::Observer;
use swarmlet_core::model::{NodeId, Role};
use swarmlet_core::recovery::{self, Survivor};
use swarmlet_core::restore;
use swarmlet_core::state::State;

use super::{Simulation, topology};
use crate::agent::LeavePhase;

impl Simulation {
    /// `swarmlet init --force-new-cluster`. The manager may lack the latest changes.
    pub(crate) fn force_new_cluster(&mut self, node: &NodeId) -> Result<()> {
        ensure!(!self.has_leader(), "the cluster has a leader");
        ensure!(self.can_call(node, node), "its daemon is stopped");
        let manager = self.state.node(node).and_then(|it| it.manager.as_ref());
        let survivor = Survivor {
            node: node.clone(),
            address: manager.context("it is no manager")?.address,
            now: self.time(),
        };
        let lagging = &self.topology.as_ref().unwrap().lagging;
        let state = recovery::go_on_alone(lagging.get(node).unwrap_or(&self.state), &survivor)?;
        self.continue_with(state);
        Ok(())
    }

    /// `swarmlet cluster restore` on a new host, which the workers find.
    pub(crate) fn restore_on_new_host(&mut self, backup: &State) -> Result<()> {
        ensure!(!self.has_leader(), "the cluster has a leader");
        let mut node = self.new_node(6 + u8::try_from(self.recoveries)?);
        node.spec.role = Role::Manager;
        node.manager = Some(topology::seat(backup, &node));
        let state = restore::on_new_host(backup, node.clone(), None, self.time())?;
        self.add_agent(&node);
        self.continue_with(state);
        Ok(())
    }

    fn continue_with(&mut self, state: State) {
        self.observer = Observer::new(Arc::new(state.clone()));
        self.state = state;
        self.recoveries += 1;
        self.late = None;
        self.assigned.clear();
        self.drains.clear();
        self.recent.clear();
        self.counted.clear();
        self.topology_mut().lagging.clear();
        self.depose_leader();
    }

    /// The hosts that have left join as new workers, with their disks.
    pub(crate) fn join_again(&mut self) {
        let has_left = |id: &NodeId| self.agents[id].leave_phase() == Some(LeavePhase::Left);
        let Some(id) = self.agents.keys().find(|id| has_left(id)).cloned() else {
            return;
        };
        if !self.can_write() || !self.is_answered(&id) {
            return;
        }
        let former = self.agents.remove(&id).unwrap();
        let mut node = self.new_node(former.host.name[1..].parse().unwrap());
        node.id = NodeId::from_random(self.random.next_u128());
        let id = node.id.clone();
        self.join(node);
        let agent = self.agents.get_mut(&id).unwrap();
        (agent.host, agent.stop_time) = (former.host, former.stop_time);
    }
}
