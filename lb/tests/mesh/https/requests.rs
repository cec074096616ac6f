//! What endpoints and clients receive.

use std::io::ErrorKind::ConnectionReset;

use swarmlet_lb::proxy::Version;

use super::*;
use crate::support::reset;

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npong\r\n";
const EARLY: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\npong";

/// Checks that a head has exactly these lines and those that the balancer adds.
#[track_caller]
fn check_head(head: &str, lines: &[&str]) {
    let added = [
        "Host: a.test",
        "X-Forwarded-For: 127.0.0.1",
        "X-Forwarded-Host: a.test",
        "X-Forwarded-Proto: https",
    ];
    let mut expected = [lines, &added].concat();
    let mut found: Vec<_> = head.trim_end().lines().collect();
    expected.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn forged_and_hop_by_hop_headers_are_removed() {
    let mut site = Site::start().await;
    let request = "GET https://a.test/x?y HTTP/1.1\r\nHost: other\r\nAccept: all\r\n\
        X-Forwarded-For: 1\r\nX_Forwarded_For: 2\r\nX~Real~IP: 5\r\nX-Forwarded-Port: 3\r\nX-Real-IP: 4\r\n\
        Forwarded: for=5\r\nConnection: private, x-forwarded-proto, upgrade\r\nPrivate: 6\r\n\
        Upgrade: h2c\r\nKeep-Alive: 7\r\n\r\n";
    let (mut near, mut far, received) = site.begin(request).await;
    check_head(&received, &["GET /x?y HTTP/1.1", "Accept: all"]);
    send(
        &mut far,
        "HTTP/1.0 204 No Content\r\nDate: d\r\nConnection: close, a\r\nA: 1\r\n\r\n",
    )
    .await;
    assert_eq!(
        head(&mut near).await,
        "HTTP/1.1 204 No Content\r\nDate: d\r\n\r\n"
    );
}

#[tokio::test]
async fn http2_becomes_http1() {
    let mut site = Site::start().await;
    let mut sender = site.http2().await;
    for is_complete in [false, true] {
        let request = Request::post("https://a.test/x")
            .header("cookie", "a=1")
            .header("cookie", "b=2");
        let (response, mut upload) = sender
            .send_request(request.body(()).unwrap(), false)
            .unwrap();
        let (mut far, received) = site.request().await;
        check_head(
            &received,
            &[
                "POST /x HTTP/1.1",
                "Cookie: a=1; b=2",
                "Transfer-Encoding: chunked",
            ],
        );
        upload.send_data("ping".into(), is_complete).unwrap();
        through(&mut far, "ping\r\n").await.unwrap();
        send(&mut far, if is_complete { CHUNKED } else { EARLY }).await;
        let mut download = soon("the response", response).await.unwrap().into_body();
        assert_eq!(download.data().await.unwrap().unwrap(), "pong");
        if is_complete {
            assert_eq!(head(&mut far).await, "0\r\n\r\n");
            drop(far);
            soon("the reset", download.data())
                .await
                .unwrap()
                .unwrap_err();
        } else {
            upload.send_reset(h2::Reason::NO_ERROR);
            assert_eq!(rest(&mut far).await, Err(ConnectionReset));
        }
    }
}

#[tokio::test]
async fn ambiguous_requests_reach_no_endpoint() {
    let site = Site::start().await;
    for (start, status) in [
        ("GET / HTTP/1.1\r\nHost: b.test", 400),
        ("GET https://user@a.test/ HTTP/1.1", 400),
        ("GET https://a.test:evil.test/ HTTP/1.1", 400),
        (
            "POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2",
            400,
        ),
        ("POST / HTTP/1.1\r\nTransfer-Encoding : chunked", 400),
        ("POST / HTTP/1.1\r\nTransfer-Encoding: gzip, chunked", 501),
        ("CONNECT a.test:22 HTTP/1.1", 501),
    ] {
        let mut near = site.http1().await;
        send(&mut near, &format!("{start}\r\nHost: a.test\r\n\r\n")).await;
        assert_has(&head(&mut near).await, &format!("HTTP/1.1 {status}"));
    }
    assert_eq!(site.backend.accepted(), 0);
}

#[tokio::test]
async fn a_body_has_one_framing_and_no_trailers() {
    let mut site = Site::start().await;
    let request = "GET / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 3\r\nTrailer: Forwarded\r\n\
        Transfer-Encoding: chunked\r\n\r\n1;x=y\r\na\r\n0\r\nForwarded: 1\r\n\r\n";
    let (_near, mut far, received) = site.begin(request).await;
    check_head(&received, &["GET / HTTP/1.1", "Transfer-Encoding: chunked"]);
    assert_eq!(head(&mut far).await, "1\r\na\r\n0\r\n\r\n");
}

#[tokio::test]
async fn a_truncated_body_is_a_reset() {
    let mut site = Site::start().await;
    for response in [CHUNKED, "HTTP/1.0 200 OK\r\n\r\npong"] {
        let (mut near, mut far, _) = site.begin(GET).await;
        send(&mut far, response).await;
        through(&mut near, "pong").await.unwrap();
        reset(far);
        assert_eq!(rest(&mut near).await, Err(ConnectionReset));
    }
    let request = "PUT / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n";
    let (mut near, mut far, _) = site.begin(request).await;
    near.shutdown().await.unwrap();
    assert_eq!(rest(&mut far).await, Err(ConnectionReset));
}

#[tokio::test]
async fn an_upgrade_becomes_a_tunnel_only_if_both_sides_agree() {
    let mut site = Site::start().await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let request = format!("GET / HTTP/1.1\r\nHost: a.test\r\n{upgrade}");
    let response = format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}hello");
    let (mut near, mut far, received) = site.begin(&request).await;
    check_head(
        &received,
        &[
            "GET / HTTP/1.1",
            "Connection: Upgrade",
            "Upgrade: websocket",
        ],
    );
    send(&mut far, &response).await;
    assert_has(
        &through(&mut near, "hello").await.unwrap(),
        "Upgrade: websocket",
    );
    assert_eq!(site.mesh.listener(site.port).await.traffic.active, 1);
    check_half_close(near, far).await;

    let (mut near, mut far, _) = site.begin(GET).await;
    send(&mut far, &response).await;
    assert_has(&body(&mut near).await, "502");
}

