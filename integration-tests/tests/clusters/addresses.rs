//! Hosts with several addresses, with one that comes late, and with IPv6.

use std::{thread::sleep, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Image, sibling_binary, wait_until};

use crate::{
    cluster::{Cluster, SOON, script},
    laptop::{HOSTS, computer::Computer, ready_machines},
    network::peer,
};

/// Each host gets a further interface `vpn0` in the same network, with the address `PREFIX` + its number + `SUFFIX`.
fn with_second_interface(hosts: u8, prefix: &str, suffix: &str) -> Result<Cluster> {
    let cluster = Cluster::of(hosts)?;
    for (host, number) in cluster.hosts.iter().zip(1..) {
        let add = "ip link add vpn0 link eth0 type macvlan && ip link set vpn0 up && ip address add dev vpn0";
        script(host, &format!("{add} {prefix}{number}{suffix}"))?;
    }
    Ok(cluster)
}

#[track_caller]
fn has(text: &str, expected: &str) {
    assert!(text.contains(expected), "no {expected:?} in {text}");
}

#[test]
fn a_node_waits_for_its_address_and_never_takes_the_public_one() -> Result<()> {
    let cluster = with_second_interface(2, "100.77.0.", "/24")?;
    let [one, two] = [&cluster.hosts[0], &cluster.hosts[1]];
    script(one, "s init --advertise-addr vpn0")?;
    let token = cluster.token("worker")?;
    script(two, &format!("s join --token {token} 100.77.0.1"))?;
    let boot_without_address = || {
        cluster.kill_daemon(two)?;
        let public = "ip address replace 203.0.113.2/24 dev eth0; ip route replace default dev eth0 src 203.0.113.2";
        script(two, &format!("ip -4 address flush dev vpn0; {public}"))?;
        cluster.start_daemon(two)?;
        wait_until(SOON, "a daemon", || script(two, "s info").map(Some))
    };
    boot_without_address()?;
    sleep(Duration::from_secs(10));
    for command in ["node ls", "doctor", "leave"] {
        let said = script(two, &format!("! s {command}"))?;
        has(&said, "waits for its address 100.77.0.2 on vpn0");
    }
    script(two, "ip address add 100.77.0.2/24 dev vpn0")?;
    cluster.all_ready()?;
    has(&script(two, "s info")?, "100.77.0.2:2377");
    boot_without_address()?;
    script(two, "s leave --force")?;

    // The disk of the manager, on a machine with other interfaces.
    cluster.kill_daemon(one)?;
    script(one, "ip link delete vpn0")?;
    cluster.start_daemon(one)?;
    wait_until(SOON, "a waiting manager", || {
        Ok(script(one, "! s node ls")?.contains("waits").then_some(()))
    })?;
    script(one, "s init --force-new-cluster --advertise-addr eth0")?;
    has(&script(one, "s info")?, "10.99.0.1:2377");
    Ok(())
}

#[test]
fn a_cluster_on_ipv6_needs_no_further_flag() -> Result<()> {
    let cluster = with_second_interface(3, "fd99::", "/64 nodad")?;
    let image = Image::new("peer", &sibling_binary("network-peer")?, &[]);
    cluster.hosts.import(&image)?;
    for host in cluster.hosts.iter() {
        script(host, "ip -4 address flush dev eth0")?;
    }
    has(&script(&cluster.hosts[0], "s init")?, "[fd99::1]:2377");
    for (number, role) in [(1, "manager"), (2, "worker")] {
        let token = format!("--token {} fd99::1", cluster.token(role)?);
        script(&cluster.hosts[number], &format!("s join {token}"))?;
    }
    cluster.all_ready()?;
    let create = "--name=db --constraint=node.hostname==host3 -p 81:81 peer serve 81";
    cluster.create(&Vec::from_iter(create.split(' ')))?;
    cluster.create(&["--name=web", "--mode=global", "peer", "serve", "80"])?;
    for (host, number) in cluster.hosts.iter().zip(1..) {
        peer(host, "web", &["ask", "db:81"])?.success()?;
        let published = format!("[fd99::{number}]:81");
        let asked = cluster.hosts[0].run(sibling_binary("network-peer")?, &["ask", &published]);
        asked?.success()?;
        let health = format!("curl -fsS --noproxy '*' http://[fd99::{number}]:2378/healthz");
        script(&cluster.hosts[0], &health)?;
    }
    has(
        &script(&cluster.hosts[0], "s doctor || true")?,
        "no known problems",
    );
    Ok(())
}

#[test]
fn up_uses_the_chosen_network() -> Result<()> {
    let cluster = with_second_interface(3, "203.0.113.", "/24")?;
    let computer = Computer::new(cluster.hosts.client())?;
    let machines = ready_machines(&cluster, &computer)?;
    let up = |flags: &[&str]| computer.swarmlet(&[&["up"], flags, &HOSTS[..2]].concat());
    let refused = up(&["--advertise-addr=203.0.113.1"])?.stderr;
    has(&refused, "203.0.113.2/24 on vpn0");
    has(&refused, "Nothing was changed.");
    let made = up(&["--advertise-addr=vpn0", "--default-addr-pool=172.28.0.0/14"])?;
    ensure!(made.code == Some(0), "{made:?}");
    has(
        &computer.done(&["node", "inspect", "host2"])?,
        "203.0.113.2",
    );
    has(&computer.done(&["cluster", "inspect"])?, "172.28.0.0/14");
    has(
        &up(&["--default-addr-pool=172.24.0.0/14"])?.stderr,
        "the cluster already has the address pool 172.28.0.0/14",
    );
    computer.done(&["down", "--yes"])?;
    machines.into_iter().try_for_each(|it| it.remove())
}
