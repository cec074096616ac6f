//! The rows of `route ls`.

use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};

use serde::Serialize;
use swarmlet_core::endpoints;
use swarmlet_core::model::{Cidr, PortSpec, Service};

use super::Row;

/// The host of a route that has no name.
const ALL_HOSTS: &str = "*";

/// One name and path of a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RouteRow {
    published_port: u16,
    #[serde(rename = "HostIP")]
    address: Option<IpAddr>,
    /// `http`, `https`, or `tls` for raw bytes and passthrough.
    protocol: &'static str,
    host: String,
    /// Empty for raw bytes.
    path: String,
    service: String,
    target_port: u16,
    strip_path: bool,
    trust_proxy: Vec<Cidr>,
    /// All options, as `--publish` takes them.
    options: Vec<String>,
    /// The route gets no requests yet, because its service is not ready for them.
    waiting: bool,
    #[serde(skip)]
    id: String,
}

/// Sorted so that the first row of a port that matches a request is its route.
pub(crate) fn route_rows(services: &[Service]) -> Vec<RouteRow> {
    let served = endpoints::served(services.iter());
    let mut rows = Vec::from_iter(
        served
            .iter()
            .flat_map(|(service, port)| rows_of(service, port)),
    );
    for service in services
        .iter()
        .filter(|it| it.former_ports.is_some() && !it.removing)
    {
        for row in service
            .spec
            .ports
            .iter()
            .flat_map(|port| rows_of(service, port))
        {
            if !rows.contains(&row) {
                rows.push(RouteRow {
                    waiting: true,
                    ..row
                });
            }
        }
    }
    rows.sort_by_cached_key(|row| {
        let breadth = (row.host == ALL_HOSTS, row.host.starts_with('*'));
        let path = (Reverse(row.path.len()), row.path.clone());
        (row.published_port, breadth, row.host.clone(), path)
    });
    rows
}

fn rows_of(service: &Service, port: &PortSpec) -> Vec<RouteRow> {
    let names = port.options.names();
    let hosts = names.iter().map(String::as_str);
    let hosts = hosts.chain(names.is_empty().then_some(ALL_HOSTS));
    let hosts = hosts.filter(|_| port.options.can_share());
    hosts
        .map(|host| row(&service.spec.name, port, host))
        .collect()
}

fn row(service: &str, port: &PortSpec, host: &str) -> RouteRow {
    let route = port.options.route.clone().unwrap_or_default();
    let prefix = route.prefix();
    let path = if prefix.is_empty() { "/" } else { prefix };
    let (protocol, path) = match &port.options.tls {
        Some(_) if !port.options.reads_http() => ("tls", ""),
        Some(_) => ("https", path),
        None => ("http", path),
    };
    RouteRow {
        published_port: port.published,
        address: port.address,
        protocol,
        host: host.to_owned(),
        path: path.to_owned(),
        service: service.to_owned(),
        target_port: port.target,
        strip_path: route.strip_path,
        trust_proxy: route.trust_proxy.clone(),
        options: route.option_texts(),
        waiting: false,
        id: format!("{protocol}://{host}:{}{path}", port.published),
    }
}

impl Row for RouteRow {
    const HEADERS: &'static [&'static str] = &[
        "PORT", "PROTOCOL", "HOST", "PATH", "SERVICE", "TARGET", "OPTIONS",
    ];

    fn cells(&self) -> Vec<String> {
        let port = match self.address {
            Some(address) => SocketAddr::new(address, self.published_port).to_string(),
            None => self.published_port.to_string(),
        };
        let mut options = self.options.clone();
        options.extend(self.waiting.then(|| "waiting".to_owned()));
        vec![
            port,
            self.protocol.to_owned(),
            self.host.clone(),
            self.path.clone(),
            self.service.clone(),
            self.target_port.to_string(),
            options.join(","),
        ]
    }

    fn id(&self) -> &str {
        &self.id
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::samples::service;

    #[test]
    fn routes_are_in_the_order_of_precedence() {
        let mut web = service(1, "web", 1);
        let ports = [
            "443:1,tls=a.example,raw",
            "443:1,tls=b.example,passthrough",
            "80:2,path=/",
            "80:3,host=*.example,z.example",
            "80:4,host=z.example,path=/api,strip-path,trust-proxy=10.0.0.0/8",
            "81:5",
        ];
        web.spec.ports = ports.map(|text| crate::values::port(text).unwrap()).into();
        let rows = route_rows(&[web]);
        let lines: Vec<String> = rows.iter().map(|row| row.cells().join("|")).collect();
        let expected = [
            "80|http|z.example|/api|web|4|strip-path,trust-proxy=10.0.0.0/8",
            "80|http|z.example|/|web|3|",
            "80|http|*.example|/|web|3|",
            "80|http|*|/|web|2|",
            "443|tls|a.example||web|1|",
            "443|tls|b.example||web|1|passthrough",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_route_that_moves_is_listed_with_both_targets() {
        let mut web = service(1, "web", 1);
        let ports = |text| vec![crate::values::port(text).unwrap()];
        (web.former_ports, web.spec.ports) = (Some(ports("80:1,path=/")), ports("80:2,path=/"));
        let lines = Vec::from_iter(route_rows(&[web]).iter().map(|row| row.cells().join("|")));
        assert_eq!(lines, ["80|http|*|/|web|1|", "80|http|*|/|web|2|waiting"]);
    }
}
