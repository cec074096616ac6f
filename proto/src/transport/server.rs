//! The common part of the servers on the node's port and on the local socket: settings, shutdown, and retries of
//! failed accepts.

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::http;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Server;
use tower::util::MapRequestLayer;

use super::channel::FRAME_BYTES;
use super::connection::{Caller, Connection};
use crate::identity::PeerIdentity;

/// The pause after an accept that failed because the system has no free descriptors or memory. An immediate retry
/// would only use CPU time that could free some.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A lost caller is detected after interval plus timeout. This only frees memory, because heartbeats decide
/// whether a node is alive. Pings can therefore be much less frequent than those of the callers.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
pub(super) const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(9);

/// The maximum number of concurrent calls per connection. Followers forward the calls of all their clients over a
/// single connection. With the usual limit of 200, clients that watch services could block all others.
const MAX_STREAMS: u32 = 4096;

/// At shutdown, calls in progress have this long to finish. Sessions and watches never finish on their own. When
/// they are closed, their callers connect to another manager.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// The errors that stop a server.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The HTTP server failed as a whole.
    #[error("the HTTP server failed")]
    Http(#[from] tonic::transport::Error),
    /// The socket for the command line cannot be created.
    #[error("cannot listen on socket {path}")]
    Socket {
        /// The socket's path.
        path: String,
        /// The system's error.
        #[source]
        source: io::Error,
    },
}

/// Serves the connections that `accept` sends to `accepted`. After `shutdown` is ready, calls in progress may
/// finish for a limited time.
///
/// Then `closing` is cancelled, which closes the connections. The same happens if the future is dropped.
pub(super) async fn run<S, C>(
    routes: Routes,
    window_bytes: Option<u32>,
    keepalive_timeout: Duration,
    accepted: mpsc::Receiver<Connection<S, C>>,
    accept: impl Future<Output = Infallible>,
    closing: CancellationToken,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    C: Clone + Unpin + Send + Sync + 'static,
{
    let _closed_at_the_end = closing.clone().drop_guard();
    let stopping = CancellationToken::new();
    let accepted = ReceiverStream::new(accepted).map(Ok::<_, Infallible>);
    let attach: fn(_) -> _ = attach_identity;
    let serving = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(keepalive_timeout))
        .max_concurrent_streams(MAX_STREAMS)
        .initial_connection_window_size(window_bytes)
        .max_frame_size(FRAME_BYTES)
        .layer(MapRequestLayer::new(attach))
        .serve_with_incoming_shutdown(routes, accepted, stopping.clone().cancelled_owned());
    tokio::pin!(serving);
    // This block drops `accept`, and with it the listener, before the grace period begins.
    {
        tokio::pin!(accept);
        tokio::select! {
            result = &mut serving => return Ok(result?),
            never = accept => match never {},
            () = shutdown => stopping.cancel(),
        }
    }
    if let Ok(result) = tokio::time::timeout(SHUTDOWN_GRACE, &mut serving).await {
        return Ok(result?);
    }
    closing.cancel();
    Ok(serving.await?)
}

/// Returns the next connection. It retries after every error: if the accept loop ended, the node would continue to
/// run but be unreachable.
pub(super) async fn next<T>(
    mut poll_accept: impl FnMut(&mut Context<'_>) -> Poll<io::Result<T>>,
) -> T {
    let mut failing = false;
    loop {
        let error = match poll_fn(&mut poll_accept).await {
            Ok(connection) => return connection,
            Err(error) => error,
        };
        if is_of_one_connection(&error) {
            continue;
        }
        if !failing {
            tracing::warn!(%error, "cannot accept connections, trying again");
        }
        failing = true;
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

/// Whether the error concerns a connection that was lost before it was accepted. Such an error does not affect the
/// next connection.
fn is_of_one_connection(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::ConnectionRefused
            | io::ErrorKind::Interrupted
    )
}

/// Adds the caller's identity as a separate extension, for services that need nothing else.
fn attach_identity(mut request: http::Request<Body>) -> http::Request<Body> {
    let caller = request.extensions().get::<Caller>();
    if let Some(identity) = caller.and_then(|caller| caller.identity.clone()) {
        request.extensions_mut().insert::<PeerIdentity>(identity);
    }
    request
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Instant;

    use super::*;

    #[tokio::test]
    async fn accepting_survives_every_error() {
        let mut results = VecDeque::from([
            Err(io::ErrorKind::ConnectionAborted.into()),
            Err(io::ErrorKind::ConnectionReset.into()),
            Err(io::Error::from_raw_os_error(24)), // EMFILE
            Err(io::Error::from_raw_os_error(12)), // ENOMEM
            Ok("connection"),
        ]);
        let start = Instant::now();
        let found = next(|_| Poll::Ready(results.pop_front().unwrap())).await;
        assert_eq!(found, "connection");
        // It paused after each of the two errors that would occur again at once.
        assert!(start.elapsed() >= 2 * ACCEPT_PAUSE);
    }
}
