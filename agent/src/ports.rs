//! Assigns host ports to tasks.
//!
//! The agent assigns ports from its own range and does not leave this to the engine. The engine's ephemeral range
//! collides with outgoing connections, and the engine might give a port to another task while old tables still
//! contain it. A used port is assigned again only after the node uses a table without the port's task and
//! [`COOLDOWN`] has passed.
//!
//! A service may publish a port of the range. The balancer then listens on it, so it is not free. Ports that are known
//! to be published are also avoided while nothing listens: after a reboot, and between two tasks with `mode=host`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::time::Duration;

use swarmlet_core::model::{
    NodeId, PortMode, PortSpec, Protocol, Task, TaskId, TaskPort, Timestamp,
};

/// How long a port stays unused after its task ended. Nodes without a connection to the managers continue with an old
/// table. By the end of this time their balancers have found the endpoint dead and ejected it.
const COOLDOWN: Duration = Duration::from_secs(60);

/// A range of this size or smaller has no port to spare for the probes of other nodes.
const SMALL_RANGE: u16 = 16;

/// Why a task gets no ports.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PortError {
    /// All ports are in use, in cooldown, or taken by other programs.
    #[error("no free task port in {0}-{1}")]
    Exhausted(u16, u16),
    /// The machine no longer has the address on which task ports are bound.
    #[error(
        "no network interface has this node's address {0}: restore the address, or restart the \
         daemon to use the machine's new address"
    )]
    NoAddress(IpAddr),
}

/// The stored form.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SavedPorts {
    pub(crate) held: BTreeMap<TaskId, Vec<TaskPort>>,
    pub(crate) resting: BTreeMap<u16, Resting>,
}

/// A port in cooldown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Resting {
    /// The last task that used it.
    pub(crate) task: TaskId,
    /// Time since when it is unused, by the wall clock, because the value must survive a restart.
    pub(crate) since: Timestamp,
    /// Whether the node uses a table without that task.
    pub(crate) acknowledged: bool,
}

/// Assigns task ports.
pub(crate) struct Ports {
    address: IpAddr,
    range: (u16, u16),
    next: u16,
    saved: SavedPorts,
    changed: bool,
    /// The port that answers the probes of other nodes.
    probed: Option<u16>,
    /// Ports that services publish, or have published since the agent started.
    published: BTreeSet<u16>,
}

impl Ports {
    /// Restores the stored state.
    pub(crate) fn new(
        node: &NodeId,
        address: IpAddr,
        range: (u16, u16),
        saved: SavedPorts,
    ) -> Self {
        let span = u32::from(range.1.saturating_sub(range.0)) + 1;
        // Agents on the same machine start at different offsets, so they rarely try the same free port at the same
        // time.
        let offset = node.as_str().bytes().fold(0u32, |sum, byte| {
            sum.wrapping_mul(31).wrapping_add(byte.into())
        }) % span;
        let next = u16::try_from(u32::from(range.0) + offset).unwrap_or(range.0);
        Self {
            address,
            range,
            next,
            saved,
            changed: false,
            probed: None,
            published: BTreeSet::new(),
        }
    }

    /// Keeps published ports from being assigned.
    pub(crate) fn avoid(&mut self, published: impl IntoIterator<Item = u16>) {
        self.published.extend(published);
    }

