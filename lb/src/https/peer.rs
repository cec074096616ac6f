//! The two ends of a request, whichever version of HTTP they speak: `http1.rs` and `http2.rs` implement them.

use std::{
    future::poll_fn,
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

use super::client::Client;
use crate::framing::{FramingError, Part, RequestHead, ResponseHead};

/// Why a message could not be received or sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum PeerError {
    #[error(transparent)]
    Framing(#[from] FramingError),
    #[error("{}", .0.kind())]
    Io(#[from] io::Error),
    /// The error may quote the peer, so only its code is shown.
    #[error("HTTP/2: {}", .0.as_ref().map_or("connection failed", h2::Reason::description))]
    Http2(Option<h2::Reason>),
    #[error(
        "the connection was silent for too long, its host is lost, or the task is no longer the primary"
    )]
    Lost,
    #[error("an unrequested upgrade")]
    Upgrade,
}

pub(super) type Polled<T> = Poll<Result<T, PeerError>>;

/// Receives one body and sends another. Dropping it before both are complete resets its connection or stream.
pub(super) trait Peer: Send {
    /// Must not be called after the end of the body, or if that is empty.
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Polled<Part>;

    /// Waits until [`Peer::put`] may be called.
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Polled<()>;

    /// Queues a part, which counts in the memory budget of `owner`.
    fn put(&mut self, part: Part, owner: &Arc<Client>) -> Result<(), PeerError>;

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Polled<()>;

    /// Waits until the peer has left. While its body is being read, only [`Peer::poll_part`] may notice that.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// The client of a request.
pub(super) trait Downstream: Peer {
    /// Queues an interim or final head.
    fn put_response(&mut self, head: ResponseHead) -> Result<(), PeerError>;
}

/// A connection to an endpoint. It has one request at a time, in HTTP/2 as well. Leases, byte counts, PROXY headers and
/// drains thus work in the same way for both versions.
pub(super) trait Upstream: Peer {
    /// After an error, nothing of the request was sent.
    fn put_request(&mut self, head: &RequestHead) -> Result<(), PeerError>;

    /// The next interim or final head.
    fn poll_response(&mut self, cx: &mut Context<'_>) -> Polled<ResponseHead>;

    /// Ends a request, and returns the bytes that have arrived after its response.
    fn finish(&mut self) -> &[u8];

    /// Whether both messages were complete, and the endpoint has not announced a close.
    fn is_reusable(&self) -> bool;
}

/// Runs a future, unless the client leaves first.
pub(super) async fn unless_gone<T>(
    client: &mut dyn Downstream,
    future: impl Future<Output = T>,
) -> Option<T> {
    let mut future = pin!(future);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(result) => Poll::Ready(Some(result)),
        Poll::Pending => client.poll_gone(cx).map(|()| None),
    })
    .await
}

impl From<h2::Error> for PeerError {
    fn from(error: h2::Error) -> Self {
        Self::Http2(error.reason())
    }
}
