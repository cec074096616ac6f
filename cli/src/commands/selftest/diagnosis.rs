//! Names the probable cause of what has failed on the paths between hosts.
//!
//! | evidence | cause |
//! |---|---|
//! | no port answers, but one does in the other direction | a one-way firewall |
//! | the agent's port in the task range answers, but not a container's | the target drops forwarded packets |
//! | the host reaches a port, but its container does not | the source drops forwarded packets |
//! | small messages arrive, and a larger one stalls | the path's MTU is smaller than that of the hosts |
//!
//! What a cluster can do without is only a warning: the health page, the TCP task ports, and the UDP task ports while no
//! service needs them.

use swarmlet_core::model::Node;

use super::hosts;
use super::paths::{PathEvidence, Trial};
use super::protocol::{Fault, FaultKind, Measurement};
use super::report::{Advice, Check, Status, Subject};

/// One lost datagram of fifty is more than a sound link loses.
const LOSS_LIMIT_PERCENT: u64 = 2;

const PORTS: [Trial; 5] = [
    Trial::ClusterPort,
    Trial::RelayPort,
    Trial::HealthPort,
    Trial::ProbePort,
    Trial::TaskPort,
];

/// Whether a service of the cluster needs the UDP task ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PublicUdp {
    InUse,
    Unused,
}

/// The checks of all paths.
pub(super) fn judge(paths: &[PathEvidence<'_>], udp: PublicUdp) -> Vec<Check> {
    let mut checks = Vec::new();
    for path in paths {
        let back = paths
            .iter()
            .find(|other| (&other.from.id, &other.to.id) == (&path.to.id, &path.from.id));
        match cut(path, back) {
            Some(advice) => {
                checks.push(Subject::Ports.failed(&ends(path), "no port responds", advice))
            }
            None => checks.extend(ports(path)),
        }
        checks.extend(mtu(path).into_iter().chain(forwarding(path)));
        checks.extend(payloads(path, back, udp));
    }
    checks
}

fn ends<'a>(path: &PathEvidence<'a>) -> [&'a Node; 2] {
    [path.from, path.to]
}

fn names<'a>(path: &PathEvidence<'a>) -> [&'a str; 2] {
    ends(path).map(|node| node.description.hostname.as_str())
}

fn fault<'a>(path: &'a PathEvidence<'_>, trial: Trial) -> Option<&'a Fault> {
    path.outcomes.get(&trial)?.as_ref().err()
}

fn cut(path: &PathEvidence<'_>, back: Option<&PathEvidence<'_>>) -> Option<Advice> {
    let tried = Vec::from_iter(PORTS.iter().filter_map(|trial| path.works(*trial)));
    if tried.len() < 2 || tried.contains(&true) {
        return None;
    }
    let [from, to] = names(path);
    let cause = if back
        .is_some_and(|back| PORTS.iter().any(|trial| back.works(*trial) == Some(true)))
    {
        format!(
            "a one-way partition: {to} reaches {from}, but a firewall blocks connections from {from} to {to}"
        )
    } else {
        format!(
            "{from} cannot reach {to}: a firewall blocks all packets, a route is missing, or the host or its daemon is off"
        )
    };
    Some(Advice::new(
        cause,
        open(path, "swarmlet's ports (docs/reference/nodes.md#ports)"),
    ))
}

fn open(path: &PathEvidence<'_>, ports: &str) -> String {
    let [from, to] = ends(path).map(|node| node.description.address);
    format!("open {ports} from {from} to {to} (security group, firewall)")
}

/// The advice for a closed port, if it is closed.
fn closed(path: &PathEvidence<'_>, trial: Trial) -> Option<Advice> {
    fault(path, trial)?;
    let ([from, to], facts) = (names(path), &path.to.description);
    let (ports, effect) = match trial {
        Trial::ClusterPort => (
            path.to.manager.as_ref()?.address.port().to_string(),
            "the node cannot use this manager",
        ),
        Trial::RelayPort => (
            facts.relay_port.to_string(),
            "containers cannot reach each other",
        ),
        Trial::HealthPort => (
            hosts::health_page(path.to)?.port().to_string(),
            "monitoring cannot read the health page from there",
        ),
        _ => (
            task_ports(path.to),
            "connections to published ports go through the slower proxy between hosts (the relay)",
        ),
    };
    if trial == Trial::TaskPort && path.works(Trial::ProbePort) == Some(true) {
        return Some(Advice::new(
            format!(
                "the firewall of {to} drops packets that are forwarded to its containers, or IP forwarding is off there, so {effect}"
            ),
            format!(
                "unless this is intended, accept TCP {ports} in the chains FORWARD and DOCKER-USER, or the nftables hook `forward`, on {to}, and check `sysctl net.ipv4.ip_forward`"
            ),
        ));
    }
    Some(Advice::new(
        format!("TCP {ports} is closed from {from} to {to}, so {effect}"),
        open(path, &format!("TCP {ports}")),
    ))
}

