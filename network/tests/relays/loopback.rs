//! Two relays with real sockets and certificates, each in a separate balancer.
//!
//! All addresses of 127/8 belong to this machine, so containers are plain sockets with addresses of
//! such a range. The kernel hands no connections over here: the relay inherits a socket that listens
//! on the service's address.

mod outliers;
mod primary;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use crate::process::{MAX_CONNECTIONS, PATIENCE, connect, run_process};
use rustls::pki_types::ServerName;
use swarmlet_core::model::{NodeId, Role};
use swarmlet_lb::control::Client;
use swarmlet_lb::table as lb;
use swarmlet_network::relay::{CONTAINERS_TCP, PEERS, Status};
use swarmlet_network::table::{Network, Peer, Published, Range, Service, Table, Task, TaskState};
use swarmlet_proto::fixtures::{Authority, Leaf};
use swarmlet_proto::identity::Identity;
use swarmlet_proto::tls::relay_client_config;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

use crate::time_limit::timeout;

/// The first byte of each client.
const GREETING: u8 = 7;

/// A balancer with a relay, and the directory with its certificate and control socket.
struct Node {
    id: String,
    directory: TempDir,
    client: Client,
    process: JoinHandle<()>,
}

/// Two nodes with a task of the service `db` each. The client is a task of the first node.
struct Cluster {
    /// The third number of all addresses, different in each test.
    subnet: u8,
    port: u16,
    nodes: [Node; 2],
    containers: [Option<TcpListener>; 2],
    table: Table,
}

impl Node {
    async fn start(authority: &Authority, number: u128) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let identity = authority.sign(&Leaf::of(number, Role::Worker));
        identity.save(directory.path()).unwrap();
        let (client, process) = start_process(&directory, "control").await;
        Self {
            id: NodeId::from_random(number).to_string(),
            directory,
            client,
            process,
        }
    }

    async fn apply(&mut self, table: &Table) {
        let table = Table {
            node: self.id.clone(),
            ..table.clone()
        };
        let table = serde_json::to_value(table).unwrap();
        self.client.extend(table).await.unwrap();
    }

    /// Where other relays connect to.
    async fn address(&mut self) -> SocketAddr {
        let sockets = self.client.extension_sockets().await.unwrap();
        let peers = sockets.into_iter().find(|(name, _)| name == PEERS);
        let listener = std::net::TcpListener::from(peers.unwrap().1);
        listener.local_addr().unwrap()
    }
}

async fn start_process(directory: &TempDir, name: &str) -> (Client, JoinHandle<()>) {
    let control = directory.path().join(name);
    let listen = "127.0.0.1:0".parse().unwrap();
    let client = connect(&control);
    let process = tokio::spawn({
        let control = control.clone();
        async move { run_process(&control, listen).await }
    });
    (client.await, process)
}

impl Cluster {
    async fn start(subnet: u8) -> Self {
        let authority = Authority::new();
        let mut nodes = [
            Node::start(&authority, u128::MAX / 3).await,
            Node::start(&authority, u128::MAX / 5).await,
        ];
        let first = TcpListener::bind((ip(subnet, 31), 0)).await.unwrap();
        let port = first.local_addr().unwrap().port();
        let second = TcpListener::bind((ip(subnet, 32), port)).await.unwrap();
        let service = std::net::TcpListener::bind((ip(subnet, 10), port)).unwrap();
        let service = Arc::new(OwnedFd::from(service));
        let client = &mut nodes[0].client;
        let inherited = vec![(CONTAINERS_TCP.to_owned(), service)];
        client.inherit_extension(inherited).await.unwrap();
        let table = table(subnet, port, &nodes);
        let mut cluster = Self {
            subnet,
            port,
            nodes,
            containers: [Some(first), Some(second)],
            table,
        };
        cluster.apply().await;
        for node in &mut cluster.nodes {
            let address = node.address().await;
            let node = node.id.clone();
            cluster.table.peers.push(Peer { node, address });
        }
        cluster.apply().await;
        cluster
    }

    async fn apply(&mut self) {
        self.table.version += 1;
        for node in &mut self.nodes {
            node.apply(&self.table).await;
        }
    }

    fn tasks(&mut self) -> &mut Vec<Task> {
        &mut self.table.networks[0].services[0].tasks
    }

