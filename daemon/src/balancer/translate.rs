//! Converts between the agent's and the balancer's tables. The balancer's types are the format of its control socket,
//! which balancers of earlier releases must still read. They are therefore not those of the model.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use swarmlet_agent::{RoutedListener, RoutedTable, SinkReport};
use swarmlet_core::endpoints::{ListenAddress, Passwords, Redirect, ServerCertificate};
use swarmlet_core::guards;
use swarmlet_core::model::{
    Forward, LbPolicy, OutlierReason, PortOptions, PortProblem, PortRoute, Protocol, ProxyProtocol,
    RouteOption, TaskId,
};
use swarmlet_kernel_path::Key;
use swarmlet_lb::proxy;
use swarmlet_lb::status::{self, Summary};
use swarmlet_lb::table::{self, Credential, Endpoint, EndpointState, Host, Listener, Table};
use swarmlet_network::table::{Primary, Published};

use super::splits;
use crate::kernel_path::{Port, Ports};
use crate::network::policy;

/// Converts a table for the balancer.
///
/// Other nodes are probed at the port of their health page, with this node's port number. If
/// another node uses a different port, it refuses the connect, which also counts as an answer.
pub(super) fn table(table: &RoutedTable, http_port: u16) -> Table {
    let mut hosts = BTreeMap::new();
    let listeners = table.listeners.iter();
    let listeners = listeners
        .map(|one| listener(one, &table.https.passwords, http_port, &mut hosts))
        .collect();
    let https = &table.https;
    Table {
        version: table.version,
        may_go_back: table.is_confirmed,
        listeners,
        hosts: hosts
            .into_iter()
            .map(|(id, probe)| Host { id, probe })
            .collect(),
        certificates: https.certificates.iter().map(certificate).collect(),
        challenges: https.challenges.iter().map(certificate).collect(),
        http_challenges: https
            .http_challenges
            .iter()
            .map(|open| (open.name.clone(), open.key_authorization.clone()))
            .collect(),
        redirects: https.redirect.iter().map(redirect).collect(),
        splits: table.splits.iter().map(splits::split).collect(),
        ring_start: table.ring_start,
    }
}

/// Adds the nodes of the listener's endpoints to `hosts`, each with the address at which it is probed.
fn listener(
    listener: &RoutedListener,
    passwords: &[Passwords],
    http_port: u16,
    hosts: &mut BTreeMap<String, SocketAddr>,
) -> Listener {
    // Without `..`, so that a new option cannot be forgotten here.
    let PortOptions {
        accept_proxy,
        tls,
        route,
        forward: _,
    } = &listener.options;
    let cookie = listener.policy == LbPolicy::Cookie && listener.options.reads_http();
    let route = route.as_ref().filter(|route| !route.only_keeps_task_port());
    let route = route.map(|route| self::route(route, passwords));
    let route = route.or_else(|| cookie.then(table::Route::default));
    let endpoints = listener.endpoints.iter().map(|endpoint| Endpoint {
        id: endpoint.task.to_string(),
        address: endpoint.address,
        weight: endpoint.weight,
        host: endpoint.node.as_ref().map(|node| {
            let probe = SocketAddr::new(endpoint.address.ip(), http_port);
            hosts.insert(node.to_string(), probe);
            node.to_string()
        }),
        local: endpoint.local,
        version: endpoint.version,
        is_private: endpoint.is_private && !endpoint.local,
        proxy_protocol: endpoint.proxy_protocol.map(|version| match version {
            ProxyProtocol::V1 => proxy::Version::V1,
            ProxyProtocol::V2 => proxy::Version::V2,
        }),
        state: if endpoint.draining {
            EndpointState::Draining
        } else {
            EndpointState::Ready
        },
    });
    Listener {
        listen: listen_address(listener.listen),
        service: listener.service.clone(),
        policy: policy(listener.policy),
        prefer_local: listener.prefer_local,
        outlier_detection: listener.outlier_detection,
        expects_endpoint: listener.expects_endpoint,
        opens_on_request: listener.opens_on_request,
        follows_primary: listener.follows_primary,
        accept_proxy: accept_proxy.to_vec(),
        endpoints: endpoints.collect(),
        tls: tls.as_ref().map(|tls| table::Tls {
            names: tls.names.clone(),
            raw: tls.raw,
        }),
        route: route.map(|route| table::Route { cookie, ..route }),
    }
}

/// A guard whose values are missing or unreadable admits no client.
fn route(route: &PortRoute, passwords: &[Passwords]) -> table::Route {
    let credentials = |_| {
        let secret = passwords
            .iter()
            .find(|it| Some(&it.id) == route.basic_auth_id.as_ref());
        let pairs = secret.and_then(|it| guards::passwords(&it.content).ok());
        pairs
            .into_iter()
            .flatten()
            .map(|pair| Credential::new(pair.as_bytes()))
            .collect()
    };
    let networks = |list: &str| list.split(',').flat_map(str::parse).collect();
    let timeout = route.duration(RouteOption::RESPONSE_TIMEOUT);
    table::Route {
        hosts: route.hosts.clone(),
        path: route.prefix().to_owned(),
        strip_path: route.strip_path,
        trust_proxy: route.trust_proxy.clone(),
        response_timeout_ms: timeout.and_then(|it| it.as_millis().try_into().ok()),
        redirect_to: route.option(RouteOption::REDIRECT_TO).map(str::to_owned),
        allow: route.option(RouteOption::ALLOW).map(networks),
        basic_auth: route.option(RouteOption::BASIC_AUTH).map(credentials),
        trust_headers: RouteOption::TRUST_HEADER.values(route),
        http1_only: route.option(RouteOption::HTTP1_ONLY).is_some(),
        no_keepalive: route.option(RouteOption::NO_KEEPALIVE).is_some(),
        passthrough: route.option(RouteOption::PASSTHROUGH).is_some(),
        ..table::Route::default()
    }
}

