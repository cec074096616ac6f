//! Routes: which HTTP requests of a published port go to a service.
//!
//! A port with TLS has the names of its [`PortTls`], and needs a [`PortRoute`] only for further options. On a port
//! without TLS, the presence of a route makes the balancer read HTTP. `lb/src/route.rs` has the rules for matching.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;

use super::Cidr;
use super::id::FileId;
use super::invalid::{InvalidSpec, invalid};
use super::route_option::RouteOption;
use super::tls::{MAX_NAMES, PortTls, is_name};

/// Limits the work of a balancer for each request.
const MAX_PATH: usize = 256;

/// Which requests a service gets, and how the balancer forwards them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortRoute {
    /// The host names on a port without TLS; all hosts if there is none. `*.example.com` stands for one label.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// A prefix of whole segments. Its normal form has no slash at the end, so it is empty for all paths.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Whether tasks get the path without the prefix.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strip_path: bool,
    /// Clients from these networks may set `X-Forwarded-For` and `X-Forwarded-Proto`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trust_proxy: Vec<Cidr>,
    /// All other options by their [keys](RouteOption::key). Commas separate the values of one option.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// The version of the secret of `basic-auth`. `None` means the current one, which [`apply`](crate::apply) fills in.
    #[serde(rename = "BasicAuthID", skip_serializing_if = "Option::is_none")]
    pub basic_auth_id: Option<FileId>,
}

