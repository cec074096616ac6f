//! What a client outside the cluster reaches on a node, and what a task reaches of its host's metadata service.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Image, Load, Namespace, sibling_binary, wait_until};

use crate::cluster::{Cluster, LATER, SOON, at, script};
use crate::network::{members, peer};

/// The ports of docs/reference/nodes.md: the relay, the cluster, the health page, and the tests between nodes.
const DOCUMENTED: [u16; 4] = [2374, 2377, 2378, 29_999];

const ANSWER: Duration = Duration::from_millis(700);

/// The TCP ports that a host listens on. The engine listens on each port that it forwards.
fn listening(host: &Host, protocol: &str) -> Result<BTreeSet<u16>> {
    let sockets = host.run("ss", &["-Hln", protocol])?.success()?;
    let port = |line: &str| {
        line.split_whitespace()
            .nth(3)?
            .rsplit_once(':')?
            .1
            .parse()
            .ok()
    };
    Ok(sockets.lines().filter_map(port).collect())
}

fn task_ports(host: &Host, protocol: &str) -> Result<Vec<u16>> {
    Ok(listening(host, protocol)?
        .range(20_000..29_999)
        .copied()
        .collect())
}

fn accepts(from: &Namespace, to: SocketAddr) -> Result<bool> {
    let connected = from.thread(move || TcpStream::connect_timeout(&to, ANSWER).is_ok())?;
    Ok(connected.join().unwrap()?)
}

fn echoes(from: &Namespace, to: SocketAddr) -> Result<bool> {
    let echoed = from.thread(move || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(ANSWER))?;
        socket.send_to(b"?", to)?;
        anyhow::Ok(socket.recv(&mut [0; 64]).is_ok())
    })?;
    echoed.join().unwrap()?
}

/// The ports that the client reaches at an address of a host, besides the documented ones.
fn open_ports(cluster: &Cluster, host: &Host, address: IpAddr) -> Result<Vec<u16>> {
    let mut ports = listening(host, "-t")?;
    ports.retain(|port| !DOCUMENTED.contains(port));
    let client = cluster.hosts.client();
    thread::scope(|scope| {
        let attempt = |port| {
            scope.spawn(move || Ok(accepts(client, (address, port).into())?.then_some(port)))
        };
        let attempts = Vec::from_iter(ports.into_iter().map(attempt));
        attempts
            .into_iter()
            .filter_map(|attempt| attempt.join().unwrap().transpose())
            .collect()
    })
}

/// Checks that the client finds no task port, although there are some.
pub(crate) fn task_ports_are_closed(cluster: &Cluster, when: &str) -> Result<()> {
    let mut bound = 0;
    for host in cluster.hosts.iter() {
        let own = task_ports(host, "-t")?;
        let open = open_ports(cluster, host, host.address().into())?;
        ensure!(
            !open.iter().any(|port| own.contains(port)),
            "{when}, {} answers on {open:?}",
            host.name()
        );
        bound += own.len();
        for port in task_ports(host, "-u")? {
            ensure!(
                !echoes(cluster.hosts.client(), at(host, port))?,
                "{when}, UDP port {port} answers"
            );
        }
    }
    ensure!(bound > 0, "{when}, no task has a port");
    Ok(())
}

/// Hosts with the image `peer`, not yet in a cluster.
fn hosts(count: u8) -> Result<Cluster> {
    let cluster = Cluster::of(count)?;
    cluster
        .hosts
        .import(&Image::new("peer", &sibling_binary("network-peer")?, &[]))?;
    Ok(cluster)
}

const ECHO: &str = "s service create -q --name echo --constraint node.hostname==host1 -p 7000:7000 -p 7000:7000/udp peer both 7000";

