//! What differs between versions of Docker. `make test-engine` runs these tests on another engine.

use std::{collections::BTreeSet, path::Path};

use anyhow::ensure;
use swarmlet_integration_tests::{Image, Registry, wait_until};

use crate::cluster::{Cluster, LATER, script};
use crate::network::members;

const COMPOSE: &str =
    "services: {web: {build: ., deploy: {placement: {constraints: [node.hostname==host2]}}}}";

fn busybox() -> Image {
    Image::new("busybox", Path::new("/bin/busybox"), &["sleep", "999"])
}

#[test]
fn eth0_is_in_the_main_network_and_takes_sysctls() {
    let cluster = Cluster::of(2).unwrap();
    cluster.hosts.import(&busybox()).unwrap();
    cluster.make_swarm(1).unwrap();
    let first = &cluster.hosts[0];
    let create = "s network create nb; s network create na; s network create --internal ai
        create() { s service create --constraint node.hostname==host1 --stop-signal KILL \
            --sysctl net.ipv4.conf.eth0.arp_accept=1 \"$@\" busybox; }
        create --name three --replicas 6 --network nb --network na --network ai
        create --name plain --network bridge";
    script(first, create).unwrap();
    let in_each = |service: &str, command: &str| {
        let filter = format!("label=swarmlet.service.name={service}");
        let all = format!(
            "for id in $(docker ps -qf {filter}); do docker exec $id /busybox {command}; done"
        );
        script(first, &all).unwrap()
    };
    let listed = in_each("three", "ip -4 -o address show eth0");
    let address = |line: &str| Some(line.split_once("inet ")?.1.split_once('/')?.0.to_owned());
    let found: BTreeSet<String> = listed.lines().filter_map(address).collect();
    let (_, tasks) = members(&cluster, "na", "three").unwrap();
    assert_eq!(found.len(), 6, "{listed}");
    assert_eq!(found, tasks.into_iter().map(|task| task.address).collect());
    for (service, interface, expected) in [
        ("three", "eth0", "111111"),
        ("three", "eth1", "000000"),
        ("plain", "eth0", "1"),
    ] {
        let read = format!("cat /proc/sys/net/ipv4/conf/{interface}/arp_accept");
        let values = in_each(service, &read).replace('\n', "");
        assert_eq!(values, expected, "{interface} of {service}");
    }
}

/// The containerd store does not download a layer that it has unpacked from a stored image.
#[test]
fn a_node_that_has_loaded_an_image_pushes_its_base_and_builds_on_it() {
    let cluster = Cluster::of(2).unwrap();
    cluster.make_swarm(2).unwrap();
    let (first, second) = (&cluster.hosts[0], &cluster.hosts[1]);
    let registry = Registry::start(first.namespace(), first.address(), 5000).unwrap();
    registry.push_compressed("base:1", &busybox(), 1).unwrap();
    let base = registry.reference("base:1");
    let deploy = format!(
        "mkdir mix; cd mix; echo '{COMPOSE}' >compose.yaml; echo one >version
        printf 'FROM {base}\\nCOPY version /\\n' >Dockerfile
        docker pull {base}; s stack deploy"
    );
    script(first, &deploy).unwrap();
    script(second, &format!("docker pull {base}; s image push {base}")).unwrap();
    let build = "cd mix; echo two >version; s stack deploy --build-on host2";
    script(first, build).unwrap();
    let version = script(first, "s exec mix_web /busybox cat /version </dev/null").unwrap();
    assert_eq!(version.trim(), "two");
    // A temporary file with the layer would exceed this limit of 512-byte blocks.
    let unchanged = script(first, &format!("ulimit -f 200; s image push {base}")).unwrap();
    assert!(unchanged.contains("unchanged"), "{unchanged}");
}

#[test]
fn doctor_names_what_the_firewall_of_an_engine_lacks_or_drops() {
    let cluster = Cluster::of(2).unwrap();
    let (first, second) = (&cluster.hosts[0], &cluster.hosts[1]);
    let without_iptables = format!(
        "export PATH=/usr/bin:/bin; s init --advertise-addr {}",
        first.address()
    );
    script(first, &without_iptables).unwrap();
    cluster.join(second, "worker").unwrap();
    let doctor = |text: &str, is_expected: bool| {
        wait_until(LATER, &format!("a change of the finding {text:?}"), || {
            // The balancer finds closed ports only by its clients.
            cluster.ask(first, 80, 1)?;
            let said = first.swarmlet(&["doctor"])?.stdout;
            ensure!(said.contains(text) == is_expected, "{said}");
            Ok(Some(()))
        })
        .unwrap();
    };
    let create = "s service create --name web -p 80:80 --constraint node.hostname==host2 whoami";
    script(first, create).unwrap();
    let close = "nft 'add table ip own; add chain ip own forward { type filter hook forward priority -1; }; \
                 add rule ip own forward iifname eth0 ct status dnat drop'";
    let inside = "s network create --internal inside
        s service create -d --name inside --network inside --constraint node.hostname==host1 whoami";
    for (host, fault, repair, finding) in [
        (
            second,
            close,
            "nft delete table ip own",
            "on TCP 20000-29999",
        ),
        (
            first,
            "iptables -P FORWARD DROP; iptables -F FORWARD",
            "iptables -P FORWARD ACCEPT",
            "has the policy DROP",
        ),
        (
            first,
            "sysctl -w net.ipv4.ip_forward=0",
            "sysctl -w net.ipv4.ip_forward=1",
            "IP forwarding is off",
        ),
        (
            first,
            inside,
            "s service rm inside",
            "iptables is not installed",
        ),
    ] {
        doctor(finding, false);
        script(host, fault).unwrap();
        doctor(finding, true);
        script(host, repair).unwrap();
        doctor(finding, false);
    }
}
