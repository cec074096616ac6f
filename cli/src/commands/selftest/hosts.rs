//! Decides which hosts and which paths between them a self-test covers.

use std::net::SocketAddr;

use swarmlet_core::model::{Availability, Node, NodeState, ProblemKind, RuntimeKind};
use swarmlet_core::{diagnosis, selftest};

use super::report::{Advice, Check, Status, Subject};

/// Up to this many hosts, every path is tested. The number of paths grows with the square.
const MAX_FULL_MESH: usize = 4;

/// Says whether a node can run the test's containers. It can if the result is a pass.
pub(super) fn admit(node: &Node) -> Check {
    let (facts, own) = (&node.description, &[node]);
    let name = &facts.hostname;
    let is_blocking = |kind: &ProblemKind| matches!(kind, ProblemKind::Engine { .. });
    if node.spec.availability != Availability::Active
        && (node.is_ready() || node.spec.availability == Availability::Drain)
    {
        let remedy = format!("to test it, run `swarmlet node update --availability active {name}`");
        Subject::Hosts.skipped(
            own,
            format!("its availability is {}", node.spec.availability),
            &remedy,
        )
    } else if node.status.state != NodeState::Ready {
        let unknown = Advice::new(
            "the host is off, its daemon has stopped, or it cannot reach the managers",
            format!(
                "start the host; on that host, run `swarmlet doctor`; to remove the node instead, run `swarmlet node \
                 rm {}`",
                node.id
            ),
        );
        Subject::Hosts.failed(
            own,
            format!("the node is {}", node.status.state),
            known_cause(node, stops_containers).unwrap_or(unknown),
        )
    } else if facts.schema < selftest::SCHEMA {
        Subject::Hosts.skipped(
            own,
            format!("swarmlet {} has no self-test", facts.program_version),
            "upgrade this host",
        )
    } else if facts.runtime != RuntimeKind::Docker {
        Subject::Hosts.skipped(
            own,
            "its tasks are processes, and the test needs containers",
            "",
        )
    } else if node.has_full_disk()
        || node
            .problems
            .iter()
            .any(|problem| is_blocking(&problem.kind))
    {
        Subject::Hosts.failed(
            own,
            "it cannot start containers",
            known_cause(node, stops_containers).unwrap_or_default(),
        )
    } else if facts.relay_port == 0 {
        let advice = Advice::new(&facts.network_problem, "on the host, run `swarmlet doctor`");
        Subject::Hosts.failed(own, "it has no container network", advice)
    } else {
        Subject::Hosts.passed(own, "ready for containers")
    }
}

/// The problems that the cluster knows of an admitted node. Closed ports have their own check.
pub(super) fn known_problems(node: &Node) -> impl Iterator<Item = Check> {
    let kinds = node.problems.iter().map(|problem| &problem.kind);
    kinds
        .filter(|kind| !matches!(kind, ProblemKind::Closed { .. }))
        .map(move |kind| {
            let at = diagnosis::place(node);
            let advice = Advice::new(kind.what(&at), kind.remedy(&at));
            Subject::Hosts.with(
                Status::Warning,
                &[node],
                "the cluster reports a problem",
                advice,
            )
        })
}

/// Whether a problem can be the reason why a node runs no container.
pub(super) fn stops_containers(kind: &ProblemKind) -> bool {
    use ProblemKind::{CutOff, Descriptors, Disk, Engine, Outdated, Silent};
    matches!(
        kind,
        CutOff { .. } | Silent | Disk { .. } | Engine { .. } | Descriptors { .. } | Outdated { .. }
    )
}

/// The relevant problems that the cluster knows of a node.
pub(super) fn known_cause(node: &Node, is_relevant: fn(&ProblemKind) -> bool) -> Option<Advice> {
    let at = diagnosis::place(node);
    let texts = node
        .problems
        .iter()
        .filter(|problem| is_relevant(&problem.kind))
        .map(|problem| (problem.kind.what(&at), problem.kind.remedy(&at)));
    let (causes, remedies): (Vec<String>, Vec<String>) = texts.unzip();
    (!causes.is_empty()).then(|| Advice::new(causes.join("; "), remedies.join("; ")))
}

/// The hosts to which one of `count` hosts sends payloads: itself, and all others or its two neighbours in a ring.
pub(super) fn targets(source: usize, count: usize) -> Vec<usize> {
    if count <= MAX_FULL_MESH {
        return (0..count).collect();
    }
    vec![(source + count - 1) % count, source, (source + 1) % count]
}

/// How many hosts send bulk data at the same time. The time for a large cluster is then that for a small one.
pub(super) fn senders(count: usize) -> usize {
    count.div_ceil(MAX_FULL_MESH).max(1)
}

/// The address of a node's health page.
pub(super) fn health_page(node: &Node) -> Option<SocketAddr> {
    let port = node
        .description
        .daemon_ports
        .get(1)
        .filter(|port| **port != 0)?;
    Some(SocketAddr::new(node.description.address, *port))
}
