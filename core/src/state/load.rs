//! What a node's tasks use.

use std::collections::BTreeMap;

use crate::model::{PortMode, Protocol, Resources, ServiceId, Task};

/// The sums over a node's live tasks. A task that has ended counts for nothing. A task that is being stopped
/// counts until it has ended.
///
/// The state keeps one `Load` per node and updates it with each task, because a new count for every placement
/// would take quadratic time. The sums have wider types than their summands, so that adding and removing a task
/// always restores the same value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Load {
    nano_cpus: u128,
    memory_bytes: u128,
    generic: BTreeMap<String, u128>,
    /// Ports published on the node itself, with the number of tasks that use them.
    host_ports: BTreeMap<(u16, Protocol), usize>,
    /// Number of tasks by service.
    services: BTreeMap<ServiceId, usize>,
    /// Number of tasks that are not told to stop, of all services.
    members: usize,
}

impl Load {
    /// Adds a task to the sums.
    pub(crate) fn add(&mut self, task: &Task) {
        if !task.is_live() {
            return;
        }
        let wanted = task.spec.reservations();
        self.nano_cpus += u128::from(wanted.nano_cpus);
        self.memory_bytes += u128::from(wanted.memory_bytes);
        for (kind, &amount) in wanted.generic.iter().filter(|(_, amount)| **amount != 0) {
            *self.generic.entry(kind.clone()).or_default() += u128::from(amount);
        }
        for port in host_ports(task) {
            *self.host_ports.entry(port).or_default() += 1;
        }
        *self.services.entry(task.service.clone()).or_default() += 1;
        self.members += usize::from(task.is_member());
    }

    /// Removes a task that was added before.
    pub(crate) fn remove(&mut self, task: &Task) {
        if !task.is_live() {
            return;
        }
        let wanted = task.spec.reservations();
        self.nano_cpus -= u128::from(wanted.nano_cpus);
        self.memory_bytes -= u128::from(wanted.memory_bytes);
        for (kind, &amount) in wanted.generic.iter().filter(|(_, amount)| **amount != 0) {
            take(&mut self.generic, kind, u128::from(amount));
        }
        for port in host_ports(task) {
            take(&mut self.host_ports, &port, 1);
        }
        take(&mut self.services, &task.service, 1);
        self.members -= usize::from(task.is_member());
    }

    /// The reserved resources. Sums that are too large for the type saturate.
    pub(crate) fn reserved(&self) -> Resources {
        let most = |sum: u128| u64::try_from(sum).unwrap_or(u64::MAX);
        let generic = self.generic.iter();
        Resources {
            nano_cpus: most(self.nano_cpus),
            memory_bytes: most(self.memory_bytes),
            generic: generic
                .map(|(kind, &sum)| (kind.clone(), most(sum)))
                .collect(),
            ..Resources::default()
        }
    }

    /// Reserved CPU in billionths of a core.
    pub(crate) fn nano_cpus(&self) -> u128 {
        self.nano_cpus
    }

    /// Reserved memory in bytes.
    pub(crate) fn memory_bytes(&self) -> u128 {
        self.memory_bytes
    }

    /// Reserved amount of a generic resource.
    pub(crate) fn generic(&self, kind: &str) -> u128 {
        self.generic.get(kind).copied().unwrap_or(0)
    }

    /// Whether a task uses this port of the node.
    pub(crate) fn has_port(&self, port: (u16, Protocol)) -> bool {
        self.host_ports.contains_key(&port)
    }

    /// Number of tasks of a service.
    pub(crate) fn of_service(&self, service: &ServiceId) -> usize {
        self.services.get(service).copied().unwrap_or(0)
    }

    /// Number of tasks that are not told to stop, of all services.
    pub(crate) fn members(&self) -> usize {
        self.members
    }
}

/// The ports of its node that a task publishes by number.
pub(crate) fn host_ports(task: &Task) -> impl Iterator<Item = (u16, Protocol)> {
    task.ports
        .iter()
        .filter(|port| port.mode == PortMode::Host && port.published != 0)
        .map(|port| (port.published, port.protocol))
}

/// Subtracts from a sum, and removes the entry when it reaches zero.
fn take<K, N>(sums: &mut BTreeMap<K, N>, key: &K, amount: N)
where
    K: Ord,
    N: Copy + Default + PartialEq + std::ops::Sub<Output = N>,
{
    if let Some(sum) = sums.get_mut(key) {
        *sum = *sum - amount;
        if *sum == N::default() {
            sums.remove(key);
        }
    }
}
