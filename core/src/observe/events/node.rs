//! What happens to nodes.

use super::{Action, Draft};
use crate::diagnosis::place;
use crate::model::{Cluster, Leader, Node, PortProblem, Problem};

pub(super) fn joined(node: &Node) -> Draft {
    Draft::new(Action::Create).with("role", &node.spec.role)
}

/// A decision about the number of hosts.
pub(super) fn scaled(before: &Cluster, after: &Cluster) -> Vec<Draft> {
    let news = after
        .host_scaling
        .iter()
        .filter(|_| before.host_scaling != after.host_scaling);
    news.map(|it| {
        Draft::new(Action::Update)
            .with("hosts", &it.capacity)
            .because(&it.reason)
    })
    .collect()
}

/// A new leader. Docker reports it as a changed node, too.
pub(super) fn elected(before: Option<&Leader>, after: &Leader) -> Draft {
    let led_before = before.is_some_and(|before| before.node == after.node);
    Draft::new(Action::Update)
        .with("leader.old", &led_before)
        .with("leader.new", &true)
        .because(format!("it became the leader in term {}", after.term))
}

/// One event for all new values, and one for each problem that was found or solved.
pub(super) fn changed(before: &Node, after: &Node, cause: &str) -> Vec<Draft> {
    let values = Draft::new(Action::Update)
        .changed(
            ["role.old", "role.new"],
            &before.spec.role,
            &after.spec.role,
        )
        .changed(
            ["availability.old", "availability.new"],
            &before.spec.availability,
            &after.spec.availability,
        )
        .changed(
            ["state.old", "state.new"],
            &before.status.state,
            &after.status.state,
        )
        .changed(
            ["version.old", "version.new"],
            &before.description.program_version,
            &after.description.program_version,
        );
    let reason = match &after.lifecycle.notice {
        _ if before.status.state != after.status.state => after.status.message.clone(),
        notice if *notice == before.lifecycle.notice => cause.to_owned(),
        Some(notice) => notice.to_string(),
        None => "the interruption notice for its host no longer applies".to_owned(),
    };
    let is_news = !values.details.is_empty() || !reason.is_empty() || before.spec != after.spec;
    let mut drafts: Vec<Draft> = is_news
        .then(|| values.because(reason))
        .into_iter()
        .collect();
    drafts.extend(problems(before, after));
    drafts.extend(ports(before, after));
    drafts
}

fn problems(before: &Node, after: &Node) -> Vec<Draft> {
    let at = place(after);
    let is_in = |problem: &Problem, node: &Node| {
        let mut known = node.problems.iter();
        known.any(|known| known.kind.is_same(&problem.kind))
    };
    let new = after.problems.iter().filter(|one| !is_in(one, before));
    let new = new.map(|Problem { kind, .. }| {
        let text = format!("{}; {}", kind.what(&at), kind.remedy(&at));
        Draft::new(Action::Update)
            .with("problem.new", &kind.name())
            .because(text)
    });
    let solved = before.problems.iter().filter(|one| !is_in(one, after));
    let solved = solved.map(|Problem { kind, .. }| {
        Draft::new(Action::Update)
            .with("problem.old", &kind.name())
            .because("the problem is solved")
    });
    new.chain(solved).collect()
}

fn ports(before: &Node, after: &Node) -> Vec<Draft> {
    let lacks = |port: &&PortProblem, node: &Node| {
        let mut known = node.port_problems.iter();
        !known.any(|known| (known.port, known.protocol) == (port.port, port.protocol))
    };
    let named = |port: &PortProblem| format!("{}/{}", port.port, port.protocol);
    let new = after.port_problems.iter();
    let new = new.filter(|port| lacks(port, before)).map(|port| {
        let text = format!("the node cannot serve this published port: {}", port.reason);
        Draft::new(Action::Update)
            .with("port", &named(port))
            .because(text)
    });
    let solved = before.port_problems.iter();
    let solved = solved.filter(|port| lacks(port, after)).map(|port| {
        Draft::new(Action::Update)
            .with("port", &named(port))
            .because("the node serves this published port again, or no longer needs to serve it")
    });
    new.chain(solved).collect()
}
