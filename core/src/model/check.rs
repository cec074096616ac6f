//! Checks that a task's node runs itself. They need no shell in the image.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;

use super::ports::{PortSpec, Protocol};
use super::settings::CheckTiming;
use super::text::is_path;

/// How a node's agent checks whether a task accepts connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    /// The request to send.
    pub probe: Probe,
    /// Intervals, thresholds and other settings.
    #[serde(flatten)]
    pub timing: CheckTiming,
}

impl Check {
    /// The port to connect to. `ports` are the published ports of the service.
    #[must_use]
    pub fn target(&self, ports: &[PortSpec]) -> Option<u16> {
        let first = || ports.iter().find(|port| port.protocol == Protocol::Tcp);
        self.probe
            .port()
            .or_else(|| first().map(|port| port.target))
    }

    /// The same check with all defaults filled in.
    #[must_use]
    pub fn in_effect(&self, ports: &[PortSpec]) -> Self {
        let mut probe = self.probe.clone();
        let (Probe::Http { port, .. } | Probe::Tcp { port }) = &mut probe;
        *port = self.target(ports);
        Self {
            probe,
            timing: self.timing.in_effect(),
        }
    }
}

impl From<Probe> for Check {
    fn from(probe: Probe) -> Self {
        let timing = CheckTiming::default();
        Self { probe, timing }
    }
}

/// The request that a check sends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub enum Probe {
    /// Sends a `GET` request for a path; a status of 200 to 399 passes.
    Http {
        /// Port of the container; `None` means the first published one.
        #[serde(rename = "Port")]
        port: Option<u16>,
        /// Path and query.
        #[serde(rename = "Path")]
        path: String,
    },
    /// Opens a connection; the check passes if it is accepted.
    Tcp {
        /// Port of the container; `None` means the first published one.
        #[serde(rename = "Port")]
        port: Option<u16>,
    },
}

impl Probe {
    /// The port, if one is given.
    #[must_use]
    pub fn port(&self) -> Option<u16> {
        match self {
            Self::Http { port, .. } | Self::Tcp { port } => *port,
        }
    }
}

/// Formats the probe for users: `http /healthz`, `http 8080/healthz`, `tcp 6379`.
impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = |port: &Option<u16>| port.map(|port| port.to_string()).unwrap_or_default();
        match self {
            Self::Http { port: named, path } => write!(f, "http {}{path}", port(named)),
            Self::Tcp { port: Some(named) } => write!(f, "tcp {named}"),
            Self::Tcp { port: None } => f.write_str("tcp"),
        }
    }
}

/// The error for a text that is not `/PATH` or `PORT/PATH`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid health check path {0:?}: expected /PATH or PORT/PATH, such as /healthz or 8080/healthz"
)]
pub struct InvalidProbe(pub String);

impl Probe {
    /// Parses an HTTP check from `/PATH` or `PORT/PATH`.
    ///
    /// # Errors
    /// [`InvalidProbe`] if the text has another form, or contains characters that must be escaped in a path.
    pub fn http(text: &str) -> Result<Self, InvalidProbe> {
        let invalid = || InvalidProbe(text.to_owned());
        let slash = text.find('/').ok_or_else(invalid)?;
        let (port, path) = text.split_at(slash);
        let port = match port {
            "" => None,
            port => Some(u16::from_str(port).map_err(|_| invalid())?),
        };
        if !is_path(path) {
            return Err(invalid());
        }
        Ok(Self::Http {
            port,
            path: path.to_owned(),
        })
    }

    /// Parses a TCP check from a port. An empty text means the first published port.
    ///
    /// # Errors
    /// A message with the invalid text.
    pub fn tcp(text: &str) -> Result<Self, String> {
        let port = (!text.is_empty()).then(|| text.parse()).transpose();
        let port = port.map_err(|_| format!("invalid port {text}: expected 1 to 65535"))?;
        Ok(Self::Tcp { port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::text::MAX_PATH;

    #[test]
    fn paths_may_name_a_port() {
        let http = |port, path: &str| {
            Ok(Probe::Http {
                port,
                path: path.to_owned(),
            })
        };
        assert_eq!(Probe::http("/"), http(None, "/"));
        assert_eq!(Probe::http("/a?b=c"), http(None, "/a?b=c"));
        assert_eq!(Probe::http("8080/healthz"), http(Some(8080), "/healthz"));
        let longest = format!("/{}", "a".repeat(MAX_PATH - 1));
        assert_eq!(Probe::http(&longest), http(None, &longest));
        for text in [
            &format!("{longest}a"),
            "",
            "healthz",
            "80000/x",
            "x/y",
            "/a b",
            "/a\r\nHost: x",
            "/ä",
        ] {
            assert_eq!(Probe::http(text), Err(InvalidProbe(text.to_owned())));
        }
    }
}
