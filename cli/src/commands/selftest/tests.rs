use std::collections::BTreeMap;

use serde_json::json;
use swarmlet_core::model::{Availability, NodeState, Resources, RuntimeKind};

use super::paths::{PathEvidence, Trial, Trial::*};
use super::protocol::{Fault, FaultKind, Measurement, Outcome};
use super::*;
use crate::output::samples;

const TRIALS: [Trial; 12] = [
    ClusterPort,
    RelayPort,
    HealthPort,
    ProbePort,
    TaskPort,
    LargePackets,
    ProxyTcp,
    ProxyUdp,
    Outbound,
    RelayTcp,
    RelayUdp,
    TaskAddress,
];

fn node(number: u128) -> Node {
    let mut node = samples::node(number, &format!("host{number}"), Role::Manager);
    (node.description.relay_port, node.description.schema) = (2374, SCHEMA);
    node
}

fn timeout(passed_bytes: usize) -> Outcome {
    Err(Fault {
        passed_bytes,
        ..Fault::no_answer()
    })
}

fn outcomes(trials: &[Trial], outcome: &Outcome) -> BTreeMap<Trial, Outcome> {
    let of = |trial| {
        if trials.contains(&trial) {
            outcome.clone()
        } else {
            Ok(Measurement::Done)
        }
    };
    TRIALS.into_iter().map(|trial| (trial, of(trial))).collect()
}

/// The trials from host1 to host2 have this outcome, and all others pass. Each result must name the `cause`.
#[track_caller]
fn check(trials: &[Trial], outcome: Outcome, expected: &str, cause: &str) {
    let (one, two) = (&node(1), &node(2));
    let paths = [
        PathEvidence {
            from: one,
            to: two,
            outcomes: outcomes(trials, &outcome),
        },
        PathEvidence {
            from: two,
            to: one,
            outcomes: outcomes(&[], &outcome),
        },
    ];
    let mut checks = diagnosis::judge(&paths, PublicUdp::Unused);
    checks.retain(|check| check.status != Status::Passed);
    let found = checks
        .iter()
        .map(|check| format!("{:?} {:?}", check.status, check.subject));
    assert_eq!(Vec::from_iter(found).join(", "), expected);
    for check in checks
        .iter()
        .filter(|check| check.status != Status::Skipped)
    {
        assert!(
            check.advice.cause.contains(cause) && !check.advice.remedy.is_empty(),
            "{check:?}"
        );
        assert_eq!(check.hosts[0], "host1");
    }
}

#[test]
fn each_fault_of_a_path_has_its_cause() {
    check(&[], timeout(0), "", "");
    check(
        &[ClusterPort],
        timeout(0),
        "Failed Ports",
        "TCP 2377 is closed from host1 to host2",
    );
    check(
        &[HealthPort],
        timeout(0),
        "Warning Ports",
        "TCP 2378 is closed",
    );
    check(
        &[TaskPort, ProbePort],
        timeout(0),
        "Warning Ports",
        "TCP 20000-29999 is closed",
    );
    check(
        &[TaskPort],
        timeout(0),
        "Warning Ports",
        "the firewall of host2 drops packets that are forwarded",
    );
    check(
        &[ProxyUdp],
        timeout(0),
        "Warning ProxyUdp",
        "UDP 20000-29999 is closed",
    );
    check(
        &[ProxyUdp],
        timeout(1472),
        "Warning ProxyUdp",
        "fragmented datagrams",
    );
    check(
        &[Outbound],
        timeout(0),
        "Failed Forwarding",
        "host1 does not forward",
    );
    check(
        &[RelayPort, Outbound, RelayTcp, RelayUdp],
        timeout(0),
        "Failed Ports, Failed RelayTcp, Failed RelayUdp",
        "TCP 2374 is closed",
    );
    check(
        &[LargePackets, ProxyUdp],
        timeout(1100),
        "Failed Mtu, Warning ProxyUdp",
        "drops large packets",
    );
    check(
        &[RelayTcp],
        timeout(1228),
        "Failed RelayTcp",
        "drops large packets",
    );
    check(
        &TRIALS,
        timeout(0),
        "Failed Ports, Skipped Mtu, Failed ProxyTcp, Warning ProxyUdp, Failed RelayTcp, Failed RelayUdp, Failed TaskAddress",
        "a one-way partition: host2 reaches host1",
    );
    check(
        &[ProxyUdp],
        Err(Fault::new(FaultKind::WrongAnswer, "")),
        "Failed ProxyUdp",
        "changes data",
    );
    check(
        &[ProxyUdp],
        Ok(Measurement::LostPercent(9)),
        "Warning ProxyUdp",
        "loses packets",
    );
    check(&[ProxyUdp], Ok(Measurement::LostPercent(1)), "", "");
    check(
        &[ProxyTcp],
        timeout(0),
        "Failed ProxyTcp",
        "a bug in swarmlet",
    );
}

