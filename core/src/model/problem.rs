//! Problems of nodes, with texts that say how to solve them.

use std::fmt;
use std::net::IpAddr;

use serde::Serialize;
use swarmlet_primitives::byte_size;

use super::id::NodeId;
use super::time::Timestamp;

/// A problem that the user should solve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// When it was detected, by the leader's clock.
    pub since: Timestamp,
    /// The kind of problem.
    pub kind: ProblemKind,
}

/// The kind of problem, with its details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub enum ProblemKind {
    /// This node cannot connect to another node, although the other node is alive.
    #[serde(rename_all = "PascalCase")]
    Closed {
        /// The other node.
        to: Place,
        /// The closed ports, as first and last port of each range.
        ports: Vec<(u16, u16)>,
        /// How attempts to connect fail.
        found: Closed,
        /// The port that connections to published ports use instead. `None` if the closed ports are not those of
        /// tasks, or if there is no other way.
        instead: Option<u16>,
    },
    /// The node's heartbeats do not arrive, although other nodes can reach it.
    #[serde(rename_all = "PascalCase")]
    CutOff {
        /// The managers and their addresses.
        managers: Vec<Place>,
        /// The port on which managers accept calls.
        port: u16,
    },
    /// The node's heartbeats do not arrive, but its host answers. Its containers probably still run.
    Silent,
    /// The node's clock differs from that of most nodes.
    #[serde(rename_all = "PascalCase")]
    Clock {
        /// By how many milliseconds the clock is ahead; negative if it is behind.
        ahead_ms: i64,
    },
    /// A disk is full or nearly full.
    #[serde(rename_all = "PascalCase")]
    Disk {
        /// What the disk is used for.
        user: DiskUser,
        /// The path that was checked.
        path: String,
        /// Bytes that can still be written.
        free_bytes: u64,
        /// Total size in bytes.
        total_bytes: u64,
    },
    /// The container engine is missing or does not respond.
    #[serde(rename_all = "PascalCase")]
    Engine {
        /// The error of the runtime.
        reason: String,
    },
    /// A process of the node has nearly reached its limit of open files and connections.
    #[serde(rename_all = "PascalCase")]
    Descriptors {
        /// The process: `daemon` or `balancer`.
        process: String,
        /// Descriptors in use.
        open: u64,
        /// Its limit.
        limit: u64,
    },
    /// The node's version of swarmlet does not support a feature that is in use.
    #[serde(rename_all = "PascalCase")]
    Outdated {
        /// The version of the node.
        version: String,
        /// The feature, as users know it.
        feature: String,
    },
    /// The node is a manager, and after the same log entry its state differs from that of most managers.
    State,
    /// The node's daemon cannot do something that one of swarmlet's promises depends on.
    Impaired(Impairment),
}

/// Something that a daemon cannot do. The node provides all texts, so managers of any version can show them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Impairment {
    /// A name for programs: `read-ports`.
    pub duty: String,
    /// What fails and what follows from that, as the rest of a sentence that starts with the node's name.
    pub failure: String,
    /// The error.
    pub reason: String,
    /// The next step for the user.
    pub remedy: String,
}

impl Impairment {
    /// The duty of a node whose container network is missing or incomplete.
    pub const NETWORK: &str = "network";
    /// The duty of a node that cannot use the kernel path.
    pub const KERNEL_PATH: &str = "kernel-path";
    /// The duty of a node that has run a single writer after the managers had given it up.
    pub const ONE_WRITER: &str = "one-writer";
    /// The duty of a node that is low on memory.
    pub const MEMORY: &str = "memory";
    /// The duty of a node whose firewall has lost the engine's chains, without which most containers cannot start.
    pub const ENGINE_CHAINS: &str = "engine-chains";
    /// The duty of a node that cannot keep other clients from its task ports.
    pub const PACKET_FILTER: &str = "packet-filter";

    /// The duty of a node whose firewall keeps the clients of the kernel path from the proxy.
    pub const FALL_BACK: &str = "fall-back";
}

/// Identifies a node for people.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Place {
    /// Its identifier.
    pub node: NodeId,
    /// Its host name.
    pub hostname: String,
    /// Its address.
    pub address: IpAddr,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.hostname, self.address)
    }
}