    /// Connects to the service from the address that ends with this number.
    async fn connect(&self, from: u8) -> io::Result<TcpStream> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((ip(self.subnet, from), 0).into()).unwrap();
        let service = (ip(self.subnet, 10), self.port);
        let mut client = socket.connect(service.into()).await?;
        client.write_all(&[GREETING]).await?;
        Ok(client)
    }

    /// Connects the client and says which container has accepted, and the address that it saw.
    async fn reach(&self) -> (usize, TcpStream, TcpStream, IpAddr) {
        let client = self.connect(20).await.unwrap();
        let [first, second] = &self.containers;
        let accepted = timeout(PATIENCE, async {
            tokio::select! {
                accepted = accept(first) => (0, accepted),
                accepted = accept(second) => (1, accepted),
            }
        });
        let (number, (server, from)) = accepted.await.unwrap();
        (number, client, server, from)
    }
}

/// The container's next client. Probes send nothing and are left out.
async fn accept(container: &Option<TcpListener>) -> (TcpStream, IpAddr) {
    let Some(container) = container else {
        return std::future::pending().await;
    };
    loop {
        let (mut server, from) = container.accept().await.unwrap();
        if matches!(server.read_u8().await, Ok(GREETING)) {
            return (server, from.ip());
        }
    }
}

fn ip(subnet: u8, last: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 80, subnet, last)
}

fn table(subnet: u8, port: u16, nodes: &[Node; 2]) -> Table {
    let task = |id: &str, node: &Node, last, listening| Task {
        id: id.to_owned(),
        node: node.id.clone(),
        address: ip(subnet, last),
        listening,
        state: TaskState::Ready,
        identity: None,
        version: 0,
    };
    let service = |name: &str, last, tasks: Vec<Task>| Service {
        name: name.to_owned(),
        aliases: Vec::new(),
        address: Some(ip(subnet, last)),
        policy: Default::default(),
        prefer_local: false,
        outlier_detection: false,
        stack: String::new(),
        uses_starting: false,
        has_private_names: false,
        primary: None,
        weights: [].into(),
        ports: vec![port],
        tasks,
    };
    let db = vec![
        task("db1", &nodes[0], 31, vec![port]),
        task("db2", &nodes[1], 32, vec![port]),
    ];
    let client = vec![task("web1", &nodes[0], 20, vec![])];
    Table {
        networks: vec![Network {
            name: "default".to_owned(),
            is_internal: false,
            range: Range {
                base: ip(subnet, 0),
                prefix: 24,
            },
            bridge: None,
            services: vec![service("db", 10, db), service("web", 11, client)],
        }],
        ..Table::default()
    }
}

/// Sends bytes both ways and ends the connection in order.
async fn exchange(mut client: TcpStream, mut server: TcpStream) {
    let exchanged = async {
        server.write_all(b"hello").await.unwrap();
        client.read_exact(&mut [0; 5]).await.unwrap();
        client.write_all(b"question").await.unwrap();
        client.shutdown().await.unwrap();
        let mut received = Vec::new();
        server.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"question");
        server.write_all(b"answer").await.unwrap();
        drop(server);
        received.clear();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"answer");
    };
    timeout(PATIENCE, exchanged).await.unwrap();
}

#[tokio::test]
async fn a_service_has_tasks_on_both_hosts() {
    let cluster = Cluster::start(1).await;
    let mut reached = [0; 2];
    for _ in 0..6 {
        let (number, client, server, from) = cluster.reach().await;
        reached[number] += 1;
        // The other host sees the client's own address.
        assert!(number == 0 || from == ip(1, 20), "{from}");
        exchange(client, server).await;
    }
    assert_eq!(reached, [3, 3]);
}

#[tokio::test]
async fn a_task_that_refuses_is_left_out_until_it_listens() {
    let mut cluster = Cluster::start(2).await;
    for number in [0, 1] {
        let address = cluster.containers[number]
            .take()
            .unwrap()
            .local_addr()
            .unwrap();
        for _ in 0..4 {
            let (reached, client, server, _) = cluster.reach().await;
            assert_eq!(reached, 1 - number);
            exchange(client, server).await;
        }
        cluster.containers[number] = Some(TcpListener::bind(address).await.unwrap());
        let back = async {
            loop {
                let (reached, ..) = cluster.reach().await;
                if reached == number {
                    return;
                }
            }
        };
        timeout(PATIENCE, back).await.unwrap();
    }
}

