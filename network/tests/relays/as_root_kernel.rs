//! Routes, rules and the steering program on one host: a network namespace of the test, with two
//! container networks, their containers, and another machine.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use swarmlet_bpf::{Open, Protocol};
use swarmlet_network::kernel::{Kernel, KernelError, Wanted, installed};

use crate::host::{begin_inside, inside, on_host, wanted};
use crate::isolated::run;
use crate::time_limit::Deadline;

/// Refused connections are not answered without a relay, so this is how long they take.
const CONNECT_LIMIT: Duration = Duration::from_millis(500);
const RESTORE_LIMIT: Duration = Duration::from_secs(30);

const SERVICE: SocketAddr = address(10, 208, 0, 200, 5432);
const NEIGHBOUR: SocketAddr = address(10, 208, 0, 21, 5432);

const fn address(a: u8, b: u8, c: u8, d: u8, port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::new(a, b, c, d)), port)
}

/// What the program on the other side says of the connection: see [`answer`].
fn ask(from: &str, to: SocketAddr) -> io::Result<String> {
    inside(from, move || {
        let mut connection = TcpStream::connect_timeout(&to, CONNECT_LIMIT)?;
        connection.set_read_timeout(Some(CONNECT_LIMIT))?;
        let mut said = String::new();
        connection.read_to_string(&mut said)?;
        Ok(said)
    })
}

/// Tells each client both addresses of its connection.
fn answer(name: &'static str, listener: TcpListener) {
    thread::spawn(move || {
        for connection in listener.incoming() {
            let mut connection = connection.unwrap();
            let source = connection.peer_addr().unwrap().ip();
            let destination = connection.local_addr().unwrap();
            write!(connection, "{name}: {source} to {destination}").unwrap();
        }
    });
}

/// Sockets as the relay has them.
fn relay() -> (OwnedFd, OwnedFd) {
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into();
    let [tcp, udp] = [Type::STREAM, Type::DGRAM].map(|kind| {
        let socket = Socket::new(Domain::IPV4, kind, None).unwrap();
        socket.set_ip_transparent_v4(true).unwrap();
        socket.bind(&loopback).unwrap();
        socket
    });
    tcp.listen(16).unwrap();
    answer("relay", tcp.try_clone().unwrap().into());
    (tcp.into(), udp.into())
}

fn open() -> BTreeSet<Open> {
    let SocketAddr::V4(service) = SERVICE else {
        unreachable!("the address is a constant")
    };
    BTreeSet::from([Open {
        address: *service.ip(),
        protocol: Protocol::Tcp,
        port: Some(service.port()),
    }])
}

/// A host whose containers reach the service.
async fn started(directory: &Path) -> Kernel {
    let kernel = Kernel::start(directory).unwrap();
    kernel.set(wanted()).await.unwrap();
    kernel.open(open()).await.unwrap();
    let (tcp, udp) = relay();
    kernel.steer(tcp, udp).await.unwrap();
    kernel
}

/// All routes and rules for containers, as `ip` shows them. Their order has no meaning.
fn listed() -> BTreeSet<String> {
    let listed = output("ip rule list lookup 777") + &output("ip route list table 777");
    listed.lines().map(str::to_owned).collect()
}

fn output(command: &str) -> String {
    let (program, words) = command.split_once(' ').unwrap();
    let output = Command::new(program).args(words.split(' ')).output();
    String::from_utf8(output.unwrap().stdout).unwrap()
}

fn wait_until(what: &str, mut is_true: impl FnMut() -> bool) {
    let deadline = Deadline::after(RESTORE_LIMIT);
    while !is_true() {
        assert!(
            !deadline.has_passed(),
            "{what}: not within {RESTORE_LIMIT:?}"
        );
        thread::sleep(Duration::from_millis(50));
    }
    deadline.met(what);
}

