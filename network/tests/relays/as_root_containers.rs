//! Containers on two hosts, with everything that a host has for them: the relay, routes, rules and the
//! steering program.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::path::Path;

use hickory_proto::op::ResponseCode;
use swarmlet_core::model::{NodeId, Role};
use swarmlet_lb::control::Client;
use swarmlet_network::kernel::{Bridge, Kernel, Wanted};
use swarmlet_network::relay::{CONTAINERS_TCP, CONTAINERS_UDP};
use swarmlet_network::table::{Network, Peer, Range, Service, Table, Task, TaskState};
use swarmlet_proto::fixtures::{Authority, Leaf};
use tokio::task::spawn_blocking;

use crate::dns::{name_server, resolve};
use crate::host::{begin_inside, inside, on_host, wanted};
use crate::isolated::run;
use crate::process::{PATIENCE, connect, run_process};

/// The number of the node for its id, the address of its host, and the name of its namespace.
type Place = (u128, Ipv4Addr, &'static str);

const FIRST: Place = (u128::MAX / 3, Ipv4Addr::new(10, 99, 0, 1), "host");
/// The other machine, with the container `far`.
const SECOND: Place = (u128::MAX / 5, Ipv4Addr::new(10, 99, 0, 2), "outside");

const RELAY_PORT: u16 = 2374;
const PORT: u16 = 8125;
const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 208, 0, 200), PORT);
const FAR: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 208, 0, 30), PORT);

/// A node, which works as long as this exists.
struct Node {
    id: String,
    kernel: Kernel,
    client: Client,
}

impl Node {
    async fn start(directory: &Path, authority: &Authority, place: Place, wanted: Wanted) -> Self {
        let (number, address, namespace) = place;
        let directory = directory.join(namespace);
        std::fs::create_dir(&directory).unwrap();
        let identity = authority.sign(&Leaf::of(number, Role::Worker));
        identity.save(&directory).unwrap();
        let control = directory.join("control");
        begin_inside(namespace, {
            let control = control.clone();
            move || runtime().block_on(run_process(&control, (address, RELAY_PORT).into()))
        });
        let pins = directory.join("pins");
        std::fs::create_dir(&pins).unwrap();
        let kernel = inside(namespace, move || Kernel::start(&pins).unwrap());
        kernel.set(wanted).await.unwrap();
        Self {
            id: node_id(place),
            kernel,
            client: connect(&control).await,
        }
    }

    async fn apply(&mut self, table: &Table) {
        let table = Table {
            node: self.id.clone(),
            ..table.clone()
        };
        let data = serde_json::to_value(&table).unwrap();
        self.client.extend(data).await.unwrap();
        let sockets = self.client.extension_sockets().await.unwrap();
        let socket = |wanted| -> OwnedFd {
            let found = sockets.iter().find(|(name, _)| name == wanted);
            found.unwrap().1.try_clone().unwrap()
        };
        let (tcp, udp) = (socket(CONTAINERS_TCP), socket(CONTAINERS_UDP));
        self.kernel.open(table.open()).await.unwrap();
        self.kernel.steer(tcp, udp).await.unwrap();
    }
}

fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

fn node_id((number, ..): Place) -> String {
    NodeId::from_random(number).to_string()
}

/// The service `web` with the container `a1`, and `db` with `a2` and `far`. In another network is the
/// service `other` with `b1`.
fn table() -> Table {
    let network = |name: &str, third: u8, services| Network {
        name: name.to_owned(),
        is_internal: false,
        range: Range {
            base: [10, 208, third, 0].into(),
            prefix: 20,
        },
        bridge: None,
        services,
    };
    let service = |name: &str, third: u8, last: u8, tasks: &[(Place, u8)]| Service {
        name: name.to_owned(),
        aliases: Vec::new(),
        address: Some([10, 208, third, last].into()),
        policy: Default::default(),
        prefer_local: false,
        outlier_detection: false,
        stack: String::new(),
        uses_starting: false,
        has_private_names: false,
        primary: None,
        weights: [].into(),
        ports: vec![PORT],
        tasks: tasks
            .iter()
            .map(|&(place, last)| Task {
                id: format!("{name}{last}"),
                node: node_id(place),
                address: [10, 208, third, last].into(),
                listening: vec![PORT],
                state: TaskState::Ready,
                identity: None,
                version: 0,
            })
            .collect(),
    };
    let db = service("db", 0, 200, &[(FIRST, 21), (SECOND, 30)]);
    let web = service("web", 0, 201, &[(FIRST, 20)]);
    let other = service("other", 16, 200, &[(FIRST, 20)]);
    let peer = |place: Place| Peer {
        node: node_id(place),
        address: (place.1, RELAY_PORT).into(),
    };
    Table {
        version: 1,
        peers: vec![peer(FIRST), peer(SECOND)],
        networks: vec![
            network("front", 0, vec![db, web]),
            network("back", 16, vec![other]),
        ],
        ..Table::default()
    }
}

#[test]
fn containers_find_services_by_name() {
    on_host(async |directory| {
        name_server(directory);
        let mut node = Node::start(directory, &Authority::new(), FIRST, wanted()).await;
        let mut table = table();
        node.apply(&table).await;
        let found = |address: &str| (ResponseCode::NoError, vec![address.to_owned()]);
        assert_eq!(resolve("a1", "db.").await, found("10.208.0.200"));
        assert_eq!(resolve("b1", "other.").await, found("10.208.16.200"));
        assert_eq!(resolve("a1", "example.com.").await, found("192.0.2.1"));
        // A service of another network has a name like any other.
        assert_eq!(resolve("a1", "other.").await, found("192.0.2.1"));

        table.networks[0].is_internal = true;
        node.apply(&table).await;
        let unknown = (ResponseCode::NXDomain, Vec::new());
        assert_eq!(resolve("a1", "example.com.").await, unknown);
    });
}

