//! Ports on a loopback address and internal networks. The cluster begins with version 0.1.0, which has both holes:
//! this shows that the checks can fail.

use std::net::UdpSocket;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{
    Host, Image, released_program, sibling_binary, swarmlet_binary, wait_until,
};

use super::{container, peer};
use crate::cluster::{Cluster, LATER, SOON};
use crate::upgrade::{FORMAT_2, run, switch};

pub(crate) const CREATE: &str = "service create --stop-signal SIGKILL --update-monitor 1s";
const REPLACE: &str = "service update --force db";

#[test]
fn private_ports_and_internal_networks_stay_private() {
    let (old, new) = (
        released_program(FORMAT_2).unwrap(),
        swarmlet_binary().unwrap(),
    );
    let cluster = Cluster::of(2).unwrap();
    start(&cluster, &old).unwrap();
    upgrade(&cluster, &new).unwrap();
    internal_containers_reach_only_their_network(&cluster).unwrap();
    a_new_container_is_private(&cluster, &new).unwrap();
    the_address_alone_opens_and_closes_the_port(&cluster, &new).unwrap();
}

/// `db` runs on the first host. Its node reaches it in the internal network, whose name sorts first.
fn start(cluster: &Cluster, old: &Path) -> Result<()> {
    let (one, two) = (&cluster.hosts[0], &cluster.hosts[1]);
    let image = Image::new("peer", &sibling_binary("network-peer")?, &[]);
    cluster.hosts.import(&image)?;
    let address = one.address();
    run(one, old, &format!("init --advertise-addr {address}"))?;
    let token = run(one, old, "join-token --quiet worker")?;
    run(two, old, &format!("join --token {token} {address}:2377"))?;
    cluster.all_ready()?;
    run(one, old, "network create --internal inner")?;
    run(one, old, "network create outer")?;
    for service in [
        "--name db --constraint node.hostname==host1 --network outer --network inner \
         -p 127.0.0.1:5432:80 -p 127.0.0.1:5432:80/udp peer both 80",
        "--name web --mode global -p 8080:80 peer serve 80",
        "--name jail --mode global --network inner peer serve 80",
    ] {
        run(one, old, &format!("{CREATE} {service}"))?;
    }
    ensure!(strangers(cluster)? == [true; 3], "the last release is open");
    ensure!(reached_from_inside(one)? == [8080, 2374, 2377, 2378]);
    every_host_is_served(cluster)
}

fn upgrade(cluster: &Cluster, new: &Path) -> Result<()> {
    let (one, two) = (&cluster.hosts[0], &cluster.hosts[1]);
    switch(cluster, one, new)?;
    // The old balancer of the second host needs the task port of the new container.
    run(one, new, REPLACE)?;
    every_host_is_served(cluster)?;
    let found = one.swarmlet(&["doctor"])?.stdout;
    ensure!(found.contains("upgrade all nodes, then replace"), "{found}");

    let before = cluster.started()?;
    switch(cluster, two, new)?;
    every_host_is_served(cluster)?;
    ensure!(cluster.started()? == before, "the upgrade replaced a task");
    let port = task_port(one, "tcp")?;
    let found = one.swarmlet(&["doctor"])?.stdout;
    let place = format!("{}:{port}/tcp", one.address());
    ensure!(
        found.contains(" db.1.") && found.contains(&place),
        "{found}"
    );
    let page = format!("http://{}:2378/metrics", two.address());
    let page = two
        .run("curl", &["--silent", "--noproxy", "*", &page])?
        .success()?;
    let has_endpoint = page.contains(&format!("address=\"{}\"", one.address()));
    ensure!(
        has_endpoint && !page.contains(&format!(":{port}\"")),
        "{page}"
    );
    Ok(())
}

pub(crate) fn internal_containers_reach_only_their_network(cluster: &Cluster) -> Result<()> {
    for host in cluster.hosts.iter() {
        let reached = reached_from_inside(host)?;
        ensure!(reached.is_empty(), "{}: {reached:?}", host.name());
        for name in ["db:80", "tasks.db:80", "jail:80"] {
            peer(host, "jail", &["ask", name])?.success()?;
        }
        peer(host, "web", &["ask", &format!("{}:8080", host.address())])?.success()?;
    }
    Ok(())
}

