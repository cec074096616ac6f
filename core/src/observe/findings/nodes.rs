//! Nodes that are not ready, and the problems of nodes.

use std::time::Duration;

use super::FindingLevel::{Problem, Warning};
use super::{CERTIFICATE, DISK, Finding, FindingObject, NODE, NODE_PROBLEM, WHOLE_CLUSTER};
use crate::diagnosis;
use crate::disk_space::FullDisks;
use crate::model::released_texts::HAS_LEFT;
use crate::model::{
    self, Availability, Impairment, Node, NodeState, Place, ProblemKind, Role, RuntimeKind,
    Timestamp,
};
use crate::scheduler::{fencing_advice, is_replaced_writer, possible_writers};
use crate::state::State;

/// An engine or a daemon restarts in less time.
const GRACE: Duration = Duration::from_secs(60);

/// A host that boots answers for some seconds before its daemon reports that no task runs.
const DAEMON_BOOTS_WITHIN: Duration = Duration::from_secs(10);

const SECOND_WRITER: &str = "second-writer";
const UNFENCED_WRITER: &str = "unfenced-writer";

pub(super) fn find(state: &State) -> Vec<Finding> {
    let mut nodes: Vec<&Node> = state.nodes().collect();
    // Of two lost nodes with one name, notifications take the last one.
    nodes.sort_by_key(|node| node.status.since);
    let mut found = Vec::new();
    for node in nodes {
        let mut own = Vec::from_iter(absent(node).into_iter().chain(network(node)));
        own.extend(unfinished_reboot(node));
        own.extend(second_writers(state, node));
        own.extend(unfenced_writers(state, node));
        found.extend(FindingObject::Node(node.description.hostname.clone()).owning(own));
        let problems = node.problems.iter();
        found.extend(problems.map(|it| of_problem(&diagnosis::place(node), it)));
    }
    found
}

/// The finding for a problem of a node. A node without a session knows problems that the state lacks.
#[must_use]
pub fn of_problem(at: &Place, problem: &model::Problem) -> Finding {
    let (host, kind) = (&at.hostname, &problem.kind);
    let mut found = Problem.of(kind.name(), kind.what(at), &kind.remedy(at));
    found.node = Some(at.node.clone());
    found.object = Some(FindingObject::Node(host.clone()));
    let (at_once, later) = (Some(problem.since), Some(problem.since.after(GRACE)));
    match kind {
        ProblemKind::Disk { path, .. } => found.posted(DISK, &format!("{host} {path}"), at_once),
        ProblemKind::Impaired(it) if it.duty == "renew" => {
            found.posted(CERTIFICATE, &format!("node {host}"), at_once)
        }
        ProblemKind::Impaired(overlap) if overlap.duty == Impairment::ONE_WRITER => {
            // The node has stopped the task, or is stopping it.
            found.level = Warning;
            found
                .posted(SECOND_WRITER, host, at_once)
                .numbered(problem.since.0)
        }
        ProblemKind::Impaired(it) => {
            // Everything still works: the proxy and the relay forward these connections, and no task is killed yet.
            if [Impairment::KERNEL_PATH, Impairment::MEMORY].contains(&it.duty.as_str()) {
                found.level = Warning;
            }
            found.posted(NODE_PROBLEM, &format!("{host} {}", it.duty), later)
        }
        // The first two explain the loss of a node, which is posted. The third only costs speed.
        ProblemKind::Silent => found.named("node-silent"),
        ProblemKind::CutOff { .. } => found.named("node-cut-off"),
        ProblemKind::Closed {
            instead: Some(_), ..
        } => found.named("task-ports-closed"),
        _ => found.posted(NODE_PROBLEM, &format!("{host} {}", kind.name()), later),
    }
}

/// The finding for a cluster that cannot store changes.
#[must_use]
pub fn of_full_disks(disks: &FullDisks) -> Finding {
    let found = Problem.of("cluster", disks.what(), &disks.remedy());
    found.posted(DISK, WHOLE_CLUSTER, Some(Timestamp(0)))
}

