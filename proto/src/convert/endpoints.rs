//! Converts the routing table.

use swarmlet_core::endpoints::{
    Endpoint, EndpointState, HttpChallenge, Https, KernelKey, ListenAddress, Listener, NodeZone,
    Passwords, Redirect, ServerCertificate, Table, Zones,
};
use swarmlet_core::model::{NodeId, Protocol, ServiceId, TaskId};
use swarmlet_core::task_ports::TaskPortClients;

use super::Malformed;
use super::field::{
    Field, address, array, enumeration, id, list, messages, mirrored, nested, port, record,
};
use super::ports::{WithOptions, proxy_protocol_from, proxy_protocol_to, remove_known_notices};
use crate::v1;

mirrored!(EndpointState { Ready, Draining });
record!(Https {
    certificates,
    challenges,
    http_challenges,
    redirect,
    passwords
});
record!(Passwords { id, content });
record!(ServerCertificate { names, pem });
record!(Zones { nodes; services = service_ids });
record!(NodeZone { zone, has_clients; node = node_id });
record!(HttpChallenge {
    name,
    key_authorization
});
nested!(
    HttpChallenge,
    Passwords,
    ServerCertificate,
    Redirect,
    NodeZone
);

impl From<&Table> for v1::EndpointTable {
    fn from(table: &Table) -> Self {
        Self {
            version: table.version.0,
            listeners: messages(&table.listeners),
            relays: messages(&table.relays),
            networks: messages(&table.networks),
            splits: messages(&table.splits),
            zones: (table.zones != Zones::default()).then(|| (&table.zones).into()),
            https: Some((&table.https).into()),
            metrics_readers: table.metrics_readers.encode(),
            task_port_clients: Some(&table.task_port_clients)
                .filter(|clients| **clients != TaskPortClients::default())
                .map(Into::into),
            balancing_nodes: table
                .balancing_nodes
                .iter()
                .map(ToString::to_string)
                .collect(),
            kernel_key: table.kernel_key.map(|key| v1::KernelKey {
                data: key.0.to_vec(),
            }),
        }
    }
}

impl From<&TaskPortClients> for v1::TaskPortClients {
    fn from(clients: &TaskPortClients) -> Self {
        let nodes = clients.nodes.iter().map(|(node, address)| v1::NodeAddress {
            node_id: node.to_string(),
            address: address.to_string(),
        });
        Self {
            nodes: nodes.collect(),
            networks: clients.networks.iter().map(ToString::to_string).collect(),
            is_enforced: clients.is_enforced,
        }
    }
}

/// An entry that cannot be read admits no client.
impl From<v1::TaskPortClients> for TaskPortClients {
    fn from(message: v1::TaskPortClients) -> Self {
        let node = |node: &v1::NodeAddress| {
            Some((
                NodeId::parse(&node.node_id).ok()?,
                node.address.parse().ok()?,
            ))
        };
        Self {
            nodes: message.nodes.iter().filter_map(node).collect(),
            networks: message
                .networks
                .iter()
                .flat_map(|text| text.parse())
                .collect(),
            is_enforced: message.is_enforced,
        }
    }
}

impl TryFrom<v1::KernelKey> for KernelKey {
    type Error = Malformed;

    fn try_from(message: v1::KernelKey) -> Result<Self, Malformed> {
        array("data", &message.data).map(Self)
    }
}

impl From<&Listener> for v1::Listener {
    fn from(listener: &Listener) -> Self {
        let listen = listener.listen;
        let mut options = Self::with_options(&listener.options);
        if let Some(route) = options
            .route
            .as_mut()
            .filter(|_| !listener.options.is_unsafe_without_options())
        {
            // An older node may serve the route without its options.
            remove_known_notices(route);
        }
        Self {
            port: listen.port.into(),
            protocol: v1::Protocol::from(listen.protocol).into(),
            listen_address: listen.ip.map(|ip| ip.to_string()),
            service_id: listener.service.to_string(),
            service_name: listener.service_name.clone(),
            policy: v1::LbPolicy::from(listener.policy).into(),
            prefer_local: listener.prefer_local,
            outlier_detection: listener.outlier_detection,
            expects_endpoint: listener.expects_endpoint,
            opens_on_request: listener.opens_on_request,
            follows_primary: listener.follows_primary,
            endpoints: messages(&listener.endpoints),
            ..options
        }
    }
}

impl TryFrom<v1::Listener> for Listener {
    type Error = Malformed;

    fn try_from(message: v1::Listener) -> Result<Self, Malformed> {
        let ip = message.listen_address.as_deref();
        Ok(Self {
            options: message.options()?,
            listen: ListenAddress {
                port: port("port", message.port)?,
                protocol: enumeration::<v1::Protocol, _>("protocol", message.protocol)?,
                ip: ip.map(|text| address("listen_address", text)).transpose()?,
            },
            service: id("service_id", &message.service_id, ServiceId::parse)?,
            service_name: message.service_name,
            policy: enumeration::<v1::LbPolicy, _>("policy", message.policy)?,
            prefer_local: message.prefer_local,
            outlier_detection: message.outlier_detection,
            expects_endpoint: message.expects_endpoint,
            opens_on_request: message.opens_on_request,
            follows_primary: message.follows_primary,
            endpoints: list("endpoints", message.endpoints)?,
        })
    }
}

impl From<&Endpoint> for v1::Endpoint {
    fn from(endpoint: &Endpoint) -> Self {
        Self {
            task_id: endpoint.task.to_string(),
            node_id: endpoint.node.to_string(),
            address: endpoint.address.to_string(),
            local: endpoint.local.map(|address| address.to_string()),
            is_private: endpoint.is_private,
            weight: endpoint.weight,
            version: endpoint.version,
            proxy_protocol: proxy_protocol_to(endpoint.proxy_protocol),
            state: v1::EndpointState::from(endpoint.state).into(),
        }
    }
}

impl TryFrom<v1::Endpoint> for Endpoint {
    type Error = Malformed;

    fn try_from(message: v1::Endpoint) -> Result<Self, Malformed> {
        let local = message.local.as_deref();
        Ok(Self {
            task: id("task_id", &message.task_id, TaskId::parse)?,
            node: id("node_id", &message.node_id, NodeId::parse)?,
            address: address("address", &message.address)?,
            local: local.map(|text| address("local", text)).transpose()?,
            is_private: message.is_private,
            weight: message.weight,
            version: message.version,
            proxy_protocol: proxy_protocol_from(message.proxy_protocol)?,
            state: enumeration::<v1::EndpointState, _>("state", message.state)?,
        })
    }
}

impl From<&Redirect> for v1::Redirect {
    fn from(redirect: &Redirect) -> Self {
        Self {
            port: redirect.listen.port.into(),
            to_port: redirect.to.port.into(),
            listen_address: redirect.listen.ip.encode(),
        }
    }
}

impl TryFrom<v1::Redirect> for Redirect {
    type Error = Malformed;

    fn try_from(message: v1::Redirect) -> Result<Self, Malformed> {
        let ip = Field::decode("listen_address", message.listen_address)?;
        let protocol = Protocol::Tcp;
        let at = |port| ListenAddress { port, protocol, ip };
        Ok(Self {
            listen: at(port("port", message.port)?),
            to: at(port("to_port", message.to_port)?),
        })
    }
}
