//! Series for the traffic of the balancers, for each published port and each endpoint.
//!
//! Endpoints come and go with tasks, so the number of endpoints on the page is limited: only
//! those of the current table, and at most [`MAX_ENDPOINTS`] of them, in the order of ports.
//! `swarmlet_lb_endpoints_left_out` counts the others. The series of ports always include all
//! endpoints.

use std::fmt;

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::MetricType,
};

use super::{Labels, Page, signed};
use crate::status::{
    ConnectTimes, EndpointCondition, EndpointStatus, ListenerStatus, NetworkOutlier, RequestCounts,
    Status, Traffic,
};
use crate::table::Protocol;

/// Maximum number of endpoints with their own series. Each has eight series, a total that a
/// scrape handles easily.
pub(super) const MAX_ENDPOINTS: usize = 1_000;

/// The conditions of an endpoint, with their labels.
const CONDITIONS: [(&str, EndpointCondition); 3] = [
    ("ready", EndpointCondition::Ready),
    ("draining", EndpointCondition::Draining),
    ("ejected", EndpointCondition::Ejected),
];

impl Page {
    /// Adds whether a balancer is listening.
    pub fn balancer_up(&mut self, up: bool) {
        self.gauge("lb_up", "Whether the balancer forwards connections", up);
    }

    /// Adds the series of all balancer processes: first the one that listens, then those that
    /// finish their connections.
    pub fn balancers(&mut self, generations: &[Status]) {
        let Some(current) = generations.first() else {
            return;
        };
        self.gauge(
            "lb_processes",
            "Balancer processes: the current one, and replaced ones that still have connections",
            signed(generations.len() as u64),
        );
        let before = &generations[1..];
        self.gauge(
            "lb_connections_of_replaced",
            "Open connections of replaced balancer processes",
            signed(before.iter().map(open).sum()),
        );
        self.gauge(
            "lb_table_version",
            "Version of the current table",
            signed(current.table_version),
        );
        self.gauge(
            "lb_max_connections",
            "Maximum number of concurrent connections",
            signed(current.settings.max_connections),
        );
        self.gauge(
            "lb_buffered_bytes",
            "Bytes received from one side and not yet sent to the other",
            signed(current.buffered),
        );
        self.gauge(
            "lb_max_buffered_bytes",
            "Limit of buffered bytes, above which the connections with the largest buffers are \
             reset",
            signed(current.settings.max_buffered),
        );
        let log = current.settings.access_log.as_ref();
        self.gauge(
            "lb_access_log_failing",
            "Whether writing the access log fails",
            log.is_some_and(|log| log.error.is_some()),
        );
        self.counter(
            "lb_access_log_dropped",
            "Records missing in the access log",
            current.access_log_dropped,
        );
        self.ports(&current.listeners);
        self.routes(&current.listeners);
        self.endpoints(&current.listeners);
        self.network_outliers(&current.network_outliers);
    }

    /// The page has no authentication, so it names no port or address inside a network.
    fn network_outliers(&mut self, outliers: &[NetworkOutlier]) {
        let series = outliers.iter().take(MAX_ENDPOINTS).map(|outlier| {
            let labels = [
                ("service", outlier.service.as_str()),
                ("task", outlier.id.as_str()),
                ("reason", outlier.reason.label()),
            ];
            let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
            (labels.to_vec(), 1)
        });
        self.gauges(
            "lb_network_endpoint_avoided",
            "Endpoints that connections between containers avoid because they do worse than their peers",
            series,
        );
    }

    fn ports(&mut self, listeners: &[ListenerStatus]) {
        let of = |value: &dyn Fn(&ListenerStatus) -> u64| -> Vec<(Labels, u64)> {
            let values = listeners.iter();
            values.map(|l| (port_labels(l), value(l))).collect()
        };
        self.gauges(
            "lb_port_served",
            "Whether the port is bound",
            of(&|l| u64::from(l.error.is_none())),
        );
        self.counters("lb_accepted", "Connections accepted", of(&|l| l.accepted));
        self.counters(
            "lb_unserved",
            "Connections reset because no endpoint was available",
            of(&|l| l.unserved),
        );
        self.counters(
            "lb_refused",
            "Connections reset because of the client: a limit per source, or a missing PROXY \
             header",
            of(&|l| l.refused),
        );
        self.counters(
            "lb_shed",
            "Connections reset to free memory",
            of(&|l| l.shed),
        );
        self.gauges(
            "lb_port_panicking",
            "Whether ejected endpoints are used as well, because fewer than half are healthy",
            of(&|l| u64::from(l.panicking)),
        );
        self.traffic("lb", &of_all(listeners));
        let mut counts = Vec::new();
        for (name, condition) in CONDITIONS {
            for listener in listeners {
                let mut labels = port_labels(listener);
                labels.push(("condition".to_owned(), name.to_owned()));
                let endpoints = listener.endpoints.iter();
                let count = endpoints.filter(|e| e.condition == condition).count();
                counts.push((labels, count as u64));
            }
        }
        self.gauges("lb_endpoints", "Endpoints by condition", counts);
        let times = listeners
            .iter()
            .map(|l| (port_labels(l), &l.connect_times))
            .map(|(labels, times)| (labels, times.counts.clone(), times.sum_us))
            .collect();
        self.register(
            "lb_connect_seconds",
            "Time to connect to an endpoint",
            Histograms(&ConnectTimes::BOUNDS_US, times),
        );
    }

