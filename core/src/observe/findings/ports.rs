//! Published ports that are closed although they should be open, or the other way round.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::FindingLevel::{Problem, Warning};
use super::{Finding, counted};
use crate::model::{Node, NodeState, Reach, RuntimeKind, Service, Task, Timestamp};
use crate::private_ports::{self, exposed};
use crate::state::State;

/// A range of closed ports has one cause.
const MAX_PORTS: usize = 3;

/// One finding for each cause. It is a problem if a task answers on none of its ports.
pub(super) fn closed(state: &State, service: &Service, now: Timestamp) -> Vec<Finding> {
    let mut causes: BTreeMap<String, (u32, bool)> = BTreeMap::new();
    // The last report of any other node is outdated.
    let is_current = |task: &&Task| node_of(state, task).is_some_and(Node::is_ready);
    for task in state.tasks_of(&service.id).filter(is_current) {
        for port in task.closed_ports(now).iter().take(MAX_PORTS) {
            let (count, is_broken) = causes.entry(port.to_string()).or_default();
            *count += 1;
            *is_broken |= task
                .tcp_targets()
                .all(|it| task.reach(it) != Reach::Answers);
        }
    }
    let name = &service.spec.name;
    let answers = |task: &Task| {
        task.tcp_targets()
            .any(|port| task.reach(port) == Reach::Answers)
    };
    let is_outage = !state
        .tasks_of(&service.id)
        .any(|task| task.is_live() && answers(task));
    let finding = |(cause, (count, is_broken))| {
        let found = format!("{} of service {name}: {cause}", counted(count, "task"));
        let remedy = format!(
            "publish the port on which the program listens, or fix the program; read `swarmlet service logs {name}`"
        );
        let level = if is_broken { Problem } else { Warning };
        Finding {
            is_outage,
            ..level.of("ports", found, &remedy)
        }
    };
    causes.into_iter().map(finding).collect()
}

/// Containers whose ports are private or guarded, but answer other clients.
pub(super) fn private(state: &State, service: &Service) -> Vec<Finding> {
    let name = &service.spec.name;
    let how = match service.spec.ports.iter().any(|it| it.options.is_guarded()) {
        true => "with basic-auth or an IP allowlist",
        false => "on a loopback address",
    };
    let own = || state.tasks_of(&service.id);
    let up = || {
        state
            .nodes()
            .filter(|it| it.status.state != NodeState::Down)
    };
    let is_upgraded = up().all(|node| node.description.schema >= private_ports::SCHEMA);
    let mut findings = Vec::new();
    for task in own() {
        let Some(node) = node_of(state, task) else {
            continue;
        };
        let host = &node.description;
        let open = exposed(&service.spec, task, node).into_iter();
        let open = open
            .map(|(protocol, port)| format!("{}/{protocol}", SocketAddr::new(host.address, port)));
        let open = open.collect::<Vec<_>>().join(", ");
        if open.is_empty() {
            continue;
        }
        let found = format!(
            "{} on {} is published {how}, but other clients reach it at {open}",
            task.container_name(),
            host.hostname
        );
        let replace = format!("replace its tasks with `swarmlet service update --force {name}`");
        let remedy = match host.runtime {
            RuntimeKind::Docker if service.is_outdated(task) => format!(
                "wait for its update to finish, including any promotion and --update-bake; see `swarmlet service ps \
                 {name}`"
            ),
            RuntimeKind::Docker if is_upgraded => replace,
            RuntimeKind::Docker => format!("upgrade all nodes, then {replace}"),
            _ => "close the task ports to other clients with a firewall".to_owned(),
        };
        findings.push(Warning.of("private", found, &remedy));
    }
    let inherited = crate::removal::remaining_guard(state, service);
    for warning in crate::guards::bypasses(&service.spec).chain(inherited) {
        findings.extend(
            warning
                .rsplit_once(": ")
                .map(|(found, remedy)| Warning.of("private", found.to_owned(), remedy)),
        );
    }
    let without_relay = up().filter(|node| node.description.relay_port == 0);
    let hosts: Vec<&str> = without_relay
        .map(|it| it.description.hostname.as_str())
        .collect();
    if up().count() > 1 && !hosts.is_empty() && own().any(|it| it.is_live() && it.private_ports) {
        let found = format!(
            "the ports of service {name} {how} do not work between {} and other hosts",
            hosts.join(", ")
        );
        let remedy = "these ports need the container network, which is not running on the listed hosts: \
             to find the cause, on those hosts run `swarmlet doctor`";
        findings.push(Warning.of("private", found, remedy));
    }
    findings
}

fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    state.node(task.node.as_ref()?)
}
