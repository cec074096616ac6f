//! The part of `lb status` about the ports and networks that have chosen the kernel path.

use swarmlet_lb::status::{Forwarding, KernelListener, KernelPathStatus};

use super::{bytes, columns};

const HEADERS: [&str; 8] = [
    "FOR", "SERVICE", "PATH", "ACTIVE", "TOTAL", "IN", "OUT", "REASON",
];

/// A line of totals, and one for each port and network. The counts are those of the kernel alone.
pub(super) fn section(status: &KernelPathStatus) -> String {
    let totals = status.totals;
    let mut text = match status.loaded {
        true => format!(
            "\nKernel path: {} open, {} taken, {} retried, {} passed on, {} rejected\n",
            totals.active,
            totals.opened,
            totals.retried,
            totals.full_syn + totals.full_map,
            totals.rejected,
        ),
        false => "\nKernel path: not loaded\n".to_owned(),
    };
    let listeners = status.listeners.iter().map(|listener| {
        let traffic = listener.traffic;
        let counts = [
            traffic.active.to_string(),
            traffic.connections.to_string(),
            bytes(traffic.bytes_to_endpoint),
            bytes(traffic.bytes_to_client),
        ];
        row(
            [kernel_listener(listener), listener.service.clone()],
            &listener.forwarding,
            counts,
        )
    });
    let networks = status.networks.iter().map(|network| {
        let first = [format!("network {}", network.name), String::new()];
        row(first, &network.forwarding, Default::default())
    });
    let rows: Vec<_> = listeners.chain(networks).collect();
    if !rows.is_empty() {
        text.push('\n');
        text.push_str(&columns(&HEADERS, &rows));
    }
    text
}

/// `port 80`, or `10.208.0.12:5432 in backend`.
pub(crate) fn kernel_listener(listener: &KernelListener) -> String {
    match listener.network.as_deref() {
        None => format!("port {}", listener.listen),
        Some("") => listener.listen.to_string(),
        Some(network) => format!("{} in {network}", listener.listen),
    }
}

fn row(first: [String; 2], forwarding: &Forwarding, counts: [String; 4]) -> Vec<String> {
    let mut row = first.to_vec();
    row.push(forwarding.path.to_string());
    row.extend(counts);
    row.push(forwarding.reason.clone());
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_and_network_says_which_path_it_uses() {
        let traffic = serde_json::json!({"active": 2, "connections": 30, "connect_failures": 0,
            "bytes_to_endpoint": 400, "bytes_to_client": 5000});
        let status = serde_json::json!({
            "loaded": true,
            "totals": {"active": 5, "opened": 70, "retried": 1, "full_syn": 2, "full_map": 1},
            "listeners": [
                {"port": 80, "service": "web", "path": "kernel", "traffic": traffic, "endpoints": []},
                {"port": 5432, "listen_address": "10.208.0.12", "network": "back", "service": "db", "path": "relay",
                    "reason": "no endpoint is ready", "traffic": traffic, "endpoints": []},
            ],
            "networks": [{"name": "back", "path": "kernel"}],
        });
        let text = section(&serde_json::from_value(status).unwrap());
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let expected = [
            "",
            "Kernel path: 5 open, 70 taken, 1 retried, 3 passed on, 0 rejected",
            "",
            "FOR SERVICE PATH ACTIVE TOTAL IN OUT REASON",
            "port 80 web kernel 2 30 400B 5.0kB",
            "10.208.0.12:5432 in back db relay 2 30 400B 5.0kB no endpoint is ready",
            "network back kernel",
        ];
        assert_eq!(text.lines().map(words).collect::<Vec<_>>(), expected);
    }
}
