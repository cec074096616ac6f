//! Faults that the self-test must name. Those of one test are on different paths, so each also shows that the others are
//! not blamed for it.

use anyhow::Result;
use swarmlet_integration_tests::{CLIENT, Host, wait_until};

use super::{Report, Tested};
use crate::cluster::{LATER, script};

/// Adds a rule that the reset of the host removes. It comes before the engine's address translation.
fn plant(host: &Host, hook: &str, rule: &str) -> Result<()> {
    let chain = format!("ip swarmlet_faults planted_{hook}");
    let rules = format!(
        "add table ip swarmlet_faults; add chain {chain} {{ type filter hook {hook} priority -300; }}; add rule {chain} {rule}"
    );
    host.run("nft", &[&rules])?.success().map(drop)
}

fn drop_large_packets(one: &Host, other: &Host) -> Result<()> {
    for (host, sender) in [(one, other), (other, one)] {
        plant(
            host,
            "prerouting",
            &format!("ip saddr {} meta length > 1400 drop", sender.address()),
        )?;
    }
    Ok(())
}

#[test]
fn each_closed_port_is_named_with_its_hosts() -> Result<()> {
    let tested = Tested::start(3, 1)?;
    let [one, two, three] = tested.hosts();
    two.close_from(one.address(), "2378")?;
    three.close_from(two.address(), "20000-29999")?;
    one.close_from(three.address(), "2374")?;
    plant(
        one,
        "prerouting",
        &format!("ip saddr {} udp dport 20000-29999 drop", two.address()),
    )?;
    let report = Report::run(one, &[])?;
    report.has("warning ports host1 host2", "TCP 2378 is closed");
    report.has("warning ports host2 host3", "TCP 20000-29999 is closed");
    report.has("passed proxy-tcp host2 host3", "");
    report.has("failed ports host3 host1", "TCP 2374 is closed");
    report.has("warning proxy-udp host2 host1", "UDP 20000-29999 is closed");
    report.has(
        "failed relay-udp host1 host3",
        "TCP 2374 is closed from host3 to host1",
    );
    report.has("passed relay-tcp host1 host3", "");
    assert!(
        !report
            .others()
            .iter()
            .any(|result| result.ends_with("host3 host2"))
    );
    assert_eq!(report.code, Some(1));
    Ok(())
}

#[test]
fn closed_cluster_and_kernel_ports_and_a_lossy_link_are_named() -> Result<()> {
    let tested = Tested::start(3, 2)?;
    let [one, two, three] = tested.hosts();
    two.close_from(three.address(), "2377")?;
    tested.cluster.hosts.close_port(2373)?;
    plant(
        one,
        "prerouting",
        &format!(
            "ip saddr {} meta l4proto udp numgen inc mod 10 0 drop",
            three.address()
        ),
    )?;
    let report = Report::run(one, &["--kernel-path"])?;
    report.has("failed ports host3 host2", "TCP 2377 is closed");
    report.has("failed kernel-path host1 host2", "2373");
    report.has("warning proxy-udp host3 host1", "loses packets");
    Ok(())
}

#[test]
fn a_path_that_drops_large_packets_and_two_broken_resolvers_are_named() -> Result<()> {
    let tested = Tested::start(3, 1)?;
    let [one, two, three] = tested.hosts();
    drop_large_packets(two, three)?;
    plant(one, "prerouting", "iifname != lo udp dport 53 drop")?;
    plant(
        two,
        "output",
        &format!("ip daddr {CLIENT} udp dport 53 drop"),
    )?;
    let report = Report::run(one, &[])?;
    for path in ["host2 host3", "host3 host2"] {
        report.has(&format!("failed mtu {path}"), "drops large packets");
        report.has(&format!("failed proxy-tcp {path}"), "drops large packets");
    }
    report.has("passed mtu host1 host2", "");
    report.has("failed names host1", "port 53");
    report.has(
        "warning outside-names host2",
        "the DNS servers of host2 are not responding",
    );
    report.has("passed names host2", "");
    Ok(())
}

#[test]
fn large_packets_from_the_manager_and_a_stopped_daemon_are_named() -> Result<()> {
    let tested = Tested::start(3, 1)?;
    let [one, two, three] = tested.hosts();
    tested.cluster.kill_daemon(two)?;
    wait_until(LATER, "a node that is down", || {
        Ok(script(one, "s node ls")?.contains(" Down ").then_some(()))
    })?;
    plant(
        three,
        "prerouting",
        &format!("ip saddr {} meta length > 1400 drop", one.address()),
    )?;
    let report = Report::run(one, &[])?;
    report.has("failed hosts host2", "its daemon has stopped");
    report.has("failed mtu host1 host3", "drops large packets");
    report.has("passed update host1", "");
    Ok(())
}

#[test]
fn a_one_way_cut_is_named() -> Result<()> {
    let tested = Tested::start(3, 1)?;
    let [one, two, three] = tested.hosts();
    three.close_from(two.address(), "1-65535")?;
    let report = Report::run(one, &[])?;
    report.has(
        "failed ports host2 host3",
        "a one-way partition: host3 reaches host2",
    );
    report.has("failed proxy-tcp host2 host3", "a one-way partition");
    report.has("passed ports host3 host2", "");
    Ok(())
}

#[test]
fn dropped_forwarding_and_networks_that_are_not_separated_are_named() -> Result<()> {
    let tested = Tested::start(3, 1)?;
    let [one, two, three] = tested.hosts();
    plant(two, "forward", "drop")?;
    // As a configuration manager would, it removes swarmlet's rules faster than the daemon restores them.
    let flushing = "iptables -w -I DOCKER-USER -j ACCEPT; for _ in $(seq 1000); do iptables -w -t mangle -F FORWARD; sleep 0.3; done";
    three.spawn("flushing", "sh", &["-c", flushing])?;
    let report = Report::run(one, &[]);
    script(three, "iptables -w -D DOCKER-USER -j ACCEPT")?;
    let report = report?;
    report.has("failed forwarding host2", "host2 does not forward");
    report.has(
        "warning ports host1 host2",
        "the firewall of host2 drops packets that are forwarded",
    );
    report.has("failed separation host3", "rules that separate the bridges");
    report.has("passed separation host1", "");
    Ok(())
}