/// The listeners that have chosen the kernel path, as the balancer gets them.
pub(super) fn kernel_ports(table: &RoutedTable) -> Ports {
    let listeners = table.listeners.iter();
    let chosen = listeners.filter(|one| one.options.forward == Forward::Kernel);
    let port = |one: &RoutedListener| Port {
        listener: listener(one, &[], 0, &mut BTreeMap::new()),
        task_ports: one.endpoints.iter().map(|it| it.task_port).collect(),
    };
    let splits = table.splits.iter();
    let compared = splits.flat_map(|split| split.new.iter().chain(&split.old));
    Ports {
        version: table.version,
        key: table.kernel_key.map(|key| Key(key.0)),
        chosen: chosen.map(port).collect(),
        compared: compared.map(ToString::to_string).collect(),
    }
}

/// The published ports of this node's tasks, for balancers of other nodes that cannot connect to them.
pub(super) fn published(table: &RoutedTable) -> Vec<Published> {
    let listeners = table.listeners.iter();
    let all = listeners.flat_map(|listener| {
        let is_udp = listener.listen.protocol == Protocol::Udp;
        let endpoints = listener.endpoints.iter();
        let own = endpoints.filter(move |one| one.local && (one.is_private || !is_udp));
        own.map(move |endpoint| Published {
            task_port: endpoint.task_port,
            task: endpoint.task.to_string(),
            address: endpoint.address,
            is_udp,
            primary: listener.follows_primary.then(|| {
                if endpoint.draining {
                    Primary::Unconfirmed(endpoint.task.to_string())
                } else {
                    Primary::Serving(endpoint.task.to_string())
                }
            }),
        })
    });
    // A port of a task can be published more than once.
    let published: BTreeSet<Published> = all.collect();
    published.into_iter().collect()
}

fn certificate(certificate: &ServerCertificate) -> table::Certificate {
    table::Certificate {
        names: certificate.names.clone(),
        // Only comments between the blocks of PEM can have other characters than ASCII.
        pem: String::from_utf8_lossy(&certificate.pem.0).into_owned(),
    }
}

fn redirect(redirect: &Redirect) -> table::Redirect {
    table::Redirect {
        listen: listen_address(redirect.listen),
        to: listen_address(redirect.to),
    }
}

fn listen_address(listen: ListenAddress) -> table::ListenAddress {
    table::ListenAddress {
        port: listen.port,
        protocol: match listen.protocol {
            Protocol::Tcp => table::Protocol::Tcp,
            Protocol::Udp => table::Protocol::Udp,
        },
        ip: listen.ip,
    }
}

fn outlier((id, reason): &(String, status::OutlierReason)) -> Option<(TaskId, OutlierReason)> {
    let reason = match reason {
        status::OutlierReason::Slow => OutlierReason::Slow,
        status::OutlierReason::Silent => OutlierReason::Silent,
        status::OutlierReason::Failing => OutlierReason::Failing,
    };
    Some((TaskId::parse(id).ok()?, reason))
}

/// The report for the agent: from the listening balancer, which is first, and about the
/// remaining connections of the replaced ones. `relayed` is the version that the relays use: a
/// table is acknowledged once neither chooses endpoints from an earlier one.
pub(super) fn report(generations: &[Summary], relayed: u64) -> SinkReport {
    let mut draining: BTreeMap<TaskId, u64> = BTreeMap::new();
    for leaving in generations.iter().flat_map(|summary| &summary.leaving) {
        // A task with several published ports has several endpoints.
        if let Ok(task) = TaskId::parse(&leaving.id) {
            *draining.entry(task).or_default() += leaving.active;
        }
    }
    let current = generations.first();
    let avoided = current.into_iter().flat_map(|summary| &summary.avoided);
    let errors = current.map(|summary| summary.port_errors.iter());
    SinkReport {
        version: current.map_or(0, |summary| summary.table_version.min(relayed)),
        draining,
        counted: splits::counted(generations),
        avoided: avoided.filter_map(outlier).collect(),
        port_problems: errors
            .into_iter()
            .flatten()
            .map(|error| PortProblem {
                port: error.listen.port,
                protocol: match error.listen.protocol {
                    table::Protocol::Tcp => Protocol::Tcp,
                    table::Protocol::Udp => Protocol::Udp,
                },
                reason: error.reason.clone(),
            })
            .collect(),
    }
}

#[cfg(test)]
mod tests;
