//! Limits of time, connections and memory, and the access log.

use std::{io::ErrorKind::ConnectionReset, time::Duration};

use swarmlet_lb::access::{AccessLog, Format};

use super::*;
use crate::support::until;

/// A limit that a test awaits, and that its first steps keep even on a busy machine.
const SHORT: Duration = Duration::from_millis(500);

#[tokio::test]
async fn a_handshake_has_a_deadline() {
    let site = Site::start_with(|config| config.timeouts.handshake = SHORT).await;
    assert_eq!(rest(&mut site.tcp().await).await, Err(ConnectionReset));
}

#[tokio::test]
async fn a_head_has_a_deadline_and_a_response_has_none() {
    let mut site = Site::start_with(|config| config.timeouts.request = SHORT).await;
    let (mut near, mut far, _) = site.begin(GET).await;
    let mut slow = site.http1().await;
    send(&mut slow, "GET / HT").await;
    let mut mute = site.connect("a.test", "h2").await.unwrap();
    assert_eq!(rest(&mut slow).await, Err(ConnectionReset));
    assert_eq!(rest(&mut mute).await, Err(ConnectionReset));
    answer(&mut far, &mut near).await;
    assert_eq!(rest(&mut near).await.unwrap(), "");
}

#[tokio::test]
async fn idle_connections_end_in_order() {
    let mut site = Site::start_with(|config| {
        config.timeouts.kept = SHORT / 10;
        config.timeouts.parting = SHORT / 10;
    })
    .await;
    let (mut near, mut far, _) = site.begin(GET).await;
    answer(&mut far, &mut near).await;
    assert_eq!(rest(&mut far).await.unwrap(), "");
    site.mesh.client.shutdown().await.unwrap();
    assert_eq!(rest(&mut near).await.unwrap(), "");
}

#[tokio::test]
async fn silence_limits_apply() {
    let mut site = Site::start_with(|config| config.silence.idle_ms = Some(500)).await;
    let (_near, mut far, _) = site.begin(GET).await;
    assert_eq!(rest(&mut far).await, Err(ConnectionReset));

    let mut site = Site::start_with(|config| config.silence.half_closed_ms = Some(50)).await;
    site.make_raw().await;
    let (mut near, _far, _) = site.begin(GET).await;
    near.shutdown().await.unwrap();
    assert_eq!(rest(&mut near).await, Err(ConnectionReset));
}

#[tokio::test]
async fn streams_take_turns_if_descriptors_are_scarce() {
    let mut site = Site::start_with(|config| config.max_connections = Some(4)).await;
    let sender = site.http2().await;
    let _responses = [(); 4].map(|()| get2(&sender));
    let mut begun = [
        site.request().await,
        site.request().await,
        site.request().await,
    ];
    // The last place is left to a new client.
    site.http1().await;
    assert_eq!(site.backend.accepted(), 3);
    send(&mut begun[0].0, OK).await;
    site.request().await;
}

#[tokio::test]
async fn a_client_that_exceeds_the_memory_limit_is_reset() {
    let mut site = Site::start_with(|config| config.max_buffered = 1000).await;
    let sender = site.http2().await;
    let _unread = get2(&sender);
    let (mut far, _) = site.request().await;
    send(&mut far, "HTTP/1.0 200 OK\r\n\r\n").await;
    soon(
        "the reset",
        tokio::io::copy(&mut tokio::io::repeat(7), &mut far),
    )
    .await
    .unwrap_err();
    assert_eq!(site.mesh.listener(site.port).await.shed, 1);
    until("the memory is free", async || {
        site.mesh.client.status().await.unwrap().buffered == 0
    })
    .await;
}

#[tokio::test]
async fn connections_are_limited_counted_and_logged() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut site = Site::start_with(|config| {
        config.per_source.connections = Some(1);
        config.access_log = Some(AccessLog {
            path: file.path().to_owned(),
            format: Format::Line,
        });
    })
    .await;
    let (mut near, mut far, received) = site.begin(GET).await;
    site.connect("a.test", "h2").await.unwrap_err();
    answer(&mut far, &mut near).await;
    near.shutdown().await.unwrap();
    let status = site.mesh.listener(site.port).await;
    assert_eq!((status.accepted, status.refused), (2, 1));
    assert_eq!(status.traffic.bytes_to_endpoint, received.len() as u64);
    assert_eq!(status.traffic.bytes_to_client, OK.len() as u64);
    let log = || std::fs::read_to_string(file.path()).unwrap();
    until("three records", async || log().matches('\n').count() == 3).await;
    let request = "method=GET host=a.test path=/ status=200 endpoint=a ";
    for part in [
        "end=refused",
        "end=closed",
        "service=ng",
        request,
        "body_bytes=2 ",
    ] {
        assert_has(&log(), part);
    }
}
