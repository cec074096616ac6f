//! Routes by name and path, with and without TLS; gRPC; what real peers send.

use hyper::{HeaderMap, Response};
use swarmlet_lb::{
    metrics::Page,
    table::{Redirect, Route},
};

use super::*;
use crate::support::until;

/// A listener without TLS. `written` is `NAME/PATH`; both parts can be empty.
pub(super) fn plain(port: u16, written: &str, address: SocketAddr) -> Listener {
    let (name, path) = written.split_at(written.find('/').unwrap_or(written.len()));
    Listener {
        route: Some(Route {
            hosts: Vec::from_iter((!name.is_empty()).then(|| name.to_owned())),
            path: path.to_owned(),
            ..Route::default()
        }),
        ..listener(port, vec![ready("a", address)])
    }
}

async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), host: &str, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
    send(stream, &request).await;
    body(stream).await
}

#[tokio::test]
async fn each_request_of_a_connection_is_routed_and_counted() {
    let mut site = Site::start().await;
    let (root, api) = (web("root").await, web("api").await);
    let mut routed = plain(site.port, "/api", api.address);
    routed.tls.clone_from(&site.table.listeners[0].tls);
    site.table.listeners.push(routed);
    site.set_endpoints(vec![ready("a", root.address)]).await;
    let mut near = site.http1().await;
    for (path, expected) in [
        ("/api/x", "api"),
        ("/apix", "root"),
        ("/x/%2e%2e/api", "api"),
        ("/api/../x", "root"),
    ] {
        assert_eq!(ask(&mut near, "a.test", path).await, expected, "{path}");
    }
    // The route keeps its counters, and the connection uses the new table.
    site.table.listeners.remove(0);
    site.apply().await;
    assert_eq!(ask(&mut near, "a.test", "/api").await, "api");
    assert_has(&ask(&mut near, "a.test", "/").await, "404");
    site.set_endpoints(Vec::new()).await;
    assert_has(&ask(&mut site.http1().await, "a.test", "/api").await, "503");

    until("four requests", async || {
        let route = site.mesh.listener(site.port).await.route.unwrap();
        route.requests.by_class == [0, 3, 0, 0, 1]
    })
    .await;
    let mut page = Page::default();
    page.balancers(&[site.mesh.client.status().await.unwrap()]);
    let page = page.text().unwrap();
    assert_has(&page, "name=\"a.test\",path=\"/api\",class=\"2xx\"} 3");
    assert_has(&page, "swarmlet_lb_request_seconds_count{");
}

#[tokio::test]
async fn plain_routes_share_their_port_with_redirects() {
    let mut site = Site::start().await;
    let (port, named, other) = (own_port(), web("named").await, web("other").await);
    site.table.listeners.extend([
        plain(port, "b.test", named.address),
        plain(port, "a.test/.well-known", named.address),
        plain(port, "", other.address),
    ]);
    let (listen, to) = (port.into(), site.port.into());
    site.table.redirects.push(Redirect { listen, to });
    assert_eq!(site.apply().await.port_errors, []);
    let mut near = TcpStream::connect((own_ip(), port)).await.unwrap();
    assert_eq!(ask(&mut near, "B.test:80", "/").await, "named");
    assert_eq!(ask(&mut near, "a.test", "/.well-known/x").await, "named");
    assert_eq!(ask(&mut near, "10.0.0.1", "/").await, "other");
    let location = format!("https://a.test:{}/x\n", site.port);
    assert_eq!(ask(&mut near, "a.test", "/x").await, location);

    // The listeners of the port stay the same.
    site.table.redirects.clear();
    site.apply().await;
    assert_eq!(ask(&mut near, "a.test", "/x").await, "other");
}

#[tokio::test]
async fn a_prefix_is_stripped_and_only_trusted_proxies_are_believed() {
    let mut site = Site::start().await;
    site.table.listeners = vec![plain(site.port, "/api", site.backend.address)];
    let request = "GET /x/../api/a%2Fb?c=/../d HTTP/1.1\r\nHost: a.test\r\nX-Forwarded-For: 192.0.2.1\r\n\
        X-Forwarded-For: 192.0.2.2\r\nX-Forwarded-Proto: https\r\nX-Forwarded-Host: forged\r\n\
        X-Forwarded-Prefix: forged\r\n\r\n";
    let trusted = [
        "GET /a%2Fb?c=/../d HTTP",
        "For: 192.0.2.1, 192.0.2.2, 127.0.0.1\r\n",
        "Proto: https\r\n",
        "Prefix: /api\r\n",
    ];
    let others = [
        "GET /api/a%2Fb?c=/../d HTTP",
        "For: 127.0.0.1\r\n",
        "Proto: http\r\n",
        "Host: a.test\r\n",
    ];
    for (network, strip_path, parts) in [("127.0.0.0/8", true, trusted), ("::1", false, others)] {
        let route = site.table.listeners[0].route.as_mut().unwrap();
        route.trust_proxy = vec![network.parse().unwrap()];
        route.strip_path = strip_path;
        site.apply().await;
        let mut near = site.tcp().await;
        send(&mut near, request).await;
        let (_far, received) = site.request().await;
        for part in parts {
            assert_has(&received, part);
        }
        assert!(!received.contains("forged"), "{received}");
    }
}