#[test]
fn the_program_of_another_version_serves_until_the_open_ports_are_known() {
    on_host(async |directory| {
        drop(started(directory).await);
        let pins = swarmlet_bpf::Steering::pinned(directory).unwrap().remove(0);
        std::fs::rename(&pins, pins.with_file_name("other")).unwrap();

        let kernel = Kernel::start(directory).unwrap();
        kernel.set(wanted()).await.unwrap();
        kernel.steer_unlisted(relay().0).await.unwrap();
        let (tcp, udp) = relay();
        kernel.steer(tcp, udp).await.unwrap();
        assert!(ask("a1", SERVICE).unwrap().starts_with("relay"));

        kernel.open(open()).await.unwrap();
        assert!(ask("a1", SERVICE).unwrap().starts_with("relay"));
        assert!(!pins.with_file_name("other").exists());
    });
}

#[test]
fn containers_reach_services_of_their_network() {
    on_host(async |directory| {
        let _kernel = started(directory).await;
        answer(
            "host",
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, 5432)).unwrap(),
        );
        let listener = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 5432)).unwrap();
        answer("a2", inside("a2", listener));

        let said = ask("a1", SERVICE).unwrap();
        assert_eq!(said, "relay: 10.208.0.20 to 10.208.0.200:5432");
        let said = ask("a1", NEIGHBOUR).unwrap();
        assert_eq!(said, "a2: 10.208.0.20 to 10.208.0.21:5432");
        let said = ask("a1", address(10, 208, 0, 2, 5432)).unwrap();
        assert_eq!(said, "host: 10.208.0.20 to 10.208.0.2:5432");

        for (from, to) in [
            ("b1", SERVICE),
            ("outside", SERVICE),
            ("a1", address(10, 208, 0, 200, 80)),
            ("a1", address(10, 208, 0, 201, 5432)),
            ("a1", address(10, 208, 16, 200, 5432)),
        ] {
            let said = ask(from, to);
            assert!(said.is_err(), "{from} to {to}: {said:?}");
        }

        // The relay gives a container the address of its client on another host.
        let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        client.set_ip_transparent_v4(true).unwrap();
        client.bind(&address(10, 208, 0, 99, 0).into()).unwrap();
        client
            .connect_timeout(&NEIGHBOUR.into(), CONNECT_LIMIT)
            .unwrap();
        let mut said = String::new();
        TcpStream::from(client).read_to_string(&mut said).unwrap();
        assert_eq!(said, "a2: 10.208.0.99 to 10.208.0.21:5432");
    });
}

#[test]
fn removed_routes_and_rules_are_restored() {
    on_host(async |directory| {
        let _kernel = started(directory).await;
        let complete = listed();
        assert_eq!(complete.len(), 7, "{complete:?}");
        run("ip rule del iif swl-a lookup 777");
        run("ip route flush table 777");
        wait_until("everything is restored", || listed() == complete);
        ask("a1", SERVICE).unwrap();
    });
}

#[test]
fn firewall_that_drops_accepts_containers() {
    on_host(async |directory| {
        let _kernel = started(directory).await;
        run("iptables -P INPUT DROP");
        ask("a1", SERVICE).unwrap();
        run("iptables -F INPUT");
        ask("a1", SERVICE).unwrap_err();
        wait_until("the rule is restored", || ask("a1", SERVICE).is_ok());
        answer(
            "host",
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, 22)).unwrap(),
        );
        ask("a1", address(10, 208, 0, 2, 22)).unwrap_err();
    });
}

/// Docker sets the policy. Bridged packets pass iptables only with the module `br_netfilter`, which it loads as well.
#[test]
fn neighbours_are_reached_after_a_flush() {
    on_host(async |directory| {
        let listener = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 5432)).unwrap();
        answer("a2", inside("a2", listener));
        run("iptables -P FORWARD DROP");
        let is_filtered = Path::new("/proc/sys/net/bridge").exists();
        assert_eq!(ask("a1", NEIGHBOUR).is_err(), is_filtered);
        let _kernel = started(directory).await;
        ask("a1", NEIGHBOUR).unwrap();
        run("iptables -F");
        wait_until("the rule is restored", || {
            output("iptables -S").contains("swl-a")
        });
        ask("a1", NEIGHBOUR).unwrap();
        ask("b1", NEIGHBOUR).unwrap_err();
    });
}