fn task_ports(node: &Node) -> String {
    let (first, last) = node.description.task_ports;
    format!("{first}-{last}")
}

fn ports(path: &PathEvidence<'_>) -> Vec<Check> {
    let kinds = [
        (Trial::ClusterPort, Status::Failed, "the cluster port"),
        (Trial::RelayPort, Status::Failed, "the relay port"),
        (Trial::HealthPort, Status::Warning, "the health page"),
        (Trial::TaskPort, Status::Warning, "a task port"),
    ];
    let of_closed = kinds.into_iter().filter_map(|(trial, status, name)| {
        let found = format!("cannot connect to {name}: {}", fault(path, trial)?.text);
        Some(Subject::Ports.with(status, &ends(path), found, closed(path, trial)?))
    });
    let mut checks = Vec::from_iter(of_closed);
    if checks.is_empty() && PORTS.iter().any(|trial| path.works(*trial).is_some()) {
        checks.push(Subject::Ports.passed(&ends(path), "swarmlet's TCP ports are open"));
    }
    checks
}

/// Whether small payloads have arrived, and a larger one has not.
fn is_too_large(fault: &Fault) -> bool {
    fault.kind == FaultKind::Timeout && fault.passed_bytes > 0
}

fn drops_large_packets(path: &PathEvidence<'_>) -> Advice {
    let [from, to] = names(path);
    Advice::new(
        format!(
            "the path between {from} and {to} drops large packets: its MTU is smaller than that of the hosts, and no ICMP message says so"
        ),
        "lower the MTU of both hosts' interfaces (`ip link set INTERFACE mtu 1280` is safe), or allow ICMP \"fragmentation needed\" between them",
    )
}

fn mtu(path: &PathEvidence<'_>) -> Option<Check> {
    Some(match path.outcomes.get(&Trial::LargePackets)? {
        Ok(_) => Subject::Mtu.passed(&ends(path), "large packets arrive"),
        Err(fault) if is_too_large(fault) => {
            Subject::Mtu.failed(&ends(path), found(fault), drops_large_packets(path))
        }
        Err(fault) => Subject::Mtu.skipped(
            &ends(path),
            format!("this check needs the health page: {}", fault.text),
            "",
        ),
    })
}

fn found(fault: &Fault) -> String {
    match fault.passed_bytes {
        0 => fault.text.clone(),
        bytes => format!(
            "{bytes} bytes arrive, but not a larger payload: {}",
            fault.text
        ),
    }
}

fn forwarding(path: &PathEvidence<'_>) -> Option<Check> {
    let (own, [from, _]) = (&[path.from], names(path));
    if path.works(Trial::Outbound)? {
        return Some(
            Subject::Forwarding.passed(own, "containers reach servers outside their host"),
        );
    }
    let advice = Advice::new(
        format!(
            "{from} does not forward the packets of its containers: its firewall drops them, or IP forwarding or Docker's NAT rules are off"
        ),
        format!(
            "on {from}, check `sysctl net.ipv4.ip_forward` and the chain FORWARD (`nft list ruleset`); a restart of Docker restores its rules"
        ),
    );
    path.works(Trial::RelayPort)?.then(|| {
        Subject::Forwarding.failed(
            own,
            "containers cannot reach a server that their host reaches",
            advice,
        )
    })
}

