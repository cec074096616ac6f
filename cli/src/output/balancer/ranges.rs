//! Joins the listeners of a range of ports, which would otherwise fill `lb status` with equal rows.

use swarmlet_core::model::PortRange;
use swarmlet_lb::status::{ConnectTimes, EndpointStatus, ListenerStatus, Status};
use swarmlet_lb::table::ListenAddress;

/// Two neighbours, such as 8080 and 8081, usually serve different purposes.
const MIN_PORTS: usize = 3;

/// The listeners of one port, or the sum of those of a range.
pub(super) enum PortGroup<'a> {
    Port(&'a [ListenerStatus]),
    Range {
        ports: String,
        sum: Box<ListenerStatus>,
    },
}

/// Sorted by their first port. A port whose state differs from that of its neighbours stands alone.
pub(super) fn group(status: &Status) -> Vec<PortGroup<'_>> {
    let mut ports = Vec::from_iter(
        status
            .listeners
            .chunk_by(|one, next| one.listen == next.listen),
    );
    // A range may be published for both protocols, or on two addresses.
    ports.sort_by_key(|port| {
        (
            port[0].listen.protocol,
            port[0].listen.ip,
            port[0].listen.port,
        )
    });
    let is_plain = |port: &[ListenerStatus]| {
        let has_removed = status
            .removed
            .iter()
            .any(|removed| removed.listen == port[0].listen);
        matches!(port, [only] if only.names.is_empty() && only.route.is_none() && !only.redirect)
            && !has_removed
    };
    let mut groups = Vec::new();
    for run in
        ports.chunk_by(|one, next| is_plain(one) && is_plain(next) && continues(&one[0], &next[0]))
    {
        if run.len() < MIN_PORTS {
            groups.extend(
                run.iter()
                    .map(|port| (port[0].listen, PortGroup::Port(port))),
            );
            continue;
        }
        let mut sum = Box::new(run[0][0].clone());
        run[1..].iter().for_each(|port| add(&mut sum, &port[0]));
        let ports = range_text(sum.listen, PortRange::of(run, |port| port[0].listen.port));
        groups.push((sum.listen, PortGroup::Range { ports, sum }));
    }
    groups.sort_by_key(|(listen, _)| *listen);
    groups.into_iter().map(|(_, group)| group).collect()
}

fn continues(one: &ListenerStatus, next: &ListenerStatus) -> bool {
    let is_alike = |(one, next): (&EndpointStatus, &EndpointStatus)| {
        (
            &one.id,
            one.address.ip(),
            one.condition,
            &one.reason,
            one.avoided,
        ) == (
            &next.id,
            next.address.ip(),
            next.condition,
            &next.reason,
            next.avoided,
        )
    };
    PortRange::is_next(one.listen.port, next.listen.port)
        && (one.listen.protocol, one.listen.ip) == (next.listen.protocol, next.listen.ip)
        && (&one.service, &one.error, one.panicking) == (&next.service, &next.error, next.panicking)
        && one.endpoints.len() == next.endpoints.len()
        && one.endpoints.iter().zip(&next.endpoints).all(is_alike)
}

fn add(sum: &mut ListenerStatus, port: &ListenerStatus) {
    sum.accepted += port.accepted;
    sum.unserved += port.unserved;
    sum.refused += port.refused;
    sum.shed += port.shed;
    sum.waiting += port.waiting;
    sum.traffic += port.traffic;
    add_times(&mut sum.connect_times, &port.connect_times);
    for (sum, endpoint) in sum.endpoints.iter_mut().zip(&port.endpoints) {
        sum.since_ms = sum.since_ms.max(endpoint.since_ms);
        sum.traffic += endpoint.traffic;
        add_times(&mut sum.connect_times, &endpoint.connect_times);
    }
}

fn add_times(sum: &mut ConnectTimes, times: &ConnectTimes) {
    sum.sum_us += times.sum_us;
    sum.counts
        .resize(sum.counts.len().max(times.counts.len()), 0);
    for (sum, count) in sum.counts.iter_mut().zip(&times.counts) {
        *sum += count;
    }
}