    /// Takes a port out of the range for the probes of other nodes, which test whether the range is reachable. It is
    /// the last free port, because tasks use ports in ascending order. A small range is left to the tasks.
    pub(crate) fn for_probes(&mut self) -> Option<TcpListener> {
        let (first, last) = self.range;
        if last - first < SMALL_RANGE {
            return None;
        }
        let held: BTreeSet<u16> = self.saved.held.values().flatten().map(|p| p.host).collect();
        let free = |port: &u16| !held.contains(port) && !self.saved.resting.contains_key(port);
        let free = |port: &u16| free(port) && !self.published.contains(port);
        for port in (first..=last).rev().filter(free) {
            match TcpListener::bind((self.address, port)) {
                Ok(listener) => {
                    self.probed = Some(port);
                    return Some(listener);
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => {
                    let address = self.address;
                    tracing::warn!(%error, %address, "cannot open a task port for the test connections of other nodes");
                    return None;
                }
            }
        }
        None
    }

    /// Returns the state to store, if it changed since the last call.
    pub(crate) fn take_changes(&mut self) -> Option<SavedPorts> {
        std::mem::take(&mut self.changed).then(|| self.saved.clone())
    }

    /// Returns host ports for everything that a task publishes. Repeated calls return the same ports.
    ///
    /// # Errors
    /// [`PortError`] if the range has no free port.
    pub(crate) fn allot(
        &mut self,
        task: &Task,
        now: Timestamp,
    ) -> Result<Vec<TaskPort>, PortError> {
        if let Some(ports) = self.saved.held.get(&task.id) {
            return Ok(ports.clone());
        }
        self.avoid(task.ports.iter().map(|port| port.published));
        let mut ports: Vec<TaskPort> = Vec::with_capacity(task.ports.len());
        for spec in &task.ports {
            let host = match spec.mode {
                PortMode::Host if spec.published != 0 => spec.published,
                _ => self.find(spec, &ports, now)?,
            };
            ports.push(TaskPort {
                target: spec.target,
                host,
                protocol: spec.protocol,
                mode: spec.mode,
            });
        }
        if !ports.is_empty() {
            self.saved.held.insert(task.id.clone(), ports.clone());
            self.changed = true;
        }
        Ok(ports)
    }

    /// Records the ports of a container that was found running.
    pub(crate) fn adopt(&mut self, task: &TaskId, ports: &[TaskPort]) {
        if ports.is_empty() || self.saved.held.get(task).is_some_and(|held| held == ports) {
            return;
        }
        self.release(task, Timestamp::default());
        for port in ports {
            self.saved.resting.remove(&port.host);
        }
        self.saved.held.insert(task.clone(), ports.to_vec());
        self.changed = true;
    }

    /// Records that a task no longer uses its ports.
    pub(crate) fn release(&mut self, task: &TaskId, now: Timestamp) {
        let Some(ports) = self.saved.held.remove(task) else {
            return;
        };
        for port in ports {
            if (self.range.0..=self.range.1).contains(&port.host) {
                let resting = Resting {
                    task: task.clone(),
                    since: now,
                    acknowledged: false,
                };
                self.saved.resting.insert(port.host, resting);
            }
        }
        self.changed = true;
    }

    /// The ports of each task.
    pub(crate) fn held(&self) -> &BTreeMap<TaskId, Vec<TaskPort>> {
        &self.saved.held
    }

    /// Whether a task has ports.
    pub(crate) fn holds(&self, task: &TaskId) -> bool {
        self.saved.held.contains_key(task)
    }

    /// Records that the node uses a table with exactly these `tasks`.
    pub(crate) fn acknowledge(&mut self, tasks: &BTreeSet<TaskId>) {
        for resting in self.saved.resting.values_mut() {
            if !resting.acknowledged && !tasks.contains(&resting.task) {
                resting.acknowledged = true;
                self.changed = true;
            }
        }
    }

    fn find(
        &mut self,
        spec: &PortSpec,
        already: &[TaskPort],
        now: Timestamp,
    ) -> Result<u16, PortError> {
        let rested =
            |resting: &Resting| resting.acknowledged && now.since(resting.since) >= COOLDOWN;
        let before = self.saved.resting.len();
        self.saved.resting.retain(|_, resting| !rested(resting));
        self.changed |= before != self.saved.resting.len();

        let in_use: BTreeSet<u16> = self
            .saved
            .held
            .values()
            .flatten()
            .chain(already)
            .map(|port| port.host)
            .collect();
        let address = match spec.mode {
            PortMode::Ingress => self.address,
            PortMode::Host => Ipv4Addr::UNSPECIFIED.into(),
        };
        let (first, last) = self.range;
        for _ in first..=last {
            let port = self.next;
            self.next = if port >= last { first } else { port + 1 };
            if in_use.contains(&port)
                || self.probed == Some(port)
                || self.published.contains(&port)
                || self.saved.resting.contains_key(&port)
            {
                continue;
            }
            match try_bind(address, port, spec.protocol) {
                Ok(()) => return Ok(port),
                Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                    return Err(PortError::NoAddress(address));
                }
                Err(_) => {}
            }
        }
        Err(PortError::Exhausted(first, last))
    }
}

