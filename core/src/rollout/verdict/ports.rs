//! Judges the published ports of a service whose tasks run. A port answers once a node has connected to it.

use std::time::Duration;

use super::{Case, Report, Verdict};
use crate::model::{ClosedPort, PortMode, PortSpec, Protocol, Reach, Task};
use crate::state::State;

/// How long a task may listen on no port at all. Many programs have no health check, and need this long to start.
const SILENT: Duration = Duration::from_secs(60);

/// How long it may listen only on other ports. The published port is then probably wrong.
const ELSEWHERE: Duration = Duration::from_secs(30);

/// How long further ports are awaited once one answers. They only lead to a warning.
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
    /// Whether a connection to a task has succeeded. This stays unknown for UDP, and on nodes of version 0.1.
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
    let awaited_until = |(task, port): &(&Task, ClosedPort)| {
        let limit = match (is_served, port.listens_elsewhere()) {
            _ if is_served && answers(&[task], None) => FURTHER,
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
    let spec = &case.tally.service.spec;
    let name = &spec.name;
    if let Some((task, port)) = closed.first().filter(|_| !is_served) {
        let reason = format!("service {name} does not answer: {port}");
        report.verdict = Verdict::Failed(case.tally.failure(reason, Some(task)));
        return;
    }
    let service = case.tally.service;
    if service.former_ports.is_some()
        && !service.is_held()
        && !service.is_updating()
        && !running.is_empty()
        && !crate::handover::awaits_heir(case.state, service, case.now)
    {
        return await_handover(case, closed.first(), report);
    }
    report.verdict = Verdict::Converged;
    closed.sort_by_key(|(_, port)| port.target);
    for same in closed.chunk_by(|one, next| one.1.target == next.1.target) {
        let (count, all, port) = (same.len(), running.len(), &same[0].1);
        let warning = format!("service {name}: in {count} of {all} tasks, {port}");
        report.warnings.push(warning);
    }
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
                has_tls: port.options.tls.is_some(),
                answers: is_tcp && answers(running, Some(port.target)),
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
            "waits for the targets of its new ports",
            Some(case.now.after(left)),
        ));
        return;
    }
    let cause = closed.map_or("a target is closed".to_owned(), |(_, port)| {
        port.to_string()
    });
    let name = &case.tally.service.spec.name;
    let reason =
        format!("service {name} does not get its new ports, and the earlier ones stay: {cause}");
    report.verdict = Verdict::Failed(case.tally.failure(reason, closed.map(|(task, _)| *task)));
}

/// Whether one of the tasks answers on this port, or on any.
fn answers(tasks: &[&Task], target: Option<u16>) -> bool {
    tasks.iter().any(|task| {
        let targets = task.tcp_targets();
        let mut targets = targets.filter(|one| target.is_none_or(|target| target == *one));
        targets.any(|target| matches!(task.reach(target), Reach::Answers))
    })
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
