//! The parts of a table for routes by name and path.

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::{Endpoint, ListenAddress, Listener, Table, TableError};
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
    /// A cookie keeps each client on its endpoint. The listener's policy chooses the first one.
    pub cookie: bool,
    /// How long an endpoint may take to begin its response, after the last byte that it got.
    pub response_timeout_ms: Option<u64>,
    /// Requests for any other name are redirected to this one.
    pub redirect_to: Option<String>,
    /// Only clients from these networks pass. An empty list admits none.
    pub allow: Option<Vec<Network>>,
    /// Only clients with one of these credentials pass. An empty list admits none.
    pub basic_auth: Option<Vec<Credential>>,
    /// Headers, in lower case, that only clients in `trust_proxy` may send.
    pub trust_headers: Vec<String>,
    /// Refuses HTTP/2.
    pub http1_only: bool,
    /// Asks endpoints to close the connection after each request of HTTP/1.1.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_keepalive: bool,
    /// With TLS: the endpoints terminate it, and get the client's bytes unchanged. Other options then have no effect.
    pub passthrough: bool,
    /// Empty, except on the control socket. A balancer of 0.2.0 ignores guards, and one of 0.3.0 `passthrough`, so they must
    /// find no endpoints there.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub guarded_endpoints: Vec<Endpoint>,
}

/// The digest of `user:password`. The time of a comparison of digests says nothing about the password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential(Vec<u8>);

impl Credential {
    /// Takes `user:password`.
    #[must_use]
    pub fn new(pair: &[u8]) -> Self {
        Self(digest(&SHA256, pair).as_ref().to_vec())
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credential(…)")
    }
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
        tls.map_or(self.route.is_some(), |tls| {
            !tls.raw && !self.is_passthrough()
        })
    }

    pub(crate) fn is_passthrough(&self) -> bool {
        self.tls.is_some() && self.route.as_ref().is_some_and(|route| route.passthrough)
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
        } else if self.tls.as_ref().is_some_and(|tls| tls.raw) {
            "a route needs HTTP: remove raw, or the route".to_owned()
        } else if self.tls.is_some() && !route.hosts.is_empty() {
            "a route with TLS takes its host names from tls: remove hosts".to_owned()
        } else {
            return Ok(());
        };
        let listen = self.listen;
        Err(TableError::InvalidRoute { listen, reason })
    }
}

impl Table {
    /// Converts to the form on the control socket, and back: see [`Route::guarded_endpoints`].
    pub(crate) fn with_guarded_endpoints_swapped(mut self) -> Self {
        for listener in &mut self.listeners {
            if let Some(route) = &mut listener.route
                && (route.allow.is_some()
                    || route.basic_auth.is_some()
                    || route.passthrough
                    || !route.trust_headers.is_empty())
            {
                std::mem::swap(&mut route.guarded_endpoints, &mut listener.endpoints);
            }
        }
        self
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_balancer_that_ignores_guards_or_passthrough_finds_no_endpoints_behind_them() {
        let text = r#"{"version": 1, "listeners": [{"port": 80, "service": "web", "route": {"allow": []},
            "endpoints": [{"id": "a", "address": "127.0.0.1:1", "state": "ready"}]}]}"#;
        for text in [
            text,
            &text.replace(r#""allow": []"#, r#""passthrough": true"#),
        ] {
            let table: Table = serde_json::from_str(text).unwrap();
            let sent = table.clone().with_guarded_endpoints_swapped();
            assert_eq!(sent.listeners[0].endpoints, []);
            assert_eq!(sent.with_guarded_endpoints_swapped(), table);
        }
    }
}
