//! The machines of a test. Each is a network namespace.
//!
//! ```text
//! client ──┐            ┌─ host1 ─┬─ swl-a: a1 a2 a3
//!          ├── router ──┤         └─ swl-x: x1
//! stranger ┘            └─ host2 ─┬─ swl-a: b1 b2
//!                                 └─ swl-x: x2
//! ```
//!
//! The hosts have the routes of the container network, and masquerade their containers as Docker does. The router
//! computes all checksums that senders have left to the device, so that receivers verify them.

use std::fs::{self, File};
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::isolated::run;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Machine {
    pub(crate) name: &'static str,
    pub(crate) address: Ipv4Addr,
    /// The machine at the other end of its `eth0`. There, the veth has this machine's name.
    pub(crate) parent: Option<&'static Machine>,
}

pub(crate) const ROUTER: Machine = Machine {
    name: "router",
    address: Ipv4Addr::new(10, 99, 3, 1),
    parent: None,
};
pub(crate) const HOST1: Machine = machine("host1", [10, 99, 1, 2], &ROUTER);
pub(crate) const HOST2: Machine = machine("host2", [10, 99, 2, 2], &ROUTER);
pub(crate) const CLIENT: Machine = machine("client", [10, 99, 3, 2], &ROUTER);
pub(crate) const STRANGER: Machine = machine("stranger", [10, 99, 4, 2], &ROUTER);

pub(crate) const A1: Machine = machine("task-a1", [10, 208, 0, 11], &HOST1);
pub(crate) const A2: Machine = machine("task-a2", [10, 208, 0, 12], &HOST1);
pub(crate) const A3: Machine = machine("task-a3", [10, 208, 0, 13], &HOST1);
pub(crate) const B1: Machine = machine("task-b1", [10, 208, 0, 21], &HOST2);
pub(crate) const B2: Machine = machine("task-b2", [10, 208, 0, 22], &HOST2);
pub(crate) const X1: Machine = machine("task-x1", [10, 208, 16, 31], &HOST1);
pub(crate) const X2: Machine = machine("task-x2", [10, 208, 16, 32], &HOST2);

pub(crate) const HOSTS: [Machine; 2] = [HOST1, HOST2];
pub(crate) const OUTER: [Machine; 4] = [HOST1, HOST2, CLIENT, STRANGER];
pub(crate) const CONTAINERS: [Machine; 7] = [A1, A2, A3, B1, B2, X1, X2];

/// The bridges, and the third bytes of their ranges.
pub(crate) const BRIDGES: [(&str, u8); 2] = [("swl-a", 0), ("swl-x", 16)];

/// An address of a /16 for which the router drops all packets, so that nothing disturbs a crafted handshake.
pub(crate) const NOWHERE: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);

const fn machine(name: &'static str, [a, b, c, d]: [u8; 4], parent: &'static Machine) -> Machine {
    Machine {
        name,
        address: Ipv4Addr::new(a, b, c, d),
        parent: Some(parent),
    }
}

impl Machine {
    pub(crate) const fn port(self, port: u16) -> SocketAddrV4 {
        SocketAddrV4::new(self.address, port)
    }

    pub(crate) fn parent(self) -> Self {
        *self.parent.unwrap()
    }

    /// Moves the calling thread to this machine.
    pub(crate) fn enter(self) {
        let namespace = File::open(format!("/run/netns/{}", self.name)).unwrap();
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    }

    pub(crate) fn inside<T: Send>(self, work: impl FnOnce() -> T + Send) -> T {
        thread::scope(|scope| {
            let thread = scope.spawn(|| {
                self.enter();
                work()
            });
            thread.join().unwrap()
        })
    }

    /// Runs a command, which must succeed, and returns its output.
    pub(crate) fn run(self, command: &str) -> String {
        self.feed(command, "")
    }

    /// Runs one command of `ip` for each line.
    pub(crate) fn ip(self, lines: &str) {
        self.feed("ip -batch -", lines);
    }

    /// Replaces the rules that the test has put at a hook of netfilter.
    pub(crate) fn filter(self, hook: &str, rules: &str) {
        let table = format!("table ip test-{hook}");
        let chain = format!("chain rules {{ type filter hook {hook} priority 0; {rules}\n}}");
        let script = format!("{table}\ndelete {table}\n{table} {{\n{chain}\n}}\n");
        self.feed("nft -f -", &script);
    }