#[test]
fn a_stranger_finds_only_published_ports_through_restarts_and_lost_rules() -> Result<()> {
    let cluster = hosts(2)?;
    let (one, two, client) = (&cluster.hosts[0], &cluster.hosts[1], cluster.hosts.client());
    cluster.make_swarm(1)?;
    cluster.serve(2)?;
    script(one, ECHO)?;
    // These two are in the range of the task ports.
    script(
        one,
        "s service create -q --name own --mode global -p mode=host,published=25000,target=80 -p 25001:80 whoami",
    )?;
    let check = |when: &str| {
        wait_until(LATER, "the tasks", || {
            let is_back = echoes(client, at(two, 7000))? && task_ports(one, "-t")?.len() == 5;
            Ok(is_back.then_some(()))
        })?;
        for host in [one, two] {
            assert_eq!(
                open_ports(&cluster, host, host.address().into())?,
                [80, 7000, 25_000, 25_001],
                "{when}"
            );
        }
        assert!(
            !echoes(client, at(one, task_ports(one, "-u")?[0]))?,
            "{when}"
        );
        anyhow::Ok(())
    };
    check("after a deployment")?;
    let task_port = at(
        one,
        task_ports(one, "-t")?
            .into_iter()
            .find(|port| port / 2 != 12_500)
            .unwrap(),
    );
    assert!(accepts(two.namespace(), task_port)? && accepts(one.namespace(), task_port)?);

    let container: IpAddr = members(&cluster, "default", "echo")?.1[0].address.parse()?;
    client
        .run(
            "ip",
            &[
                "route",
                "add",
                &container.to_string(),
                "via",
                &one.address().to_string(),
            ],
        )?
        .success()?;
    assert!(!accepts(client, (container, 7000).into())?);

    script(one, "! s cluster update --task-ports-allow 10.99.0.4/0")?;
    script(one, "s cluster update --task-ports-allow 10.99.0.128/25")?;
    wait_until(SOON, "an admitted client", || {
        Ok(accepts(client, task_port)?.then_some(()))
    })?;
    script(one, "s cluster update --task-ports-allow 10.99.0.64/26")?;
    wait_until(SOON, "a closed port", || {
        Ok((!accepts(client, task_port)?).then_some(()))
    })?;

    cluster.kill_daemon(one)?;
    check("without a daemon")?;
    script(
        one,
        "nft flush table inet $(nft list tables | grep -o 'swarmlet_.*'); s doctor | grep 'any client can connect'",
    )?;
    cluster.start_daemon(one)?;
    cluster.all_ready()?;
    script(
        one,
        "nft flush ruleset; s doctor | grep 'closed to clients outside'",
    )?;
    one.restart_engine()?;
    check("after a restart of Docker")?;

    cluster.hosts.cut_power(&[one])?;
    script(one, "nft flush ruleset")?;
    cluster.power_on(one)?;
    check("after a reboot")?;
    script(two, "s leave; ! nft list tables | grep swarmlet")?;
    Ok(())
}

#[test]
fn a_node_with_other_source_addresses_joins_and_loses_no_request() -> Result<()> {
    let cluster = hosts(2)?;
    let (one, two, client) = (&cluster.hosts[0], &cluster.hosts[1], cluster.hosts.client());
    script(one, &format!("s init --advertise-addr eth0; {ECHO}"))?;
    cluster.serve(2)?;
    let use_source = |address: &str| {
        script(
            two,
            &format!(
                "ip address add {address}/32 dev eth0; ip route replace {} dev eth0 src {address}",
                one.address()
            ),
        )
    };
    use_source("10.99.0.102")?;
    let token = cluster.token("worker")?;
    let join = format!(
        "s join --advertise-addr {} --token {token} {}",
        two.address(),
        one.address()
    );
    script(two, &join)?;
    wait_until(SOON, "a healthy node", || {
        script(two, "curl -sf --noproxy '*' localhost:2378/healthz").map(Some)
    })?;
    let load = Load::new(at(two, 80), 1_000_000).start(client)?;
    // UDP has no relay, so the first datagram can come before the node has shown its certificate.
    assert!(echoes(client, at(two, 7000))? || echoes(client, at(two, 7000))?);

    use_source("10.99.0.112")?;
    let task_port = at(one, task_ports(one, "-t")?[0]);
    wait_until(SOON, "the direct way", || {
        Ok(accepts(two.namespace(), task_port)?.then_some(()))
    })?;
    let report = load.stop()?;
    assert!(
        report.failed() == 0 && report.answered() > 0,
        "{}",
        report.to_json()
    );

    script(two, "s leave")?;
    script(one, "s node rm --force host2")?;
    script(two, &join)?;
    wait_until(SOON, "the new node", || {
        Ok(accepts(two.namespace(), task_port)?.then_some(()))
    })?;

    // The sources outlive the daemon.
    cluster.kill_daemon(two)?;
    cluster.kill_daemon(one)?;
    cluster.start_daemon(one)?;
    wait_until(SOON, "the daemon", || script(one, "s service ls").map(Some))?;
    assert!(accepts(two.namespace(), task_port)?);
    task_ports_are_closed(&cluster, "with other sources")
}