/// Binds the port briefly to check that it is free. Another program may still take it afterwards. The runtime then
/// refuses the port; this check only makes that rare.
fn try_bind(address: IpAddr, port: u16, protocol: Protocol) -> io::Result<()> {
    match protocol {
        Protocol::Tcp => TcpListener::bind((address, port)).map(drop),
        Protocol::Udp => UdpSocket::bind((address, port)).map(drop),
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::worker::fake;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// Assigns ports of `range`, which no other test may use. It must end below 32,768, where Linux starts to take ports
    /// for outgoing connections.
    fn ports(range: (u16, u16)) -> Ports {
        Ports::new(
            &NodeId::from_random(1),
            LOOPBACK,
            range,
            SavedPorts::default(),
        )
    }

    fn publishing(id: u128, published: &[u16], mode: PortMode) -> Task {
        fake::task(id, |task| {
            task.ports = published
                .iter()
                .map(|&published| PortSpec {
                    target: 80,
                    published,
                    protocol: Protocol::Tcp,
                    mode,
                    proxy_protocol: None,
                    options: Default::default(),
                    address: None,
                })
                .collect();
        })
    }

    fn hosts(ports: &[TaskPort]) -> Vec<u16> {
        ports.iter().map(|port| port.host).collect()
    }

    #[test]
    fn a_task_keeps_its_ports() {
        let mut ports = ports((30_100, 30_109));
        let task = publishing(1, &[80, 81], PortMode::Ingress);
        let first = ports.allot(&task, Timestamp(0)).unwrap();
        assert_eq!(ports.allot(&task, Timestamp(1)).unwrap(), first);
        let other = ports
            .allot(&publishing(2, &[80], PortMode::Ingress), Timestamp(1))
            .unwrap();
        assert!(!hosts(&first).contains(&other[0].host));
        assert_ne!(first[0].host, first[1].host);
    }

    #[test]
    fn published_ports_are_avoided() {
        let mut ports = ports((30_290, 30_292));
        ports.avoid([30_290]);
        let task = publishing(1, &[30_291], PortMode::Ingress);
        assert_eq!(hosts(&ports.allot(&task, Timestamp(0)).unwrap()), [30_292]);
        let other = ports.allot(&publishing(2, &[80], PortMode::Ingress), Timestamp(0));
        assert_eq!(other, Err(PortError::Exhausted(30_290, 30_292)));
    }

    #[test]
    fn ports_outlive_a_restart() {
        let mut before = ports((30_110, 30_119));
        let task = publishing(1, &[80], PortMode::Ingress);
        let given = before.allot(&task, Timestamp(0)).unwrap();
        let saved = before.take_changes().unwrap();
        assert_eq!(before.take_changes(), None);
        let mut after = Ports::new(&NodeId::from_random(1), LOOPBACK, (30_110, 30_119), saved);
        assert_eq!(after.allot(&task, Timestamp(1)).unwrap(), given);
    }

    #[test]
    fn a_released_port_rests_until_acknowledged_and_cool() {
        let mut ports = ports((30_120, 30_120));
        let (old, new) = (
            publishing(1, &[80], PortMode::Ingress),
            publishing(2, &[80], PortMode::Ingress),
        );
        ports.allot(&old, Timestamp(0)).unwrap();
        ports.release(&old.id, Timestamp(1_000));
        let exhausted = Err(PortError::Exhausted(30_120, 30_120));
        assert_eq!(ports.allot(&new, Timestamp(90_000)), exhausted);

        ports.acknowledge(&BTreeSet::from([old.id.clone()]));
        assert_eq!(ports.allot(&new, Timestamp(90_000)), exhausted);

        ports.acknowledge(&BTreeSet::new());
        assert_eq!(ports.allot(&new, Timestamp(60_999)), exhausted);
        assert_eq!(
            hosts(&ports.allot(&new, Timestamp(61_000)).unwrap()),
            [30_120]
        );
    }

    #[test]
    fn a_port_of_somebody_else_is_passed_over() {
        let taken: SocketAddr = (LOOPBACK, 30_130).into();
        let _listener = TcpListener::bind(taken).unwrap();
        let mut ports = ports((30_130, 30_131));
        let task = publishing(1, &[80], PortMode::Ingress);
        assert_eq!(hosts(&ports.allot(&task, Timestamp(0)).unwrap()), [30_131]);
        let error = ports
            .allot(&publishing(2, &[80], PortMode::Ingress), Timestamp(0))
            .unwrap_err();
        assert_eq!(error.to_string(), "no free task port in 30130-30131");
    }

    #[test]
    fn an_address_that_the_machine_has_lost_is_named() {
        // An address for documentation, which no machine has.
        let lost = IpAddr::from([192, 0, 2, 1]);
        let saved = SavedPorts::default();
        let mut ports = Ports::new(&NodeId::from_random(1), lost, (30_160, 30_169), saved);
        let task = publishing(1, &[80], PortMode::Ingress);
        assert_eq!(
            ports.allot(&task, Timestamp(0)),
            Err(PortError::NoAddress(lost))
        );
    }

    #[test]
    fn host_mode_uses_the_published_port_or_one_of_the_range() {
        let mut ports = ports((30_140, 30_149));
        let fixed = ports
            .allot(&publishing(1, &[8080], PortMode::Host), Timestamp(0))
            .unwrap();
        assert_eq!(hosts(&fixed), [8080]);
        ports.release(&TaskId::from_random(1), Timestamp(0));
        let again = ports
            .allot(&publishing(2, &[8080], PortMode::Host), Timestamp(0))
            .unwrap();
        assert_eq!(hosts(&again), [8080], "only ports of the range rest");
        let random = ports
            .allot(&publishing(3, &[0], PortMode::Host), Timestamp(0))
            .unwrap();
        assert!((30_140..=30_149).contains(&random[0].host));
    }

    #[test]
    fn the_port_for_attempts_is_the_last_that_no_task_has() {
        let held = [
            (TaskId::from_random(1), 30_199),
            (TaskId::from_random(2), 30_197),
        ];
        let saved = SavedPorts {
            held: held
                .iter()
                .map(|(task, host)| {
                    let port = TaskPort {
                        target: 80,
                        host: *host,
                        protocol: Protocol::Tcp,
                        mode: PortMode::Ingress,
                    };
                    (task.clone(), vec![port])
                })
                .collect(),
            resting: BTreeMap::new(),
        };
        let _taken = TcpListener::bind((LOOPBACK, 30_198)).unwrap();
        let mut ports = Ports::new(&NodeId::from_random(1), LOOPBACK, (30_180, 30_199), saved);
        let listener = ports.for_probes().unwrap();
        assert_eq!(listener.local_addr().unwrap().port(), 30_196);
        // The port is not assigned to a UDP task either, although it could be bound.
        for id in 10..26 {
            let given = ports.allot(&publishing(id, &[80], PortMode::Ingress), Timestamp(0));
            assert_ne!(hosts(&given.unwrap()), [30_196]);
        }
        assert!(self::ports((30_200, 30_215)).for_probes().is_none());
    }

    #[test]
    fn adopted_ports_are_in_use() {
        let mut ports = ports((30_150, 30_150));
        let found = [TaskPort {
            target: 80,
            host: 30_150,
            protocol: Protocol::Tcp,
            mode: PortMode::Ingress,
        }];
        ports.adopt(&TaskId::from_random(1), &found);
        assert!(ports.holds(&TaskId::from_random(1)));
        assert!(
            ports
                .allot(&publishing(2, &[80], PortMode::Ingress), Timestamp(0))
                .is_err()
        );
    }
}
