//! Ports that a node uses itself, and that services therefore cannot publish.
//!
//! Of the range for tasks, only the last port is reserved: it answers the probes of other nodes. Agents give tasks no
//! port that a service publishes.

use std::fmt;

use super::node::NodeDescription;
use super::ports::Protocol;

/// Ports that a node uses itself.
#[derive(Debug, Clone, Copy)]
pub struct OwnPorts<'a> {
    /// First and last port of the range that its agent uses for tasks.
    pub tasks: (u16, u16),
    /// TCP ports on which its daemon listens.
    pub daemon: &'a [u16],
}

/// What a node uses a port for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Tasks(u16, u16),
    Daemon,
}

impl Use {
    /// The setting that changes the port.
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::Tasks(..) => "another --task-ports",
            Self::Daemon => "another --listen-addr, --http-addr or --relay-addr",
        }
    }
}

impl fmt::Display for Use {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tasks(first, last) => {
                write!(f, "it as the last of its task ports {first}-{last}")
            }
            Self::Daemon => f.write_str("it for its daemon"),
        }
    }
}

impl NodeDescription {
    /// Ports that the node uses itself.
    #[must_use]
    pub fn own_ports(&self) -> OwnPorts<'_> {
        OwnPorts {
            tasks: self.task_ports,
            daemon: &self.daemon_ports,
        }
    }
}

impl OwnPorts<'_> {
    /// Whether the node may use a port itself. Such a port is never chosen automatically.
    #[must_use]
    pub fn include(&self, port: u16, protocol: Protocol) -> bool {
        (self.tasks.0..=self.tasks.1).contains(&port) || self.using(port, protocol).is_some()
    }

    /// What the node reserves a port for; `None` if a service may publish it.
    pub(crate) fn using(&self, port: u16, protocol: Protocol) -> Option<Use> {
        let (first, last) = self.tasks;
        if port == last {
            return Some(Use::Tasks(first, last));
        }
        let listens = protocol == Protocol::Tcp && self.daemon.contains(&port);
        listens.then_some(Use::Daemon)
    }

    /// Refuses a node that needs a port which a service already publishes. Each item has the port, its protocol
    /// and the service.
    ///
    /// # Errors
    /// [`PublishedPort`] for the first conflict.
    pub fn check<'a>(
        &self,
        published: impl IntoIterator<Item = (u16, Protocol, &'a str)>,
    ) -> Result<(), PublishedPort> {
        let mut published = published.into_iter();
        let taken = published.find_map(|(port, protocol, service)| {
            let used = self.using(port, protocol)?;
            Some(PublishedPort {
                port,
                service: service.to_owned(),
                used: used.to_string(),
                remedy: used.remedy(),
            })
        });
        taken.map_or(Ok(()), Err)
    }
}

/// The error for a node that needs a port for itself which a service publishes on every node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "port {port} is published by service {service}, but this node would use {used}: start its \
     daemon with {remedy}"
)]
pub struct PublishedPort {
    port: u16,
    service: String,
    used: String,
    remedy: &'static str,
}