/// This host has no rules of Docker, as after a reload of firewalld.
#[test]
fn networks_are_separate_without_the_engine() {
    on_host(async |directory| {
        let listener = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 5432)).unwrap();
        answer("a2", inside("a2", listener));
        ask("b1", NEIGHBOUR).unwrap();
        let _kernel = started(directory).await;
        ask("b1", NEIGHBOUR).unwrap_err();
        ask("a1", NEIGHBOUR).unwrap();

        run(&format!(
            "iptables -t nat -A PREROUTING -p tcp --dport 8000 -j DNAT --to-destination {NEIGHBOUR}"
        ));
        let published = ask("b1", address(10, 99, 0, 1, 8000)).unwrap();
        assert!(published.starts_with("a2"), "{published}");

        run("iptables -t mangle -F");
        wait_until("the rule is restored", || ask("b1", NEIGHBOUR).is_err());
        ask("a1", NEIGHBOUR).unwrap();
    });
}

#[test]
fn rules_of_iptables_end_with_their_bridges() {
    on_host(async |directory| {
        run("iptables -P INPUT DROP");
        run("iptables -P FORWARD DROP");
        let rules = || output("iptables-save -c").matches("-i swl").count();
        let first = started(directory).await;
        assert_eq!(rules(), 6);
        let mut wanted = wanted();
        wanted.bridges.pop();
        first.set(wanted).await.unwrap();
        assert_eq!(rules(), 2);
        drop(first);
        let second = Kernel::start(directory).unwrap();
        second.set(Wanted::default()).await.unwrap();
        assert_eq!(rules(), 0);
    });
}

/// iptables cannot list a chain with such a rule. VPN programs add them.
#[test]
fn rule_of_nft_in_another_chain_is_harmless() {
    on_host(async |directory| {
        run("iptables -P INPUT DROP");
        run(
            "nft add table ip filter ; add chain ip filter FORWARD { type filter hook forward priority 0 ; }",
        );
        run("nft add rule ip filter FORWARD ip saddr { 192.0.2.1, 192.0.2.9 } accept");
        let kernel = started(directory).await;
        ask("a1", SERVICE).unwrap();
        kernel.remove().await.unwrap();
        assert_eq!(installed(directory).unwrap(), [""; 0]);
    });
}

/// Otherwise a machine on the host's link could take a container's address for one of this host.
#[test]
fn uplink_answers_no_arp_request_for_containers() {
    on_host(async |directory| {
        let _kernel = started(directory).await;
        run("ip -n outside route add 10.208.0.0/20 dev eth0");
        let is_answered = |to: SocketAddr| {
            ask("outside", to).unwrap_err();
            let known = output(&format!("ip -n outside neighbour show {}", to.ip()));
            known.contains("lladdr")
        };
        assert!(is_answered(address(10, 99, 0, 1, 5432)));
        assert!(!is_answered(SERVICE));
        assert!(!is_answered(NEIGHBOUR));
    });
}

/// These are the rules of `docker run -p 5432:80`.
#[test]
fn published_port_of_docker_captures_nothing() {
    on_host(async |directory| {
        let _kernel = started(directory).await;
        let listener = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)).unwrap();
        answer("b1", inside("b1", listener));
        run(
            "iptables -t nat -A PREROUTING -m addrtype --dst-type LOCAL \
                 -p tcp --dport 5432 -j DNAT --to-destination 10.208.16.20:80",
        );
        let said = ask("outside", address(10, 99, 0, 1, 5432)).unwrap();
        assert!(said.starts_with("b1"), "{said}");
        let said = ask("a1", SERVICE).unwrap();
        assert!(said.starts_with("relay"), "{said}");
    });
}