/// How an attempt to connect fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Closed {
    /// There is no answer, for example because a security group or a firewall drops the packets.
    Dropped,
    /// The connection is refused: nothing listens on the port, or a firewall rejects the connection.
    Refused,
    /// The network reports the host as unreachable. A firewall may cause this, too.
    Unreachable,
}

impl fmt::Display for Closed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Dropped => "packets are dropped",
            Self::Refused => "connections are refused",
            Self::Unreachable => "network unreachable",
        })
    }
}

/// What a disk is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskUser {
    /// The node's state directory: managers store the log there, and agents their tasks.
    State,
    /// The data of the container engine.
    Engine,
    /// A mount to which a task writes. The path is that of the host, or the name of a volume.
    Mount,
}

impl ProblemKind {
    /// Whether the problem is that this port of another node cannot be connected to.
    pub(crate) fn is_closed_port(&self, node: &NodeId, port: u16) -> bool {
        matches!(self, Self::Closed { to, ports, .. } if to.node == *node && ports.contains(&(port, port)))
    }

    /// Whether both are the same problem at different times. Details such as free space may differ.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Clock { ahead_ms: one }, Self::Clock { ahead_ms: other }) => {
                // An offset that has doubled or changed its sign is reported again.
                let (less, more) = (
                    one.unsigned_abs().min(other.unsigned_abs()),
                    one.unsigned_abs().max(other.unsigned_abs()),
                );
                one.signum() == other.signum() && more < less.saturating_mul(2)
            }
            (Self::Disk { path: one, .. }, Self::Disk { path: other, .. })
            | (Self::Descriptors { process: one, .. }, Self::Descriptors { process: other, .. }) => {
                one == other
            }
            _ => self == other,
        }
    }

    /// Describes the problem of a node.
    #[must_use]
    pub fn what(&self, at: &Place) -> String {
        match self {
            Self::Closed {
                to,
                ports,
                found,
                instead,
            } => {
                let instead = instead.map_or_else(String::new, |port| {
                    format!(", and connections to published ports use TCP {port}, which is slower")
                });
                format!(
                    "{at} cannot connect to {to} on {}: {found}{instead}",
                    tcp(ports)
                )
            }
            Self::CutOff { managers, port } => format!(
                "{at} is alive, but its heartbeats do not reach the managers ({}) on TCP {port}",
                list(managers.iter().map(ToString::to_string))
            ),
            Self::Silent => format!(
                "the daemon of {at} is not responding, but its host is reachable: its containers may still be running"
            ),
            Self::Clock { ahead_ms } => {
                let side = if *ahead_ms > 0 { "ahead of" } else { "behind" };
                let seconds = ahead_ms.unsigned_abs().div_ceil(1000);
                format!("the clock of {at} is about {seconds} s {side} the other nodes'")
            }
            Self::Disk {
                user: DiskUser::Mount,
                path,
                free_bytes,
                total_bytes,
            } => format!(
                "on {at}, {}",
                Self::full_mount(path, *free_bytes, *total_bytes)
            ),
            Self::Disk {
                path,
                free_bytes,
                total_bytes,
                ..
            } => format!(
                "the disk with {path} on {at} is full: {} of {} are free, so new tasks avoid this node",
                byte_size::binary(*free_bytes),
                byte_size::binary(*total_bytes)
            ),
            Self::Engine { reason } => {
                format!("the container engine of {at} is unavailable: {reason}")
            }
            Self::Descriptors {
                process,
                open,
                limit,
            } => format!(
                "the {process} on {at} has no free file descriptors: {open} of {limit} are in use"
            ),
            Self::State => {
                format!("the cluster state of manager {at} differs from that of the other managers")
            }
            Self::Outdated { version, feature } => format!(
                "{at} runs swarmlet {version}, which does not support {feature}: the node gets no \
                 new tasks"
            ),
            Self::Impaired(one) => format!("{at} {}: {}", one.failure, one.reason),
        }
    }

    /// Describes the full disk under a [mount](DiskUser::Mount).
    #[must_use]
    pub fn full_mount(source: &str, free_bytes: u64, total_bytes: u64) -> String {
        let kind = if source.starts_with('/') {
            ""
        } else {
            "volume "
        };
        let free = u128::from(free_bytes) * 100 / u128::from(total_bytes.max(1));
        format!(
            "the disk with {kind}{source} is {} % full: {} of {} are free",
            100 - free.min(100),
            byte_size::binary(free_bytes),
            byte_size::binary(total_bytes)
        )
    }

    /// Describes how to solve it.
    #[must_use]
    pub fn remedy(&self, at: &Place) -> String {
        match self {
            Self::Closed { to, ports, found, instead } => {
                let (ports, from, to) = (tcp(ports), at.address, to.address);
                let open = format!("open {ports} from {from} to {to} (security group, firewall)");
                match (instead, found) {
                    (Some(_), _) => format!("for more speed, {open}"),
                    (None, Closed::Refused) => format!("{open}, or start swarmlet there if it has stopped"),
                    (None, _) => open,
                }
            }
            Self::CutOff { managers, port } => format!(
                "open TCP {port} from {} to {} (security group, firewall)",
                at.address,
                list(managers.iter().map(|manager| manager.address.to_string()))
            ),
            Self::Silent => format!(
                "start swarmlet on that node (`systemctl restart swarmlet`); to remove the node instead, stop its \
                 containers, then run `swarmlet node rm --force {}`",
                at.node
            ),
            Self::Clock { .. } => {
                "set the clock, and enable a time service (chrony, or `timedatectl set-ntp true`)"
                    .to_owned()
            }
            Self::Disk {
                user: DiskUser::State,
                ..
            } => "free up disk space: otherwise tasks cannot be saved, and managers refuse changes"
                .to_owned(),
            Self::Disk {
                user: DiskUser::Engine,
                ..
            } => "free up disk space (`docker image prune` and `docker builder prune` remove unused data): otherwise \
                 containers do not start"
                .to_owned(),
            Self::Disk {
                user: DiskUser::Mount,
                ..
            } => "free up space, enlarge the disk or move the data: otherwise tasks cannot write to it".to_owned(),
            Self::Engine { .. } => "restart Docker (`systemctl restart docker`), and look for the cause with \
                `journalctl -u docker`"
                .to_owned(),
            Self::Descriptors { .. } => "raise the limit (LimitNOFILE= with `systemctl edit \
                 swarmlet`, or `ulimit -n`) and restart the process"
                .to_owned(),
            Self::State => "install the same version on all managers; if the problem remains, \
                 demote the manager and promote it again"
                .to_owned(),
            Self::Outdated { .. } => "upgrade swarmlet on this node".to_owned(),
            Self::Impaired(one) => one.remedy.clone(),
        }
    }

    /// Whether the problem concerns a node: the node that has it, or a node that it names.
    #[must_use]
    pub fn concerns(&self, at: &Place, node: &NodeId) -> bool {
        let named = match self {
            Self::Closed { to, .. } => to.node == *node,
            Self::CutOff { managers, .. } => managers.iter().any(|place| place.node == *node),
            _ => false,
        };
        named || at.node == *node
    }

    /// A one-word name for the kind of problem.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Closed { .. } => "closed",
            Self::CutOff { .. } => "cut-off",
            Self::Silent => "silent",
            Self::Clock { .. } => "clock",
            Self::Disk { .. } => "disk",
            Self::Engine { .. } => "engine",
            Self::Descriptors { .. } => "descriptors",
            Self::State => "state",
            Self::Outdated { .. } => "outdated",
            Self::Impaired(_) => "impaired",
        }
    }
}

