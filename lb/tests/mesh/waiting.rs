//! Clients that wait for an endpoint that the table expects.

use std::time::Duration;

use swarmlet_lb::{
    Event,
    table::{Endpoint, Listener},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::support::{
    Backend, Mesh, PATIENCE, Refusing, assert_reset, event, fetch, listener, own_ip, own_port,
    ready, reset, say, soon, until,
};

fn expecting(port: u16, endpoints: Vec<Endpoint>) -> Listener {
    Listener {
        expects_endpoint: true,
        ..listener(port, endpoints)
    }
}

/// A balancer whose clients do not give up within the test.
async fn patient(max_connections: usize) -> (Mesh, u16) {
    let mut mesh = Mesh::start_with(|config| {
        config.max_connections = Some(max_connections);
        config.timeouts.successor = PATIENCE * 10;
        config.timeouts.gap = PATIENCE * 10;
    })
    .await;
    let port = own_port();
    mesh.set(&[expecting(port, vec![])]).await;
    (mesh, port)
}

pub(crate) async fn until_waiting(mesh: &mut Mesh, port: u16, count: u64) {
    until("so many clients wait", async || {
        mesh.listener(port).await.waiting == count
    })
    .await;
}

async fn waiting(mesh: &mut Mesh, port: u16) -> TcpStream {
    let before = mesh.listener(port).await.waiting;
    let client = TcpStream::connect((own_ip(), port)).await.unwrap();
    until_waiting(mesh, port, before + 1).await;
    client
}

async fn rest(client: &mut TcpStream) -> String {
    let mut text = String::new();
    let read = soon("the answer", client.read_to_string(&mut text));
    read.await.unwrap();
    text
}

#[tokio::test]
async fn the_successor_gets_what_a_client_has_sent_even_in_a_replaced_balancer() {
    let (mut mesh, port) = patient(100).await;
    let mut client = waiting(&mut mesh, port).await;
    client.write_all(b"request").await.unwrap();
    client.shutdown().await.unwrap();
    reset(waiting(&mut mesh, port).await);
    until_waiting(&mut mesh, port, 1).await;
    let mut events = mesh.events().await;
    mesh.client.retire(Duration::MAX).await.unwrap();
    event(&mut events, |event| *event == Event::ShuttingDown).await;
    let echo = Backend::echo().await;
    mesh.set(&[expecting(port, vec![ready("a", echo.address)])])
        .await;
    assert_eq!(rest(&mut client).await, "request");
    soon("the end", mesh.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn clients_wait_until_the_successor_listens() {
    let (mut mesh, port) = patient(100).await;
    let refusing = Refusing::new();
    let mut early = waiting(&mut mesh, port).await;
    mesh.set(&[expecting(port, vec![ready("a", refusing.address)])])
        .await;
    let mut late = waiting(&mut mesh, port).await;
    let _backend = Backend::serve(refusing.recover(), |stream| say(stream, "a".to_owned()));
    assert_eq!(rest(&mut early).await + &rest(&mut late).await, "aa");
    let status = mesh.listener(port).await;
    assert_eq!((status.waiting, status.unserved), (0, 0));
}

#[tokio::test]
async fn clients_are_released_if_no_endpoint_comes() {
    let (mut mesh, port) = patient(100).await;
    for table in [vec![listener(port, vec![])], vec![]] {
        mesh.set(&[expecting(port, vec![])]).await;
        let mut client = waiting(&mut mesh, port).await;
        mesh.set(&table).await;
        assert_reset(&mut client).await;
        fetch(port).await.unwrap_err();
    }
    let limit = Duration::from_millis(300);
    let mut mesh = Mesh::start_with(|config| config.timeouts.successor = limit).await;
    mesh.set(&[expecting(port, vec![])]).await;
    let begun = std::time::Instant::now();
    fetch(port).await.unwrap_err();
    assert!(begun.elapsed() >= limit);
    assert_eq!(mesh.listener(port).await.unserved, 1);
}

#[tokio::test]
async fn waiting_clients_leave_room_for_other_ports() {
    let (mut mesh, port) = patient(16).await;
    let (other, backend) = (own_port(), Backend::named("b").await);
    let serving = listener(other, vec![ready("b", backend.address)]);
    mesh.set(&[expecting(port, vec![]), serving]).await;
    let mut clients = Vec::new();
    for _ in 0..9 {
        clients.push(waiting(&mut mesh, port).await);
    }
    for _ in 0..16 {
        clients.extend(TcpStream::connect((own_ip(), port)).await);
    }
    assert_eq!(fetch(other).await.unwrap(), "b");
    // Clients that have closed their connections give way.
    drop(clients);
    until("half of the places are free", async || {
        mesh.listener(port).await.waiting <= 8
    })
    .await;
}
