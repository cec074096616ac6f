//! Published ports.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::Cidr;
use super::forward::Forward;
use super::route::PortRoute;
use super::route_option::RouteOption;
use super::tls::PortTls;

/// Transport protocol of a port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// Transmission Control Protocol.
    #[default]
    Tcp,
    /// User Datagram Protocol.
    Udp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        })
    }
}

/// Where a port is published.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum PortMode {
    /// On every node; the balancer distributes connections over all tasks of the service.
    #[default]
    Ingress,
    /// Only on the task's own node, without the balancer.
    Host,
}

/// Version of the PROXY protocol, with which the balancer tells a task the client's address: a header before the
/// client's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ProxyProtocol {
    /// Version 1, a line of text.
    V1,
    /// Version 2, binary.
    V2,
}

impl fmt::Display for ProxyProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V1 => "v1",
            Self::V2 => "v2",
        })
    }
}

/// A port that a service publishes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortSpec {
    /// The port inside the container.
    #[serde(rename = "TargetPort")]
    pub target: u16,
    /// The port that clients use. Zero asks for an automatic choice. For ingress ports, `apply` chooses a free port
    /// of 30000-32767 when it stores the specification, so the state never contains zero. For host ports, the agent
    /// chooses a port of its own range.
    #[serde(rename = "PublishedPort")]
    pub published: u16,
    /// Transport protocol.
    pub protocol: Protocol,
    /// Where it is published.
    #[serde(rename = "PublishMode")]
    pub mode: PortMode,
    /// The PROXY protocol header that the balancer sends to tasks, if any. Each task gets the header that was
    /// configured when it was created, so that one update can change this setting together with the image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_protocol: Option<ProxyProtocol>,
    /// The loopback address at which each node publishes the port, for clients on the node itself. `None` publishes it
    /// for all clients.
    #[serde(rename = "HostIP", skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// How the balancer treats the port's clients.
    #[serde(flatten)]
    pub options: PortOptions,
}

/// How the balancer treats the clients of a port. The value passes whole from the specification through the routing
/// table to each node, and a change of it replaces no task.
///
/// [`PortSpec::proxy_protocol`] is not among these options: it belongs to each task, and so to an endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortOptions {
    /// Clients from these networks must send a PROXY protocol header with the original client's address. From
    /// other clients, such a header is treated as ordinary data.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept_proxy: Vec<Cidr>,
    /// Present if the balancer ends TLS, or passes it through by the server name.
    #[serde(rename = "TLS", skip_serializing_if = "Option::is_none")]
    pub tls: Option<PortTls>,
    /// Present if the balancer chooses the service by the host name or the path of each request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<PortRoute>,
    /// Whether the kernel forwards the connections. This excludes all other options.
    #[serde(skip_serializing_if = "Forward::is_proxy")]
    pub forward: Forward,
}

impl PortOptions {
    /// Whether names or paths can tell this port from others with the same number.
    #[must_use]
    pub fn can_share(&self) -> bool {
        self.tls.is_some() || self.route.is_some()
    }

    /// Whether the balancer reads the requests.
    #[must_use]
    pub fn reads_http(&self) -> bool {
        self.tls.as_ref().map_or(self.route.is_some(), |tls| {
            !tls.raw && !self.is_passthrough()
        })
    }

    /// Whether the task terminates TLS, and the balancer reads only the server name.
    #[must_use]
    pub fn is_passthrough(&self) -> bool {
        let route = self.route.as_ref();
        route.is_some_and(|route| route.option(RouteOption::PASSTHROUGH).is_some())
    }

    /// The TLS settings, if the balancer terminates TLS and so needs a certificate.
    #[must_use]
    pub fn terminated_tls(&self) -> Option<&PortTls> {
        self.tls.as_ref().filter(|_| !self.is_passthrough())
    }

    /// Whether its route has this option.
    #[must_use]
    pub fn has(&self, row: RouteOption) -> bool {
        self.route
            .as_ref()
            .is_some_and(|route| !row.values(route).is_empty())
    }

