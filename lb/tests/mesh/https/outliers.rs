//! Endpoints that do worse than their peers, behind a route and on Layer 4.

use swarmlet_lb::{status::OutlierReason, table::Policy};

use super::{routes::plain, *};
use crate::support::until;

const ERROR: &str = "HTTP/1.0 500 Error\r\nContent-Length: 1\r\n\r\nx";
const CUT_OFF: &str = "HTTP/1.0 200 OK\r\nContent-Length: 9\r\n\r\nx";
/// The endpoint keeps the connection open instead of answering.
const SILENCE: &str = "-";

/// Three endpoints, of which `x` gives this answer to every request.
async fn site_with(answer: &'static str, edit: fn(&mut Listener)) -> (Site, [Backend; 3]) {
    let bad = Backend::start(move |mut stream| async move {
        head(&mut stream).await;
        if answer == SILENCE {
            std::future::pending::<()>().await;
        }
        send(&mut stream, answer).await;
    });
    let backends = [bad.await, web("a").await, web("b").await];
    let mut site = Site::start().await;
    let named = ["x", "a", "b"].into_iter().zip(&backends);
    site.table.listeners = vec![Listener {
        endpoints: named.map(|(id, one)| ready(id, one.address)).collect(),
        outlier_detection: true,
        ..plain(site.port, "", site.backend.address)
    }];
    edit(&mut site.table.listeners[0]);
    site.apply().await;
    (site, backends)
}

/// Sends a request, and keeps its connection if no answer comes soon.
async fn ask(site: &Site, open: &mut Vec<TcpStream>) {
    let mut stream = site.tcp().await;
    send(&mut stream, GET).await;
    let answer = tokio::time::timeout(PATIENCE / 200, stream.read_u8()).await;
    open.extend(answer.is_err().then_some(stream));
}

#[tokio::test]
async fn an_endpoint_that_fails_or_is_silent_is_avoided_and_named() {
    let route: fn(&mut Listener) = |_| {};
    let layer_4: fn(&mut Listener) = |listener| listener.route = None;
    for (answer, edit, reason) in [
        (ERROR, route, OutlierReason::Failing),
        (CUT_OFF, route, OutlierReason::Failing),
        (SILENCE, route, OutlierReason::Silent),
        ("", layer_4, OutlierReason::Failing),
        (SILENCE, layer_4, OutlierReason::Silent),
    ] {
        let ((mut site, backends), mut open) = (site_with(answer, edit).await, Vec::new());
        until(&format!("the verdict on {answer:?}"), async || {
            for _ in 0..9 {
                ask(&site, &mut open).await;
            }
            site.mesh.listener(site.port).await.endpoints[0].avoided == Some(reason)
        })
        .await;
        let before = backends[0].accepted();
        for _ in 0..30 {
            ask(&site, &mut open).await;
        }
        assert!(backends[0].accepted() <= before + 3);
        let summary = site.mesh.client.summary().await.unwrap();
        assert_eq!(summary.avoided, [("x".to_owned(), reason)]);
    }
}

#[tokio::test]
async fn without_detection_or_peers_of_its_version_a_failing_endpoint_keeps_its_turns() {
    let edits: [fn(&mut Listener); 2] = [
        |listener| listener.outlier_detection = false,
        |listener| listener.endpoints[0].version = 1,
    ];
    for edit in edits {
        let (site, backends) = site_with(ERROR, edit).await;
        for _ in 0..90 {
            fetch(site.tcp().await, "a.test/", &[]).await;
        }
        assert_eq!(backends[0].accepted(), 30);
    }
}

#[tokio::test]
async fn least_conn_does_not_favour_an_endpoint_that_fails_fast() {
    let (mut site, backends) =
        site_with(ERROR, |listener| listener.outlier_detection = false).await;
    site.table.listeners[0].policy = Policy::LeastConn;
    let busy = ["a", "b"].map(|id| ready(id, site.backend.address));
    site.set_endpoints([&[ready("x", backends[0].address)], &busy[..]].concat())
        .await;
    let (mut open, mut taken) = (Vec::new(), Vec::new());
    for sent in 1..=300 {
        let mut stream = site.tcp().await;
        send(&mut stream, GET).await;
        tokio::select! {
            far = site.accepted.recv() => taken.push(far),
            _ = stream.read_u8() => {}
        }
        open.push(stream);
        assert_eq!(taken.len() + backends[0].accepted(), sent);
    }
    // With two random picks, the least loaded of three endpoints would get 200.
    assert!(backends[0].accepted() < 140, "{}", backends[0].accepted());
}

#[tokio::test]
async fn on_layer_4_an_endpoint_does_not_fail_by_closing_after_its_client() {
    let (mut site, _backends) = site_with(ERROR, |listener| listener.route = None).await;
    let careful = Backend::start(|mut stream| async move { drop(rest(&mut stream).await) }).await;
    site.table.listeners[0].endpoints[0].address = careful.address;
    site.apply().await;
    for _ in 0..90 {
        let mut stream = site.tcp().await;
        send(&mut stream, GET).await;
        stream.shutdown().await.unwrap();
        rest(&mut stream).await.unwrap();
    }
    let avoided = site.mesh.listener(site.port).await.endpoints[0].avoided;
    assert_ne!(avoided, Some(OutlierReason::Failing));
}
