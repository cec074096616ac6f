//! The HTTP side of a connection to an endpoint.
//!
//! With HTTP/2 as well, a connection has one request at a time. Leases, byte counts, PROXY headers
//! and drains thus work in the same way for both versions.

use std::{future::pending, sync::Arc};

use futures_util::future::Either;
use hyper::{
    Request, Response, Version,
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
    rt::Executor,
};
use hyper_util::rt::TokioIo;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    body::Upload,
    seldom::seldom,
    session::BUFFER_LEN,
    wire::{Wire, until_lost},
    worker::Worker,
};

/// Headers of a response. hyper's default of 100 is too few for applications with many cookies or
/// links. Each one costs 64 bytes while a head is parsed.
const MAX_HEADERS: usize = 500;
/// What an endpoint may send ahead with HTTP/2. The memory budget does not include it.
const WINDOW: u32 = 256 * 1024;

type Sent = Result<Response<Incoming>, TrySendError<Request<Upload>>>;

pub(super) enum Sender {
    Http1(http1::SendRequest<Upload>),
    Http2(http2::SendRequest<Upload>),
}

/// Runs hyper's tasks until the token is cancelled. They would otherwise keep the connection and
/// its lease for as long as a silent endpoint likes.
#[derive(Clone)]
struct Scoped(CancellationToken);

impl Sender {
    /// The connection ends when the handle is dropped.
    pub(super) async fn start(
        version: Version,
        wire: &Wire,
        worker: Arc<Worker>,
    ) -> hyper::Result<(Self, AbortOnDropHandle<()>)> {
        let stream = TokioIo::new(wire.clone());
        if version != Version::HTTP_2 {
            let (sender, connection) = http1::Builder::new()
                .title_case_headers(true)
                .max_headers(MAX_HEADERS)
                .max_buf_size(BUFFER_LEN)
                .handshake(stream)
                .await?;
            let task = watch(seldom(connection.with_upgrades()), wire.clone(), worker);
            return Ok((Self::Http1(sender), task));
        }
        let scope = CancellationToken::new();
        let guard = scope.clone().drop_guard();
        let (sender, connection) = http2::Builder::new(Scoped(scope))
            .initial_stream_window_size(WINDOW)
            .max_header_list_size(BUFFER_LEN as u32)
            .max_send_buf_size(BUFFER_LEN)
            .handshake(stream)
            .await?;
        let connection = async move {
            let _guard = guard;
            // This ends with the endpoint's GOAWAY, but the request in progress continues.
            let _ = connection.await;
            pending::<()>().await;
        };
        Ok((Self::Http2(sender), watch(connection, wire.clone(), worker)))
    }

    pub(super) fn send(&mut self, request: Request<Upload>) -> impl Future<Output = Sent> {
        match self {
            Self::Http1(sender) => Either::Left(sender.try_send_request(request)),
            Self::Http2(sender) => Either::Right(sender.try_send_request(request)),
        }
    }

    pub(super) async fn ready(&mut self) -> hyper::Result<()> {
        match self {
            Self::Http1(sender) => sender.ready().await,
            Self::Http2(sender) => sender.ready().await,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_ready(),
            Self::Http2(sender) => sender.is_ready(),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2(sender) => sender.is_closed(),
        }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for Scoped {
    fn execute(&self, future: F) {
        let scope = self.0.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = future => {}
                () = scope.cancelled() => {}
            }
        });
    }
}

/// Runs a connection until it ends, or its endpoint is lost.
fn watch(
    connection: impl Future<Output: Send> + Send + 'static,
    wire: Wire,
    worker: Arc<Worker>,
) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(async move {
        let wires = [&wire];
        tokio::select! {
            biased;
            () = seldom(until_lost(&wires, &worker)) => {}
            // hyper also reports errors to the request or to the body of the response.
            _ = connection => {}
        }
    }))
}
