//! Whether the published TCP ports of a task answer, as observed by its node.
//!
//! The node connects to each target at the address that its balancer uses. A port is closed from the start of the
//! container until a connect succeeds, and again once it has stopped listening for several seconds.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde::Serialize;

use super::port_range::PortRange;
use super::ports::Protocol;
use super::task::{ContainerStatus, Task, TaskPort, TaskState};
use super::time::Timestamp;

/// Programs need a moment to open their ports. A closed port is not shown as a problem before this time.
const STARTING: Duration = Duration::from_secs(10);

/// How long a task may need to open its ports. Many programs have no health check, and need this long to start.
const OPENING: Duration = Duration::from_secs(60);

/// How long further ports may follow the first one, if that has opened late.
const FOLLOWING: Duration = Duration::from_secs(30);

/// Whether a target of a published TCP port accepts connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reach {
    /// The task does not run, or its node or a manager has version 0.1.
    Unknown,
    /// A connect has succeeded.
    Answers,
    /// No connect has succeeded yet, or the port was closed since.
    Closed(ClosedPort),
}

/// A target that accepts no connections. Its text says what the task does instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedPort {
    /// The port inside the container.
    pub target: u16,
    /// The last of the following targets that are closed for the same cause, or `target`.
    last: u16,
    cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Cause {
    /// The task listens on these other ports, or on none.
    OtherPorts(BTreeSet<u16>),
    /// The task listens on the port, but only at this address.
    OtherAddress(IpAddr),
    /// The task is a plain process that listens on the target, and not on this port of its node.
    IgnoresPort(u16),
    /// The task listens on the port at all addresses.
    Blocked,
}

/// The result of a node's connects to the [TCP targets](Task::tcp_targets) of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Probed {
    /// The targets that accept no connections, sorted. All others answer.
    pub closed: Vec<u16>,
    /// Where the task listens, as far as the node can tell. Empty while no target is closed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sockets: Vec<SocketAddr>,
    /// The targets that come and go, such as the data ports of FTP; sorted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub intermittent: Vec<u16>,
    /// The time from the start of the container until the first target answered, in whole seconds.
    #[serde(skip)]
    pub first_answer: Duration,
}

impl Task {
    /// The distinct targets of its published TCP ports, sorted.
    pub fn tcp_targets(&self) -> impl Iterator<Item = u16> {
        let ports = self.ports.iter();
        let tcp = ports.filter(|port| port.protocol == Protocol::Tcp);
        let targets: BTreeSet<u16> = tcp.map(|port| port.target).collect();
        targets.into_iter()
    }

    /// Whether one of its [TCP targets](Self::tcp_targets) answers. Any other port is unknown.
    #[must_use]
    pub fn reach(&self, target: u16) -> Reach {
        let mut ports = self.ports.iter();
        let is_target = ports.any(|port| (port.protocol, port.target) == (Protocol::Tcp, target));
        let is_probed = is_target && self.status.state == TaskState::Running;
        let Some(container) = self.status.container.as_ref().filter(|_| is_probed) else {
            return Reach::Unknown;
        };
        match &container.probed {
            None => Reach::Unknown,
            Some(probed) if probed.closed.contains(&target) => {
                let cause = cause(target, self.own_port(container, target), &probed.sockets);
                Reach::Closed(ClosedPort {
                    target,
                    last: target,
                    cause,
                })
            }
            Some(_) => Reach::Answers,
        }
    }

    /// The closed targets of a task that should serve, and has had time to open them. A range counts as one. If it
    /// is long and other ports answer, it is left out: the program opens its ports on request.
    #[must_use]
    pub fn closed_ports(&self, now: Timestamp) -> Vec<ClosedPort> {
        let is_opening = || now < self.ports_due_at() && self.answering_targets().next().is_some();
        if !self.is_member() || now.since(self.status.at) < STARTING || is_opening() {
            return Vec::new();
        }
        let closed = |target| match self.reach(target) {
            Reach::Closed(port) => Some(port),
            Reach::Unknown | Reach::Answers => None,
        };
        let closed: Vec<ClosedPort> = self.tcp_targets().filter_map(closed).collect();
        let is_served = self.answering_targets().next().is_some();
        let mut ranges = ClosedPort::ranges(&closed);
        ranges
            .retain(|port| !is_served || usize::from(port.last - port.target) + 1 < Probed::RANGE);
        ranges
    }

