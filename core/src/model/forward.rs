//! The choice between the proxy and the kernel path, for a published port or a network.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use super::invalid::{InvalidSpec, invalid};
use super::ports::{PortMode, PortSpec, Protocol};

/// How connections get to tasks. A change replaces no task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Forward {
    /// A process copies the bytes: the balancer for a port, the relay for a network.
    #[default]
    Proxy,
    /// The kernel forwards the packets of TCP over IPv4, without encryption. The processes carry what it cannot.
    Kernel,
    /// Only for a network: the kernel if all tasks of a service are on the client's host, and otherwise the relay.
    Auto,
}

/// A text that is no [`Forward`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid forward value {0:?}: expected kernel or proxy, or auto for a network")]
pub struct InvalidForward(String);

impl Forward {
    /// The TCP port to which the kernel paths of the nodes send each other's connections.
    pub const KERNEL_PORT: u16 = 2373;

    /// Reads the value of a published port.
    ///
    /// # Errors
    /// It is neither `kernel` nor `proxy`.
    pub fn of_port(text: &str) -> Result<Self, InvalidForward> {
        let parsed = text.parse().ok().filter(|it| *it != Self::Auto);
        parsed.ok_or_else(|| InvalidForward(text.to_owned()))
    }

    /// Whether this is the default of ports, which is neither stored nor shown.
    #[must_use]
    pub fn is_proxy(&self) -> bool {
        *self == Self::Proxy
    }

    /// The value, unless it is the default.
    #[must_use]
    pub fn chosen(self) -> Option<Self> {
        (!self.is_proxy()).then_some(self)
    }
}

impl fmt::Display for Forward {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Proxy => "proxy",
            Self::Kernel => "kernel",
            Self::Auto => "auto",
        })
    }
}

impl FromStr for Forward {
    type Err = InvalidForward;

    fn from_str(text: &str) -> Result<Self, InvalidForward> {
        match text {
            "proxy" => Ok(Self::Proxy),
            "kernel" => Ok(Self::Kernel),
            "auto" => Ok(Self::Auto),
            _ => Err(InvalidForward(text.to_owned())),
        }
    }
}

impl PortSpec {
    /// Refuses the kernel path for a port of which it could carry no connection.
    pub(super) fn validate_forward(&self) -> Result<(), InvalidSpec> {
        if self.options.forward.is_proxy() {
            return Ok(());
        }
        let Some((what, why)) = self.kernel_obstacle() else {
            return Ok(());
        };
        let port = match self.published {
            0 => self.target.to_string(),
            published => format!("{published}:{}", self.target),
        };
        invalid(format!(
            "port {port} cannot use forward=kernel with {what}, because {why}: remove one of the two"
        ))
    }

    /// The first setting that excludes the kernel path, and the reason.
    fn kernel_obstacle(&self) -> Option<(String, &'static str)> {
        const UNREAD: &str = "the kernel path does not read or change the data";
        let options = &self.options;
        Some(if self.protocol != Protocol::Tcp {
            let what = format!("protocol {}", self.protocol);
            (what, "the kernel path carries only TCP")
        } else if self.mode == PortMode::Host {
            ("mode=host".to_owned(), "such a port is not balanced")
        } else if let Some(address) = self.address {
            let why = "the kernel path carries only IPv4 clients from other hosts";
            (format!("the address {address}"), why)
        } else if options.tls.is_some() {
            ("TLS".to_owned(), UNREAD)
        } else if options.route.is_some() {
            ("a route by host or path".to_owned(), UNREAD)
        } else if let Some(version) = self.proxy_protocol {
            (format!("proxy-protocol={version}"), UNREAD)
        } else if let Some(network) = options.accept_proxy.first() {
            (format!("accept-proxy={network}"), UNREAD)
        } else if self.published == Forward::KERNEL_PORT {
            let what = format!("the published port {}", self.published);
            (what, "the kernel path uses it between nodes")
        } else {
            return None;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{PortRoute, PortTls, ProxyProtocol};
    use crate::testing::spec;

    /// Validates a service whose port `80:8080,forward=kernel` is changed.
    fn validated(change: impl FnOnce(&mut PortSpec)) -> Result<(), String> {
        let mut port = PortSpec {
            published: 80,
            target: 8080,
            ..PortSpec::default()
        };
        port.options.forward = Forward::Kernel;
        change(&mut port);
        let mut service = spec("web", 1);
        service.ports = vec![port];
        service.validate().map_err(|error| error.0)
    }

    #[track_caller]
    fn check(change: impl FnOnce(&mut PortSpec), what: &str) {
        let error = validated(change).unwrap_err();
        let expected = format!(" cannot use forward=kernel with {what}, because ");
        assert!(error.contains(&expected), "{error}");
    }

    #[test]
    fn the_kernel_path_is_only_for_plain_tcp_ports() {
        assert_eq!(validated(|_| {}), Ok(()));
        assert_eq!(validated(|port| port.published = 0), Ok(()));
        assert_eq!(
            validated(|port| port.protocol = Protocol::Udp).unwrap_err(),
            "port 80:8080 cannot use forward=kernel with protocol udp, because the kernel path carries only TCP: \
             remove one of the two"
        );
        check(|port| port.mode = PortMode::Host, "mode=host");
        for address in ["127.0.0.1", "::1"] {
            let what = format!("the address {address}");
            check(|port| port.address = address.parse().ok(), &what);
        }
        check(|port| port.options.tls = Some(PortTls::default()), "TLS");
        check(
            |port| port.options.route = Some(PortRoute::default()),
            "a route by host or path",
        );
        check(
            |port| port.proxy_protocol = Some(ProxyProtocol::V2),
            "proxy-protocol=v2",
        );
        check(
            |port| port.options.accept_proxy = vec!["10.0.0.0/8".parse().unwrap()],
            "accept-proxy=10.0.0.0/8",
        );
        check(|port| port.published = 2373, "the published port 2373");
    }

    #[test]
    fn an_address_that_no_path_accepts_is_not_blamed_on_the_kernel_path() {
        let error = validated(|port| port.address = "10.0.0.1".parse().ok()).unwrap_err();
        assert!(error.contains("expected a loopback address"), "{error}");
    }

    #[test]
    fn only_the_exact_texts_are_read() {
        Forward::of_port("auto").unwrap_err();
        for forward in [Forward::Proxy, Forward::Kernel, Forward::Auto] {
            assert_eq!(forward.to_string().parse(), Ok(forward));
        }
        for text in ["", "kernal", "Kernel", "true"] {
            let error = text.parse::<Forward>().unwrap_err();
            assert_eq!(error, InvalidForward(text.to_owned()));
        }
    }
}