/// A problem together with the node that has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeProblem {
    /// The node that has the problem.
    pub at: Place,
    /// The problem.
    pub problem: Problem,
}

impl fmt::Display for NodeProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = &self.problem.kind;
        write!(f, "{}; {}", kind.what(&self.at), kind.remedy(&self.at))
    }
}

/// Formats port ranges, such as `TCP 20000-29999 and 2377`.
fn tcp(ports: &[(u16, u16)]) -> String {
    let range = |&(first, last): &(u16, u16)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    };
    format!("TCP {}", list(ports.iter().map(range)))
}

/// Joins items as in `a, b and c`.
fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    match items.as_slice() {
        [] => String::new(),
        [only] => only.clone(),
        [rest @ .., last] => format!("{} and {last}", rest.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(number: u8) -> Place {
        Place {
            node: NodeId::from_random(number.into()),
            hostname: format!("host{number}"),
            address: [10, 0, 0, number].into(),
        }
    }

    #[test]
    fn each_says_what_is_wrong_between_whom_and_what_to_do() {
        let check = |kind: ProblemKind, expected: &str| {
            let problem = Problem {
                since: Timestamp(1),
                kind,
            };
            let at = place(2);
            assert_eq!(NodeProblem { at, problem }.to_string(), expected);
        };
        check(
            ProblemKind::Closed {
                to: place(3),
                ports: vec![(20_000, 29_999), (2377, 2377)],
                found: Closed::Dropped,
                instead: None,
            },
            "host2 (10.0.0.2) cannot connect to host3 (10.0.0.3) on TCP 20000-29999 and 2377: \
             packets are dropped; open TCP 20000-29999 and 2377 from 10.0.0.2 to 10.0.0.3 \
             (security group, firewall)",
        );
        check(
            ProblemKind::Closed {
                to: place(3),
                ports: vec![(20_000, 29_999)],
                found: Closed::Dropped,
                instead: Some(2374),
            },
            "host2 (10.0.0.2) cannot connect to host3 (10.0.0.3) on TCP 20000-29999: packets are \
             dropped, and connections to published ports use TCP 2374, which is slower; for more \
             speed, open TCP 20000-29999 from 10.0.0.2 to 10.0.0.3 (security group, firewall)",
        );
        check(
            ProblemKind::CutOff {
                managers: vec![place(1), place(3)],
                port: 2377,
            },
            "host2 (10.0.0.2) is alive, but its heartbeats do not reach the managers (host1 \
             (10.0.0.1) and host3 (10.0.0.3)) on TCP 2377; open TCP 2377 from 10.0.0.2 to \
             10.0.0.1 and 10.0.0.3 (security group, firewall)",
        );
        check(
            ProblemKind::Clock { ahead_ms: -61_001 },
            "the clock of host2 (10.0.0.2) is about 62 s behind the other nodes'; set the clock, \
             and enable a time service (chrony, or `timedatectl set-ntp true`)",
        );
        check(
            ProblemKind::Disk {
                user: DiskUser::Engine,
                path: "/var/lib/docker".to_owned(),
                free_bytes: 12 << 20,
                total_bytes: 20 << 30,
            },
            "the disk with /var/lib/docker on host2 (10.0.0.2) is full: 12MiB of 20.0GiB are free, \
             so new tasks avoid this node; free up disk space (`docker image prune` and `docker builder prune` remove unused data): otherwise containers \
             do not start",
        );
    }

    #[test]
    fn values_that_move_a_little_are_no_news() {
        let disk = |free_bytes| ProblemKind::Disk {
            user: DiskUser::State,
            path: "/".to_owned(),
            free_bytes,
            total_bytes: 100,
        };
        let clock = |ahead_ms| ProblemKind::Clock { ahead_ms };
        assert!(disk(1).is_same(&disk(2)));
        assert!(clock(5000).is_same(&clock(6000)));
        assert!(!clock(5000).is_same(&clock(10_000)));
        assert!(!clock(5000).is_same(&clock(-5000)));
        assert!(!clock(5000).is_same(&disk(1)));
    }

    #[test]
    fn a_problem_concerns_its_node_and_those_that_it_names() {
        let check = |kind: ProblemKind, expected: &[u8]| {
            let concerned = |number: &u8| kind.concerns(&place(2), &place(*number).node);
            let found: Vec<u8> = (1..=4).filter(concerned).collect();
            assert_eq!(found, expected, "{kind:?}");
        };
        check(ProblemKind::Clock { ahead_ms: 5000 }, &[2]);
        check(
            ProblemKind::Closed {
                to: place(3),
                ports: vec![(2377, 2377)],
                found: Closed::Dropped,
                instead: None,
            },
            &[2, 3],
        );
        check(
            ProblemKind::CutOff {
                managers: vec![place(1), place(3)],
                port: 2377,
            },
            &[1, 2, 3],
        );
    }
}