#[test]
fn relayed_datagrams_also_need_the_way_back() {
    let (one, two) = (&node(1), &node(2));
    let paths = [
        PathEvidence {
            from: one,
            to: two,
            outcomes: outcomes(&[RelayUdp], &timeout(0)),
        },
        PathEvidence {
            from: two,
            to: one,
            outcomes: outcomes(&[RelayPort], &timeout(0)),
        },
    ];
    let checks = diagnosis::judge(&paths, PublicUdp::Unused);
    let failed = checks
        .iter()
        .find(|check| check.status == Status::Failed)
        .unwrap();
    assert_eq!(failed.subject, Subject::RelayUdp);
    assert!(
        failed
            .advice
            .cause
            .starts_with("TCP 2374 is closed from host2 to host1")
    );
}

#[test]
fn closed_udp_ports_fail_if_a_service_needs_them() {
    let path = PathEvidence {
        from: &node(1),
        to: &node(2),
        outcomes: [(ProxyUdp, timeout(0))].into(),
    };
    let found = diagnosis::judge(&[path], PublicUdp::InUse);
    assert_eq!(
        Vec::from_iter(found.iter().map(|check| check.status)),
        [Status::Failed]
    );
}

#[test]
fn a_host_is_tested_skipped_or_failed() {
    let check = |edit: fn(&mut Node), expected| {
        let mut node = node(1);
        edit(&mut node);
        assert_eq!(hosts::admit(&node).status, expected, "{node:?}");
    };
    check(|_| {}, Status::Passed);
    check(
        |node| node.spec.availability = Availability::Pause,
        Status::Skipped,
    );
    check(
        |node| (node.spec.availability, node.status.state) = (Availability::Drain, NodeState::Down),
        Status::Skipped,
    );
    check(
        |node| (node.spec.availability, node.status.state) = (Availability::Pause, NodeState::Down),
        Status::Failed,
    );
    check(
        |node| node.status.state = NodeState::Unknown,
        Status::Failed,
    );
    check(|node| node.description.schema = 3, Status::Skipped);
    check(
        |node| node.description.runtime = RuntimeKind::Process,
        Status::Skipped,
    );
    check(|node| node.description.relay_port = 0, Status::Failed);
}

#[test]
fn many_hosts_are_tested_in_a_ring() {
    assert_eq!(
        [hosts::targets(0, 1), hosts::targets(1, 4)],
        [vec![0], vec![0, 1, 2, 3]]
    );
    assert_eq!(
        [hosts::targets(0, 5), hosts::targets(199, 200)],
        [[4, 0, 1], [198, 199, 0]]
    );
}

#[test]
fn containers_are_judged_against_their_host() {
    let (node, done) = (&node(1), &Ok(Measurement::Done));
    let names = containers::names(
        node,
        &[Ok(Measurement::Addresses(vec![[10, 0, 0, 9].into()]))],
        [Some([10, 0, 0, 8].into()), None],
    );
    assert_eq!(names.status, Status::Failed);
    let outside = |host, container| containers::outside_names(node, host, container, &names).status;
    let silent = &timeout(0);
    assert_eq!(
        [
            outside(done, done),
            outside(silent, silent),
            outside(done, silent)
        ],
        [Status::Passed, Status::Warning, Status::Failed]
    );
    let separation =
        |greetings: &[Outcome]| containers::separation(node, greetings).map(|check| check.status);
    assert_eq!(separation(&[]), None);
    assert_eq!(
        [
            separation(&[timeout(0)]),
            separation(&[timeout(0), done.clone()])
        ],
        [Status::Passed, Status::Failed].map(Some)
    );
    let role = |host, container| {
        let [host, container] =
            [host, container].map(|is_offered| Ok(Measurement::Role(is_offered)));
        containers::host_role(node, &host, &container).map(|check| check.status)
    };
    let found = [(true, false), (true, true), (false, false)]
        .map(|(host, container)| role(Some(host), Some(container)));
    assert_eq!(
        (found, role(None, None)),
        (
            [Status::Passed, Status::Failed, Status::Skipped].map(Some),
            None
        )
    );
}

