//! Habits of real servers: silent closes, late answers, unread uploads.

use std::time::Duration;

use super::*;
use crate::support::until;

const POST: &str = "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 0\r\n\r\n";

fn post(sender: &SendRequest<Bytes>, kind: &str, len: usize) -> ResponseFuture {
    let request = Request::post("https://a.test/")
        .header("content-type", kind)
        .body(())
        .unwrap();
    let (response, mut body) = sender.clone().send_request(request, false).unwrap();
    body.send_data(vec![b'x'; len].into(), true).unwrap();
    response
}

#[tokio::test]
async fn a_post_reuses_a_connection_only_after_the_endpoint_has_kept_one_open() {
    let mut site = Site::start().await;
    let (mut near, mut first, _) = site.begin(POST).await;
    answer(&mut first, &mut near).await;
    send(&mut near, POST).await;
    let (mut second, _) = site.request().await;
    answer(&mut second, &mut near).await;
    assert_eq!(rest(&mut second).await.unwrap(), "");
    for request in [GET, POST] {
        send(&mut near, request).await;
        head(&mut first).await;
        answer(&mut first, &mut near).await;
    }
}

#[tokio::test]
async fn a_late_response_gets_504_and_a_late_body_does_not() {
    let mut site = Site::start().await;
    site.edit_route(|it| it.response_timeout_ms = Some(1_000))
        .await;
    let (mut begun, mut far, _) = site.begin(GET).await;
    send(&mut far, OK.strip_suffix('k').unwrap()).await;
    let (mut near, _silent, _) = site.begin(GET).await;
    assert_has(&body(&mut near).await, "504");
    send(&mut far, "k").await;
    assert_eq!(body(&mut begun).await, "ok");
}

#[tokio::test]
async fn a_204_loses_its_length() {
    let mut site = Site::start().await;
    let response = get2(&site.http2().await);
    let (mut far, _) = site.request().await;
    send(
        &mut far,
        "HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n",
    )
    .await;
    assert_eq!(
        response.await.unwrap().headers().get("content-length"),
        None
    );
}

#[tokio::test]
async fn a_trusted_proxy_may_be_idle_for_longer() {
    let mut site = Site::start_with(|it| it.timeouts.request = Duration::from_millis(200)).await;
    let (backend, port) = (web("a").await, own_port());
    site.table
        .listeners
        .insert(0, routes::plain(port, "", backend.address));
    site.edit_route(trust_loopback).await;
    let mut proxy = TcpStream::connect((own_ip(), port)).await.unwrap();
    assert_eq!(get(&mut proxy, "a.test").await, "a");
    assert_eq!(rest(&mut site.http1().await).await.unwrap_or_default(), "");
    assert_eq!(get(&mut proxy, "a.test").await, "a");
}

#[tokio::test]
async fn a_grpc_stream_whose_endpoint_is_gone_ends_with_unavailable() {
    let mut site = Site::start().await;
    let response = post(&site.http2().await, "application/grpc", 0);
    let far = soon("a connect", site.accepted.recv()).await.unwrap();
    let server = tokio::spawn(async {
        let mut server = h2::server::handshake(far).await.unwrap();
        let (_, mut respond) = server.accept().await.unwrap().unwrap();
        let _stream = respond.send_response(hyper::Response::new(()), false);
        server.accept().await;
    });
    let mut stream = response.await.unwrap().into_body();
    server.abort();
    let trailers = soon("the trailers", stream.trailers()).await.unwrap();
    assert_eq!(trailers.unwrap()["grpc-status"], "14");
}

#[tokio::test]
async fn stalled_uploads_count_in_the_budget_and_block_no_other_stream() {
    let mut site = Site::start().await;
    site.table.listeners[0].expects_endpoint = true;
    site.add("b.test", site.backend.address);
    site.set_endpoints(Vec::new()).await;
    let mut sender = site.http2().await;
    let stalled: Vec<_> = (0..8)
        .map(|_| post(&sender, "text/plain", 2 << 20))
        .collect();
    let held = async |site: &mut Site| site.mesh.client.status().await.unwrap().buffered;
    until("eight full windows", async || {
        held(&mut site).await == 2 << 20
    })
    .await;
    let request = Request::post("https://b.test/").body(()).unwrap();
    let (response, mut upload) = sender.send_request(request, false).unwrap();
    upload.send_data("small".into(), true).unwrap();
    let (mut far, _) = site.request().await;
    through(&mut far, "0\r\n\r\n").await.unwrap();
    send(&mut far, OK).await;
    assert_eq!(response.await.unwrap().status(), 200);
    drop(stalled);
    until("free memory", async || held(&mut site).await == 0).await;
}