/// `9000-9009`, or `127.0.0.1:9000-9009/udp`.
fn range_text(first: ListenAddress, range: PortRange) -> String {
    let text = first.to_string();
    let (address, protocol) = text.split_at(text.find('/').unwrap_or(text.len()));
    format!("{address}-{}{protocol}", range.last)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarmlet_core::model::Timestamp;

    use super::super::balancers;

    fn listener(port: u16, protocol: &str) -> Value {
        let traffic = json!({"active": 1, "connections": 10, "connect_failures": 0,
            "bytes_to_endpoint": 1, "bytes_to_client": 2});
        let times = json!({"counts": if port == 9000 { vec![] } else { vec![0, 5] }, "sum_us": 1});
        let endpoint = json!({"id": "a", "address": format!("10.0.0.1:{}", 30_000 - port), "weight": 1,
            "condition": "ready", "since_ms": 0, "traffic": traffic, "connect_times": times});
        json!({"port": port, "protocol": protocol, "service": "ftp", "bound": [], "accepted": 10, "unserved": 0,
            "traffic": traffic, "connect_times": times, "endpoints": [endpoint]})
    }

    fn rows(listeners: &[Value], removed: &[Value]) -> Vec<String> {
        let status = json!({"table_version": 1, "pid": 1, "started_at_ms": 0, "shutting_down": false,
            "listeners": listeners, "removed": removed});
        let text = balancers(&[serde_json::from_value(status).unwrap()], Timestamp(5_000));
        let table = text.lines().skip_while(|line| !line.starts_with("PORT"));
        let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
        table.skip(1).map(words).collect()
    }

    fn ports(listeners: &[Value], removed: &[Value]) -> String {
        let rows = rows(listeners, removed);
        let of_ports = rows.iter().filter(|row| row.starts_with(char::is_numeric));
        Vec::from_iter(of_ports.filter_map(|row| row.split(' ').next())).join(" ")
    }

    #[test]
    fn a_range_has_the_sums_of_its_ports() {
        let listeners = [9000, 9001, 9002].map(|port| listener(port, "tcp"));
        let expected = [
            "9000-9002 ftp listening 3 30 3B 6B 0 250us/250us",
            "a 10.0.0.1 ready 5 seconds 3 30 3B 6B 0 250us/250us",
        ];
        assert_eq!(rows(&listeners, &[]), expected);
    }

    #[test]
    fn each_protocol_has_a_range() {
        let both = (9000..9003).flat_map(|port| [listener(port, "tcp"), listener(port, "udp")]);
        let listeners = [
            vec![listener(21, "udp")],
            both.collect(),
            vec![listener(9100, "tcp")],
        ];
        assert_eq!(
            ports(&listeners.concat(), &[]),
            "21/udp 9000-9002 9000-9002/udp 9100"
        );
    }

    #[test]
    fn a_port_that_differs_is_not_hidden() {
        let all = Vec::from_iter((9000..9006).map(|port| listener(port, "tcp")));
        let split = "9000-9002 9003 9004 9005";
        for (pointer, value) in [
            ("/service", json!("other")),
            ("/endpoints", json!([])),
            ("/endpoints/0/id", json!("b")),
            ("/endpoints/0/condition", json!("ejected")),
        ] {
            let mut listeners = all.clone();
            *listeners[3].pointer_mut(pointer).unwrap() = value;
            assert_eq!(ports(&listeners, &[]), split, "{pointer}");
        }
        for (key, value) in [("error", json!("in use")), ("names", json!(["a.test"]))] {
            let mut listeners = all.clone();
            listeners[3][key] = value;
            assert_eq!(ports(&listeners, &[]), split, "{key}");
        }
        let removed = json!({"port": 9003, "id": "gone", "address": "10.0.0.9:1", "active": 1});
        assert_eq!(ports(&all, &[removed]), split);
    }
}
