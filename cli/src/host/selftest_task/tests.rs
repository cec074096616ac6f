use std::net::IpAddr;
use std::time::Duration;

use super::steps::{kernel_connections, listener_in, load_pause};
use super::*;
use crate::commands::selftest::protocol::{FaultKind, Measurement, Server};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn prober(token: &str) -> Prober {
    Prober {
        token: token.to_owned(),
        is_stopped: Arc::default(),
    }
}

fn at(port: u16) -> Server {
    Server {
        address: Some(Ipv4Addr::LOCALHOST.into()),
        port,
        task: Some("task1".to_owned()),
    }
}

/// Returns the server by TCP and by UDP.
async fn start() -> (Server, Server) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let servers = (
        at(listener.local_addr().unwrap().port()),
        at(socket.local_addr().unwrap().port()),
    );
    tokio::spawn(serve(
        listener,
        socket,
        TOKEN.to_owned(),
        "task1".to_owned(),
    ));
    servers
}

#[tokio::test]
async fn payloads_return_from_the_expected_task() {
    let ((tcp, udp), prober) = (start().await, prober(TOKEN));
    assert_eq!(
        prober.run(&Step::Stream(tcp.clone())).await,
        Ok(Measurement::Done)
    );
    assert_eq!(
        prober.run(&Step::Datagrams(udp)).await,
        Ok(Measurement::LostPercent(0))
    );
    let rate = prober.run(&Step::Bulk(tcp.clone(), 1_000_000)).await;
    assert!(
        matches!(rate, Ok(Measurement::BitsPerSecond(1..))),
        "{rate:?}"
    );
    let published = Server {
        address: None,
        ..tcp.clone()
    };
    assert_eq!(
        prober.run(&Step::Greet(published)).await,
        Ok(Measurement::Task("task1".to_owned()))
    );
    assert_eq!(
        prober.run(&Step::FreePorts(vec![tcp.port])).await,
        Ok(Measurement::Ports(Vec::new()))
    );
    let other = Server {
        task: Some("task2".to_owned()),
        ..tcp
    };
    assert_eq!(
        prober.run(&Step::Stream(other)).await.unwrap_err().kind,
        FaultKind::WrongAnswer
    );
}

#[tokio::test]
async fn a_client_without_the_token_gets_nothing_and_kills_nothing() {
    let (tcp, udp) = start().await;
    let wrong = TOKEN.replace('f', "e");
    for step in [Step::Greet(tcp.clone()), Step::Crash(tcp)] {
        assert_eq!(
            prober(&wrong).run(&step).await.unwrap_err().text,
            "connection closed"
        );
    }
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for datagram in [&wrong, "", TOKEN] {
        socket
            .send_to(datagram.as_bytes(), (Ipv4Addr::LOCALHOST, udp.port))
            .await
            .unwrap();
    }
    let mut first = [0; 64];
    let count = within(Duration::from_secs(30), socket.recv(&mut first))
        .await
        .unwrap();
    assert_eq!(&first[..count], TOKEN.as_bytes());
}

#[tokio::test]
async fn one_altered_byte_is_noticed() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut stream = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    server.write_all(b"paylOad").await.unwrap();
    assert_eq!(
        echo::exchange(&mut stream, b"payload")
            .await
            .unwrap_err()
            .kind,
        FaultKind::WrongAnswer
    );
}

#[test]
fn the_balancers_address_is_read_from_the_table_of_sockets() {
    let table = "sl local_address rem_address st\n\
        0: 0100007F:7530 0100007F:9000 01\n1: 0500000A:7530 00000000:0000 0A\n2: 00000000:7531 00000000:0000 0A\n\
        3: 000099FD000000000000000001000000:7532 00000000000000000000000000000000:0000 0A\n";
    let found = [30000, 30001, 30002, 30003].map(|port| listener_in(table, port));
    assert_eq!(
        found,
        ["10.0.0.5", "127.0.0.1", "fd99::1", ""].map(|text| text.parse::<IpAddr>().ok())
    );
}

#[test]
fn only_the_connections_of_one_service_in_one_network_are_counted() {
    let metrics = "swarmlet_kernel_path_connections_total{port=\"7000\",service=\"a\",network=\"k\"} 2\n\
        swarmlet_kernel_path_connections_total{port=\"0\",service=\"a\",network=\"k\"} 1\n\
        swarmlet_kernel_path_connections_total{port=\"7000\",service=\"a\",network=\"d\"} 10\n\
        swarmlet_kernel_path_endpoint_connections_total{service=\"a\",network=\"k\"} 100\n";
    assert_eq!(
        [
            kernel_connections(metrics, "a", "k"),
            kernel_connections(metrics, "b", "k")
        ],
        [3, 0]
    );
}

#[test]
fn the_load_leaves_a_slow_host_most_of_its_time() {
    for (request_ms, pause_ms) in [(0, 20), (5, 20), (100, 400), (10_000, 2_000)] {
        let pause = load_pause(Duration::from_millis(request_ms));
        assert_eq!(pause, Duration::from_millis(pause_ms));
    }
}