/// An interrupted command leaves its host drained.
fn unfinished_reboot(node: &Node) -> Option<Finding> {
    node.rebooting_since()?;
    let text = format!(
        "the reboot of {} is not complete",
        node.description.hostname
    );
    Some(
        Warning
            .of(
                "reboot",
                text,
                "if `swarmlet reboot` has stopped, run the same command again",
            )
            .named("reboot-incomplete"),
    )
}

/// A node that was drained, has left or has announced its end is not posted.
pub(super) fn absent(node: &Node) -> Option<Finding> {
    let status = Some(&node.status).filter(|it| it.state != NodeState::Ready)?;
    let is_planned = node.spec.availability == Availability::Drain
        || node.noticed().is_some()
        || status.message == HAS_LEFT;
    let from = (status.state == NodeState::Down && !is_planned).then_some(status.since);
    let (id, host) = (&node.id, &node.description.hostname);
    let removal = match node.spec.role {
        Role::Manager => {
            format!("`swarmlet node demote {id}`; then run `swarmlet node rm {id}`")
        }
        Role::Worker => format!("`swarmlet node rm {id}`"),
    };
    let found = Problem.of(
        "nodes",
        format!(
            "{} is {}: {}",
            diagnosis::place(node),
            status.state,
            status.message
        ),
        &format!("start the host and its daemon; to remove the node instead, run {removal}"),
    );
    let found = found.posted(NODE, host, from);
    Some(found.numbered(status.since.0))
}

/// The single writers that were given up on a host that answers again.
fn second_writers<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = Finding> {
    let abandoned =
        possible_writers(state, node).filter(|task| !task.is_live() && node.host_answers());
    abandoned.map(|task| {
        let (at, name) = (diagnosis::place(node), task.name());
        let text = format!(
            "task {name} was abandoned while {at} was unreachable, and that host is reachable again: {} may have \
             two writers",
            task.shared_data_name()
        );
        let found = Problem.of("writers", text, &fencing_advice(state, node));
        let since = node.problems.iter().map(|problem| problem.since).min();
        let from = since.map(|since| since.after(DAEMON_BOOTS_WITHIN));
        found.posted(SECOND_WRITER, &format!("{} {name}", at.hostname), from)
    })
}

/// The single writers that were replaced on a host that does not answer. It may be dead, or only cut off. A host that loses
/// its power after an overlap can never report it.
fn unfenced_writers<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = Finding> {
    let replaced = possible_writers(state, node)
        .filter(|task| !node.host_answers() && is_replaced_writer(state, task));
    replaced.map(|task| {
        let (at, name) = (diagnosis::place(node), task.name());
        let text = format!(
            "task {name} was replaced while {at} is unreachable: if that host still runs, {} has two writers",
            task.shared_data_name()
        );
        let found = Warning.of("writers", text, "check that the host is off; if it was still running, check the data");
        found.posted(UNFENCED_WRITER, &format!("{} {name}", at.hostname), Some(task.status.at))
    })
}

/// Nodes of version 0.1 report no impairments, and a node with a loopback address is not meant to have a network.
fn network(node: &Node) -> Option<Finding> {
    let mut kinds = node.problems.iter().map(|it| &it.kind);
    let is_known =
        kinds.any(|it| matches!(it, ProblemKind::Impaired(it) if it.duty == Impairment::NETWORK));
    let problem = &node.description.network_problem;
    (!is_known && !problem.is_empty() && node.description.runtime == RuntimeKind::Docker).then(
        || {
            let at = diagnosis::place(node);
            Warning.of(
                "network",
                format!(
                    "the containers on {at} cannot reach all other containers by name: {problem}"
                ),
                "solve the problem, then restart the daemon (systemctl restart swarmlet)",
            ).named("network-incomplete")
        },
    )
}