fn a_new_container_is_private(cluster: &Cluster, new: &Path) -> Result<()> {
    let (one, two) = (&cluster.hosts[0], &cluster.hosts[1]);
    run(one, new, REPLACE)?;
    every_host_is_served(cluster)?;
    ensure!(strangers(cluster)? == [false; 3], "a stranger is served");
    let address = format!("{}:{}", one.address(), task_port(one, "udp")?);
    ensure!(echo(two, address).is_err(), "the UDP task port answers");
    let found = one.swarmlet(&["doctor"])?.stdout;
    ensure!(!found.contains("loopback address"), "{found}");
    peer(two, "jail", &["ask", "db:80"])?.success()?;

    let program = sibling_binary("network-peer")?;
    std::thread::scope(|scope| {
        let load = scope.spawn(|| run(two, &program, "load 127.0.0.1:5432 6"));
        for host in [two, one] {
            std::thread::sleep(Duration::from_secs(1));
            run(host, new, "lb restart")?;
        }
        load.join()
            .unwrap()
            .context("while the balancers were replaced")
    })?;
    every_host_is_served(cluster)
}

fn the_address_alone_opens_and_closes_the_port(cluster: &Cluster, new: &Path) -> Result<()> {
    for (address, is_open) in [("", true), ("127.0.0.1:", false)] {
        let line = format!("service update --publish-rm 5432:80 --publish-add {address}5432:80 db");
        run(&cluster.hosts[0], new, &line)?;
        every_host_is_served(cluster)?;
        ensure!(strangers(cluster)? == [is_open; 3], "after {line}");
    }
    Ok(())
}

fn every_host_is_served(cluster: &Cluster) -> Result<()> {
    let program = sibling_binary("network-peer")?;
    for host in cluster.hosts.iter() {
        wait_until(
            LATER,
            &format!("db on the loopback of {}", host.name()),
            || run(host, &program, "ask 127.0.0.1:5432").map(Some),
        )?;
        wait_until(
            SOON,
            &format!("a datagram of db on {}", host.name()),
            || echo(host, "127.0.0.1:5432".to_owned()).map(Some),
        )?;
    }
    Ok(())
}

fn echo(host: &Host, address: String) -> Result<()> {
    let exchange = move || -> Result<()> {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        socket.connect(address)?;
        socket.send(b"hello")?;
        let mut buffer = [0; 16];
        let len = socket.recv(&mut buffer)?;
        ensure!(buffer[..len] == *b"hello");
        Ok(())
    };
    host.namespace().thread(exchange)?.join().unwrap()?
}

/// The number that the node has reserved for `db`, whether it is bound or not.
fn task_port(host: &Host, protocol: &str) -> Result<String> {
    let format = r#"{{index .Config.Labels "swarmlet.task.ports"}}"#;
    let id = container(host, "db")?;
    let ports = host
        .docker(&["inspect", "--format", format, &id])?
        .success()?;
    let prefix = format!("80/{protocol}=");
    let port = ports
        .split_whitespace()
        .find_map(|it| it.strip_prefix(&prefix));
    Ok(port
        .with_context(|| format!("no task port in {ports:?}"))?
        .to_owned())
}

/// Whether the task port of `db` answers an outside client, and a container of another network on each host.
fn strangers(cluster: &Cluster) -> Result<[bool; 3]> {
    let (one, two) = (&cluster.hosts[0], &cluster.hosts[1]);
    let address = format!("{}:{}", one.address(), task_port(one, "tcp")?);
    let (program, ask) = (sibling_binary("network-peer")?, ["ask", &address]);
    let outside = cluster
        .hosts
        .client()
        .run(&program.to_string_lossy(), &ask)?;
    let said = [outside, peer(one, "web", &ask)?, peer(two, "web", &ask)?];
    Ok(said.map(|said| said.code == Some(0)))
}

/// The ports of its host to which a container of the internal network can connect.
fn reached_from_inside(host: &Host) -> Result<Vec<u16>> {
    let format = "{{(index .IPAM.Config 0).Gateway}}";
    let bridge = host
        .docker(&["network", "inspect", "--format", format, "swarmlet-inner"])?
        .success()?;
    let mut reached = Vec::new();
    for port in [8080, 2374, 2377, 2378] {
        let said = peer(host, "jail", &["try", &format!("{}:{port}", bridge.trim())])?;
        reached.extend((said.code == Some(0)).then_some(port));
    }
    Ok(reached)
}
