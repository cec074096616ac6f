//! The program in the kernel, in a network namespace of the test.

// Everything here is test code, but the lint knows it in `#[test]` functions only.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use swarmlet_bpf::{Open, Protocol, Range, Steering};
use swarmlet_test_support::isolated::{isolated, run};

const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 208, 0, 200);
const BRIDGE: Ipv4Addr = Ipv4Addr::new(10, 208, 0, 9);
const CONTAINER: Ipv4Addr = Ipv4Addr::new(10, 208, 0, 20);
const FOREIGN: Ipv4Addr = Ipv4Addr::new(10, 208, 16, 20);
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(10, 209, 0, 1);

fn network(base: [u8; 4]) -> Range {
    Range {
        base: base.into(),
        prefix: 20,
    }
}

fn open(address: Ipv4Addr, protocol: Protocol, port: Option<u16>) -> Open {
    Open {
        address,
        protocol,
        port,
    }
}

/// Two networks of which the host has the first one's bridge, and open ports.
fn configure(steering: &mut Steering) {
    let ranges = [network([10, 208, 0, 0]), network([10, 208, 16, 0])];
    steering
        .set_ranges(&BTreeSet::from(ranges), &BTreeSet::from([BRIDGE]))
        .unwrap();
    let open = [
        open(SERVICE, Protocol::Tcp, Some(5432)),
        open(SERVICE, Protocol::Udp, None),
    ];
    steering.set_open(&BTreeSet::from(open)).unwrap();
}

/// A socket of the relay: it is open on loopback only, and gets everything by steering.
fn transparent(kind: Type) -> Socket {
    let socket = Socket::new(Domain::IPV4, kind, None).unwrap();
    socket.set_ip_transparent_v4(true).unwrap();
    let loopback = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0);
    socket.bind(&SocketAddr::V4(loopback).into()).unwrap();
    socket
}

fn listener() -> TcpListener {
    let socket = transparent(Type::STREAM);
    socket.listen(16).unwrap();
    socket.into()
}

fn connect(from: Ipv4Addr, to: Ipv4Addr, port: u16) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((from, 0)).into())?;
    socket.connect_timeout(&SocketAddr::from((to, port)).into(), Duration::from_secs(5))?;
    Ok(socket.into())
}

#[track_caller]
fn assert_refused(from: Ipv4Addr, to: Ipv4Addr, port: u16) {
    let error = connect(from, to, port).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
}

/// The listener gets the connection, with both of its true addresses.
#[track_caller]
fn assert_steered(listener: &TcpListener, from: Ipv4Addr, to: Ipv4Addr, port: u16) {
    let client = connect(from, to, port).unwrap();
    let (accepted, source) = listener.accept().unwrap();
    assert_eq!(source, client.local_addr().unwrap());
    assert_eq!(accepted.local_addr().unwrap(), (to, port).into());
}

#[test]
fn only_open_ports_of_the_own_network_are_steered() {
    isolated(|| {
        run("ip route add local 10.208.0.0/15 dev lo");
        let directory = tempfile::tempdir().unwrap();
        let mut steering = Steering::attach(directory.path()).unwrap();
        configure(&mut steering);
        // A program of the host must not get connections to containers.
        let host = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 5432)).unwrap();
        assert_refused(CONTAINER, SERVICE, 5432);

        let relay = listener();
        steering.set_socket(Protocol::Tcp, relay.as_fd()).unwrap();
        assert_steered(&relay, CONTAINER, SERVICE, 5432);
        assert_refused(FOREIGN, SERVICE, 5432);
        assert_refused(OUTSIDE, SERVICE, 5432);
        assert_refused(Ipv4Addr::LOCALHOST, SERVICE, 5432);
        assert_refused(BRIDGE, SERVICE, 5432);
        assert_refused(CONTAINER, SERVICE, 5433);
        assert_refused(CONTAINER, CONTAINER, 5432);
        assert_steered(&host, CONTAINER, BRIDGE, 5432);
        assert_steered(&host, CONTAINER, OUTSIDE, 5432);

        // The relay is killed.
        drop(relay);
        assert!(!steering.has_socket(Protocol::Tcp).unwrap());
        assert_refused(CONTAINER, SERVICE, 5432);

        steering.detach().unwrap();
        assert_steered(&host, CONTAINER, SERVICE, 5432);
    });
}

