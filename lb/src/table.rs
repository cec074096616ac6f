//! The balancer's input: published ports and their endpoints.
//!
//! A table is always complete. The balancer computes the differences itself, so
//! that a lost or repeated message can never leave a partial change.

mod route;
mod split;
mod tls;

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};
pub use swarmlet_primitives::RingStart;

#[cfg(target_os = "linux")]
pub(crate) use self::route::Redirected;
pub use self::split::{Answers, GroupCounts, Split, SplitCounts};
pub use self::{
    route::{Credential, Route},
    tls::{Certificate, Redirect, Tls},
};
use crate::{network::Network, proxy};

/// A complete description of the ports to forward.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// Increases with every change; a table older than the current one is
    /// refused. The same version may be sent again with different contents,
    /// because addresses that only this node knows can change without a change of
    /// the cluster's state.
    pub version: u64,
    /// Whether it also replaces a table with a greater version: the cluster's state was restored, or may have been.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_go_back: bool,
    /// One entry for each published port.
    pub listeners: Vec<Listener>,
    /// Hosts of the endpoints. Each host is probed. If a host does not answer,
    /// all of its endpoints are ejected.
    #[serde(default)]
    pub hosts: Vec<Host>,
    /// Certificates for the listeners with TLS. An unusable certificate affects only its names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<Certificate>,
    /// Answers to TLS-ALPN-01 challenges (RFC 8737). Every port with TLS shows them, but only to
    /// clients that offer the protocol `acme-tls/1`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub challenges: Vec<Certificate>,
    /// The key authorizations of HTTP-01 challenges (RFC 8555), by host name. Every port that reads HTTP answers them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub http_challenges: BTreeMap<String, String>,
    /// Ports that redirect from HTTP to HTTPS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub redirects: Vec<Redirect>,
    /// Groups of endpoints that share the traffic of their listeners, and are compared.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub splits: Vec<Split>,
    /// Where the round robin of each port begins; `None` for a random place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring_start: Option<RingStart>,
}

/// A host with one or more endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// The name that endpoints use to refer to the host.
    pub id: String,
    /// Address to probe with a connect, about twice a second. A refusal also
    /// counts as an answer.
    pub probe: SocketAddr,
}

/// Where a listener accepts connections. Only listeners with TLS or routes can share one.
///
/// In messages and in the status, its fields are among those of the object that contains it.
/// Fields with the usual value are left out.
//
// `port` is the first field, so that listeners are sorted by port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ListenAddress {
    /// A port, or [`ListenAddress::ALL_PORTS`].
    pub port: u16,
    /// Transport protocol.
    #[serde(default, skip_serializing_if = "Protocol::is_tcp")]
    pub protocol: Protocol,
    /// The only address to listen on; `None` for all of [`Config::ingress`].
    ///
    /// [`Config::ingress`]: crate::Config::ingress
    #[serde(
        rename = "listen_address",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub ip: Option<IpAddr>,
}

/// Transport protocol of a listener.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// Connections.
    #[default]
    Tcp,
    /// Datagrams. The listener's settings for TLS and the PROXY protocol have no effect.
    Udp,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listener {
    /// Where the listener accepts connections.
    #[serde(flatten)]
    pub listen: ListenAddress,
    /// Label for reports: the service that publishes the port.
    pub service: String,
    /// How an endpoint is chosen for each connection.
    #[serde(default)]
    pub policy: Policy,
    /// Whether to prefer local endpoints unless they have clearly more
    /// connections than the others.
    #[serde(default)]
    pub prefer_local: bool,
    /// Whether an endpoint is avoided while it clearly does worse than the others of its [version](Endpoint::version).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outlier_detection: bool,
    /// Whether clients wait while no endpoint accepts them, instead of being reset at once. See
    /// [`Timeouts::successor`](crate::Timeouts::successor).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expects_endpoint: bool,
    /// Whether the endpoints open the port only when they need it, perhaps for one client. A refusal then ejects no
    /// endpoint, and no probe of a host connects to the port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub opens_on_request: bool,
    /// Whether the only endpoint is the primary of its `service`. Connections to an endpoint are then reset once no
    /// listener of that service lists it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_primary: bool,
    /// Clients from these networks must send a PROXY header with the original
    /// client's address. A header from any other client is treated as data.
    #[serde(default)]
    pub accept_proxy: Vec<Network>,
    /// Destinations of the connections. With an empty list, the port stays open
    /// and every connection waits or is reset.
    pub endpoints: Vec<Endpoint>,
    /// Listeners with TLS can share `listen` if they have different names or paths, and the same
    /// `accept_proxy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,
    /// Without TLS, a route makes the port serve plain HTTP. Such listeners can share `listen` in
    /// the same way, but not with listeners that have TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
}

