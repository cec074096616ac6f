//! Finds containers whose ports are published on a loopback address, but answer other clients.

use std::net::SocketAddr;
use std::time::Duration;

use swarmlet_core::model::{Node, NodeState, RuntimeKind, Service, Task};
use swarmlet_core::private_ports::{self, exposed};
use tokio::time::timeout;

use super::Finding;
use crate::client::Client;

const SUBJECT: &str = "private";

/// The managers have just answered another request.
const DEADLINE: Duration = Duration::from_secs(5);

pub(super) async fn look(client: &Client, nodes: &[(Node, String)]) -> Vec<Finding> {
    let lists = async { tokio::try_join!(client.services(), client.tasks("", "")) };
    let reason = match timeout(DEADLINE, lists).await {
        Ok(Ok((services, tasks))) => {
            let nodes: Vec<&Node> = nodes.iter().map(|(node, _)| node).collect();
            let judge = |service| judge(service, &tasks, &nodes);
            return services.iter().flat_map(judge).collect();
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the managers do not respond".to_owned(),
    };
    let found = format!("cannot check the ports on loopback addresses: {reason}");
    vec![Finding::warning(SUBJECT, found, "try again in a moment")]
}

fn judge(service: &Service, tasks: &[Task], nodes: &[&Node]) -> Vec<Finding> {
    let name = &service.spec.name;
    let own = || tasks.iter().filter(|task| task.service == service.id);
    let up = || {
        nodes
            .iter()
            .filter(|node| node.status.state != NodeState::Down)
    };
    let is_upgraded = up().all(|node| node.description.schema >= private_ports::SCHEMA);
    let mut findings = Vec::new();
    for task in own() {
        let Some(node) = nodes.iter().find(|it| task.node.as_ref() == Some(&it.id)) else {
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
            "{} on {} is published on a loopback address, but other clients reach it at {open}",
            task.container_name(),
            host.hostname
        );
        let replace = format!("replace its tasks: swarmlet service update --force {name}");
        let remedy = match host.runtime {
            RuntimeKind::Docker if is_upgraded => replace,
            RuntimeKind::Docker => format!("upgrade all nodes, then {replace}"),
            _ => "close the task ports to other clients with a firewall".to_owned(),
        };
        findings.push(Finding::warning(SUBJECT, found, remedy));
    }
    let without_relay = up().filter(|node| node.description.relay_port == 0);
    let hosts: Vec<&str> = without_relay
        .map(|it| it.description.hostname.as_str())
        .collect();
    if up().count() > 1 && !hosts.is_empty() && own().any(|it| it.is_live() && it.private_ports) {
        let found = format!(
            "the ports of service {name} on a loopback address do not work between {} and other hosts",
            hosts.join(", ")
        );
        let remedy =
            "these ports need the container network: run `swarmlet doctor` on the named hosts";
        findings.push(Finding::warning(SUBJECT, found, remedy));
    }
    findings
}
