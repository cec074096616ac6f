//! Which connections a task accepts.

use std::net::IpAddr;

use swarmlet_core::model::TaskState;

use super::Entry;
use crate::network::OwnTask;
use crate::network::listening::{Listening, Subject};
use crate::runtime::Container;

impl Entry {
    /// Returns the address at which the task accepts connections: `None` if it accepts none, `Some(None)` if it uses
    /// the host's address.
    pub(in crate::worker) fn serving(&self) -> Option<Option<IpAddr>> {
        let address = match &self.container {
            Some(container) if self.seen && container.is_running() => container.address,
            // The agent has just started. The engine may need long for its first answer, and clients must not wait.
            None if !self.seen && self.still_runs => self.status.container.as_ref()?.address,
            _ => return None,
        };
        let serves = !self.suspect && self.status.state == TaskState::Running && !self.is_ejected();
        serves.then_some(address)
    }

    /// Returns what the host connects: `None` if the task has no networks, or no container and will get none.
    pub(in crate::worker) fn own_task(&self) -> Option<OwnTask> {
        let task = self
            .task
            .as_ref()
            .filter(|task| !task.networks.is_empty())?;
        let may_start = !self.is_leaving() && !self.status.state.is_terminal();
        (self.may_run() || may_start || self.step.is_some()).then(|| OwnTask {
            networks: task.networks.clone(),
            listening: self.listening().to_vec(),
            serving: self.serving().is_some(),
            name_servers: task.spec.container().map_or_else(Vec::new, |container| {
                container.engine.dns.nameservers.clone()
            }),
        })
    }

    /// Returns the container whose open ports are read, if other containers can reach it.
    pub(in crate::worker) fn to_read(&self) -> Option<Subject> {
        let container = self.container.as_ref()?;
        let status = self.status.container.as_ref();
        let status =
            status.filter(|status| (&status.id, status.pid) == (&container.id, container.pid))?;
        self.is_read(container).then(|| Subject {
            task: self.id.clone(),
            container: container.id.clone(),
            pid: container.pid,
            ports: self.listening().to_vec(),
            unbound: status.unbound.clone(),
        })
    }

    /// The UDP ports that a new container must bind before it gets datagrams.
    pub(super) fn udp_to_await(&self, container: &Container) -> Vec<u16> {
        let task = self.task.iter().filter(|_| self.is_read(container));
        task.flat_map(|task| task.udp_targets()).collect()
    }

    fn is_read(&self, container: &Container) -> bool {
        let has_networks = self
            .task
            .as_ref()
            .is_some_and(|task| !task.networks.is_empty());
        has_networks && container.is_running() && container.pid != 0
    }

    /// Records the open ports of a container.
    pub(in crate::worker) fn listens(&mut self, listening: Listening) {
        if let Some(container) = &mut self.status.container
            && container.id == listening.container
        {
            container.listening = listening.ports;
            container.unbound = listening.unbound;
        }
    }

    fn listening(&self) -> &[u16] {
        let container = self.status.container.as_ref();
        container.map_or(&[], |container| &container.listening)
    }
}