/// Adds the container `far` to the other machine.
fn create_second_host() -> Wanted {
    run("ip -n outside link add swl-a type bridge");
    run("ip -n outside addr add 10.208.0.2/20 dev swl-a");
    run("ip -n outside link set swl-a up");
    run("ip netns add far");
    run("ip -n outside link add to-far type veth peer name eth0 netns far");
    run("ip -n outside link set to-far master swl-a up");
    run("ip -n far link set lo up");
    run("ip -n far addr add 10.208.0.30/20 dev eth0");
    run("ip -n far link set eth0 up");
    run("ip -n far route add default via 10.208.0.2");
    Wanted {
        has_credentials: false,
        bridges: vec![Bridge {
            name: "swl-a".to_owned(),
            range: Range {
                base: [10, 208, 0, 0].into(),
                prefix: 20,
            },
            address: [10, 208, 0, 2].into(),
            is_internal: false,
        }],
        own: BTreeSet::from([*FAR.ip()]),
    }
}

/// Answers each client with the container's name, the client's address as the container sees it, and
/// the length of the datagram.
fn answer(container: &'static str) {
    let udp = inside(container, || {
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap()
    });
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        loop {
            let (len, client) = udp.recv_from(&mut buffer).unwrap();
            let text = format!("{container} {client} {len}");
            udp.send_to(text.as_bytes(), client).unwrap();
        }
    });
    answer_connections(container, PORT);
}

fn answer_connections(container: &'static str, port: u16) {
    let tcp = inside(container, move || {
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap()
    });
    std::thread::spawn(move || {
        for client in tcp.incoming() {
            let mut client = client.unwrap();
            let source = client.peer_addr().unwrap();
            write!(client, "{container} {source}").unwrap();
        }
    });
}

/// Sends a datagram from `a1`, and returns the answer, and the port from which it was sent.
async fn send(to: SocketAddrV4, len: usize) -> (String, u16) {
    let exchange = move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        // From now on, the socket receives datagrams from this address only.
        socket.connect(to).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.send(&vec![7; len]).unwrap();
        let mut answer = vec![0; 100];
        let len = socket.recv(&mut answer).unwrap();
        answer.truncate(len);
        let port = socket.local_addr().unwrap().port();
        (String::from_utf8(answer).unwrap(), port)
    };
    // The relays may need this thread.
    spawn_blocking(move || inside("a1", exchange))
        .await
        .unwrap()
}

async fn connect_from_a1(to: SocketAddr) -> String {
    let exchange = move || {
        let mut stream = TcpStream::connect(to).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    spawn_blocking(move || inside("a1", exchange))
        .await
        .unwrap()
}

/// Starts both nodes, and the servers in `a2` and `far`.
async fn two_hosts(directory: &Path, table: &Table) -> [Node; 2] {
    let second = create_second_host();
    let authority = Authority::new();
    let mut first = Node::start(directory, &authority, FIRST, wanted()).await;
    let mut second = Node::start(directory, &authority, SECOND, second).await;
    first.apply(table).await;
    second.apply(table).await;
    answer("a2");
    answer("far");
    [first, second]
}

#[test]
fn containers_on_two_hosts_reach_each_other() {
    on_host(async |directory| {
        let _nodes = two_hosts(directory, &table()).await;

        let answer = connect_from_a1(FAR.into()).await;
        assert!(answer.starts_with("far 10.208.0.20:"), "{answer}");

        // The last one is longer than a packet.
        for len in [0, 1000, 20_000] {
            let (answer, port) = send(FAR, len).await;
            assert_eq!(answer, format!("far 10.208.0.20:{port} {len}"));
        }
        for _ in 0..2 {
            let (answer, port) = send(SERVICE, 10).await;
            assert_eq!(answer, format!("a2 10.208.0.200:{port} 10"));
            let (answer, port) = send(SERVICE, 10).await;
            assert_eq!(answer, format!("far 10.208.0.20:{port} 10"));
        }
    });
}

#[test]
fn a_task_that_refuses_one_port_serves_its_others() {
    on_host(async |directory| {
        let mut table = table();
        let db = &mut table.networks[0].services[0];
        db.ports.push(PORT + 1);
        for task in &mut db.tasks {
            task.listening.push(PORT + 1);
        }
        let _nodes = two_hosts(directory, &table).await;
        answer_connections("a2", PORT + 1);

        for (port, expected) in [(PORT + 1, &["a2"][..]), (PORT, &["a2", "far"])] {
            let mut reached = BTreeSet::new();
            for _ in 0..6 {
                let answer = connect_from_a1((*SERVICE.ip(), port).into()).await;
                reached.extend(answer.split(' ').next().map(str::to_owned));
            }
            assert_eq!(Vec::from_iter(reached), expected, "port {port}");
        }
    });
}

/// The relay's end of a container's connection has the port of the destination, also in `TIME_WAIT`.
#[test]
fn a_host_can_publish_a_port_to_which_containers_connect() {
    on_host(async |directory| {
        let _nodes = two_hosts(directory, &table()).await;
        connect_from_a1(SERVICE.into()).await;
        connect_from_a1(FAR.into()).await;
        let _open = inside("a1", || TcpStream::connect(FAR).unwrap());

        // Like a balancer, it binds all addresses with `SO_REUSEADDR`.
        answer_connections("host", PORT);
        let answer = connect_from_a1(FAR.into()).await;
        assert!(answer.starts_with("far "), "{answer}");
    });
}
