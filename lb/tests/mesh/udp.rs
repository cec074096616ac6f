//! Published UDP ports.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use swarmlet_lb::{
    Config, Event,
    control::{Client, Keeper},
    status::EndpointCondition,
    table::{Endpoint, Listener, Protocol},
};
use tokio::net::UdpSocket;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    handover::succeed,
    support::{
        Backend, Mesh, draining, event, fetch, free_everywhere, listener, other_ip, own_ip,
        own_port, ready, soon, until,
    },
};

/// Answers each datagram with its own name and the datagram.
struct Echo {
    endpoint: Endpoint,
    _task: AbortOnDropHandle<()>,
}

impl Echo {
    async fn start(name: &str) -> Self {
        Self::serve(name, bound().await)
    }

    fn serve(name: &str, socket: UdpSocket) -> Self {
        let endpoint = ready(name, socket.local_addr().unwrap());
        let name = name.to_owned();
        let task = tokio::spawn(async move {
            loop {
                let (datagram, from) = receive(&socket).await;
                let answer = format!("{name}{datagram}");
                socket.send_to(answer.as_bytes(), from).await.unwrap();
            }
        });
        Self {
            endpoint,
            _task: AbortOnDropHandle::new(task),
        }
    }
}

async fn bound() -> UdpSocket {
    UdpSocket::bind((own_ip(), 0)).await.unwrap()
}

async fn receive(socket: &UdpSocket) -> (String, SocketAddr) {
    let mut buffer = vec![0; 1 << 16];
    let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
    buffer.truncate(length);
    (String::from_utf8(buffer).unwrap(), from)
}

