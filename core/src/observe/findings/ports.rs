//! Published ports that are closed although they should be open, or the other way round.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::FindingLevel::{Problem, Warning};
use super::{Finding, counted};
use crate::model::{
    Node, NodeState, Reach, RuntimeKind, Service, Task, TaskSpec, Timestamp, is_public,
};
use crate::private_ports::{self, exposed, open_task_ports};
use crate::removal::RemainingGuards;
use crate::rules::private_ports::{RelayObstacle, Routes, relay_obstacle};
use crate::state::State;
use crate::task_ports;

const EXPOSED: &str = "port-exposed";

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
            ..level.of("ports", found, &remedy).named("port-closed")
        }
    };
    causes.into_iter().map(finding).collect()
}

/// Containers whose ports are private or guarded, but answer other clients.
pub(super) fn private(
    state: &State,
    guards: &RemainingGuards<'_>,
    service: &Service,
) -> Vec<Finding> {
    let name = &service.spec.name;
    let how = if service
        .spec
        .ports
        .iter()
        .any(|port| port.options.is_guarded())
    {
        "with basic-auth or an IP allowlist"
    } else {
        "on a loopback address"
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
        let Some(node) = node_of(state, task).filter(|node| !is_filtered_process(state, node))
        else {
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
        findings.push(Warning.of("private", found, &remedy).named(EXPOSED));
    }
    let inherited = guards.relied_on_by(service);
    for warning in crate::guards::bypasses(&service.spec).chain(inherited) {
        findings.extend(
            warning
                .rsplit_once(": ")
                .map(|(found, remedy)| Warning.of("private", found, remedy).named(EXPOSED)),
        );
    }
    findings.extend(without_relay(state, service));
    findings
}

fn without_relay(state: &State, service: &Service) -> Option<Finding> {
    let mut live = state.tasks_of(&service.id).filter(|task| task.is_live());
    live.find(|task| task.private_ports || !task.relayed_targets.is_empty())?;
    let up = || {
        state
            .nodes()
            .filter(|node| node.status.state != NodeState::Down)
    };
    let lacking = up().filter(|node| node.description.relay_port == 0);
    let hosts = Vec::from_iter(lacking.map(|node| node.description.hostname.as_str()));
    (up().count() > 1 && !hosts.is_empty()).then(|| {
        let found = format!(
            "the ports of service {} with TLS, a guard or a loopback address do not work between {} and other hosts",
            service.spec.name,
            hosts.join(", ")
        );
        let remedy = "these ports need the container network, which is not running on the listed hosts; the health \
            page of a host fails while a public port needs it: to find the cause, on those hosts run `swarmlet doctor`";
        Warning.of("private", found, remedy).named("relay-missing")
    })
}

/// The task ports that bypass TLS or an inherited guard, in one finding for each remedy.
pub(super) fn bypassing(state: &State, routes: &Routes<'_>, service: &Service) -> Vec<Finding> {
    let (name, targets) = (
        &service.spec.name,
        private_ports::protected(routes, &service.spec),
    );
    let mut by_remedy: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let placed = state
        .tasks_of(&service.id)
        .filter_map(|task| Some((task, node_of(state, task)?)))
        .filter(|(_, node)| !is_filtered_process(state, node));
    for (task, node) in placed {
        for (_, port) in open_task_ports(&targets, task, node) {
            let address = SocketAddr::new(node.description.address, port);
            by_remedy
                .entry(way_to_close(state, service, task, node))
                .or_default()
                .push(address.to_string());
        }
    }
    let mut ports = service
        .spec
        .ports
        .iter()
        .filter(|port| targets.contains(&(port.protocol, port.target)));
    let bypassed = if ports.any(|port| routes.guard(port)) {
        "the password or IP allowlist"
    } else {
        "TLS"
    };
    let finding = |(remedy, mut addresses): (String, Vec<String>)| {
        addresses.sort();
        let clients = if task_ports::is_enforced(state) {
            "containers"
        } else {
            "clients"
        };
        let found = format!(
            "{clients} can bypass {bypassed} of service {name} at {}",
            addresses.join(", ")
        );
        Warning.of("private", found, &remedy).named(EXPOSED)
    };
    by_remedy.into_iter().map(finding).collect()
}

fn way_to_close(state: &State, service: &Service, task: &Task, home: &Node) -> String {
    let name = &service.spec.name;
    let replace = format!("replace its tasks with `swarmlet service update --force {name}`");
    match relay_obstacle(state, home) {
        Some(RelayObstacle::ProcessRuntime) => {
            "close the task ports to other clients with a firewall".to_owned()
        }
        Some(obstacle) => format!("{}, then {replace}", way_to_relay(obstacle, home)),
        None if service.is_outdated(task) => {
            format!("wait for its update to finish; see `swarmlet service ps {name}`")
        }
        None => replace,
    }
}

fn way_to_relay(obstacle: RelayObstacle<'_>, home: &Node) -> String {
    match obstacle {
        RelayObstacle::ProcessRuntime | RelayObstacle::OlderVersion => {
            "upgrade all nodes".to_owned()
        }
        RelayObstacle::NoRelay(node) => format!(
            "node {} has no container network: fix that",
            node.description.hostname
        ),
        RelayObstacle::ClosedFor(node) => format!(
            "open TCP port {} between {} and the other nodes",
            home.description.relay_port, node.description.hostname
        ),
    }
}

/// Task ports that accept every client, or whose traffic crosses a public network without encryption.
pub(super) fn unprotected(state: &State) -> Vec<Finding> {
    let has_task_ports = |node: &&Node| {
        let mut tasks = state.tasks_on(&node.id);
        !node.description.address.is_loopback()
            && tasks.any(|task| task.is_live() && task.has_task_ports())
    };
    let serving = Vec::from_iter(state.nodes().filter(has_task_ports));
    let mut findings = Vec::new();
    if !serving.is_empty() && !task_ports::is_enforced(state) {
        let found = "task ports may accept any client, because a node runs version 0.6 or earlier";
        let finding = Warning.of("task ports", found, "upgrade all nodes");
        findings.push(finding.named("task-ports-open"));
    }
    let is_remote = |node: &&Node| is_public(node.description.address) && state.nodes().count() > 1;
    for node in serving.into_iter().filter(is_remote) {
        let remedy = match relay_obstacle(state, node) {
            None => continue,
            Some(RelayObstacle::ProcessRuntime) => {
                "add the host again with a private --advertise-addr".to_owned()
            }
            Some(RelayObstacle::ClosedFor(_)) => way_to_relay(RelayObstacle::ClosedFor(node), node),
            Some(obstacle) => way_to_relay(obstacle, node),
        };
        let found = format!(
            "traffic to the tasks on {} crosses the public network without encryption",
            node.description.hostname
        );
        findings.push(
            Warning
                .of("task ports", found, &remedy)
                .named("unencrypted"),
        );
    }
    findings
}

/// A service of version 0.6 or earlier on EC2, which has not asked for the role of its hosts.
pub(super) fn open_metadata(state: &State, service: &Service) -> Option<Finding> {
    let is_on_instance = |task: &Task| {
        node_of(state, task).is_some_and(|node| {
            node.lifecycle.instance.is_some() && node.description.runtime == RuntimeKind::Docker
        })
    };
    let (name, spec) = (&service.spec.name, &service.spec.task);
    let current = || TaskSpec {
        defaults: TaskSpec::CLOSED_METADATA,
        ..TaskSpec::clone(spec)
    };
    let mut tasks = state.tasks_of(&service.id);
    let is_open = spec.may_reach_metadata()
        && tasks.any(|task| task.is_live() && is_on_instance(task))
        && task_ports::is_enforced(state)
        && !current().may_reach_metadata();
    is_open.then(|| {
        let found = format!("service {name} can reach the instance metadata until its tasks are replaced");
        let remedy = format!(
            "run `swarmlet service update --force {name}`; if the service needs the role of its host, add --instance-metadata"
        );
        Warning.of("metadata", found, &remedy).named("metadata-open")
    })
}

/// Clusters of version 0.4 and earlier have no limit on the readers of metrics.
pub(super) fn public_metrics(state: &State) -> Option<Finding> {
    state
        .cluster()
        .filter(|cluster| cluster.spec.metrics_allow.is_none())?;
    let public = state
        .nodes()
        .filter(|node| is_public(node.description.address));
    let hosts = Vec::from_iter(public.map(|node| node.description.hostname.as_str()));
    (!hosts.is_empty()).then(|| {
        let found = format!("any client can read the metrics at the public address of {}", hosts.join(", "));
        let remedy = "run `swarmlet cluster update --metrics-allow none`, or name the networks of your monitoring instead of none";
        Warning.of("metrics", found, remedy).named("metrics-public")
    })
}

/// A process binds its port itself, so the packet filter is all that can protect it.
fn is_filtered_process(state: &State, node: &Node) -> bool {
    node.description.runtime == RuntimeKind::Process && task_ports::is_filtered(state, node)
}

fn node_of<'a>(state: &'a State, task: &Task) -> Option<&'a Node> {
    state.node(task.node.as_ref()?)
}