/// How an endpoint is chosen for each connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Policy {
    /// Each endpoint in turn, exactly, across all threads and in proportion to
    /// weight.
    #[default]
    RoundRobin,
    /// The endpoint with fewer connections, relative to its weight, of two random
    /// ones.
    LeastConn,
    /// The same endpoint for the same source address, on every node, while the
    /// endpoint exists.
    SourceHash,
}

/// A destination for connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Label for reports, unique within the listener: the task's id.
    pub id: String,
    /// Address to connect to.
    pub address: SocketAddr,
    /// Share of the connections, relative to the other endpoints; at least 1.
    #[serde(default = "one")]
    pub weight: u32,
    /// Whether the endpoint is on this machine.
    #[serde(default)]
    pub local: bool,
    /// The version of the PROXY header to send to the endpoint; `None` sends no
    /// header.
    #[serde(default)]
    pub proxy_protocol: Option<proxy::Version>,
    /// Whether new connections may go there.
    pub state: EndpointState,
    /// The id of the endpoint's host in the table; `None` if the host is not
    /// probed.
    #[serde(default)]
    pub host: Option<String>,
    /// Whether only the extension reaches the endpoint. `address` then only names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
    /// Endpoints with the same number run the same program, and are expected to behave alike.
    #[serde(default)]
    pub version: u64,
}

/// Whether new connections may go to an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndpointState {
    /// The endpoint takes new connections.
    Ready,
    /// The endpoint keeps its connections and gets no new ones.
    Draining,
}

/// Why a table cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TableError {
    /// Port 0 would mean any port.
    #[error("service {service}: port 0 cannot be published: choose a port from 1 to 65535")]
    PortZero {
        /// The listener's service.
        service: String,
    },
    /// Two listeners have the same address.
    #[error("port {listen} is listed twice: for service {first} and for service {second}")]
    DuplicateListener {
        /// The address.
        listen: ListenAddress,
        /// Service of the earlier listener.
        first: String,
        /// Service of the later listener.
        second: String,
    },
    /// Two listeners of one address trust different proxies.
    #[error("port {listen}: services {first} and {second} must have the same accept_proxy")]
    DifferentProxies {
        /// The address.
        listen: ListenAddress,
        /// Service of the earlier listener.
        first: String,
        /// Service of the later listener.
        second: String,
    },
    /// No client could reach a listener with TLS and without names.
    #[error("port {listen}: TLS needs at least one name")]
    NoName {
        /// The listener.
        listen: ListenAddress,
    },
    /// A route has an unusable path, or contradicts the listener's TLS.
    #[error("port {listen}: {reason}")]
    InvalidRoute {
        /// The listener.
        listen: ListenAddress,
        /// The flaw and its remedy.
        reason: String,
    },
    /// A name appears twice at one address, with the same path.
    #[error("port {listen}: name {name} is listed twice")]
    DuplicateName {
        /// The address.
        listen: ListenAddress,
        /// The name, followed by the path.
        name: String,
    },
    /// A redirect has port 0, or the address of another redirect or of a listener without plain HTTP.
    #[error("port {listen} cannot redirect: choose an unused port from 1 to 65535")]
    RedirectPort {
        /// The redirect.
        listen: ListenAddress,
    },
    /// A redirect does not lead to a listener with TLS.
    #[error("port {listen} redirects to port {to}, which has no TLS")]
    RedirectTarget {
        /// The redirect.
        listen: ListenAddress,
        /// Its target.
        to: ListenAddress,
    },
    /// An endpoint of weight 0 would never be chosen.
    #[error(
        "port {listen}: endpoint {id} has weight 0: set the weight to 1 or more, or drain or remove the endpoint"
    )]
    WeightZero {
        /// The listener.
        listen: ListenAddress,
        /// The endpoint.
        id: String,
    },
    /// Port 0 cannot be connected to.
    #[error("port {listen}: endpoint {id} has address {address}, whose port is 0")]
    AddressWithoutPort {
        /// The listener.
        listen: ListenAddress,
        /// The endpoint.
        id: String,
        /// Its address.
        address: SocketAddr,
    },
    /// An endpoint refers to a host that is not in the table.
    #[error("port {listen}: endpoint {id} is on host {host}, which is not in the table")]
    UnknownHost {
        /// The listener.
        listen: ListenAddress,
        /// The endpoint.
        id: String,
        /// Its host.
        host: String,
    },
    /// Two hosts have the same id.
    #[error("host {id} is listed twice")]
    DuplicateHost {
        /// The host.
        id: String,
    },
    /// Two endpoints of one listener have the same id.
    #[error("port {listen}: endpoint {id} is listed twice")]
    DuplicateEndpoint {
        /// The listener.
        listen: ListenAddress,
        /// The endpoint.
        id: String,
    },
}

