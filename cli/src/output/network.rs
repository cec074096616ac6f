//! Networks: `network ls` and `network inspect`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;

use serde::Serialize;
use serde_json::{Value, json};
use swarmlet_core::model::{Forward, Network, Node, NodeId, Service, Task, Timestamp};

use super::{Row, columns, natural, with_labels};

/// One line of `network ls`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NetworkRow {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    subnet: String,
    internal: bool,
    /// Number of services in the network.
    services: usize,
    forward: Forward,
    #[serde(skip)]
    short_id: String,
    #[serde(skip)]
    created_at: Timestamp,
    #[serde(skip)]
    labels: BTreeMap<String, String>,
}

impl NetworkRow {
    /// For `--no-trunc`.
    pub(crate) fn show_whole_id(&mut self) {
        self.short_id.clone_from(&self.id);
    }
}

impl Row for NetworkRow {
    const HEADERS: &'static [&'static str] =
        &["ID", "NAME", "SUBNET", "INTERNAL", "SERVICES", "FORWARD"];
    const TITLES: &'static [(&'static str, &'static str)] =
        &[("ID", "NETWORK ID"), ("IPv4", "IPV4"), ("IPv6", "IPV6")];

    fn cells(&self) -> Vec<String> {
        vec![
            self.short_id.clone(),
            self.name.clone(),
            self.subnet.clone(),
            self.internal.to_string(),
            self.services.to_string(),
            self.forward.to_string(),
        ]
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn docker_fields(&self) -> Option<Value> {
        let fields = json!({
            "ID": self.short_id, "Name": self.name, "Driver": "overlay", "Scope": "swarm", "IPv4": "true", "IPv6": "false",
            "Internal": self.internal.to_string(), "CreatedAt": self.created_at,
        });
        Some(with_labels(fields, &self.labels))
    }
}

/// The rows of `network ls`, sorted by name.
pub(crate) fn network_rows(networks: &[Network], services: &[Service]) -> Vec<NetworkRow> {
    let mut rows: Vec<NetworkRow> = networks
        .iter()
        .map(|network| NetworkRow {
            id: network.id.to_string(),
            name: network.spec.name.clone(),
            subnet: network.subnet.to_string(),
            internal: network.spec.internal,
            services: services.iter().filter(|one| is_in(one, network)).count(),
            forward: network.spec.forward,
            short_id: format!("{:.12}", network.id.as_str()),
            created_at: network.created_at,
            labels: network.spec.labels.clone(),
        })
        .collect();
    rows.sort_by(|a, b| natural(&a.name, &b.name));
    rows
}

fn is_in(service: &Service, network: &Network) -> bool {
    let mut attachments = service.spec.task.attachments();
    attachments.any(|(name, _)| name == network.spec.name)
}

/// A network with its services and tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct InspectedNetwork {
    #[serde(flatten)]
    network: Network,
    services: Vec<InNetwork>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct InNetwork {
    name: String,
    /// `None` if the name resolves to the tasks.
    #[serde(rename = "VIP", skip_serializing_if = "Option::is_none")]
    address: Option<Ipv4Addr>,
    tasks: Vec<TaskInNetwork>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskInNetwork {
    name: String,
    #[serde(rename = "EndpointIP")]
    address: Ipv4Addr,
    node: String,
    /// TCP ports on which the task listens.
    listening: Vec<u16>,
}

impl InspectedNetwork {
    pub(crate) fn new(
        network: Network,
        services: &[Service],
        tasks: &[Task],
        nodes: &BTreeMap<NodeId, Node>,
    ) -> Self {
        let task = |task: &Task| {
            let place = task.networks.iter().find(|one| one.id == network.id)?;
            let node = task.node.as_ref().and_then(|id| nodes.get(id));
            let container = task.status.container.as_ref();
            Some(TaskInNetwork {
                name: task.name(),
                address: place.address,
                node: node.map_or_else(String::new, |node| node.description.hostname.clone()),
                listening: container.map_or_else(Vec::new, |one| one.listening.clone()),
            })
        };
        let service = |service: &Service| {
            let own = tasks
                .iter()
                .filter(|one| one.service == service.id && one.is_live());
            let tasks: Vec<TaskInNetwork> = own.filter_map(task).collect();
            let address = service
                .addresses
                .iter()
                .find(|one| one.network == network.id);
            (is_in(service, &network) || !tasks.is_empty()).then(|| InNetwork {
                name: service.spec.name.clone(),
                address: address.map(|one| one.address),
                tasks,
            })
        };
        let mut services: Vec<InNetwork> = services.iter().filter_map(service).collect();
        services.sort_by(|a, b| natural(&a.name, &b.name));
        Self { network, services }
    }
}

impl fmt::Display for InspectedNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { network, services } = self;
        writeln!(f, "ID:        {}", network.id)?;
        writeln!(f, "Name:      {}", network.spec.name)?;
        writeln!(f, "Subnet:    {}", network.subnet)?;
        writeln!(f, "Internal:  {}", network.spec.internal)?;
        if let Some(mtu) = network.spec.mtu {
            writeln!(f, "MTU:       {mtu}")?;
        }
        if network.spec.forward == Forward::Kernel {
            writeln!(f, "Forward:   kernel (not encrypted between nodes)")?;
        } else if network.spec.forward == Forward::Auto {
            writeln!(f, "Forward:   auto")?;
        }
        if services.is_empty() {
            return writeln!(f, "Services:  none");
        }
        let mut rows = Vec::new();
        for service in services {
            let address = service
                .address
                .map_or_else(|| "-".to_owned(), |ip| ip.to_string());
            rows.push(vec![
                service.name.clone(),
                address,
                String::new(),
                String::new(),
            ]);
            for task in &service.tasks {
                let ports: Vec<String> = task.listening.iter().map(ToString::to_string).collect();
                rows.push(vec![
                    format!("  {}", task.name),
                    task.address.to_string(),
                    task.node.clone(),
                    ports.join(", "),
                ]);
            }
        }
        f.write_str(&columns(
            &["SERVICE", "ADDRESS", "NODE", "LISTENS ON"],
            &rows,
        ))
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{NetworkId, NetworkSpec, Timestamp, Version};

    use super::*;

    #[test]
    fn the_kernel_path_is_shown() {
        let check = |forward| {
            let network = Network {
                id: NetworkId::from_random(1),
                version: Version(1),
                created_at: Timestamp(0),
                spec: NetworkSpec::default().with_forward(forward),
                subnet: "10.5.0.0/24".parse().unwrap(),
                last: Ipv4Addr::UNSPECIFIED,
            };
            let cell = network_rows(std::slice::from_ref(&network), &[])[0]
                .cells()
                .pop();
            assert_eq!(cell, Some(forward.to_string()));
            InspectedNetwork::new(network, &[], &[], &BTreeMap::new()).to_string()
        };
        assert!(check(Forward::Kernel).contains("Forward:   kernel (not encrypted"));
        assert!(!check(Forward::Proxy).contains("Forward"));
    }
}
