//! The parts of a table for routes by name and path.

use serde::{Deserialize, Serialize};

use super::{ListenAddress, Listener, Table, TableError};
use crate::{network::Network, route::is_prefix};

/// Which HTTP requests a listener gets, and how they are forwarded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// The host names on a port without TLS, written like [`Tls::names`](super::Tls::names). If
    /// there is none, all hosts match.
    pub hosts: Vec<String>,
    /// A prefix of whole segments, such as `/api`; empty for all paths.
    pub path: String,
    /// Removes the prefix from the path that endpoints get.
    pub strip_path: bool,
    /// Clients from these networks may set `X-Forwarded-For` and `X-Forwarded-Proto`.
    pub trust_proxy: Vec<Network>,
}

/// What a port redirects to HTTPS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Redirected {
    /// Sorted.
    pub(crate) names: Vec<String>,
    pub(crate) to: u16,
}

impl Listener {
    /// The prefix of its route; empty if it has none.
    #[must_use]
    pub fn path(&self) -> &str {
        self.route.as_ref().map_or("", |route| &route.path)
    }

    /// Whether the balancer passes the connections on without reading them.
    pub(crate) fn is_layer_4(&self) -> bool {
        self.tls.is_none() && self.route.is_none()
    }

    /// Whether the balancer reads the clients' bytes as HTTP.
    pub(crate) fn is_http(&self) -> bool {
        let tls = self.tls.as_ref();
        tls.map_or(self.route.is_some(), |tls| !tls.raw)
    }

    pub(super) fn validate_route(&self) -> Result<(), TableError> {
        let Some(route) = &self.route else {
            return Ok(());
        };
        let reason = if !is_prefix(&route.path) {
            format!(
                "invalid path {:?}: expected a prefix such as /api/v1, with letters, digits and -._~@:+=",
                route.path
            )
        } else if !self.is_http() {
            "a route needs HTTP: remove raw, or the route".to_owned()
        } else if self.tls.is_some() && !route.hosts.is_empty() {
            "a route with TLS has the names of tls: remove hosts".to_owned()
        } else {
            return Ok(());
        };
        let listen = self.listen;
        Err(TableError::InvalidRoute { listen, reason })
    }
}

impl Table {
    /// `None` if the port has no redirect.
    pub(crate) fn redirected(&self, listen: ListenAddress) -> Option<Redirected> {
        let to = self.redirects.iter().find(|one| one.listen == listen)?.to;
        let listeners = self.listeners.iter();
        let targets = listeners.filter(|one| one.listen == to && one.is_http());
        let mut names: Vec<String> = targets.flat_map(Listener::names).cloned().collect();
        names.sort();
        names.dedup();
        Some(Redirected { names, to: to.port })
    }
}