impl ListenAddress {
    /// As `port`: all ports of the address that no other listener has. Only a
    /// [`Chooser`](crate::choice::Chooser) can have such listeners, because others accept its
    /// connections. [`Table::validate`] refuses them: a balancer cannot listen on all ports.
    pub const ALL_PORTS: u16 = 0;
}

impl From<u16> for ListenAddress {
    /// A TCP port on all ingress addresses.
    fn from(port: u16) -> Self {
        Self {
            port,
            protocol: Protocol::Tcp,
            ip: None,
        }
    }
}

/// `80`, `127.0.0.1:80`, `53/udp`.
impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            Some(ip) => SocketAddr::new(ip, self.port).fmt(f)?,
            None => self.port.fmt(f)?,
        }
        match self.protocol {
            Protocol::Tcp => Ok(()),
            Protocol::Udp => f.write_str("/udp"),
        }
    }
}

impl Protocol {
    fn is_tcp(&self) -> bool {
        *self == Self::Tcp
    }
}

impl Table {
    /// Checks the rules that the types cannot express.
    ///
    /// # Errors
    ///
    /// The first problem found; see [`TableError`].
    pub fn validate(&self) -> Result<(), TableError> {
        let mut hosts = HashSet::new();
        for host in &self.hosts {
            if !hosts.insert(host.id.as_str()) {
                let id = host.id.clone();
                return Err(TableError::DuplicateHost { id });
            }
        }
        for listener in &self.listeners {
            if listener.listen.port == ListenAddress::ALL_PORTS {
                return Err(TableError::PortZero {
                    service: listener.service.clone(),
                });
            }
            listener.validate(&hosts)?;
            listener.validate_route()?;
        }
        self.validate_sharing()
    }

    /// The addresses of all listeners and redirects.
    #[must_use]
    pub fn addresses(&self) -> HashSet<ListenAddress> {
        let listeners = self.listeners.iter().map(|one| one.listen);
        let redirects = self.redirects.iter().map(|one| one.listen);
        listeners.chain(redirects).collect()
    }
}

impl Listener {
    fn validate(&self, hosts: &HashSet<&str>) -> Result<(), TableError> {
        let listen = self.listen;
        let mut ids = HashSet::new();
        for endpoint in &self.endpoints {
            let id = endpoint.id.clone();
            if endpoint.weight == 0 {
                return Err(TableError::WeightZero { listen, id });
            }
            if endpoint.address.port() == 0 {
                return Err(TableError::AddressWithoutPort {
                    listen,
                    id,
                    address: endpoint.address,
                });
            }
            if let Some(host) = &endpoint.host
                && !hosts.contains(host.as_str())
            {
                let host = host.clone();
                return Err(TableError::UnknownHost { listen, id, host });
            }
            if !ids.insert(&endpoint.id) {
                return Err(TableError::DuplicateEndpoint { listen, id });
            }
        }
        Ok(())
    }
}