#[test]
fn nodes_with_public_ipv6_addresses_filter_their_ports_and_use_the_relay() -> Result<()> {
    let cluster = hosts(2)?;
    let (one, two, client) = (&cluster.hosts[0], &cluster.hosts[1], cluster.hosts.client());
    for (namespace, number) in [(one.namespace(), 1), (two.namespace(), 2), (client, 9)] {
        let add = format!(
            "sysctl -qw net.ipv6.conf.eth0.disable_ipv6=0; ip address add 2001:db8::{number}/64 dev eth0 nodad"
        );
        namespace.run("sh", &["-ec", &add])?.success()?;
    }
    script(one, "s init --advertise-addr 2001:db8::1")?;
    let token = cluster.token("worker")?;
    script(
        two,
        &format!("s join --advertise-addr 2001:db8::2 --token {token} [2001:db8::1]:2377"),
    )?;
    script(
        one,
        "s service create -q --name ng --constraint node.hostname==host1 -p 80:80 whoami",
    )?;
    let (address, port): (IpAddr, u16) = ("2001:db8::1".parse()?, task_ports(one, "-t")?[0]);
    assert_eq!(open_ports(&cluster, one, address)?, [80]);
    assert!(accepts(two.namespace(), (address, port).into())?);

    let count = format!(
        "add table inet t; add chain inet t c {{ type filter hook prerouting priority -400; }}; add rule inet t c tcp dport {port} counter"
    );
    one.run("nft", &[&count])?.success()?;
    assert_eq!(cluster.ask(two, 80, 20)?.answered(), 20);
    script(one, "nft list table inet t | grep 'packets 0 '")?;
    Ok(())
}

#[test]
fn a_node_without_nftables_uses_the_relay_and_refuses_what_needs_a_task_port() -> Result<()> {
    let cluster = hosts(2)?;
    let (one, two) = (&cluster.hosts[0], &cluster.hosts[1]);
    cluster.make_swarm(1)?;
    script(
        one,
        "s service create -q --name ng --constraint node.hostname==host1 -p 80:80 whoami",
    )?;
    // The kernel refuses every change of a table that another program owns.
    let table = script(one, "nft list tables | grep -o 'inet swarmlet_.*'")?;
    let own = format!(
        "(echo 'delete table {0}; add table {0} {{ flags owner; }}'; sleep 100) | nft -i",
        table.trim()
    );
    one.spawn("owner", "sh", &["-c", &own])?;
    wait_until(SOON, "the problem", || {
        script(two, "s doctor | grep 'cannot set rules of nftables'").map(Some)
    })?;
    assert_eq!(task_ports(one, "-t")?.len(), 1);

    let refused = script(one, &format!("! {ECHO}"))?;
    assert!(
        refused.contains("any client could connect to its task port"),
        "{refused}"
    );
    script(one, "s service rm echo; s service update -q --force ng")?;
    assert_eq!(task_ports(one, "-t")?, [0; 0]);
    assert_eq!(cluster.ask(two, 80, 4)?.answered(), 4);
    Ok(())
}

#[test]
fn only_a_service_that_asks_reaches_the_metadata_service() -> Result<()> {
    let cluster = hosts(1)?;
    let (host, fake) = (&cluster.hosts[0], cluster.hosts.add_bare(77)?);
    let bound =
        fake.thread(|| [80, 81].map(|port| TcpListener::bind(("10.99.0.77", port)).unwrap()))?;
    let _listeners = bound.join().unwrap()?;
    script(
        host,
        "AWS_EC2_METADATA_DISABLED= AWS_EC2_METADATA_SERVICE_ENDPOINT=http://10.99.0.77 s init --advertise-addr eth0",
    )?;
    for (name, flags, expected) in [
        ("plain", "", false),
        ("bridge", "--network bridge", false),
        ("asks", "--instance-metadata", true),
        (
            "asks-on-bridge",
            "--instance-metadata --network bridge",
            true,
        ),
    ] {
        script(
            host,
            &format!("s service create -q --name {name} {flags} peer serve 80"),
        )?;
        let reaches = |port| {
            Ok::<_, anyhow::Error>(
                peer(host, name, &["try", &format!("10.99.0.77:{port}")])?.code == Some(0),
            )
        };
        assert_eq!([reaches(80)?, reaches(81)?], [expected, true], "{name}");
    }
    // The first instruction of a container is too late as well.
    for flags in ["", "--network bridge"] {
        let job = format!(
            "s service create -q --mode replicated-job --restart-condition none {flags} peer try 10.99.0.77:80"
        );
        script(host, &format!("! {job}")).context("a job has reached the service")?;
    }
    script(host, "docker run --rm peer try 10.99.0.77:80").map(drop)
}