#[test]
fn datagrams_are_steered_to_their_own_socket() {
    isolated(|| {
        run("ip route add local 10.208.0.0/15 dev lo");
        let directory = tempfile::tempdir().unwrap();
        let mut steering = Steering::attach(directory.path()).unwrap();
        configure(&mut steering);
        let relay: UdpSocket = transparent(Type::DGRAM).into();
        steering.set_socket(Protocol::Udp, relay.as_fd()).unwrap();

        let client = UdpSocket::bind((CONTAINER, 0)).unwrap();
        client.send_to(b"query", (SERVICE, 8125)).unwrap();
        let mut received = [0; 16];
        let (len, source) = relay.recv_from(&mut received).unwrap();
        assert_eq!(&received[..len], b"query");
        assert_eq!(source, client.local_addr().unwrap());

        let foreign = UdpSocket::bind((FOREIGN, 0)).unwrap();
        foreign.connect((SERVICE, 8125)).unwrap();
        foreign.send(b"query").unwrap();
        let error = foreign.recv(&mut received).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
    });
}

/// Another process continues where this one was killed.
#[test]
fn program_outlives_its_process() {
    isolated(|| {
        run("ip route add local 10.208.0.0/15 dev lo");
        let directory = tempfile::tempdir().unwrap();
        let relay = listener();
        let mut first = Steering::attach(directory.path()).unwrap();
        configure(&mut first);
        first.set_socket(Protocol::Tcp, relay.as_fd()).unwrap();
        drop(first);
        assert_steered(&relay, CONTAINER, SERVICE, 5432);

        let mut second = Steering::attach(directory.path()).unwrap();
        assert!(second.has_socket(Protocol::Tcp).unwrap());
        let open = BTreeSet::from([open(SERVICE, Protocol::Tcp, Some(80))]);
        second.set_open(&open).unwrap();
        assert_steered(&relay, CONTAINER, SERVICE, 80);
        assert_refused(CONTAINER, SERVICE, 5432);
    });
}

/// During an upgrade, the program of the other release decides until the new one is complete.
#[test]
fn program_of_another_version_is_replaced() {
    isolated(|| {
        run("ip route add local 10.208.0.0/15 dev lo");
        let directory = tempfile::tempdir().unwrap();
        let old_relay = listener();
        let mut old = Steering::attach(directory.path()).unwrap();
        configure(&mut old);
        old.set_socket(Protocol::Tcp, old_relay.as_fd()).unwrap();
        drop(old);
        // A new BPF file system already contains files, which the kernel has created.
        let pins = entry(directory.path(), "swarmlet-");
        fs::rename(entry(&pins, ""), pins.join("other")).unwrap();

        let relay = listener();
        let mut new = Steering::attach(directory.path()).unwrap();
        assert_steered(&old_relay, CONTAINER, SERVICE, 5432);
        configure(&mut new);
        assert_steered(&old_relay, CONTAINER, SERVICE, 5432);
        new.set_socket(Protocol::Tcp, relay.as_fd()).unwrap();
        assert_steered(&relay, CONTAINER, SERVICE, 5432);
        new.detach_others().unwrap();
        assert_steered(&relay, CONTAINER, SERVICE, 5432);
        new.detach().unwrap();
        assert_refused(CONTAINER, SERVICE, 5432);
    });
}

fn entry(directory: &Path, prefix: &str) -> PathBuf {
    let mut entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    entries
        .find(|entry| entry.file_name().to_str().unwrap().starts_with(prefix))
        .unwrap()
        .path()
}
