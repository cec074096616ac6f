//! Judges the published ports of a service whose tasks run. A port answers once a node has connected to it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Aim, Case, Report, Verdict};
use crate::model::{
    ClosedPort, Node, PortMode, PortSpec, Probed, Protocol, Reach, Service, Task, Timestamp,
};
use crate::orchestrator::kept_ports;
use crate::rules;
use crate::state::State;

/// How long a task may listen on no port at all. Many programs have no health check, and need this long to start.
const SILENT: Duration = Duration::from_secs(60);

/// How long it may listen only on other ports. The published port is then probably wrong.
const ELSEWHERE: Duration = Duration::from_secs(30);

/// How long a port is awaited that probably opens on request, once another one answers.
const FURTHER: Duration = Duration::from_secs(10);

/// A port that the balancers of all nodes publish, and that is not known to be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServedPort {
    /// The port on the nodes.
    pub published: u16,
    /// Transport protocol.
    pub protocol: Protocol,
    /// Whether only clients on a node itself reach it.
    pub is_local: bool,
    /// Whether the balancers end TLS on it.
    pub has_tls: bool,
    /// Whether a connection to a task has succeeded, and the service is not failing. This stays unknown for UDP, and on
    /// nodes of version 0.1.
    pub answers: bool,
}

pub(super) fn judge(case: &Case<'_>, running: &[&Task], report: &mut Report) {
    let mut closed: Vec<(&Task, ClosedPort)> = Vec::new();
    let mut is_served = false;
    for &task in running {
        for target in task.tcp_targets() {
            match task.reach(target) {
                Reach::Closed(port) => closed.push((task, port)),
                Reach::Answers | Reach::Unknown => is_served = true,
            }
        }
    }
    let service = case.tally.service;
    let ranges = ranges(&closed);
    let awaited_until = |(task, port): &(&Task, ClosedPort)| {
        let limit = match (is_served, port.listens_elsewhere()) {
            _ if task.answering_targets().next().is_some() => {
                return further_until(case, running, task, port.target, &ranges);
            }
            (false, true) => ELSEWHERE.max(case.goal.patience),
            (false, false) => SILENT.max(case.goal.patience),
            (true, _) => SILENT,
        };
        task.status.at.after(limit)
    };
    if let Some(last) = closed
        .iter()
        .max_by_key(|one| awaited_until(one))
        .filter(|one| case.now < awaited_until(one))
    {
        let what = format!("waits for port {} of task {}", last.1.target, last.0.name());
        report.progress.outlook = Some(case.until(&what, Some(awaited_until(last))));
        return;
    }
    let name = &service.spec.name;
    if let Some((task, port)) = closed.first().filter(|_| !is_served) {
        let reason = format!("service {name} is not responding: {port}");
        report.verdict = Verdict::Failed(case.tally.failure(reason, Some(task)));
        return;
    }
    // Scaling does not answer for an earlier update.
    let lost = kept_ports::lost(case.state, service).filter(|_| case.goal.aim != Aim::Tasks);
    if let Some(lost) = lost.min_by_key(|lost| lost.deadline) {
        if case.now < lost.deadline {
            let what = format!("waits for the ports of task {}", lost.task.name());
            report.progress.outlook = Some(case.until(&what, Some(lost.deadline)));
        } else {
            let reason = format!("service {name} has lost {lost}");
            report.verdict = Verdict::Failed(case.tally.failure(reason, Some(lost.task)));
        }
        return;
    }
    if service.former_ports.is_some()
        && !service.is_held()
        && !service.is_updating()
        && !running.is_empty()
        && !crate::handover::awaits_heir(case.state, service, case.now)
    {
        return await_handover(case, closed.first(), report);
    }
    report.verdict = Verdict::Converged;
    warn(case, running.len(), closed, &ranges, report);
    list_served(case, running, report);
}

/// The ranges of closed targets, each with its ports.
fn ranges(closed: &[(&Task, ClosedPort)]) -> Vec<Vec<u16>> {
    let targets: BTreeSet<u16> = closed.iter().map(|(_, port)| port.target).collect();
    let targets = Vec::from_iter(targets);
    let runs = targets.chunk_by(|one, next| next - one == 1);
    runs.filter(|run| run.len() >= Probed::RANGE)
        .map(Vec::from)
        .collect()
}

fn is_in(ranges: &[Vec<u16>], target: u16) -> bool {
    ranges
        .iter()
        .any(|range| range.binary_search(&target).is_ok())
}