#[test]
fn a_host_whose_containers_reach_nothing_proves_no_separation() {
    let (one, two) = (&node(1), &node(2));
    let earlier = [
        Subject::Forwarding.failed(&[one], "", Advice::default()),
        Subject::RelayTcp.failed(&[two, one], "", Advice::default()),
    ];
    let mut checks = [
        Subject::Separation.passed(&[one], ""),
        Subject::Secret.passed(&[one], ""),
        Subject::HostRole.passed(&[two], ""),
    ];
    containers::discount_isolation(&mut checks, &earlier);
    assert_eq!(
        checks.map(|check| check.status),
        [Status::Skipped, Status::Passed, Status::Passed]
    );
}

#[test]
fn a_load_without_requests_is_no_pass() {
    let status = |answered, failed| {
        let requests = Measurement::Requests {
            answered,
            failed,
            first_fault: (failed > 0).then(Fault::no_answer),
        };
        workloads::judge_load(Subject::Crash, &node(1), &Ok(requests), 1, "").status
    };
    assert_eq!(
        [status(9, 1), status(9, 2), status(0, 1), status(0, 0)],
        [
            Status::Passed,
            Status::Failed,
            Status::Failed,
            Status::Failed
        ]
    );
}

#[test]
fn the_report_joins_passes_lists_what_was_not_tested_and_hides_addresses_in_json() {
    let nodes = [node(1), node(10)];
    let [one, ten] = [&nodes[0], &nodes[1]];
    let found = vec![
        Subject::Ports.failed(
            &[one, ten],
            "closed",
            Advice::new("a firewall", "open it from 10.99.0.1 to 10.99.0.10"),
        ),
        Subject::Hosts.passed(&[one], "ready"),
        Subject::Hosts.passed(&[ten], "ready"),
        Subject::Hosts.passed(&[ten], "ready"),
    ];
    let checks = report::complete(found, &[Subject::Ports, Subject::ProxyTcp]);
    let expected = [
        "RESULT    CHECK       HOSTS            FOUND",
        "passed    hosts       2 hosts          ready",
        "failed    ports       host1 > host10   closed",
        "                                       cause: a firewall",
        "                                       -> open it from 10.99.0.1 to 10.99.0.10",
        "skipped   proxy-tcp                    not tested, because of the result of an earlier check",
        "",
        "2 passed, 1 failed, 0 warnings, 1 skipped",
    ];
    assert_eq!(Vec::from_iter(report::table(&checks).lines()), expected);
    let json: serde_json::Value =
        serde_json::from_str(&report::json(&checks, &nodes, &[])).unwrap();
    let expected = json!({
        "Check": "ports", "Status": "failed", "Hosts": ["host1", "host10"], "Found": "closed", "Cause": "a firewall",
        "Remedy": "open it from <address of host1> to <address of host10>",
    });
    assert_eq!(json["Checks"][2], expected);
    assert!(!json.to_string().contains("10.99"));
}

#[test]
fn the_services_belong_to_their_run_and_reserve_nothing() {
    let name = swarmlet_core::selftest::stack_name(7);
    let keys = json!({"networks": ["default", "kernel"], "volumes": ["data:/data"], "ports": ["30000:7000"]});
    let spec = stack::service_spec(&name, "server-200", keys).unwrap();
    let container = &spec.task.containers[0];
    let networks = spec
        .task
        .networks
        .iter()
        .map(|attachment| &attachment.network);
    for own in networks.chain([
        &spec.name,
        &container.mounts[0].source,
        &container.secrets[0].name,
    ]) {
        assert_eq!(swarmlet_core::selftest::run_of(own), Some(&*name), "{own}");
    }
    assert!(swarmlet_core::selftest::is_image(&container.image));
    assert_eq!(spec.task.reservations(), Resources::default());
    stack::service_spec(&name, "client-1", json!({"network_mode": "host"})).unwrap();
}
