//! Passthrough, old versions of HTTP, and the headers of trusted proxies.

use rustls::{
    CipherSuite, CipherSuiteCommon, ClientConnection, SupportedCipherSuite, Tls13CipherSuite,
    crypto::ring::{cipher_suite::*, default_provider},
};
use swarmlet_lb::proxy::Version;

use super::{routes::plain, *};

/// A first message of TLS for `a.test`, in records of 100 bytes.
fn hello(alpn: &str) -> Vec<u8> {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let mut config = builder
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    (config.alpn_protocols, config.max_fragment_size) = (vec![alpn.into()], Some(100));
    let mut client = ClientConnection::new(config.into(), "a.test".try_into().unwrap()).unwrap();
    let mut bytes = Vec::new();
    client.write_tls(&mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn passthrough_forwards_every_byte_and_no_request_of_another_name() {
    let (mut site, other) = (Site::start().await, web("other").await);
    site.add("*.test", other.address);
    site.add("b.test", other.address);
    site.table.listeners[0].endpoints[0].proxy_protocol = Some(Version::V1);
    site.edit_route(|route| route.passthrough = true).await;
    // TLS 1.0 has no list of signature algorithms, which rustls demands.
    let old = [
        &b"\x16\x03\x01\0\x3e\x01\0\0\x3a\x03\x01"[..],
        &[7; 32],
        b"\0\0\x02\0\x2f\x01\0\0\x0f\0\0\0\x0b\0\x09\0\0\x06a.test",
    ];
    for (hello, segment_len) in [
        (hello("h2"), 7),
        (hello("acme-tls/1"), 9_000),
        (old.concat(), 7),
    ] {
        let (mut near, sent) = (site.tcp().await, [hello, vec![23; 5_000]].concat());
        near.set_nodelay(true).unwrap();
        for segment in sent.chunks(segment_len) {
            near.write_all(segment).await.unwrap();
        }
        near.shutdown().await.unwrap();
        let mut far = soon("a connect", site.accepted.recv()).await.unwrap();
        assert_has(&through(&mut far, "\r\n").await.unwrap(), "PROXY TCP4");
        let mut received = Vec::new();
        soon("the end", far.read_to_end(&mut received))
            .await
            .unwrap();
        assert_eq!(received, sent);
        send(&mut far, "answer").await;
        drop(far);
        assert_eq!(rest(&mut near).await.unwrap(), "answer");
    }
    let mut near = site.connect("b.test", "http/1.1").await.unwrap();
    assert_eq!(get(&mut near, "b.test").await, "other");
    assert_has(&get(&mut near, "A.test.").await, "421");
    // Another port may need a certificate for the name.
    site.table.challenges = vec![site.issue("a.test")];
    site.apply().await;
    site.connect("a.test", "acme-tls/1").await.unwrap();
}

#[tokio::test]
async fn a_route_can_refuse_http2() {
    let mut site = Site::start().await;
    let earlier = site.http2().await;
    site.edit_route(|route| route.http1_only = true).await;
    assert_eq!(get2(&earlier).await.unwrap().status(), 421);
    assert!(site.connect("a.test", "h2").await.is_err());
    site.add("a.test", site.backend.address);
    site.edit_route(|route| route.path = "/git".to_owned())
        .await;
    for (offered, expected) in [("h2,http/1.1", "http/1.1"), ("h2", "h2")] {
        let near = site.connect("a.test", offered).await.unwrap();
        assert_eq!(near.get_ref().1.alpn_protocol(), Some(expected.as_bytes()));
    }
}

#[tokio::test]
async fn a_client_with_the_cipher_suites_of_gnutls_gets_http1() {
    let (site, mut provider) = (Site::start().await, default_provider());
    let base = TLS13_AES_128_GCM_SHA256.tls13().unwrap();
    let common = CipherSuiteCommon {
        suite: CipherSuite::TLS13_AES_128_CCM_SHA256,
        ..base.common
    };
    provider.cipher_suites = vec![
        TLS13_AES_256_GCM_SHA384,
        TLS13_CHACHA20_POLY1305_SHA256,
        TLS13_AES_128_GCM_SHA256,
        SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite { common, ..*base }))),
        TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    ];
    let builder =
        ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    let mut config = builder
        .unwrap()
        .with_root_certificates(site.roots.clone())
        .with_no_client_auth();
    config.alpn_protocols = vec!["h2".into(), "http/1.1".into()];
    let near = TlsConnector::from(Arc::new(config))
        .connect("a.test".try_into().unwrap(), site.tcp().await);
    assert_eq!(
        near.await.unwrap().get_ref().1.alpn_protocol().unwrap(),
        b"http/1.1"
    );
}

#[tokio::test]
async fn only_a_default_route_takes_http_1_0_without_a_host() {
    let (mut site, open) = (Site::start().await, web("open").await);
    for (name, version, allow, expected) in [
        ("", "1.0", None, "open"),
        ("", "1.1", None, " 400 "),
        ("a.test", "1.0", None, " 400 "),
        ("", "1.0", Some(Vec::new()), " 403 "),
    ] {
        site.table.listeners = vec![plain(site.port, name, open.address)];
        site.edit_route(|route| route.allow = allow).await;
        let mut near = site.tcp().await;
        send(&mut near, &format!("GET / HTTP/{version}\r\n\r\n")).await;
        assert_has(&rest(&mut near).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn named_headers_pass_only_from_a_trusted_proxy() {
    let mut site = Site::start().await;
    let request = "GET /in/a HTTP/1.1\r\nHost: a.test\r\nX-Forwarded-Host: told\r\nX-User: told\r\nX_User: forged\r\n\
                   X-Forwarded-Prefix: /told/\r\nX-Forwarded_Host: forged\r\nX-Real-IP: forged\r\n\r\n";
    site.edit_route(|route| {
        (route.path, route.strip_path) = ("/in".to_owned(), true);
        route.trust_headers = ["x-forwarded-host", "x-forwarded-prefix", "x-user"]
            .map(String::from)
            .into();
    })
    .await;
    let (_near, _far, received) = site.begin(request).await;
    assert!(
        !received.contains("told") && !received.contains("forged"),
        "{received}"
    );
    site.edit_route(trust_loopback).await;
    let (.., received) = site.begin(request).await;
    assert!(!received.contains("forged"), "{received}");
    for line in [
        "X-Forwarded-Host: told",
        "X-User: told",
        "Prefix: /told/in\r",
    ] {
        assert_has(&received, line);
    }
}