    /// Whether it has a [guard](crate::guards).
    #[must_use]
    pub fn is_guarded(&self) -> bool {
        self.route.as_ref().is_some_and(|route| {
            RouteOption::GUARDS
                .into_iter()
                .any(|row| route.option(row).is_some())
        })
    }

    /// Whether a node that ignores the options of the route would let a client do what they forbid.
    #[must_use]
    pub fn is_unsafe_without_options(&self) -> bool {
        let route = self.route.as_ref();
        let trusts_header =
            route.is_some_and(|route| route.option(RouteOption::TRUST_HEADER).is_some());
        self.is_guarded() || self.is_passthrough() || trusts_header
    }

    /// Whether both have a common name, or both have none.
    pub(crate) fn shares_name(&self, other: &Self) -> bool {
        let (own, theirs) = (self.normal_names(), other.normal_names());
        own == theirs || own.iter().any(|name| theirs.contains(name))
    }

    /// The server names, or the host names of a route without TLS.
    #[must_use]
    pub fn names(&self) -> &[String] {
        match (&self.tls, &self.route) {
            (Some(tls), _) => &tls.names,
            (None, Some(route)) => &route.hosts,
            (None, None) => &[],
        }
    }

    /// The prefix of the route; empty for all paths.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.route.as_ref().map_or("", PortRoute::prefix)
    }

    /// The route as options of `--publish`, each after a comma. Empty without a route.
    #[must_use]
    pub fn route_text(&self) -> String {
        let routes = |route: &&PortRoute| !self.is_passthrough() && !route.only_keeps_task_port();
        let Some(route) = self.route.as_ref().filter(routes) else {
            return String::new();
        };
        let hosts = route.hosts.join(",");
        match (hosts.as_str(), route.prefix()) {
            ("", "") => ",path=/".to_owned(),
            ("", path) => format!(",path={path}"),
            (hosts, "") => format!(",host={hosts}"),
            (hosts, path) => format!(",host={hosts},path={path}"),
        }
    }

    /// Whether both have TLS or routes, but another path or no common name. One is then no later version of the other.
    pub(crate) fn is_other_route(&self, other: &Self) -> bool {
        // Ports with and without TLS cannot share a number, so one replaces the other.
        if !self.can_share() || !other.can_share() || self.tls.is_some() != other.tls.is_some() {
            return false;
        }
        !self.shares_name(other) || self.prefix() != other.prefix()
    }

    pub(crate) fn normal_names(&self) -> Vec<String> {
        let names = self.names().iter();
        names.map(|name| PortTls::normal_name(name)).collect()
    }

    pub(super) fn normalize_route(&mut self) {
        if let Some(route) = &mut self.route {
            route.normalize();
        }
        if self.tls.is_some() && self.route == Some(PortRoute::default()) {
            self.route = None;
        }
    }
}