    fn routes(&mut self, listeners: &[ListenerStatus]) {
        let (mut counts, mut times) = (Vec::new(), Vec::new());
        for listener in listeners {
            let Some(route) = &listener.route else {
                continue;
            };
            let (labels, requests) = (port_labels(listener), &route.requests);
            for (class, count) in (1..).zip(requests.by_class) {
                let class = ("class".to_owned(), format!("{class}xx"));
                counts.push(([labels.clone(), vec![class]].concat(), count));
            }
            times.push((labels, requests.times.clone(), requests.sum_us));
        }
        self.counters("lb_requests", "HTTP requests by status class", counts);
        self.register(
            "lb_request_seconds",
            "Time from an HTTP request to the head of its response",
            Histograms(&RequestCounts::BOUNDS_US, times),
        );
    }

    fn endpoints(&mut self, listeners: &[ListenerStatus]) {
        let all = || {
            let pairs = listeners.iter();
            pairs.flat_map(|l| l.endpoints.iter().map(move |e| (l, e)))
        };
        let some: Vec<_> = all().take(MAX_ENDPOINTS).collect();
        self.gauge(
            "lb_endpoints_left_out",
            "Endpoints without separate series",
            signed((all().count() - some.len()) as u64),
        );
        let mut states = Vec::new();
        for (listener, endpoint) in &some {
            let state = CONDITIONS.iter().find(|(_, c)| *c == endpoint.condition);
            let mut labels = endpoint_labels(listener, endpoint);
            let name = state.map_or("unknown", |(name, _)| *name);
            labels.push(("condition".to_owned(), name.to_owned()));
            states.push((labels, 1));
        }
        self.gauges("lb_endpoint_condition", "The endpoint's condition", states);
        let avoided = all().filter_map(|(listener, endpoint)| {
            let reason = ("reason".to_owned(), endpoint.avoided?.label().to_owned());
            Some((
                [endpoint_labels(listener, endpoint), vec![reason]].concat(),
                1,
            ))
        });
        self.gauges(
            "lb_endpoint_avoided",
            "Endpoints that are avoided because they do worse than their peers",
            avoided.take(MAX_ENDPOINTS),
        );
        let traffic: Vec<_> = some
            .iter()
            .map(|(l, e)| (endpoint_labels(l, e), e.traffic))
            .collect();
        self.traffic("lb_endpoint", &traffic);
        let mut sums = Vec::new();
        for (listener, endpoint) in &some {
            let us = endpoint.connect_times.sum_us;
            sums.push((endpoint_labels(listener, endpoint), seconds(us)));
        }
        self.seconds(
            "lb_endpoint_connect_seconds",
            "Total time spent connecting to the endpoint",
            sums,
        );
    }

    /// Adds the series that ports and endpoints have in common.
    pub(super) fn traffic(&mut self, prefix: &str, all: &[(Labels, Traffic)]) {
        let of = |value: fn(&Traffic) -> u64| -> Vec<(Labels, u64)> {
            let values = all.iter();
            values.map(|(l, t)| (l.clone(), value(t))).collect()
        };
        self.gauges(
            &format!("{prefix}_connections_active"),
            "Open connections",
            of(|t| t.active),
        );
        let counters: [(&str, &str, Counter); 4] = [
            ("connections", "Connections established", |t| t.connections),
            ("connect_failures", "Failed connection attempts", |t| {
                t.connect_failures
            }),
            ("received_bytes", "Bytes from clients to endpoints", |t| {
                t.bytes_to_endpoint
            }),
            ("sent_bytes", "Bytes from endpoints to clients", |t| {
                t.bytes_to_client
            }),
        ];
        for (name, help, value) in counters {
            self.counters(&format!("{prefix}_{name}"), help, of(value));
        }
    }
}

/// Reads one counter of a port or an endpoint.
type Counter = fn(&Traffic) -> u64;

fn open(status: &Status) -> u64 {
    let listed: u64 = status.listeners.iter().map(|l| l.traffic.active).sum();
    listed + status.removed.iter().map(|r| r.active).sum::<u64>()
}