async fn check_half_close(mut near: Stream, mut far: TcpStream) {
    send(&mut near, "ping").await;
    near.shutdown().await.unwrap();
    assert_eq!(rest(&mut far).await.unwrap(), "ping");
    let bulk = "pong".repeat(100_000);
    let sent = bulk.clone();
    tokio::spawn(async move { send(&mut far, &sent).await });
    assert!(rest(&mut near).await.unwrap() == bulk);
}

#[tokio::test]
async fn raw_passes_on_bytes_ends_and_resets() {
    let mut site = Site::start().await;
    site.make_raw().await;
    let (near, far, received) = site.begin(GET).await;
    assert_eq!(received, GET);
    check_half_close(near, far).await;
    let (mut near, far, _) = site.begin(GET).await;
    reset(far);
    assert_eq!(rest(&mut near).await, Err(ConnectionReset));
    let (mut near, mut far, _) = site.begin(GET).await;
    near.get_mut().0.shutdown().await.unwrap();
    assert_eq!(rest(&mut far).await, Err(ConnectionReset));
}

#[tokio::test]
async fn clients_do_not_share_a_proxy_header() {
    let mut site = Site::start_with(|config| config.threads = Some(1)).await;
    site.table.listeners[0].accept_proxy = vec!["127.0.0.0/8".parse().unwrap()];
    site.table.listeners[0].endpoints[0].proxy_protocol = Some(Version::V1);
    site.apply().await;
    site.connect("a.test", "h2").await.unwrap_err();
    let mut kept = Vec::new();
    for source in ["192.0.2.1", "192.0.2.2"] {
        let header = format!("PROXY TCP4 {source} 192.0.2.9 5000 443\r\n");
        // The header and the handshake arrive in one packet.
        let mut tcp = tokio::io::BufWriter::new(site.tcp().await);
        tcp.write_all(header.as_bytes()).await.unwrap();
        let connector = site.connector(&rustls::version::TLS13, "http/1.1");
        let mut near = connector
            .connect("a.test".try_into().unwrap(), tcp)
            .await
            .unwrap();
        send(&mut near, GET).await;
        let (mut far, received) = site.request().await;
        assert!(received.starts_with(&header), "{received}");
        assert_has(&received, &format!("X-Forwarded-For: {source}\r\n"));
        send(&mut far, OK).await;
        assert_eq!(body(&mut near).await, "ok");
        kept.push(far);
    }
}

#[tokio::test]
async fn an_upload_continues_after_an_early_response() {
    let mut site = Site::start().await;
    let request = "PUT / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 4\r\n\r\n";
    let (mut near, mut far, _) = site.begin(request).await;
    answer(&mut far, &mut near).await;
    send(&mut near, "late").await;
    through(&mut far, "late").await.unwrap();
}

#[tokio::test]
async fn informational_responses_of_an_endpoint_are_skipped() {
    const HINTS: &str = "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n";
    let mut site = Site::start().await;
    let request =
        "PUT / HTTP/1.1\r\nHost: a.test\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
    let (mut near, mut far, received) = site.begin(request).await;
    assert!(!received.contains("Expect"), "{received}");
    assert_has(&head(&mut near).await, "HTTP/1.1 100 Continue");
    send(&mut near, "body").await;
    through(&mut far, "body").await.unwrap();
    send(&mut far, HINTS).await;
    answer(&mut far, &mut near).await;
}