    /// The [TCP targets](Self::tcp_targets) that are known to answer.
    pub(crate) fn answering_targets(&self) -> impl Iterator<Item = u16> {
        self.tcp_targets()
            .filter(|&target| self.reach(target) == Reach::Answers)
    }

    /// What its node has found out about its TCP targets.
    pub(crate) fn probed(&self) -> Option<&Probed> {
        self.status.container.as_ref()?.probed.as_ref()
    }

    /// When a running task has had the usual time to open all its ports.
    pub(crate) fn ports_due_at(&self) -> Timestamp {
        self.status.at.after(self.time_for_ports())
    }

    /// How long its program may take to open all its ports, judging by the first one.
    pub(crate) fn time_for_ports(&self) -> Duration {
        let first_answer = self
            .probed()
            .map_or(Duration::ZERO, |probed| probed.first_answer);
        OPENING.max(first_answer.saturating_add(FOLLOWING))
    }

    /// The port that the program must open for a target. A task without an address shares the ports of its node.
    fn own_port(&self, container: &ContainerStatus, target: u16) -> u16 {
        let is_it = |port: &&TaskPort| (port.protocol, port.target) == (Protocol::Tcp, target);
        match self.status.ports.iter().find(is_it) {
            Some(port) if container.address.is_none() => port.host,
            _ => target,
        }
    }
}

impl Probed {
    /// So many closed ports in a row are a range from which a program takes ports on request, as FTP does.
    pub(crate) const RANGE: usize = 5;

    /// Whether the target has come and gone, or is in a closed [range](Self::RANGE).
    pub(crate) fn comes_and_goes(&self, target: u16) -> bool {
        let is_in = |run: &[u16]| run.len() >= Self::RANGE && run.binary_search(&target).is_ok();
        let mut runs = self
            .closed
            .chunk_by(|&one, &next| PortRange::is_next(one, next));
        self.intermittent.contains(&target) || runs.any(is_in)
    }
}

impl ContainerStatus {
    /// A status in which these targets are closed and all others answer, for tests and simulations.
    #[must_use]
    pub fn with_closed(self, targets: &[u16]) -> Self {
        let probed = Some(Probed {
            closed: targets.to_vec(),
            ..Probed::default()
        });
        Self { probed, ..self }
    }
}

fn cause(target: u16, own_port: u16, sockets: &[SocketAddr]) -> Cause {
    let on_port = sockets.iter().filter(|socket| socket.port() == own_port);
    // IPv4 sorts first, and 0.0.0.0 before all other addresses.
    match on_port.map(SocketAddr::ip).min() {
        Some(address) if address == Ipv4Addr::UNSPECIFIED => Cause::Blocked,
        Some(address) => Cause::OtherAddress(address),
        None if sockets.iter().any(|socket| socket.port() == target) => {
            Cause::IgnoresPort(own_port)
        }
        None => Cause::OtherPorts(sockets.iter().map(SocketAddr::port).collect()),
    }
}

impl ClosedPort {
    /// Joins consecutive targets that have the same cause.
    pub(crate) fn ranges(ports: &[Self]) -> Vec<Self> {
        let runs = ports.chunk_by(|one, next| {
            PortRange::is_next(one.target, next.target) && one.cause == next.cause
        });
        let joined = |run: &[Self]| Self {
            last: run[run.len() - 1].target,
            ..run[0].clone()
        };
        runs.map(joined).collect()
    }

    /// Whether the task listens at all.
    #[must_use]
    pub fn listens_elsewhere(&self) -> bool {
        !matches!(&self.cause, Cause::OtherPorts(ports) if ports.is_empty())
    }
}