fn of_all(listeners: &[ListenerStatus]) -> Vec<(Labels, Traffic)> {
    let all = listeners.iter();
    all.map(|l| (port_labels(l), l.traffic)).collect()
}

fn port_labels(listener: &ListenerStatus) -> Labels {
    let listen = listener.listen;
    let mut labels = vec![
        ("port".to_owned(), listen.port.to_string()),
        ("service".to_owned(), listener.service.clone()),
    ];
    if listen.protocol == Protocol::Udp {
        labels.push(("protocol".to_owned(), "udp".to_owned()));
    }
    // A service can have several listeners on one port, but no name and path in common.
    let name = listener.names.first().filter(|_| !listener.redirect);
    labels.extend(name.map(|name| ("name".to_owned(), name.clone())));
    let path = listener.route.as_ref().map(|route| &route.path);
    let path = path.filter(|path| !path.is_empty());
    labels.extend(path.map(|path| ("path".to_owned(), path.clone())));
    // Not `address`, which is the endpoint's.
    labels.extend(
        listen
            .ip
            .map(|ip| ("listen_address".to_owned(), ip.to_string())),
    );
    labels
}

fn endpoint_labels(listener: &ListenerStatus, endpoint: &EndpointStatus) -> Labels {
    let mut labels = port_labels(listener);
    labels.push(("task".to_owned(), endpoint.id.clone()));
    // A node leaves out the ports that its page must not name.
    let address = match endpoint.address.port() {
        0 => endpoint.address.ip().to_string(),
        _ => endpoint.address.to_string(),
    };
    labels.push(("address".to_owned(), address));
    labels
}