/// A connected socket drops answers from other addresses.
async fn client(to: impl Into<SocketAddr>) -> UdpSocket {
    let to = to.into();
    let any = match to {
        SocketAddr::V4(_) => IpAddr::from(Ipv4Addr::LOCALHOST),
        SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await.unwrap();
    socket.connect(to).await.unwrap();
    socket
}

async fn ask(client: &UdpSocket, datagram: &str) -> String {
    client.send(datagram.as_bytes()).await.unwrap();
    soon("an answer", receive(client)).await.0
}

fn udp(port: u16, endpoints: &[&Endpoint]) -> Listener {
    let mut listener = listener(port, endpoints.iter().copied().cloned().collect());
    listener.listen.protocol = Protocol::Udp;
    listener
}

fn in_a_hurry(config: &mut Config) {
    config.timeouts.host_round = Duration::from_millis(20);
    config.timeouts.flow_linger = Duration::from_millis(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_take_turns_and_keep_their_endpoints() {
    let mut mesh = Mesh::start_with(in_a_hurry).await;
    let (port, a, b) = (own_port(), Echo::start("a").await, Echo::start("b").await);
    let ack = mesh.set(&[udp(port, &[&a.endpoint, &b.endpoint])]).await;
    assert_eq!(ack.port_errors, []);
    // The sockets stay open: a client that reused a port would continue an earlier flow.
    let (mut names, mut clients) = (Vec::new(), Vec::new());
    for _ in 0..4 {
        let client = client((own_ip(), port)).await;
        let name = ask(&client, "").await;
        let large = "x".repeat(65_000);
        assert_eq!(ask(&client, &large).await, format!("{name}{large}"));
        names.push(name);
        clients.push(client);
    }
    names.sort();
    assert_eq!(names, ["a", "a", "b", "b"]);
    until("all bytes are counted", async || {
        let traffic = mesh.listener(port).await.traffic;
        let counted = (traffic.bytes_to_endpoint, traffic.bytes_to_client);
        (traffic.active, counted) == (4, (260_000, 260_008))
    })
    .await;
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_come_from_the_address_that_the_client_used() {
    let mut mesh = Mesh::start_with(|config| {
        in_a_hurry(config);
        config.ingress = vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    })
    .await;
    let (port, a) = (free_everywhere(), Echo::start("a").await);
    assert_eq!(mesh.set(&[udp(port, &[&a.endpoint])]).await.port_errors, []);
    let has_ipv6 = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok();
    let ipv6 = has_ipv6.then_some(Ipv6Addr::LOCALHOST.into());
    for ip in [own_ip(), other_ip()].into_iter().chain(ipv6) {
        assert_eq!(ask(&client((ip, port)).await, "?").await, "a?", "{ip}");
    }
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_endpoint_gets_no_datagram_and_its_late_answer_arrives() {
    let mut mesh = Mesh::start().await;
    let (port, slow, b) = (own_port(), bound().await, Echo::start("b").await);
    let address = slow.local_addr().unwrap();
    mesh.set(&[udp(port, &[&ready("slow", address)])]).await;
    let client = client((own_ip(), port)).await;
    client.send(b"1").await.unwrap();
    let (_, flow) = soon("the datagram", receive(&slow)).await;

    let mut events = mesh.events().await;
    let table = [udp(port, &[&draining("slow", address), &b.endpoint])];
    mesh.set(&table).await;
    assert_eq!(ask(&client, "2").await, "b2");
    slow.send_to(b"late", flow).await.unwrap();
    assert_eq!(soon("the answer", receive(&client)).await.0, "late");
    event(&mut events, |event| matches!(event, Event::Drained { .. })).await;
    assert_eq!(ask(&client, "3").await, "b3");
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_that_does_not_listen_costs_no_datagram_and_comes_back() {
    let mut mesh = Mesh::start_with(in_a_hurry).await;
    let (port, b, c) = (own_port(), Echo::start("b").await, Echo::start("c").await);
    let closed = ready("a", (own_ip(), own_port()).into());
    let table = [udp(port, &[&closed, &b.endpoint, &c.endpoint])];
    mesh.set(&table).await;
    let mut events = mesh.events().await;
    let ask_anew = async || ask(&client((own_ip(), port)).await, "").await;
    for _ in 0..6 {
        assert_ne!(ask_anew().await, "a");
    }
    event(&mut events, |event| matches!(event, Event::Ejected { .. })).await;

    let _a = Echo::serve("a", UdpSocket::bind(closed.address).await.unwrap());
    until("it gets datagrams", async || ask_anew().await == "a").await;
    assert_eq!(mesh.condition(port, "a").await, EndpointCondition::Ready);
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_sources_leave_room_for_tcp_and_for_an_active_flow() {
    let mut mesh = Mesh::start_with(|config| {
        in_a_hurry(config);
        config.max_connections = Some(32);
    })
    .await;
    let (port, server, backend) = (own_port(), bound().await, Backend::named("tcp").await);
    let endpoint = ready("a", server.local_addr().unwrap());
    let tcp = listener(port, vec![ready("a", backend.address)]);
    mesh.set(&[udp(port, &[&endpoint]), tcp]).await;
    let active = client((own_ip(), port)).await;
    let (mut seen_as, mut others) = (BTreeSet::new(), Vec::new());
    for _ in 0..100 {
        active.send(b"active").await.unwrap();
        seen_as.insert(soon("its datagram", receive(&server)).await.1);
        let other = client((own_ip(), port)).await;
        other.send(b"other").await.unwrap();
        assert_eq!(soon("a datagram", receive(&server)).await.0, "other");
        others.push(other);
    }
    assert_eq!(seen_as.len(), 1);
    assert_eq!(fetch(port).await.unwrap(), "tcp");
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_successor_takes_over_tcp_and_udp_of_one_port() {
    let mut old = Mesh::start().await;
    let (port, server, backend) = (own_port(), bound().await, Backend::named("tcp").await);
    let table = [
        udp(port, &[&ready("a", server.local_addr().unwrap())]),
        listener(port, vec![ready("a", backend.address)]),
    ];
    old.set(&table).await;
    let client = client((own_ip(), port)).await;
    client.send(b"1").await.unwrap();
    let (_, flow) = soon("the datagram", receive(&server)).await;

    let (mut keeper, mut events) = (Keeper::new(), old.events().await);
    let new = succeed(&mut old, &mut keeper, &table).await;
    assert_eq!(keeper.len(), 2);
    old.client.retire(Duration::from_secs(20)).await.unwrap();
    event(&mut events, |event| *event == Event::ShuttingDown).await;
    server.send_to(b"late", flow).await.unwrap();
    assert_eq!(soon("the answer", receive(&client)).await.0, "late");

    let _echo = Echo::serve("a", server);
    assert_eq!(ask(&client, "2").await, "a2");
    assert_eq!(fetch(port).await.unwrap(), "tcp");
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_keep_their_endpoints_and_source_ports_in_a_successor() {
    let (mut old, mut new) = (Mesh::start().await, Mesh::start().await);
    let (port, servers) = (own_port(), [bound().await, bound().await]);
    let [a, b] =
        [0, 1].map(|index| ready(&index.to_string(), servers[index].local_addr().unwrap()));
    let table = [udp(port, &[&a, &b])];
    old.set(&table).await;
    let arrival = async || {
        tokio::select! {
            (_, from) = receive(&servers[0]) => (0, from),
            (_, from) = receive(&servers[1]) => (1, from),
        }
    };
    let mut flows = Vec::new();
    for _ in 0..5 {
        let client = client((own_ip(), port)).await;
        client.send(b"1").await.unwrap();
        flows.push((client, soon("a datagram", arrival()).await));
    }
    let mut keeper = Keeper::new();
    keeper.update(&mut old.client).await.unwrap();
    keeper.hand_over(&mut new.client).await.unwrap();
    let [first, second] = [&old, &new].map(|mesh| mesh.config.control.clone());
    Client::pass_flows(&first, &second).await.unwrap();
    // These wait in the sockets.
    flows[0].0.send(b"2").await.unwrap();
    for (_, (server, source)) in &flows {
        servers[*server].send_to(b"push", source).await.unwrap();
    }
    new.set(&table).await;
    assert_eq!(soon("a datagram", arrival()).await, flows[0].1);
    for (client, way) in &flows {
        assert_eq!(soon("the answer", receive(client)).await.0, "push");
        client.send(b"3").await.unwrap();
        assert_eq!(soon("a datagram", arrival()).await, *way);
    }

    // The successor of this balancer never gets a table.
    Client::pass_flows(&second, &first).await.unwrap();
    old.stop().await;
    flows[0].0.send(b"4").await.unwrap();
    soon("a datagram", arrival()).await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_socket_of_the_task_talks_with_the_client() {
    let mut mesh = Mesh::start_with(in_a_hurry).await;
    let (port, server, client) = (own_port(), bound().await, bound().await);
    let stranger = UdpSocket::bind((other_ip(), 0)).await.unwrap();
    mesh.set(&[udp(port, &[&ready("a", server.local_addr().unwrap())])])
        .await;
    for _ in 0..2 {
        client.send_to(b"get", (own_ip(), port)).await.unwrap();
        let (_, flow) = soon("the request", receive(&server)).await;
        stranger.send_to(b"forged", flow).await.unwrap();
        let transfer = bound().await;
        transfer.connect(flow).await.unwrap();
        transfer.send(b"data").await.unwrap();
        let (data, from) = soon("the data", receive(&client)).await;
        assert_eq!((&*data, from.ip()), ("data", own_ip()));
        client.send_to(b"ack", from).await.unwrap();
        assert_eq!(soon("the reply", receive(&transfer)).await.0, "ack");
        // Its closed socket says nothing about the endpoint.
        drop(transfer);
        client.send_to(b"ack", from).await.unwrap();
        assert_eq!(mesh.condition(port, "a").await, EndpointCondition::Ready);
    }
    assert_eq!(mesh.listener(port).await.accepted, 1);
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_datagram_to_a_closed_socket_of_the_task_costs_no_other_datagram() {
    let mut mesh = Mesh::start().await;
    let (port, server, client) = (own_port(), bound().await, bound().await);
    mesh.set(&[udp(port, &[&ready("a", server.local_addr().unwrap())])])
        .await;
    client.send_to(b"get", (own_ip(), port)).await.unwrap();
    let (_, flow) = soon("the request", receive(&server)).await;
    bound().await.send_to(b"data", flow).await.unwrap();
    let (_, closed) = soon("the data", receive(&client)).await;
    // A request must reach the balancer while the refusal of the datagram before it is still unread.
    for round in 0..100 {
        for _ in 0..10 {
            client.send_to(b"ack", closed).await.unwrap();
            client.send_to(b"get", (own_ip(), port)).await.unwrap();
        }
        for _ in 0..10 {
            soon(&format!("a request of round {round}"), receive(&server)).await;
        }
    }
    assert_eq!(mesh.listener(port).await.accepted, 1);
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_is_reported_and_a_removed_one_is_free_at_once() {
    let mut mesh = Mesh::start_with(in_a_hurry).await;
    let (port, a) = (own_port(), Echo::start("a").await);
    let other_program = UdpSocket::bind((own_ip(), port)).await.unwrap();
    let ack = mesh.set(&[udp(port, &[&a.endpoint])]).await;
    let reason = &ack.port_errors[0].reason;
    assert!(reason.contains("another program uses this port"), "{ack:?}");

    drop(other_program);
    until("it is bound", async || {
        mesh.listener(port).await.error.is_none()
    })
    .await;
    assert_eq!(ask(&client((own_ip(), port)).await, "").await, "a");
    mesh.set(&[]).await;
    UdpSocket::bind((own_ip(), port)).await.unwrap();
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_primary_answers_no_client() {
    let mut mesh = Mesh::start().await;
    let (port, former, b) = (own_port(), bound().await, Echo::start("b").await);
    let following = |primary: &Endpoint| Listener {
        follows_primary: true,
        ..udp(port, &[primary])
    };
    mesh.set(&[following(&ready("a", former.local_addr().unwrap()))])
        .await;
    let client = client((own_ip(), port)).await;
    client.send(b"?").await.unwrap();
    let (_, flow) = soon("the request", receive(&former)).await;
    mesh.set(&[following(&b.endpoint)]).await;
    former.send_to(b"stale", flow).await.unwrap();
    assert_eq!(ask(&client, "?").await, "b?");
}
