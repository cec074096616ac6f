//! The server on the node's port. It uses TLS and identifies callers by their certificates.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::IdentityStore;
use super::connection::{Caller, Connection};
use super::server::{self, ServeError};
use crate::clock;
use crate::identity::PeerIdentity;

/// The maximum duration of a handshake, which normally takes milliseconds.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);

/// The maximum number of concurrent handshakes. A thousand nodes that reconnect at the same time are handled in a
/// few rounds. Without a limit, all handshakes would be slow and time out.
const MAX_HANDSHAKES: usize = 256;

/// The maximum duration of a connection with an expired certificate, which may only be used to request a new one.
const RENEWAL: Duration = Duration::from_secs(60);

/// Serves the routes until `shutdown` is ready, and returns once every connection is closed.
///
/// Each request has a [`Caller`] as an extension, and also its [`PeerIdentity`] if the caller has a certificate. A
/// connection ends when the caller's certificate expires, or when its node is
/// [disconnected](IdentityStore::disconnect). Dropping the future closes everything at once.
///
/// # Errors
/// [`ServeError::Http`]. Errors of single connections are only logged.
pub async fn serve(
    listener: TcpListener,
    identities: IdentityStore,
    routes: Routes,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    // Connections only wait here until the HTTP server accepts them.
    let (sender, accepted) = mpsc::channel(1);
    let closing = CancellationToken::new();
    let accept = accept(listener, identities, closing.clone(), sender);
    let timeout = server::KEEPALIVE_TIMEOUT;
    server::run(routes, None, timeout, accepted, accept, closing, shutdown).await
}

type Accepted = Connection<TlsStream<super::channel::Socket>, Caller>;

/// Accepts connections for ever. Each handshake is a separate task, so that a caller that stalls does not delay
/// others.
async fn accept(
    listener: TcpListener,
    identities: IdentityStore,
    closing: CancellationToken,
    sender: mpsc::Sender<Accepted>,
) -> Infallible {
    let permits = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let mut handshakes = JoinSet::new();
    loop {
        while handshakes.try_join_next().is_some() {}
        let permit = permits.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let (stream, address) = server::next(|context| listener.poll_accept(context)).await;
        // A listener for both families reports IPv4 addresses as IPv6 ones.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let (identities, closing, sender) = (identities.clone(), closing.clone(), sender.clone());
        handshakes.spawn(async move {
            let greeted = greet(stream, address, &identities, closing);
            match tokio::time::timeout(HANDSHAKE_DEADLINE, greeted).await {
                // Sending fails only while the server shuts down. The connection is then closed as well.
                Ok(Ok(connection)) => drop(sender.send(connection).await),
                Ok(Err(error)) => tracing::debug!(%address, %error, "refused a connection"),
                Err(_) => tracing::debug!(%address, "no handshake within the deadline"),
            }
            drop(permit);
        });
    }
}

/// Performs the handshake, identifies the caller, and limits the connection to the validity of the caller's
/// certificate.
async fn greet(
    stream: TcpStream,
    address: SocketAddr,
    identities: &IdentityStore,
    closing: CancellationToken,
) -> io::Result<Accepted> {
    let stream = super::channel::prepare(stream)?;
    let acceptor = TlsAcceptor::from(identities.server_config());
    let stream = acceptor
        .accept_with(stream, |tls| super::channel::enlarge_writes(tls))
        .await?;
    let identity = match stream.get_ref().1.peer_certificates() {
        None | Some([]) => None,
        Some(chain) => Some(PeerIdentity::from_certificates(chain).map_err(io::Error::other)?),
    };
    let Some(peer) = &identity else {
        let caller = Caller { address, identity };
        return Ok(Connection::new(stream, caller, closing.cancelled_owned()));
    };
    if peer.cluster != identities.identity().cluster {
        return Err(io::Error::other(format!(
            "node {} belongs to cluster {}",
            peer.node, peer.cluster
        )));
    }
    let removed = identities.connection_of(&peer.node);
    let left = clock::until(peer.not_after);
    let expired = tokio::time::sleep(if left.is_zero() { RENEWAL } else { left });
    let end = async move {
        tokio::select! {
            () = closing.cancelled() => {}
            () = removed.cancelled() => {}
            () = expired => {}
        }
    };
    Ok(Connection::new(stream, Caller { address, identity }, end))
}