#[tokio::test]
async fn only_tasks_of_the_network_are_served() {
    let cluster = Cluster::start(3).await;
    // A task of the other node, and an address that no task has.
    for from in [32, 99] {
        let served = async { cluster.connect(from).await?.read(&mut [0]).await };
        let error = timeout(PATIENCE, served).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
}

#[tokio::test]
async fn a_client_waits_for_the_successor_of_the_only_task() {
    let mut cluster = Cluster::start(4).await;
    let successor = cluster.tasks().remove(1);
    cluster.tasks()[0].state = TaskState::Draining;
    cluster.apply().await;
    let client = cluster.connect(20).await.unwrap();
    cluster.tasks().push(successor);
    cluster.apply().await;
    let accepted = timeout(PATIENCE, accept(&cluster.containers[1]));
    exchange(client, accepted.await.unwrap().0).await;
}

#[tokio::test]
async fn a_drain_waits_for_requests_and_not_for_idle_connections() {
    let mut cluster = Cluster::start(10).await;
    // One on each host. Each client has sent a request.
    let mut open = [cluster.reach().await, cluster.reach().await];
    for task in cluster.tasks() {
        task.state = TaskState::Draining;
    }
    cluster.apply().await;
    let control = &mut cluster.nodes[0].client;
    let mut events = control.events().await.unwrap();
    // Like the daemon, this asks only after an event.
    let mut reported = async |expected: u64| loop {
        timeout(PATIENCE, events.next()).await.unwrap().unwrap();
        let leaving = control.summary().await.unwrap().leaving;
        if leaving.iter().map(|one| one.active).sum::<u64>() == expected {
            return;
        }
    };
    for (_, client, server, _) in &mut open {
        server.write_u8(1).await.unwrap();
        client.read_u8().await.unwrap();
    }
    reported(0).await;
    for (busy, (_, client, server, _)) in (1..).zip(&mut open) {
        client.write_u8(2).await.unwrap();
        server.read_u8().await.unwrap();
        reported(busy).await;
    }
    drop(open);
    reported(0).await;
}

/// The table does not know yet that the task has ended.
#[tokio::test]
async fn a_client_waits_while_no_task_accepts_connections() {
    let mut cluster = Cluster::start(6).await;
    let ended = cluster
        .containers
        .each_mut()
        .map(|container| container.take().unwrap().local_addr().unwrap());
    let client = cluster.connect(20).await.unwrap();
    // The relay has tried both tasks by then. On a slower machine the test shows less, but passes.
    tokio::time::sleep(Duration::from_millis(200)).await;
    cluster.containers[1] = Some(TcpListener::bind(ended[1]).await.unwrap());
    let accepted = timeout(PATIENCE, accept(&cluster.containers[1]));
    exchange(client, accepted.await.unwrap().0).await;
}

#[tokio::test]
async fn a_host_that_does_not_answer_is_avoided_until_it_does() {
    let mut cluster = Cluster::start(7).await;
    let relay = cluster.nodes[1].address().await;
    let between = TcpListener::bind("127.0.0.1:0").await.unwrap();
    cluster.table.peers[1].address = between.local_addr().unwrap();
    cluster.apply().await;
    for _ in 0..6 {
        let (reached, client, server, _) = cluster.reach().await;
        assert_eq!(reached, 0);
        exchange(client, server).await;
    }
    tokio::spawn(async move {
        loop {
            let (mut link, _) = between.accept().await.unwrap();
            let mut relay = TcpStream::connect(relay).await.unwrap();
            tokio::spawn(async move {
                // The end of a link is no error of the test.
                let _ = tokio::io::copy_bidirectional(&mut link, &mut relay).await;
            });
        }
    });
    let back = async { while cluster.reach().await.0 == 0 {} };
    timeout(PATIENCE, back).await.unwrap();
}

/// The balancer of the first node has a port whose only task is on the second node. Direct connections
/// to this task are refused, as by a firewall.
async fn publish(
    cluster: &mut Cluster,
    direct: SocketAddr,
    edit: fn(&mut lb::Listener),
) -> SocketAddr {
    let subnet = cluster.subnet;
    let free = std::net::TcpListener::bind((ip(subnet, 50), 0)).unwrap();
    let published = free.local_addr().unwrap();
    drop(free);
    let host = cluster.nodes[1].id.clone();
    let mut listener = lb::Listener {
        listen: lb::ListenAddress {
            ip: Some(published.ip()),
            ..published.port().into()
        },
        service: "db".to_owned(),
        policy: lb::Policy::default(),
        prefer_local: false,
        outlier_detection: false,
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        accept_proxy: Vec::new(),
        endpoints: vec![lb::Endpoint {
            id: "db2".to_owned(),
            address: direct,
            weight: 1,
            local: false,
            proxy_protocol: None,
            state: lb::EndpointState::Ready,
            host: Some(host.clone()),
            is_private: false,
            version: 0,
        }],
        tls: None,
        route: None,
    };
    edit(&mut listener);
    let probe = direct;
    let table = lb::Table {
        version: 1,
        listeners: vec![listener],
        hosts: vec![lb::Host { id: host, probe }],
        ..lb::Table::default()
    };
    cluster.nodes[0].client.set_table(&table).await.unwrap();
    published
}

/// Connects to the published port until a container accepts the connection.
async fn reach_published(
    at: SocketAddr,
    container: &Option<TcpListener>,
) -> (TcpStream, TcpStream) {
    let reached = async {
        loop {
            // The balancer resets the connection if it finds no task.
            let Ok(mut client) = TcpStream::connect(at).await else {
                continue;
            };
            if client.write_all(&[GREETING]).await.is_err() {
                continue;
            }
            tokio::select! {
                (server, _) = accept(container) => return (client, server),
                _ = client.readable() => {}
                // The balancer may have used the other way.
                () = tokio::time::sleep(Duration::from_secs(1)) => {}
            }
        }
    };
    timeout(PATIENCE, reached).await.unwrap()
}

#[tokio::test]
async fn published_ports_use_the_relays_while_task_ports_are_closed() {
    let mut cluster = Cluster::start(8).await;
    let direct = SocketAddr::from((ip(8, 40), 20_000));
    let published = publish(&mut cluster, direct, |_| {}).await;
    // The other relay does not connect to what its own balancer does not publish.
    let served = async { TcpStream::connect(published).await?.read(&mut [0]).await };
    let error = timeout(PATIENCE, served).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);

    cluster.table.published = vec![Published {
        is_udp: false,
        primary: None,
        task_port: direct.port(),
        task: "db2".to_owned(),
        address: (ip(8, 32), cluster.port).into(),
    }];
    cluster.apply().await;
    let container = &cluster.containers[1];
    for _ in 0..4 {
        let (client, server) = reach_published(published, container).await;
        exchange(client, server).await;
    }
    let (mut client, server) = reach_published(published, container).await;
    server.set_zero_linger().unwrap();
    drop(server);
    let read = timeout(PATIENCE, client.read(&mut [0])).await.unwrap();
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);

    // Direct connections are possible again.
    let direct = Some(TcpListener::bind(direct).await.unwrap());
    let (client, server) = reach_published(published, &direct).await;
    exchange(client, server).await;
}