/// Why two ports cannot both be published on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Conflict<'a> {
    /// They have the same number, and no server name tells them apart.
    Number,
    /// They have the same number and this server name.
    Name(&'a str),
    /// They have the same number, this name and this prefix. Both can be empty.
    Route(&'a str, &'a str),
    /// They take the certificate of this server name from different sources. A balancer has one for each name.
    Certificate(&'a str),
    /// They have the same number and can both match this name. One has a guard, and the other passes TLS through.
    Guard(&'a str),
}

impl PortSpec {
    /// Docker's range for published ports that are assigned automatically.
    pub const AUTOMATIC: RangeInclusive<u16> = 30_000..=32_767;

    /// Whether the balancers forward datagrams to it.
    #[must_use]
    pub fn is_ingress_udp(&self) -> bool {
        (self.protocol, self.mode) == (Protocol::Udp, PortMode::Ingress)
    }

    /// The ingress ports on a loopback address or with a guard, whose target no other ingress port publishes for all clients.
    pub fn private(ports: &[Self]) -> impl Iterator<Item = &Self> {
        let ingress = move || ports.iter().filter(|port| port.mode == PortMode::Ingress);
        ingress().filter(move |port| {
            ingress()
                .filter(|other| (other.protocol, other.target) == (port.protocol, port.target))
                .all(|other| other.address.is_some() || other.options.is_guarded())
        })
    }

    /// Whether two services cannot have this port and the other one. Ports with `mode=host` can be on different nodes.
    #[must_use]
    pub fn excludes(&self, other: &Self) -> bool {
        [self.mode, other.mode].contains(&PortMode::Ingress) && self.conflict(other).is_some()
    }

    /// The port in a message: `443 (shop.example.com/api)`.
    pub(crate) fn describe(&self) -> String {
        let number = match self.published {
            0 => self.target,
            published => published,
        };
        match (self.options.names().join(","), self.options.prefix()) {
            (names, "") if names.is_empty() => number.to_string(),
            (names, path) => format!("{number} ({names}{path})"),
        }
    }

    /// Whether this port keeps port 80 from redirecting to a port with TLS at this address.
    pub(crate) fn prevents_redirects(&self, address: Option<IpAddr>) -> bool {
        let is_plain_http = self.options.tls.is_none() && self.options.route.is_some();
        (self.published, self.protocol) == (PortTls::HTTP_PORT, Protocol::Tcp)
            && !(is_plain_http && self.address == address)
    }

    pub(crate) fn conflict(&self, other: &Self) -> Option<Conflict<'_>> {
        let same_number = self.published != 0
            && (self.published, self.protocol) == (other.published, other.protocol);
        let Some((own, theirs)) = self.options.tls.as_ref().zip(other.options.tls.as_ref()) else {
            return self.plain_conflict(other).filter(|_| same_number);
        };
        if same_number && self.address != other.address {
            return Some(Conflict::Number);
        }
        if let Some(name) = self.bypassed_name(other) {
            return Some(Conflict::Guard(name));
        }
        let name = own.shared_name(theirs)?;
        let prefix = self.options.prefix();
        let same_path = prefix == other.options.prefix();
        let has_all_paths = !self.options.reads_http() || !other.options.reads_http();
        if same_number && (has_all_paths || (same_path && prefix.is_empty())) {
            return Some(Conflict::Name(name));
        }
        if same_number && same_path {
            return Some(Conflict::Route(name, prefix));
        }
        let (own, theirs) = (
            self.options.terminated_tls()?,
            other.options.terminated_tls()?,
        );
        (own.secret != theirs.secret).then_some(Conflict::Certificate(name))
    }

    /// A name that one of the ports guards, and for which the other one passes TLS through.
    #[must_use]
    pub fn bypassed_name(&self, other: &Self) -> Option<&str> {
        let (own, theirs) = (&self.options, &other.options);
        let bypasses = (own.is_passthrough() && theirs.is_guarded())
            || (own.is_guarded() && theirs.is_passthrough());
        let tls = own
            .tls
            .as_ref()
            .filter(|_| bypasses && self.published != 0 && self.has_number_of(other))?;
        tls.overlapping_name(theirs.tls.as_ref()?)
            .map(String::as_str)
    }

    /// The error for a [bypassed name](Self::bypassed_name). `other` describes the other port.
    #[must_use]
    pub fn guard_conflict(name: &str, number: u16, other: &str) -> String {
        format!(
            "{name} on port {number} overlaps with {other}, and a guard cannot cover a name with passthrough: \
             choose names that do not overlap, or another port"
        )
    }

    /// The conflict of two ports with one number, of which at most one has TLS.
    fn plain_conflict(&self, other: &Self) -> Option<Conflict<'_>> {
        let is_plain = self.options.tls.is_none() && other.options.tls.is_none();
        let routes = self
            .options
            .route
            .as_ref()
            .zip(other.options.route.as_ref());
        let Some((own, theirs)) = routes.filter(|_| is_plain && self.address == other.address)
        else {
            return Some(Conflict::Number);
        };
        let name = if own.hosts.is_empty() && theirs.hosts.is_empty() {
            ""
        } else {
            let shared = own.hosts.iter().find(|host| theirs.hosts.contains(host));
            shared?.as_str()
        };
        (own.prefix() == theirs.prefix()).then_some(Conflict::Route(name, own.prefix()))
    }
}