impl PortRoute {
    /// The prefix in its normal form.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.path.trim_end_matches('/')
    }

    /// Whether it has nothing but `task-port`, which needs no HTTP and means nothing to a balancer.
    #[must_use]
    pub fn only_keeps_task_port(&self) -> bool {
        self.option(RouteOption::TASK_PORT).is_some()
            && self.option_texts().len() == 1
            && self.hosts.is_empty()
            && self.prefix().is_empty()
    }

    pub(super) fn normalize(&mut self) {
        for host in &mut self.hosts {
            *host = PortTls::normal_name(host);
        }
        self.hosts.sort();
        self.hosts.dedup();
        self.path = self.prefix().to_owned();
        self.trust_proxy.sort_by_cached_key(ToString::to_string);
        self.trust_proxy.dedup();
        if self.option(RouteOption::BASIC_AUTH).is_none() {
            self.basic_auth_id = None;
        }
    }

    /// `tls` is that of the same port.
    pub(super) fn validate(&self, tls: Option<&PortTls>) -> Result<(), InvalidSpec> {
        if self.option(RouteOption::PASSTHROUGH).is_some() {
            return self.validate_passthrough(tls);
        }
        self.validate_task_port(tls)?;
        if tls.is_some_and(|tls| tls.raw) && !self.only_keeps_task_port() {
            return invalid(
                "a port with raw does not parse HTTP, so it cannot have host, path or other route options: remove \
                 raw (gRPC does not need it)"
                    .to_owned(),
            );
        }
        if let Some(host) = self.hosts.first().filter(|_| tls.is_some()) {
            return invalid(format!(
                "host={host} is for ports without TLS: add the name to tls= instead"
            ));
        }
        if self.hosts.len() > MAX_NAMES {
            let count = self.hosts.len();
            return invalid(format!(
                "a route has {count} host names: at most {MAX_NAMES}"
            ));
        }
        let is_host = |host: &str| is_name(host) && host.parse::<IpAddr>().is_err();
        if let Some(host) = self.hosts.iter().find(|host| !is_host(host)) {
            return invalid(format!(
                "invalid host name {host:?}: expected a DNS name without a port, such as shop.example.com or \
                 *.example.com; a route without a host name gets the requests for all other hosts"
            ));
        }
        if let Some(flaw) = flaw(self.prefix()) {
            return invalid(format!("invalid path {:?}: {flaw}", self.path));
        }
        if self.strip_path && self.prefix().is_empty() {
            return invalid(
                "strip-path has no prefix to remove: add a path such as /api".to_owned(),
            );
        }
        let names = tls.map_or(&self.hosts, |tls| &tls.names);
        self.validate_options(names).map_err(InvalidSpec)
    }

    fn validate_task_port(&self, tls: Option<&PortTls>) -> Result<(), InvalidSpec> {
        if self.option(RouteOption::TASK_PORT).is_none() {
            return Ok(());
        }
        let mut guards = RouteOption::GUARDS.into_iter();
        if let Some(guard) = guards.find(|guard| self.option(*guard).is_some()) {
            return invalid(format!(
                "task-port would let clients bypass {}: remove task-port",
                guard.key
            ));
        }
        if tls.is_none() {
            return invalid(
                "task-port is only for ports with tls= (in Compose: x-tls): remove task-port"
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn validate_passthrough(&self, tls: Option<&PortTls>) -> Result<(), InvalidSpec> {
        let Some(tls) = tls else {
            return invalid("passthrough chooses the service by the server name: add tls=NAME (in Compose: x-tls)".to_owned());
        };
        let others = [
            (tls.raw, "raw"),
            (tls.secret.is_some(), "cert"),
            (!self.hosts.is_empty(), "host"),
            (!self.prefix().is_empty(), "path"),
        ];
        let rows = RouteOption::ALL
            .iter()
            .filter(|row| **row != RouteOption::PASSTHROUGH);
        let rows = rows.map(|row| (!row.values(self).is_empty(), row.key));
        match others.into_iter().chain(rows).find(|(is_set, _)| *is_set) {
            Some((_, key)) => invalid(format!(
                "a port with passthrough does not terminate TLS, so {key} cannot work: remove {key} or passthrough"
            )),
            None => self.validate_options(&tls.names).map_err(InvalidSpec),
        }
    }

    fn validate_options(&self, names: &[String]) -> Result<(), String> {
        for key in self.options.keys() {
            let row = RouteOption::named(key);
            row.ok_or_else(|| format!("unknown option {key:?} of a port: remove it"))?
                .validate(self)?;
        }
        if self.option(RouteOption::TRUST_HEADER).is_some() && self.trust_proxy.is_empty() {
            return Err("trust-header needs the network of the proxy: add trust-proxy=NETWORK (in Compose: x-trust-proxy)".to_owned());
        }
        let Some(to) = self.option(RouteOption::REDIRECT_TO) else {
            return Ok(());
        };
        if !self.prefix().is_empty() {
            return Err(format!(
                "redirect-to applies to whole host names, not to the path {}: move it to the published port with path /",
                self.path
            ));
        }
        // Browsers remember a permanent redirect, so a typing error would last.
        if !names.iter().any(|name| PortTls::normal_name(name) == to) {
            return Err(format!(
                "redirect-to={to} is not a name of this port: list all names in host= or tls=, including {to}"
            ));
        }
        Ok(())
    }
}

/// Balancers refuse a whole table for a prefix that this would refuse (`lb/src/route/path.rs`).
fn flaw(prefix: &str) -> Option<&'static str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~@:+=".contains(&byte);
    let mut segments = prefix.split('/');
    if segments.next() != Some("") {
        Some("it must begin with a slash, as in /api")
    } else if prefix.contains('*') {
        Some("a path matches everything below it: write /api instead of /api/*")
    } else if !prefix.bytes().all(is_plain) {
        Some("expected only letters, digits, slashes and -._~@:+=")
    } else if segments.any(|segment| ["", ".", ".."].contains(&segment)) {
        Some("remove the segments that are empty, . or ..")
    } else if prefix.len() > MAX_PATH {
        Some("at most 256 characters")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_named() {
        let long = "/a".repeat(129);
        for (host, path, expected) in [
            ("Shop.example.com.", "/api/v1.2/", ""),
            ("*.example.com", "/", ""),
            ("localhost", "/.well-known", ""),
            ("a.example:80", "", "without a port"),
            ("10.0.0.1", "", "a DNS name"),
            ("*", "", "all other hosts"),
            ("a", "api", "begin with a slash"),
            ("a", "/api/*", "everything below it"),
            ("a", "/a?b", "only letters"),
            ("a", "/%61", "only letters"),
            ("a", "/a//b", "empty, . or .."),
            ("a", "/a/..", "empty, . or .."),
            ("a", &long, "at most 256"),
        ] {
            let mut route = PortRoute {
                hosts: vec![host.to_owned()],
                path: path.to_owned(),
                ..PortRoute::default()
            };
            route.normalize();
            let error = route.validate(None).err();
            let error = error.map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(error.is_empty(), expected.is_empty(), "{route:?}: {error}");
            assert!(error.contains(expected), "{route:?}: {error}");
        }
    }
}
