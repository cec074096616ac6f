//! One host: a network namespace of the test, with two container networks, their containers, and
//! another machine.

use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::thread::{self, JoinHandle};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use swarmlet_bpf::Range;
use swarmlet_network::kernel::{Bridge, Wanted};

use crate::isolated::{isolated, run};

/// Two networks with the bridges `swl-a` and `swl-b`; the containers `a1` and `a2` in the first,
/// `b1` in the second; and `outside`, which sends packets for container addresses to this host. The
/// host itself has the name `host`.
fn create_host() {
    run("mkdir -p /run/netns");
    run("mount -t tmpfs tmpfs /run/netns");
    run(&format!("ip netns attach host {}", std::process::id()));
    run("sysctl -qw net.ipv4.ip_forward=1");
    for (bridge, address) in [("swl-a", "10.208.0.2/20"), ("swl-b", "10.208.16.2/20")] {
        run(&format!("ip link add {bridge} type bridge"));
        run(&format!("ip addr add {address} dev {bridge}"));
        run(&format!("ip link set {bridge} up"));
    }
    machine("a1", "10.208.0.20/20", "10.208.0.2");
    machine("a2", "10.208.0.21/20", "10.208.0.2");
    machine("b1", "10.208.16.20/20", "10.208.16.2");
    machine("outside", "10.99.0.2/24", "10.99.0.1");
    for (name, bridge) in [("a1", "swl-a"), ("a2", "swl-a"), ("b1", "swl-b")] {
        run(&format!("ip link set to-{name} master {bridge}"));
    }
    run("ip addr add 10.99.0.1/24 dev to-outside");
}

fn machine(name: &str, address: &str, gateway: &str) {
    run(&format!("ip netns add {name}"));
    run(&format!(
        "ip link add to-{name} type veth peer name eth0 netns {name}"
    ));
    run(&format!("ip link set to-{name} up"));
    run(&format!("ip -n {name} link set lo up"));
    run(&format!("ip -n {name} addr add {address} dev eth0"));
    run(&format!("ip -n {name} link set eth0 up"));
    run(&format!("ip -n {name} route add default via {gateway}"));
}

/// Does something in one of the namespaces.
pub(crate) fn inside<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    begin_inside(name, work).join().unwrap()
}

/// Does something in one of the namespaces, on a thread of its own.
pub(crate) fn begin_inside<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let namespace = File::open(Path::new("/run/netns").join(name)).unwrap();
    thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        work()
    })
}

pub(crate) fn wanted() -> Wanted {
    let bridge = |name: &str, third: u8| Bridge {
        name: name.to_owned(),
        range: Range {
            base: [10, 208, third, 0].into(),
            prefix: 20,
        },
        address: [10, 208, third, 2].into(),
        is_internal: false,
    };
    let own = [[10, 208, 0, 20], [10, 208, 0, 21], [10, 208, 16, 20]];
    Wanted {
        has_credentials: false,
        bridges: vec![bridge("swl-a", 0), bridge("swl-b", 16)],
        own: own.map(Ipv4Addr::from).into(),
    }
}

/// Runs a test on a host of its own.
pub(crate) fn on_host(test: impl AsyncFnOnce(&Path)) {
    isolated(|| {
        create_host();
        let directory = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(test(directory.path()));
    });
}