/// The routes make the addresses local. Without the program, the host's own listener would answer for a service.
#[test]
fn program_of_the_host_never_answers_for_a_service() {
    on_host(async |directory| {
        answer(
            "host",
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, 5432)).unwrap(),
        );
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&is_over);
        let client = begin_inside("a1", move || {
            let attempts = (0..100_000).take_while(|_| !ends.load(Ordering::Relaxed));
            let limit = Duration::from_millis(1);
            attempts
                .filter(|_| TcpStream::connect_timeout(&SERVICE, limit).is_ok())
                .count()
        });
        for _ in 0..10 {
            let kernel = Kernel::start(directory).unwrap();
            kernel.set(wanted()).await.unwrap();
            kernel.remove().await.unwrap();
        }
        is_over.store(true, Ordering::Relaxed);
        assert_eq!(client.join().unwrap(), 0);
    });
}

/// A daemon that is replaced or killed leaves everything in force, and the next one takes it over.
#[test]
fn next_daemon_continues() {
    on_host(async |directory| {
        let first = started(directory).await;
        let complete = listed();
        let second = Kernel::start(directory);
        assert!(matches!(second, Err(KernelError::Occupied)), "{second:?}");
        drop(first);
        ask("a1", SERVICE).unwrap();

        let second = Kernel::start(directory).unwrap();
        assert_eq!(listed(), complete);
        ask("a1", SERVICE).unwrap();
        let mut wanted = wanted();
        wanted.bridges.pop();
        wanted.own.pop_last();
        second.set(wanted).await.unwrap();
        assert_eq!(listed().len(), 4, "{:?}", listed());
        ask("a1", SERVICE).unwrap();
    });
}

#[test]
fn nothing_is_left_after_removal() {
    on_host(async |directory| {
        run("iptables -P INPUT DROP");
        run("iptables -P FORWARD DROP");
        let kernel = started(directory).await;
        let found = installed(directory).unwrap();
        // Per network: a route, a policy rule and two rules of iptables. Also the container routes, two more rules of
        // iptables and the program.
        assert_eq!(found.len(), 12, "{found:?}");
        kernel.remove().await.unwrap();
        assert_eq!(installed(directory).unwrap(), [""; 0]);
        assert_eq!(listed(), BTreeSet::new());
        // Another node of this host can begin.
        let next = Kernel::start(directory).unwrap();
        next.remove().await.unwrap();
        let policies = "-P INPUT DROP\n-P FORWARD DROP\n-P OUTPUT ACCEPT\n";
        assert_eq!(output("iptables -S"), policies);
        let pins = std::fs::read_dir(directory).unwrap();
        let names = pins.map(|entry| entry.unwrap().file_name());
        let left: Vec<_> = names
            .filter(|name| !name.to_str().unwrap().contains("debug"))
            .collect();
        assert!(left.is_empty(), "{left:?}");
    });
}

/// Switches of load balancers are often set up so that they answer ARP for nothing.
#[test]
fn host_that_ignores_arp_says_so() {
    on_host(async |directory| {
        let kernel = started(directory).await;
        ask("a1", SERVICE).unwrap();
        drop(kernel);
        for name in ["arp_ignore", "arp_filter"] {
            run(&format!("sysctl -qw net.ipv4.conf.all.{name}=1"));
            run("ip -n a1 neighbour flush all");
            ask("a1", SERVICE).unwrap_err();
            let kernel = Kernel::start(directory);
            assert!(
                matches!(kernel, Err(KernelError::ArpIgnored { setting, .. }) if setting == name),
                "{kernel:?}"
            );
            run(&format!("sysctl -qw net.ipv4.conf.all.{name}=0"));
        }
    });
}

/// The engine creates a bridge after the daemon has prepared the kernel for it.
#[test]
fn new_bridge_of_a_hardened_host_answers_arp() {
    on_host(async |directory| {
        let _kernel = started(directory).await;
        for name in ["arp_ignore", "arp_filter", "arp_announce", "rp_filter"] {
            run(&format!("sysctl -qw net.ipv4.conf.default.{name}=1"));
        }
        run("ip link del swl-a");
        run("ip link add swl-a up type bridge");
        run("ip addr add 10.208.0.2/20 dev swl-a");
        run("ip link set to-a1 master swl-a");
        wait_until("the service answers", || ask("a1", SERVICE).is_ok());
        assert_eq!(output("sysctl -n net.ipv4.conf.default.arp_ignore"), "1\n");
    });
}