/// Histograms that were counted elsewhere: their bounds, and the counts and the sum of each, in
/// microseconds.
#[derive(Debug)]
struct Histograms(&'static [u64], Vec<(Labels, Vec<u64>, u64)>);

impl EncodeMetric for Histograms {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, counts, sum_us) in &self.1 {
            let bounds = self.0.iter().map(|us| seconds(*us));
            let bounds = bounds.chain([f64::INFINITY]);
            let buckets: Vec<(f64, u64)> = bounds.zip(counts.iter().copied()).collect();
            encoder
                .encode_family(labels)?
                .encode_histogram::<NoLabelSet>(
                    seconds(*sum_us),
                    counts.iter().sum(),
                    &buckets,
                    None,
                )?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// Exact for durations below a hundred years.
#[allow(clippy::cast_precision_loss)]
fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::InForce;

    fn status(endpoints: usize) -> Status {
        let endpoint = |number: usize| EndpointStatus {
            id: format!("task{number}"),
            address: "10.0.0.1:20000".parse().unwrap(),
            weight: 1,
            condition: EndpointCondition::Ejected,
            since_ms: 0,
            reason: String::new(),
            avoided: Some(crate::status::OutlierReason::Slow),
            traffic: Traffic {
                active: 2,
                connections: 5,
                ..Traffic::default()
            },
            connect_times: ConnectTimes {
                counts: Vec::new(),
                sum_us: 2_500,
            },
        };
        let mut counts = vec![0; ConnectTimes::BOUNDS_US.len() + 1];
        counts[1] = 3;
        counts[3] = 2;
        Status {
            table_version: 7,
            program: String::new(),
            program_file: None,
            pid: 1,
            started_at_ms: 0,
            shutting_down: false,
            buffered: 9,
            access_log_dropped: 3,
            settings: InForce {
                max_connections: 100,
                ..InForce::default()
            },
            listeners: vec![ListenerStatus {
                listen: 80.into(),
                service: "ng".to_owned(),
                bound: Vec::new(),
                error: None,
                accepted: 5,
                unserved: 0,
                refused: 4,
                shed: 1,
                waiting: 0,
                panicking: true,
                traffic: Traffic::default(),
                connect_times: ConnectTimes {
                    counts,
                    sum_us: 2_500,
                },
                endpoints: (0..endpoints).map(endpoint).collect(),
                names: Vec::new(),
                redirect: false,
                route: None,
            }],
            removed: Vec::new(),
            network_outliers: vec![NetworkOutlier {
                service: "db".to_owned(),
                id: "task9".to_owned(),
                reason: crate::status::OutlierReason::Silent,
            }],
            extension: None,
            kernel_path: None,
        }
    }

    fn page(generations: &[Status]) -> String {
        let mut page = Page::new();
        page.balancer_up(true);
        page.balancers(generations);
        page.text().unwrap()
    }

    #[track_caller]
    fn check(page: &str, line: &str) {
        assert!(page.lines().any(|found| found == line), "{line}\n{page}");
    }

    #[test]
    fn a_listener_with_its_own_address_has_a_label_for_it() {
        let mut status = status(1);
        status.listeners[0].listen.ip = Some([127, 0, 0, 1].into());
        let port = "port=\"80\",service=\"ng\",listen_address=\"127.0.0.1\"";
        check(
            &page(&[status]),
            &format!("swarmlet_lb_accepted_total{{{port}}} 5"),
        );
    }

    #[test]
    fn ports_and_endpoints_have_series() {
        let page = page(&[status(2), status(2)]);
        let port = "port=\"80\",service=\"ng\"";
        let task = format!("{port},task=\"task1\",address=\"10.0.0.1:20000\"");
        check(&page, "swarmlet_lb_up 1");
        check(&page, "swarmlet_lb_processes 2");
        check(&page, &format!("swarmlet_lb_accepted_total{{{port}}} 5"));
        check(
            &page,
            &format!("swarmlet_lb_connect_seconds_sum{{{port}}} 0.0025"),
        );
        check(
            &page,
            &format!("swarmlet_lb_connect_seconds_count{{{port}}} 5"),
        );
        check(
            &page,
            &format!("swarmlet_lb_connect_seconds_bucket{{le=\"0.00025\",{port}}} 3"),
        );
        check(
            &page,
            &format!("swarmlet_lb_connect_seconds_bucket{{le=\"+Inf\",{port}}} 5"),
        );
        check(
            &page,
            &format!("swarmlet_lb_endpoints{{{port},condition=\"ejected\"}} 2"),
        );
        check(
            &page,
            &format!("swarmlet_lb_endpoint_connections_total{{{task}}} 5"),
        );
        check(
            &page,
            &format!("swarmlet_lb_endpoint_connections_active{{{task}}} 2"),
        );
        check(
            &page,
            &format!("swarmlet_lb_endpoint_condition{{{task},condition=\"ejected\"}} 1"),
        );
        check(
            &page,
            &format!("swarmlet_lb_endpoint_avoided{{{task},reason=\"slow\"}} 1"),
        );
        check(
            &page,
            "swarmlet_lb_network_endpoint_avoided{service=\"db\",task=\"task9\",reason=\"silent\"} 1",
        );
        check(&page, &format!("swarmlet_lb_refused_total{{{port}}} 4"));
        check(&page, &format!("swarmlet_lb_shed_total{{{port}}} 1"));
        check(
            &page,
            &format!("swarmlet_lb_endpoint_connect_seconds_total{{{task}}} 0.0025"),
        );
        check(&page, &format!("swarmlet_lb_port_panicking{{{port}}} 1"));
        check(&page, "swarmlet_lb_access_log_dropped_total 3");
        check(&page, "swarmlet_lb_access_log_failing 0");
        check(&page, "swarmlet_lb_buffered_bytes 9");
        check(&page, "swarmlet_lb_max_connections 100");
        check(&page, "swarmlet_lb_endpoints_left_out 0");
    }

    /// Checks the rules of promtool's linter: each family has a help text and a type, base units
    /// are used, and only counters end in `_total`.
    #[test]
    fn names_follow_the_conventions() {
        let page = page(&[status(2)]);
        let (mut helps, mut kind) = (Vec::new(), ("", ""));
        for line in page.lines() {
            let words: Vec<&str> = line.splitn(4, ' ').collect();
            match words[..] {
                ["#", "HELP", name, help] => {
                    assert!(help.len() > 10, "{line}");
                    helps.push(name);
                }
                ["#", "TYPE", name, found] => kind = (name, found),
                ["#", "EOF"] => {}
                _ => {
                    let name = line.split(['{', ' ']).next().unwrap();
                    let (family, found) = kind;
                    assert!(helps.contains(&family), "{line}");
                    let suffix = name.strip_prefix(family).unwrap();
                    let expected: &[&str] = match found {
                        "counter" => &["_total"],
                        "histogram" => &["_bucket", "_sum", "_count"],
                        _ => &[""],
                    };
                    assert!(expected.contains(&suffix), "{line}");
                    assert!(!family.ends_with("_total"), "{line}");
                    for other in ["micro", "milli", "_ms", "_us", "kilo", "mega"] {
                        assert!(!family.contains(other), "{line}");
                    }
                    let of_bytes = ["bytes", "buffered"].iter().any(|one| family.contains(one));
                    assert_eq!(of_bytes, family.ends_with("_bytes"), "{line}");
                }
            }
        }
        assert!(helps.len() > 20, "{helps:?}");
    }

    #[test]
    fn series_of_endpoints_are_bounded() {
        let page = page(&[status(MAX_ENDPOINTS + 5)]);
        check(&page, "swarmlet_lb_endpoints_left_out 5");
        let lines = page.lines();
        let series =
            lines.filter(|line| line.starts_with("swarmlet_lb_endpoint_connections_active{"));
        assert_eq!(series.count(), MAX_ENDPOINTS);
    }
}