fn one() -> u32 {
    1
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use serde_json::json;

    use super::*;

    fn endpoint(id: &str, address: &str, weight: u32) -> Endpoint {
        Endpoint {
            id: id.to_owned(),
            address: address.parse().unwrap(),
            weight,
            local: false,
            proxy_protocol: None,
            state: EndpointState::Ready,
            host: None,
            is_private: false,
            version: 0,
        }
    }

    fn host(id: &str) -> Host {
        Host {
            id: id.to_owned(),
            probe: "10.0.0.1:2378".parse().unwrap(),
        }
    }

    fn on(host: &str, id: &str) -> Endpoint {
        Endpoint {
            host: Some(host.to_owned()),
            ..endpoint(id, "[::1]:20000", 3)
        }
    }

    fn listener(port: u16, service: &str, endpoints: Vec<Endpoint>) -> Listener {
        Listener {
            listen: port.into(),
            service: service.to_owned(),
            policy: Policy::RoundRobin,
            prefer_local: false,
            expects_endpoint: false,
            opens_on_request: false,
            follows_primary: false,
            accept_proxy: Vec::new(),
            endpoints,
            tls: None,
            route: None,
            outlier_detection: false,
        }
    }

    #[track_caller]
    fn check(listeners: Vec<Listener>, expected: Result<(), &str>) {
        let table = Table {
            version: 1,
            listeners,
            hosts: vec![host("h")],
            ..Table::default()
        };
        let found = table.validate().map_err(|error| error.to_string());
        assert_eq!(
            found.as_ref().map_err(String::as_str),
            expected.as_ref().map_err(|text| *text)
        );
    }

    #[test]
    fn flaws_are_named() {
        let good = || endpoint("a", "10.0.0.1:20000", 1);
        check(vec![], Ok(()));
        check(
            vec![listener(80, "ng", vec![]), listener(81, "ng", vec![good()])],
            Ok(()),
        );
        check(
            vec![listener(0, "ng", vec![])],
            Err("service ng: port 0 cannot be published: choose a port from 1 to 65535"),
        );
        check(
            vec![listener(80, "ng", vec![]), listener(80, "api", vec![])],
            Err("port 80 is listed twice: for service ng and for service api"),
        );
        let loopback = |service| Listener {
            listen: ListenAddress {
                ip: Some([127, 0, 0, 1].into()),
                ..80.into()
            },
            ..listener(80, service, vec![])
        };
        check(vec![listener(80, "ng", vec![]), loopback("api")], Ok(()));
        check(
            vec![loopback("ng"), loopback("api")],
            Err("port 127.0.0.1:80 is listed twice: for service ng and for service api"),
        );
        check(
            vec![listener(80, "ng", vec![endpoint("a", "10.0.0.1:1", 0)])],
            Err(
                "port 80: endpoint a has weight 0: set the weight to 1 or more, or drain or remove \
                 the endpoint",
            ),
        );
        check(
            vec![listener(80, "ng", vec![endpoint("a", "10.0.0.1:0", 1)])],
            Err("port 80: endpoint a has address 10.0.0.1:0, whose port is 0"),
        );
        check(
            vec![listener(80, "ng", vec![good(), good()])],
            Err("port 80: endpoint a is listed twice"),
        );
        check(vec![listener(80, "ng", vec![on("h", "a")])], Ok(()));
        check(
            vec![listener(80, "ng", vec![on("x", "a")])],
            Err("port 80: endpoint a is on host x, which is not in the table"),
        );
        let twice = Table {
            hosts: vec![host("h"), host("h")],
            ..Table::default()
        };
        let error = twice.validate().unwrap_err();
        assert_eq!(error.to_string(), "host h is listed twice");
    }

    #[test]
    fn a_table_survives_its_wire_format() {
        let table = Table {
            version: u64::MAX,
            listeners: vec![listener(80, "ng", vec![on("h", "a")])],
            hosts: vec![host("h")],
            ..Table::default()
        };
        let json = serde_json::to_string(&table).unwrap();
        assert_eq!(serde_json::from_str::<Table>(&json).unwrap(), table);
        let shortest = json!({"id": "a", "address": "[::1]:20000", "state": "ready"});
        let read: Endpoint = serde_json::from_value(shortest).unwrap();
        assert_eq!(read, endpoint("a", "[::1]:20000", 1));
    }

    /// Balancers and daemons of other versions know only the port.
    #[test]
    fn usual_values_of_a_listen_address_are_left_out() {
        let check = |listen: ListenAddress, shown: &str, json: serde_json::Value| {
            assert_eq!(listen.to_string(), shown);
            assert_eq!(serde_json::to_value(listen).unwrap(), json);
            let read: ListenAddress = serde_json::from_value(json).unwrap();
            assert_eq!(read, listen);
        };
        check(80.into(), "80", json!({"port": 80}));
        let loopback = ListenAddress {
            ip: Some(Ipv6Addr::LOCALHOST.into()),
            ..80.into()
        };
        check(
            loopback,
            "[::1]:80",
            json!({"port": 80, "listen_address": "::1"}),
        );
        let udp = ListenAddress {
            protocol: Protocol::Udp,
            ..53.into()
        };
        check(udp, "53/udp", json!({"port": 53, "protocol": "udp"}));
    }
}