    pub(crate) fn set(self, setting: &str, value: &str) {
        self.inside(|| fs::write(format!("/proc/sys/net/ipv4/{setting}"), value).unwrap());
    }

    /// Changes the offloads at both ends of its link.
    pub(crate) fn offload(self, features: &str) {
        self.run(&format!("ethtool -K eth0 {features}"));
        let other_end = format!("ethtool -K {} {features}", self.name);
        self.parent().run(&other_end);
    }

    pub(crate) fn set_mtu(self, mtu: u16) {
        self.ip(&format!("link set eth0 mtu {mtu}"));
        let other_end = format!("link set {} mtu {mtu}", self.name);
        self.parent().ip(&other_end);
    }

    /// Connects a container to the bridge of its network.
    pub(crate) fn plug(self) {
        let Self { name, address, .. } = self;
        let third = address.octets()[2];
        let (bridge, _) = BRIDGES.iter().find(|bridge| bridge.1 == third).unwrap();
        self.parent().ip(&format!(
            "link add {name} type veth peer name eth0 netns {name}
             link set {name} master {bridge} up
             route replace throw {address} table 777"
        ));
        self.configure(20, Ipv4Addr::new(10, 208, third, 2));
    }

    pub(crate) fn unplug(self) {
        self.parent().ip(&format!("link delete {}", self.name));
    }

    fn configure(self, prefix_len: u8, gateway: Ipv4Addr) {
        self.ip(&format!(
            "link set lo up
             address add {}/{prefix_len} dev eth0
             link set eth0 up
             route add default via {gateway}",
            self.address
        ));
    }

    fn feed(self, command: &str, input: &str) -> String {
        let mut words = command.split_whitespace();
        let mut program = Command::new(words.next().unwrap());
        program.args(words).stdin(Stdio::piped());
        program.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = self.inside(|| program.spawn()).expect(command);
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(input.as_bytes()).unwrap();
        drop(stdin);
        let output = child.wait_with_output().unwrap();
        let name = self.name;
        assert!(
            output.status.success(),
            "{name}: {command} {input}: {output:?}"
        );
        String::from_utf8(output.stdout).unwrap()
    }
}

/// Creates all machines. The namespace of the test becomes the router.
pub(crate) fn create() {
    fs::create_dir_all("/run/netns").unwrap();
    run("mount -t tmpfs tmpfs /run/netns");
    run(&format!("ip netns attach router {}", std::process::id()));
    let machines = OUTER.iter().chain(&CONTAINERS);
    let added = machines.map(|machine| format!("netns add {}\n", machine.name));
    ROUTER.ip(&added.collect::<String>());
    ROUTER.ip("route add blackhole 10.77.0.0/16");
    ROUTER.set("ip_forward", "1");
    // Tests send packets with false source addresses through the router.
    ROUTER.set("conf/all/rp_filter", "0");
    ROUTER.set("conf/default/rp_filter", "0");
    for machine in OUTER {
        let name = machine.name;
        let gateway = Ipv4Addr::from_bits(machine.address.to_bits() - 1);
        ROUTER.ip(&format!(
            "link add {name} type veth peer name eth0 netns {name}
             address add {gateway}/24 dev {name}
             link set {name} up"
        ));
        ROUTER.run(&format!("ethtool -K {name} tx off"));
        machine.configure(24, gateway);
    }
    HOSTS.into_iter().for_each(create_bridges);
    CONTAINERS.into_iter().for_each(Machine::plug);
}

fn create_bridges(host: Machine) {
    host.set("ip_forward", "1");
    for (bridge, third) in BRIDGES {
        // Without an address, a bridge takes the lowest one of its ports, which changes when a container goes.
        host.ip(&format!(
            "link add {bridge} address 02:00:00:00:00:{third:02x} type bridge
             address add 10.208.{third}.2/20 dev {bridge}
             link set {bridge} up
             route add local 10.208.{third}.0/20 dev lo table 777
             rule add priority 777 iif {bridge} lookup 777"
        ));
    }
    let masquerade = "table ip engine {
        chain out {
            type nat hook postrouting priority 100; ip saddr 10.208.0.0/16 oifname eth0 masquerade
        }
    }\n";
    host.feed("nft -f -", masquerade);
}
