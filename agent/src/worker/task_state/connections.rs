//! Which connections a task accepts.

use std::net::IpAddr;

use swarmlet_core::model::{Probed, Task, TaskState};

use super::Entry;
use super::Step;
use super::follow::address;
use crate::network::listening::{Listening, Place, Subject};
use crate::network::reach::Target;
use crate::network::{OwnTask, chosen_name_servers};
use crate::packet_filter::ContainerAddress;
use crate::runtime::Container;
use crate::worker::LocalClaim;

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

    /// Whether it has an IAM role, and runs or may run again.
    pub(in crate::worker) fn needs_credentials(&self) -> bool {
        let task = self
            .task
            .as_ref()
            .filter(|task| task.spec.aws_roles().next().is_some());
        // The assignment has an earlier status.
        let may_start = |task: &Task| {
            Task {
                status: self.status.clone(),
                ..task.clone()
            }
            .needs_files()
        };
        task.is_some_and(|task| {
            self.may_run() || self.step.is_some() || (!self.is_leaving() && may_start(task))
        })
    }

    /// Returns what the host connects: `None` if the task has no networks, or no container and will get none.
    pub(in crate::worker) fn own_task(&self) -> Option<OwnTask> {
        let task = self
            .task
            .as_ref()
            .filter(|task| !task.networks.is_empty())?;
        self.may_have_container().then(|| OwnTask {
            networks: task.networks.clone(),
            listening: self.listening().to_vec(),
            serving: self.serving().is_some(),
            primary_claim: LocalClaim::resolve(self.local_claim(), self.serving())
                .map(|local| local.claim),
            has_role: task.spec.aws_roles().next().is_some(),
            name_servers: task.spec.container().map_or_else(Vec::new, |container| {
                chosen_name_servers(&container.engine.dns)
            }),
        })
    }

    /// The task with the address of its container, if it has a container or may get one.
    pub(in crate::worker) fn container_address(&self) -> Option<(&Task, ContainerAddress)> {
        let task = self.task.as_ref().filter(|_| self.may_have_container())?;
        let stored = || {
            self.status
                .container
                .as_ref()
                .and_then(|status| status.address)
        };
        let found = self
            .container
            .as_ref()
            .map_or_else(stored, |container| container.address);
        let address = match found {
            _ if self.step == Some(Step::Start) => ContainerAddress::Starting,
            Some(address) => ContainerAddress::Known(address),
            None => ContainerAddress::Unknown,
        };
        Some((task, address))
    }

    fn may_have_container(&self) -> bool {
        let may_start = !self.is_leaving() && !self.status.state.is_terminal();
        self.may_run() || may_start || self.step.is_some()
    }

    /// Returns the container whose open ports are read, if other containers or clients can reach it. `advertise` is
    /// the address on which task ports are bound.
    pub(in crate::worker) fn to_read(&self, advertise: IpAddr) -> Option<Subject> {
        let container = self.container.as_ref()?;
        let task = self.readable(container)?;
        let status = self.status.container.as_ref();
        let status =
            status.filter(|status| (&status.id, status.pid) == (&container.id, container.pid))?;
        let target = |port| Target {
            port,
            address: address(port, container, advertise),
        };
        let targets: Vec<Target> = task.tcp_targets().map(target).collect();
        let place = match container.address {
            _ if !task.networks.is_empty() => Place::Network,
            _ if targets.is_empty() => return None,
            Some(_) => Place::Bridge,
            None => Place::Host,
        };
        let known = Listening {
            task: self.id.clone(),
            container: container.id.clone(),
            ports: status.listening.clone(),
            unbound: status.unbound.clone(),
            probed: status.probed.clone(),
        };
        Some(Subject {
            pid: container.pid,
            place,
            targets,
            known,
        })
    }

    /// The UDP ports that a new container must bind before it gets datagrams.
    pub(super) fn udp_to_await(&self, container: &Container) -> Vec<u16> {
        let task = self.readable(container).into_iter();
        let task = task.filter(|task| !task.networks.is_empty());
        task.flat_map(Task::udp_targets).collect()
    }

    /// The published TCP ports of a new container are closed until a connect succeeds.
    pub(super) fn tcp_to_await(&self, container: &Container) -> Option<Probed> {
        let closed: Vec<u16> = self.readable(container)?.tcp_targets().collect();
        (!closed.is_empty()).then(|| Probed {
            closed,
            ..Probed::default()
        })
    }

    /// Returns the task, if its container has a process whose sockets can be read.
    fn readable(&self, container: &Container) -> Option<&Task> {
        let has_process = container.is_running() && container.pid != 0;
        self.task.as_ref().filter(|_| has_process)
    }

    /// Records the open ports of a container.
    pub(in crate::worker) fn listens(&mut self, listening: Listening) {
        if let Some(container) = &mut self.status.container
            && container.id == listening.container
        {
            container.listening = listening.ports;
            container.unbound = listening.unbound;
            container.probed = listening.probed;
        }
    }

    fn listening(&self) -> &[u16] {
        let container = self.status.container.as_ref();
        container.map_or(&[], |container| &container.listening)
    }
}
