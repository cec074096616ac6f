//! The TLS handshake. The client's first message decides the listener, the certificate and the
//! protocol. Without TLS, the client's first bytes decide the protocol.

use std::{
    convert::identity,
    io,
    sync::{Arc, LazyLock},
    time::Duration,
};

use rustls::{
    CipherSuite, ServerConfig,
    crypto::ring::{Ticketer, default_provider},
    server::{
        Accepted, AcceptedAlert, Acceptor, ClientHello, NoServerSessionStorage,
        ResolvesServerCertUsingSni,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use tokio_rustls::StartHandshake;

use super::{
    Front, hello,
    target::Target,
    wire::{Stream, Wire},
};
use crate::port::Port;

/// The protocol of TLS-ALPN-01 (RFC 8737).
const ACME: &[u8] = b"acme-tls/1";
const HTTP2: &[u8] = b"h2";
/// Some gRPC clients offer this before `h2`, and speak HTTP/2 with either.
const GRPC_EXPERIMENT: &[u8] = b"grpc-exp";
const HTTP1: &[u8] = b"http/1.1";
/// In the order of preference.
const HTTP: [&[u8]; 3] = [HTTP2, HTTP1, b"http/1.0"];
/// The first cipher suites of GnuTLS. With it, libcurl 7.88 damages or aborts an upload in HTTP/2 when its socket is full,
/// which breaks `git push` on Debian 12. A smaller window makes that rarer, but slows down all other uploads.
const GNUTLS: [u16; 6] = [0x1302, 0x1303, 0x1301, 0x1304, 0xc02c, 0xcca9];
/// A record with the fatal alert `unrecognized_name` (RFC 6066). rustls would send
/// `access_denied`, which misleads users.
const UNRECOGNIZED_NAME: [u8; 7] = [21, 3, 3, 0, 2, 2, 112];
/// The start of the first bytes of HTTP/2 (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0";
/// Enough for most heads, so that they need no further system call.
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

/// Completes the handshake, or leaves it to the endpoint. Sets `port` to the client's listener as soon as it is known.
pub(super) async fn accept(
    mut wire: Wire,
    front: &Front,
    port: &mut Arc<Port>,
) -> io::Result<(Stream, Protocol)> {
    let mut bytes = Vec::with_capacity(FIRST_READ);
    let (accepted, parsed_len) = match read_hello(&mut wire, &mut bytes).await? {
        Ok(read) => read,
        Err((error, mut alert)) => {
            let target = hello::server_name(&bytes).and_then(|name| front.routes.first_of(&name));
            if let Some(Target::Passthrough(named)) = target {
                port.clone_from(named);
                wire.put_back(&bytes);
                return Ok((Box::new(wire), Protocol::Raw));
            }
            let mut record = Vec::new();
            alert.write_all(&mut record)?;
            wire.write_all(&record).await?;
            return Err(io::Error::other(error));
        }
    };
    let hello = accepted.client_hello();
    let name = hello.server_name().or(front.default_name.as_deref());
    let target = name.and_then(|name| front.routes.first_of(name));
    if let Some(named) = target.and_then(Target::port) {
        port.clone_from(named);
    }
    // The challenges of an authority are for the endpoint's certificate, unless the cluster has ordered one.
    let is_own_challenge = || {
        let is_challenge = hello
            .alpn()
            .into_iter()
            .flatten()
            .any(|offered| offered == ACME);
        let certificates = front.https.certificates.load();
        is_challenge && name.is_some_and(|name| certificates.challenges.find(name).is_some())
    };
    if matches!(target, Some(Target::Passthrough(_))) && !is_own_challenge() {
        wire.put_back(&bytes);
        return Ok((Box::new(wire), Protocol::Raw));
    }
    wire.put_back(&bytes[parsed_len..]);
    let Some((config, protocol)) = name.and_then(|name| choose(&hello, front, name, target)) else {
        let name = hello.server_name().unwrap_or_default();
        let error = io::Error::other(format!("no listener or no certificate for {name:?}"));
        wire.write_all(&UNRECOGNIZED_NAME).await?;
        wire.shutdown().await?;
        return Err(error);
    };
    let begun = StartHandshake::from_parts(accepted, wire);
    let stream = begun.into_stream(Arc::new(config)).await?;
    Ok((Box::new(stream), protocol))
}

/// Appends all that it reads to `bytes`, and returns how many of them rustls has taken. rustls limits them to 64 KiB.
async fn read_hello(
    wire: &mut Wire,
    bytes: &mut Vec<u8>,
) -> io::Result<Result<(Accepted, usize), (rustls::Error, AcceptedAlert)>> {
    let (mut acceptor, mut parsed_len) = (Acceptor::default(), 0);
    loop {
        if parsed_len == bytes.len() && wire.read_buf(bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        parsed_len += acceptor.read_tls(&mut &bytes[parsed_len..])?;
        if let Some(verdict) = acceptor.accept().transpose() {
            return Ok(verdict.map(|accepted| (accepted, parsed_len)));
        }
    }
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
    name: &str,
    target: Option<&Target>,
) -> Option<(ServerConfig, Protocol)> {
    let mut offered: Vec<&[u8]> = hello.alpn().into_iter().flatten().collect();
    if offered.contains(&HTTP2) {
        offered.retain(|one| *one != GRPC_EXPERIMENT);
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
    } else if offered.contains(&HTTP2) && gets_http2(hello, &offered, front, name) {
        (Protocol::Http2, &HTTP)
    } else {
        (Protocol::Http1, &HTTP[1..])
    };
    let certificates = front.https.certificates.load();
    let (mut config, store) = match protocol {
        Protocol::Challenge => (BASIC.clone(), &certificates.challenges),
        _ => (RESUMING.clone(), &certificates.regular),
    };
    if protocol == Protocol::Raw {
        // A client that only sends would never read them. Its close is then a reset, which discards its unsent bytes.
        config.send_tls13_tickets = 0;
    }
    config.cert_resolver = store.find(name)?;
    config.alpn_protocols = accepted.iter().map(|one| one.to_vec()).collect();
    Some((config, protocol))
}

/// A client that has no other protocol, such as gRPC, gets HTTP/2 if any route of the name accepts it.
fn gets_http2(hello: &ClientHello<'_>, offered: &[&[u8]], front: &Front, name: &str) -> bool {
    let routes = front.routes.reachable(name).filter_map(Target::route);
    let mut accepts = routes.map(|route| !route.settings.http1_only);
    if !offered.contains(&HTTP1) {
        return accepts.any(identity);
    }
    let is_gnutls = hello
        .cipher_suites()
        .starts_with(&GNUTLS.map(CipherSuite::from));
    !is_gnutls && accepts.all(identity)
}
