//! Ports that follow a primary.

use std::time::Duration;

use swarmlet_lb::{
    control::ClientError,
    table::{Endpoint, Listener, Table},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc::UnboundedReceiver,
};

use crate::support::{
    Backend, Mesh, PATIENCE, Silent, assert_reset, draining, fetch, listener, own_ip, own_port,
    ready, soon, until,
};

fn following(port: u16, primary: Option<Endpoint>) -> Listener {
    Listener {
        follows_primary: true,
        expects_endpoint: true,
        ..listener(port, Vec::from_iter(primary))
    }
}

async fn open(port: u16, accepted: &mut UnboundedReceiver<TcpStream>) -> [TcpStream; 2] {
    let client = TcpStream::connect((own_ip(), port)).await.unwrap();
    let mut ends = [client, soon("a connect", accepted.recv()).await.unwrap()];
    assert_open(&mut ends).await;
    ends
}

async fn assert_open([client, server]: &mut [TcpStream; 2]) {
    client.write_u8(1).await.unwrap();
    soon("a request", server.read_u8()).await.unwrap();
    server.write_u8(2).await.unwrap();
    soon("an answer", client.read_u8()).await.unwrap();
}

#[tokio::test]
async fn only_the_primary_keeps_its_connections() {
    let (mut mesh, port) = (Mesh::start().await, own_port());
    let (backend, mut accepted) = Backend::handing_over().await;
    let serving = |port, id| following(port, Some(ready(id, backend.address)));
    let (a, b) = (|| serving(port, "a"), || serving(port, "b"));
    let plain = |id| listener(port, vec![ready(id, backend.address)]);
    let unconfirmed = following(port, Some(draining("a", backend.address)));
    let other_service = || Listener {
        service: "other".to_owned(),
        ..b()
    };
    // The connection begins with the first table, and survives all but the last.
    for tables in [
        vec![a(), b()],
        vec![a(), unconfirmed, a(), following(port, None)],
        vec![plain("a"), a(), plain("a"), b()],
        vec![a(), plain("b"), b()],
        vec![plain("a"), other_service(), b()],
        vec![a(), serving(own_port(), "a"), b()],
        vec![a(), other_service()],
    ] {
        mesh.set(&tables[..1]).await;
        let mut ends = open(port, &mut accepted).await;
        for listener in tables {
            assert_open(&mut ends).await;
            mesh.set(&[listener]).await;
        }
        for end in &mut ends {
            assert_reset(end).await;
        }
    }
    mesh.set(&[a()]).await;
    let mut ends = open(port, &mut accepted).await;
    mesh.client.retire(Duration::MAX).await.unwrap();
    assert_open(&mut ends).await;
    let last = Table {
        version: u64::MAX,
        listeners: vec![b()],
        ..Table::default()
    };
    // This table ends the last connection, so the balancer may end before its acknowledgement.
    let ack = mesh.client.set_table(&last).await;
    assert!(matches!(ack, Ok(_) | Err(ClientError::Closed)), "{ack:?}");
    assert_reset(&mut ends[0]).await;
    soon("the replaced balancer ends", mesh.task)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn a_connect_to_a_lost_primary_moves_to_its_successor() {
    let mut mesh = Mesh::start_with(|config| config.timeouts.connect = PATIENCE * 10).await;
    let (port, lost, successor) = (own_port(), Silent::new(), Backend::named("b").await);
    mesh.set(&[following(port, Some(ready("a", lost.address)))])
        .await;
    let client = tokio::spawn(fetch(port));
    until("a connect", async || {
        mesh.listener(port).await.traffic.active == 1
    })
    .await;
    mesh.set(&[following(port, Some(ready("b", successor.address)))])
        .await;
    assert_eq!(client.await.unwrap().unwrap(), "b");
}