fn payloads(
    path: &PathEvidence<'_>,
    back: Option<&PathEvidence<'_>>,
    udp: PublicUdp,
) -> Vec<Check> {
    let kinds = [
        (
            Trial::ProxyTcp,
            Subject::ProxyTcp,
            "payloads around the MTU and in bulk arrive intact at a published port",
        ),
        (
            Trial::ProxyUdp,
            Subject::ProxyUdp,
            "datagrams around the MTU and in a burst arrive intact at a published port",
        ),
        (
            Trial::RelayTcp,
            Subject::RelayTcp,
            "payloads around the MTU and in bulk arrive intact at a service's address",
        ),
        (
            Trial::RelayUdp,
            Subject::RelayUdp,
            "datagrams around the MTU and in a burst arrive intact at a service's address",
        ),
        (
            Trial::TaskAddress,
            Subject::TaskAddress,
            "payloads around the MTU arrive intact at a container's address",
        ),
    ];
    let checks = kinds.into_iter().filter_map(|(trial, subject, passed)| {
        Some(match path.outcomes.get(&trial)? {
            Ok(Measurement::LostPercent(lost)) if *lost >= LOSS_LIMIT_PERCENT => {
                let [from, to] = names(path);
                let advice = Advice::new(
                    format!(
                        "the link between {from} and {to} loses packets, or a host is overloaded"
                    ),
                    "compare with `ping -c 100` between the hosts, and look at `swarmlet top`",
                );
                subject.warning(
                    &ends(path),
                    format!("{lost} % of the datagrams are lost"),
                    advice,
                )
            }
            Ok(_) => subject.passed(&ends(path), passed),
            Err(fault) => {
                let is_optional = trial == Trial::ProxyUdp
                    && udp == PublicUdp::Unused
                    && path.from.id != path.to.id;
                let status = if is_optional && fault.kind != FaultKind::WrongAnswer {
                    Status::Warning
                } else {
                    Status::Failed
                };
                subject.with(
                    status,
                    &ends(path),
                    found(fault),
                    cut(path, back).unwrap_or_else(|| explain(path, back, trial, fault)),
                )
            }
        })
    });
    checks.collect()
}

fn explain(
    path: &PathEvidence<'_>,
    back: Option<&PathEvidence<'_>>,
    trial: Trial,
    failure: &Fault,
) -> Advice {
    let [from, to] = names(path);
    if failure.kind == FaultKind::WrongAnswer {
        return Advice::new(
            format!("a device, a driver or swarmlet changes data between {from} and {to}"),
            "turn off the offloads of both interfaces with `ethtool -K`; if the failure persists, report it with the \
             output of `swarmlet selftest --format json`",
        );
    }
    if from == to {
        return Advice::new(
            format!(
                "the firewall of {from} drops packets between the host and its containers, or its balancer is down"
            ),
            format!(
                "on {from}, run `swarmlet doctor`, and look for rules that match Docker's bridges in `nft list ruleset`"
            ),
        );
    }
    let has_small_mtu = fault(path, Trial::LargePackets).is_some_and(is_too_large);
    if trial == Trial::ProxyUdp && !has_small_mtu {
        let ports = format!("UDP {}", task_ports(path.to));
        return match failure.passed_bytes {
            0 if path.works(Trial::TaskPort) == Some(false)
                && path.works(Trial::ProbePort) == Some(true) =>
            {
                Advice::new(
                    format!(
                        "the firewall of {to} drops packets that are forwarded to its containers, or IP forwarding is off there, so published UDP ports cannot work"
                    ),
                    format!(
                        "accept {ports} in the chains FORWARD and DOCKER-USER, or the nftables hook `forward`, on {to}, and check `sysctl net.ipv4.ip_forward`"
                    ),
                )
            }
            0 => Advice::new(
                format!(
                    "{ports} is closed from {from} to {to}, so published UDP ports cannot work"
                ),
                open(path, &ports),
            ),
            _ => Advice::new(
                format!("a firewall between {from} and {to} drops large or fragmented datagrams"),
                "allow IP fragments between the hosts",
            ),
        };
    }
    if has_small_mtu || is_too_large(failure) {
        return drops_large_packets(path);
    }
    // The answers to datagrams take a connection of the other host.
    let way_back = back.filter(|_| trial == Trial::RelayUdp);
    let of_answers =
        way_back.and_then(|back| cut(back, Some(path)).or_else(|| closed(back, Trial::RelayPort)));
    let needs_relay = trial != Trial::ProxyTcp || path.works(Trial::TaskPort) == Some(false);
    closed(path, Trial::RelayPort)
        .filter(|_| needs_relay)
        .or(of_answers)
        .unwrap_or_else(Advice::unexplained)
}