#[tokio::test]
async fn a_relay_is_replaced_under_its_connections() {
    let mut cluster = Cluster::start(5).await;
    let open = [cluster.reach().await, cluster.reach().await];
    for number in [0, 1] {
        let node = &mut cluster.nodes[number];
        let sockets = node.client.extension_sockets().await.unwrap();
        let sockets = sockets.into_iter().map(|(name, one)| (name, Arc::new(one)));
        let name = format!("control{number}");
        let (mut next, process) = start_process(&node.directory, &name).await;
        next.inherit_extension(sockets.collect()).await.unwrap();
        let mut old = std::mem::replace(&mut node.client, next);
        let old_process = std::mem::replace(&mut node.process, process);
        cluster.apply().await;
        old.retire(Duration::MAX).await.unwrap();
        for _ in 0..4 {
            let (_, client, server, _) = cluster.reach().await;
            exchange(client, server).await;
        }
        // It still carries the connections from before.
        assert!(!old_process.is_finished());
    }
    for (_, client, server, _) in open {
        exchange(client, server).await;
    }
}

#[tokio::test]
async fn a_node_that_was_removed_cannot_hold_links() {
    let mut cluster = Cluster::start(8).await;
    let relay = cluster.nodes[0].address().await;
    let identity = Identity::load(cluster.nodes[1].directory.path());
    let tls = relay_client_config(&identity.unwrap().unwrap()).unwrap();
    let name = ServerName::try_from(cluster.nodes[0].id.clone()).unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    // No node of the table has this address.
    socket.bind((ip(8, 99), 0).into()).unwrap();
    let socket = socket.connect(relay).await.unwrap();
    let connector = TlsConnector::from(Arc::new(tls));
    let mut link = connector.connect(name, socket).await.unwrap();
    link.read_u8().await.unwrap();
    // It has a valid certificate and sends no request.
    let ended = timeout(PATIENCE, link.read_u8()).await.unwrap();
    assert!(ended.is_err(), "{ended:?}");
}

#[tokio::test]
async fn too_many_connections_of_containers_are_a_problem() {
    let mut cluster = Cluster::start(9).await;
    let mut open = Vec::new();
    for _ in 0..MAX_CONNECTIONS {
        open.push(cluster.reach().await);
    }
    let told = async |cluster: &mut Cluster, expected: bool| {
        let told = async {
            loop {
                let status = cluster.nodes[0].client.summary().await.unwrap().extension;
                let status: Status = serde_json::from_value(status.unwrap()).unwrap();
                let mut problems = status.problems.iter();
                if problems.any(|problem| problem.contains("the maximum")) == expected {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        timeout(PATIENCE, told).await.unwrap();
    };
    told(&mut cluster, true).await;
    open.clear();
    told(&mut cluster, false).await;
}
