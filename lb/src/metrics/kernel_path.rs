//! Series for the connections that the kernel forwards.
//!
//! They are not added to the balancer's series: the two kinds of counter restart at different times, and Prometheus
//! takes each fall of a sum for a restart of the whole.

use super::balancers::MAX_ENDPOINTS;
use super::{Labels, Page, signed};
use crate::status::{KernelListener, KernelPathStatus, Path};

impl Page {
    /// Adds the series of the kernel path.
    pub fn kernel_path(&mut self, status: &KernelPathStatus) {
        let totals = status.totals;
        self.gauge(
            "kernel_path_loaded",
            "Whether the program of the kernel path is in the kernel",
            status.loaded,
        );
        self.gauge(
            "kernel_path_flows",
            "Open connections in the kernel path, including those from other nodes",
            signed(totals.active),
        );
        for (name, help, value) in [
            ("opened", "Connections taken", totals.opened),
            (
                "retried",
                "Connects repeated at another endpoint",
                totals.retried,
            ),
            (
                "rejected",
                "Connects from other hosts that were forged or not allowed",
                totals.rejected,
            ),
        ] {
            self.counter(&format!("kernel_path_{name}"), help, value);
        }
        let passed = [("full_syn", totals.full_syn), ("full_map", totals.full_map)];
        self.counters(
            "kernel_path_passed",
            "Single connections left to the proxy or the relay",
            passed.map(|(reason, count)| (vec![label("reason", reason)], count)),
        );

        let listeners = || status.listeners.iter().take(MAX_ENDPOINTS);
        self.gauges(
            "kernel_path_in_use",
            "Whether new connections take the kernel path",
            listeners().map(|it| (labels(it), u64::from(it.forwarding.path == Path::Kernel))),
        );
        let traffic: Vec<_> = listeners().map(|it| (labels(it), it.traffic)).collect();
        self.traffic("kernel_path", &traffic);
        let endpoints = listeners().flat_map(|listener| {
            listener.endpoints.iter().map(|endpoint| {
                let task = vec![label("task", &endpoint.id)];
                ([labels(listener), task].concat(), endpoint.traffic)
            })
        });
        let traffic: Vec<_> = endpoints.take(MAX_ENDPOINTS).collect();
        self.traffic("kernel_path_endpoint", &traffic);
    }
}

fn labels(listener: &KernelListener) -> Labels {
    let mut labels = vec![
        label("port", listener.listen.port),
        label("service", &listener.service),
    ];
    labels.extend(listener.network.iter().map(|name| label("network", name)));
    labels.extend(listener.listen.ip.map(|ip| label("listen_address", ip)));
    labels
}

fn label(name: &str, value: impl ToString) -> (String, String) {
    (name.to_owned(), value.to_string())
}