impl fmt::Display for ClosedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = PortRange {
            first: self.target,
            last: self.last,
        };
        match &self.cause {
            Cause::OtherPorts(ports) if ports.is_empty() => {
                write!(f, "nothing listens on {target}")
            }
            Cause::OtherPorts(ports) => {
                let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
                let ports = ports.join(", ");
                write!(
                    f,
                    "nothing listens on {target}; the task listens on {ports}"
                )
            }
            Cause::OtherAddress(address) => {
                let address = match address {
                    IpAddr::V4(address) => address.to_string(),
                    IpAddr::V6(address) => format!("[{address}]"),
                };
                write!(
                    f,
                    "nothing listens on {target}; the task listens on {target} only at {address}: make it listen on \
                     0.0.0.0"
                )
            }
            Cause::IgnoresPort(port) => write!(
                f,
                "nothing listens on {target}; a task without a container must listen on $PORT \
                 ({port}) instead"
            ),
            Cause::Blocked => write!(
                f,
                "the task listens on {target}, but its node cannot connect: check the host's \
                 firewall"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{World, ingress, spec};

    /// A running task with the targets 8080 and 9090.
    fn world() -> (World, Task) {
        let mut world = World::new(1);
        let mut web = spec("web", 1);
        web.ports = vec![ingress(1, 9090), ingress(2, 8080), ingress(3, 8080)];
        world.create(1, web);
        world.settle();
        world.run_all();
        let task = world.members().remove(0);
        (world, task)
    }

    #[track_caller]
    fn check(address: Option<&str>, sockets: &[&str], expected: &str) {
        let (_, mut task) = world();
        task.status.container = Some(ContainerStatus {
            address: address.map(|address| address.parse().unwrap()),
            probed: Some(Probed {
                closed: vec![8080],
                sockets: sockets.iter().map(|one| one.parse().unwrap()).collect(),
                ..Probed::default()
            }),
            ..ContainerStatus::default()
        });
        let Reach::Closed(port) = task.reach(8080) else {
            panic!("not closed");
        };
        let text = port.to_string();
        assert_eq!(text.replace("nothing listens on 8080", "…"), expected);
    }

    #[test]
    fn a_closed_port_says_what_the_task_does_instead() {
        let own = Some("172.17.0.2");
        check(own, &[], "…");
        check(own, &["0.0.0.0:80", "[::]:80"], "…; the task listens on 80");
        let two = ["0.0.0.0:443", "127.0.0.1:80"];
        check(own, &two, "…; the task listens on 80, 443");
        let local = "…; the task listens on 8080 only at 127.0.0.1: make it listen on 0.0.0.0";
        check(own, &["[::1]:8080", "127.0.0.1:8080", "0.0.0.0:80"], local);
        check(own, &["[::]:8080"], &local.replace("127.0.0.1", "[::]"));
        let blocked =
            "the task listens on 8080, but its node cannot connect: check the host's firewall";
        check(own, &["0.0.0.0:8080"], blocked);
        check(None, &["127.0.0.1:20001"], local);
        let fixed = "…; a task without a container must listen on $PORT (20001) instead";
        check(None, &["0.0.0.0:8080"], fixed);
    }

    #[test]
    fn only_probed_targets_of_a_running_task_are_known() {
        let (mut world, task) = world();
        assert_eq!(task.tcp_targets().collect::<Vec<_>>(), [8080, 9090]);
        assert_eq!(task.reach(8080), Reach::Unknown);
        world.probe(&task.id, &[8080]);
        let mut task = world.members().remove(0);
        assert!(matches!(task.reach(8080), Reach::Closed(port) if port.target == 8080));
        assert_eq!(task.reach(9090), Reach::Answers);
        assert_eq!(task.reach(80), Reach::Unknown);
        assert_eq!(task.closed_ports(world.now), []);
        world.pass(STARTING);
        assert_eq!(task.closed_ports(world.now), [], "it may open late");
        world.pass(OPENING - STARTING);
        assert_eq!(task.closed_ports(world.now).len(), 1);
        task.desired = TaskState::Shutdown;
        assert_eq!(task.closed_ports(world.now), []);
        task.status.state = TaskState::Failed;
        assert_eq!(task.reach(9090), Reach::Unknown);
    }
}