#[tokio::test]
async fn quotes_many_headers_and_their_case_pass() {
    let mut site = Site::start().await;
    let request = "PUT /?a=\"b\" HTTP/1.1\r\nHost: a.test\r\nSec-WebSocket-Key: k\r\n\
        Content-Length: 3\r\n\r\n ?\"";
    let (mut near, mut far, received) = site.begin(request).await;
    assert_has(&received, "PUT /?a=%22b%22 HTTP/1.1\r\n");
    assert_has(&received, "Sec-WebSocket-Key: k");
    assert_eq!(through(&mut far, "\"").await.unwrap(), " ?\"");
    let cookies = "Set-Cookie: a=b\r\n".repeat(120);
    let response = format!("HTTP/1.1 204 No Content\r\nSec-WebSocket-Accept: a\r\n{cookies}\r\n");
    send(&mut far, &response).await;
    let answered = head(&mut near).await;
    assert_has(&answered, "Sec-WebSocket-Accept: a");
    assert_eq!(answered.matches("Set-Cookie: a=b").count(), 120);
}

/// A gRPC server. `/echo` returns the first message, and any other method is unavailable.
async fn grpc() -> Backend {
    Backend::start(|stream| async move {
        let mut connection = h2::server::handshake(stream).await.unwrap();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            tokio::spawn(async move {
                assert_eq!(request.headers()["te"], "trailers");
                assert_eq!(request.uri().host(), Some("a.test"));
                if request.uri().path() != "/echo" {
                    let head = Response::builder().header("grpc-status", "14");
                    respond.send_response(head.body(()).unwrap(), true).unwrap();
                    return;
                }
                let mut messages = request.into_body();
                let mut answer = respond.send_response(Response::new(()), false).unwrap();
                let message = messages.data().await.unwrap().unwrap();
                answer.send_data(message, false).unwrap();
                while let Some(Ok(_)) = messages.data().await {}
                let mut trailers = HeaderMap::new();
                trailers.insert("grpc-status", "0".parse().unwrap());
                answer.send_trailers(trailers).unwrap();
            });
        }
    })
    .await
}

#[tokio::test]
async fn grpc_streams_and_trailers_pass_with_and_without_tls() {
    let mut site = Site::start().await;
    let (port, server) = (own_port(), grpc().await);
    site.table.listeners.push(plain(port, "", server.address));
    site.set_endpoints(vec![ready("a", server.address)]).await;
    let tcp = TcpStream::connect((own_ip(), port)).await.unwrap();
    let (without_tls, connection) = h2::client::handshake(tcp).await.unwrap();
    tokio::spawn(connection);
    for (port, sender) in [(site.port, site.http2().await), (port, without_tls)] {
        let call = |method: &str| {
            let request = Request::post(format!("https://a.test/{method}"));
            let request = request.header("content-type", "application/grpc+proto");
            let sent = sender
                .clone()
                .send_request(request.body(()).unwrap(), false);
            sent.unwrap()
        };
        let (response, mut upload) = call("echo");
        upload.send_data("ping".into(), false).unwrap();
        let mut download = soon("the response", response).await.unwrap().into_body();
        let message = soon("the message", download.data()).await;
        assert_eq!(message.unwrap().unwrap(), "ping");
        upload.send_data(Bytes::new(), true).unwrap();
        let trailers = soon("the trailers", download.trailers()).await;
        assert_eq!(trailers.unwrap().unwrap()["grpc-status"], "0");

        let (response, _upload) = call("other");
        let response = soon("the status", response).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "14");
        until("both calls have ended", async || {
            let status = site.mesh.listener(port).await;
            (
                status.route.unwrap().requests.by_class,
                status.traffic.active,
            ) == ([0, 1, 0, 0, 1], 0)
        })
        .await;
    }
}

#[tokio::test]
async fn ambiguous_routes_are_refused() {
    let site = Site::start().await;
    let route = |written| plain(80, written, site.backend.address);
    let secure = |written, raw| Listener {
        tls: Some(Tls {
            names: vec!["a.test".to_owned()],
            raw,
        }),
        ..route(written)
    };
    let raw = Listener {
        route: None,
        ..secure("", true)
    };
    for (listeners, expected) in [
        (vec![route("/a"), route("/a")], "name */a is listed twice"),
        (vec![route("b/a"), route("b/a")], "name b/a is listed twice"),
        (vec![route("/a"), listener(80, Vec::new())], "for service"),
        (vec![route("/a"), secure("/b", false)], "for service"),
        (vec![raw, secure("/b", false)], "a.test/b is listed twice"),
        (vec![route("/a/")], "invalid path"),
        (vec![secure("/a", true)], "remove raw"),
        (vec![secure("b/a", false)], "remove hosts"),
    ] {
        let table = Table {
            listeners,
            ..Table::default()
        };
        assert_has(&table.validate().unwrap_err().to_string(), expected);
    }
}