/// Until when a closed port of a task is awaited whose other ports answer. A port gets the usual time when it is first
/// published. If it has opened then, it is a kept port of later updates; if not, they do not wait for it again.
fn further_until(
    case: &Case<'_>,
    running: &[&Task],
    task: &Task,
    target: u16,
    ranges: &[Vec<u16>],
) -> Timestamp {
    // Nodes of version 0.3 report no history, so their tasks keep no port.
    let has_history = |node: &Node| node.description.schema >= rules::kept_ports::SCHEMA;
    let was_awaited = (was_published(case.tally.service, target)
        && case.state.nodes().all(has_history))
        || running
            .iter()
            .any(|other| other.ports_due_at() <= case.goal.since);
    let is_on_request = is_in(ranges, target) || was_awaited;
    if is_on_request && !answers(running, target) {
        task.status.at.after(FURTHER)
    } else {
        task.ports_due_at()
    }
}

/// Whether the version before the latest update had this TCP target.
fn was_published(service: &Service, target: u16) -> bool {
    let mut ports = service.previous_spec.iter().flat_map(|spec| &spec.ports);
    service.has_rolled_back()
        || ports.any(|port| (port.protocol, port.target) == (Protocol::Tcp, target))
}

/// Names the closed ports of a service that has converged, except those that may still open.
fn warn(
    case: &Case<'_>,
    tasks: usize,
    mut closed: Vec<(&Task, ClosedPort)>,
    ranges: &[Vec<u16>],
    report: &mut Report,
) {
    let (service, name) = (case.tally.service, &case.tally.service.spec.name);
    closed.retain(|(task, port)| task.ports_due_at() <= case.now && !is_in(ranges, port.target));
    closed.sort_by_key(|(_, port)| port.target);
    let by_target = closed.chunk_by(|one, next| one.1.target == next.1.target);
    let counted = Vec::from_iter(by_target.map(|same| (same.len(), same[0].1.clone())));
    for same in counted.chunk_by(|one, next| one.0 == next.0) {
        let ports = Vec::from_iter(same.iter().map(|(_, port)| port.clone()));
        let count = same[0].0;
        for port in ClosedPort::ranges(&ports) {
            let warning = format!("service {name}: in {count} of {tasks} tasks, {port}");
            report.warnings.push(warning);
        }
    }
    for range in ranges
        .iter()
        .filter(|range| !was_published(service, range[0]))
    {
        let (first, last) = (range[0], range[range.len() - 1]);
        report.warnings.push(format!(
            "service {name}: ports {first}-{last} are not open; that is fine if its program opens them on request"
        ));
    }
}

/// Lists the ingress ports that clients can use, and warns of those that a node cannot bind.
fn list_served(case: &Case<'_>, running: &[&Task], report: &mut Report) {
    let spec = &case.tally.service.spec;
    let name = &spec.name;
    let ingress = spec.ports.iter();
    for port in ingress.filter(|port| port.mode == PortMode::Ingress && !running.is_empty()) {
        let is_tcp = port.protocol == Protocol::Tcp;
        let is_closed = |task: &&Task| matches!(task.reach(port.target), Reach::Closed(_));
        if let Some(problem) = unbound(case.state, port) {
            report.warnings.push(format!("service {name}: {problem}"));
        } else if !(is_tcp && running.iter().all(is_closed)) {
            report.ports.push(ServedPort {
                published: port.published,
                protocol: port.protocol,
                is_local: port.address.is_some(),
                has_tls: port.options.terminated_tls().is_some(),
                answers: is_tcp && answers(running, port.target),
            });
        }
    }
}

/// Judges a service that has not got its new ports, because the target of one is closed or its tasks are still watched.
fn await_handover(case: &Case<'_>, closed: Option<&(&Task, ClosedPort)>, report: &mut Report) {
    let limit = SILENT.max(case.goal.patience) + case.monitor();
    let left = limit.saturating_sub(case.quiet_for());
    if !left.is_zero() {
        report.progress.outlook = Some(case.until(
            "waits for its tasks to listen on the new ports",
            Some(case.now.after(left)),
        ));
        return;
    }
    let cause = closed.map_or("a target port is closed".to_owned(), |(_, port)| {
        port.to_string()
    });
    let name = &case.tally.service.spec.name;
    let reason = format!(
        "service {name} keeps its previous ports, because the new ports are not ready: {cause}"
    );
    report.verdict = Verdict::Failed(case.tally.failure(reason, closed.map(|(task, _)| *task)));
}

/// Whether one of the tasks answers on this port.
fn answers(tasks: &[&Task], target: u16) -> bool {
    tasks
        .iter()
        .any(|task| task.reach(target) == Reach::Answers)
}

/// Names the nodes whose balancers cannot serve a port.
fn unbound(state: &State, port: &PortSpec) -> Option<String> {
    let problems = state.nodes().filter_map(|node| {
        let mut problems = node.port_problems.iter();
        let problem =
            problems.find(|one| (one.port, one.protocol) == (port.published, port.protocol))?;
        Some((node.description.hostname.as_str(), &problem.reason))
    });
    let (hosts, reasons): (Vec<&str>, Vec<&String>) = problems.unzip();
    let reason = reasons.first()?;
    Some(format!(
        "port {} is not served on {}: {reason}",
        port.published,
        hosts.join(", ")
    ))
}
