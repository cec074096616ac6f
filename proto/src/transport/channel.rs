//! Channels to other nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use swarmlet_core::model::Role;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::IdentityStore;
use crate::tls;

/// A connection within one network that takes longer than this will fail: one lost SYN delays it by 1 s, two by 3
/// s.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// The loss of a manager's host is detected after interval plus timeout. After 4 s without a heartbeat, a node
/// becomes unknown, and its agent must connect to another manager before. A ping per second costs little compared
/// with the heartbeats.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than the lease of an operation on volumes, which decides whether its manager is lost.
const BULK_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// With so long a timeout, more pings would only wake idle managers.
const BULK_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The largest frame of HTTP/2 that a receiver of bulk data allows. Each frame costs a system call and a wake-up at each
/// end, and the default has only 16 KiB.
pub(super) const FRAME_BYTES: u32 = 512 << 10;

/// What is read from a socket, or encrypted for it, at once. rustls alone would read 4 KiB, and write 64 KiB.
const BUFFER_BYTES: usize = 256 << 10;

/// Lets a new TLS connection write [`BUFFER_BYTES`] at once.
pub(super) fn enlarge_writes<Side>(tls: &mut rustls::ConnectionCommon<Side>) {
    tls.set_buffer_limit(Some(BUFFER_BYTES));
}

/// The socket below TLS.
pub(super) type Socket = BufReader<TcpStream>;

/// Creates a channel to the node at an address. The node must have the expected role.
///
/// The channel connects at the first call, and again after each loss. Every connection uses the current identity.
/// Calls fail with `Unavailable` while there is no connection. A caller that cannot wait must set a deadline for
/// the call.
#[must_use]
pub fn channel(address: SocketAddr, identities: &IdentityStore, expected: Role) -> Channel {
    connect(endpoint(), address, identities, expected)
}

/// Creates a [`channel`] to a manager for Raft, [bulk data](crate::bulk) or a user's command. It tolerates a long silence,
/// because a host that writes gigabytes can stall for seconds, and a lost connection loses all progress.
#[must_use]
pub fn bulk_channel(address: SocketAddr, identities: &IdentityStore) -> Channel {
    let patient = endpoint()
        .max_frame_size(FRAME_BYTES)
        .http2_keep_alive_interval(BULK_KEEPALIVE_INTERVAL)
        .keep_alive_timeout(BULK_KEEPALIVE_TIMEOUT);
    connect(patient, address, identities, Role::Manager)
}

fn connect(
    endpoint: Endpoint,
    address: SocketAddr,
    identities: &IdentityStore,
    expected: Role,
) -> Channel {
    let identities = identities.clone();
    let address = identities.route(address);
    let connector = service_fn(move |_| {
        let config = identities.client_config();
        async move {
            let stream = dial(
                address,
                config,
                tls::server_name(expected),
                CONNECT_DEADLINE,
            );
            stream.await.map(TokioIo::new)
        }
    });
    endpoint.connect_with_connector_lazy(connector)
}

/// The settings of all channels. The connector knows the real address. The text here only becomes the authority of
/// the requests, which no server reads.
pub(super) fn endpoint() -> Endpoint {
    Endpoint::from_static("http://swarmlet")
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
}

/// Connects and performs the TLS handshake. Errors contain the address.
pub(super) async fn dial(
    address: SocketAddr,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    deadline: Duration,
) -> io::Result<TlsStream<Socket>> {
    let connect = async {
        let stream = prepare(TcpStream::connect(address).await?)?;
        TlsConnector::from(config)
            .connect_with(name, stream, |tls| enlarge_writes(tls))
            .await
    };
    match tokio::time::timeout(deadline, connect).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(io::Error::new(
            error.kind(),
            ConnectError {
                address,
                source: error,
            },
        )),
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no response from {address} within {deadline:?}"),
        )),
    }
}

/// Keeps small messages from waiting: for a full packet, or behind megabytes in the socket. On a slow link, a ping would
/// miss its deadline there.
pub(super) fn prepare(stream: TcpStream) -> io::Result<Socket> {
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(64 << 10)?;
    stream.set_nodelay(true)?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, stream))
}

/// Adds the address to an error, because there may be several managers.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect to {address}")]
struct ConnectError {
    address: SocketAddr,
    source: io::Error,
}
