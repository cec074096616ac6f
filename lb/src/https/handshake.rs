//! The TLS handshake. The client's first message decides the listener, the certificate and the
//! protocol. Without TLS, the client's first bytes decide the protocol.

use std::{
    io,
    sync::{Arc, LazyLock},
    time::Duration,
};

use rustls::{
    ServerConfig,
    crypto::ring::{Ticketer, default_provider},
    server::{Acceptor, ClientHello, NoServerSessionStorage, ResolvesServerCertUsingSni},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use tokio_rustls::LazyConfigAcceptor;

use super::{
    Front,
    target::Target,
    wire::{Stream, Wire},
};
use crate::port::Port;

/// The protocol of TLS-ALPN-01 (RFC 8737).
const ACME: &[u8] = b"acme-tls/1";
const HTTP2: &[u8] = b"h2";
/// Some gRPC clients offer this before `h2`, and speak HTTP/2 with either.
const GRPC_EXPERIMENT: &[u8] = b"grpc-exp";
/// In the order of preference.
const HTTP: [&[u8]; 3] = [HTTP2, b"http/1.1", b"http/1.0"];
/// A record with the fatal alert `unrecognized_name` (RFC 6066). rustls would send
/// `access_denied`, which misleads users.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
/// The start of the first bytes of HTTP/2 (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0";
/// Enough for most heads, so that hyper needs no further system call.
const FIRST_READ: usize = 4096;

/// Without resumption, because an authority must see the certificate of its challenge.
static BASIC: LazyLock<ServerConfig> = LazyLock::new(|| {
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for TLS 1.2 and 1.3")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config
});

/// Resumes sessions by tickets. rustls rotates their key, and binds each ticket to its name.
static RESUMING: LazyLock<ServerConfig> = LazyLock::new(|| {
    let mut config = BASIC.clone();
    match Ticketer::new() {
        Ok(ticketer) => config.ticketer = ticketer,
        Err(error) => tracing::error!(%error, "TLS sessions cannot be resumed"),
    }
    config
});

/// What follows the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
    Raw,
    Challenge,
}

/// Completes the handshake. Sets `port` to the client's listener as soon as it is known.
pub(super) async fn accept(
    mut wire: Wire,
    front: &Front,
    port: &mut Arc<Port>,
) -> io::Result<(Stream, Protocol)> {
    let begun = LazyConfigAcceptor::new(Acceptor::default(), wire.clone()).await?;
    let hello = begun.client_hello();
    let Some((config, protocol)) = choose(&hello, front, port) else {
        let name = hello.server_name().unwrap_or_default();
        let error = io::Error::other(format!("no listener or no certificate for {name:?}"));
        wire.write_all(&UNRECOGNIZED_NAME).await?;
        wire.shutdown().await?;
        return Err(error);
    };
    let stream = begun.into_stream(Arc::new(config)).await?;
    Ok((Box::new(stream), protocol))
}

/// The protocol of a client without TLS. Its bytes stay in the wire. Only clients with HTTP/1.1
/// connect ahead and stay silent; their session then has the limits for idle connections.
pub(super) async fn plain(mut wire: Wire, limit: Duration) -> Protocol {
    let mut first: Vec<u8> = Vec::with_capacity(FIRST_READ);
    while first.len() < PREFACE.len() && PREFACE.starts_with(&first) {
        let read = timeout(limit, wire.read_buf(&mut first)).await;
        if !matches!(read, Ok(Ok(1..))) {
            break;
        }
    }
    let is_http2 = first.starts_with(PREFACE);
    wire.put_back(&first);
    if is_http2 {
        Protocol::Http2
    } else {
        Protocol::Http1
    }
}

fn choose(
    hello: &ClientHello<'_>,
    front: &Front,
    port: &mut Arc<Port>,
) -> Option<(ServerConfig, Protocol)> {
    let name = hello.server_name().or(front.default_name.as_deref())?;
    let mut offered: Vec<&[u8]> = hello.alpn().into_iter().flatten().collect();
    if offered.contains(&HTTP2) {
        offered.retain(|one| *one != GRPC_EXPERIMENT);
    }
    let target = front.routes.first_of(name);
    if let Some(named) = target.and_then(Target::port) {
        port.clone_from(named);
    }
    let (protocol, accepted): (_, &[&[u8]]) = if offered.contains(&ACME) {
        (Protocol::Challenge, &[ACME])
    } else if matches!(target?, Target::Raw(_)) {
        // The endpoint's protocol is unknown, so the balancer cannot choose among several. But a
        // client with only one, such as gRPC, needs it confirmed.
        (
            Protocol::Raw,
            if offered.len() == 1 { &offered } else { &[] },
        )
    } else if offered.contains(&HTTP2) {
        (Protocol::Http2, &HTTP)
    } else {
        (Protocol::Http1, &HTTP)
    };
    let certificates = front.https.certificates.load();
    let (mut config, store) = match protocol {
        Protocol::Challenge => (BASIC.clone(), &certificates.challenges),
        _ => (RESUMING.clone(), &certificates.regular),
    };
    config.cert_resolver = store.find(name)?;
    config.alpn_protocols = accepted.iter().map(|one| one.to_vec()).collect();
    Some((config, protocol))
}
