//! The bodies of requests and responses. Both are streamed.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::{
    backlog::Entry, client::Client, exchange::Exchange, grpc, pool::Link, seldom::muted,
    sender::Sender, session::Turn,
};
use crate::port::{RequestEvent, UploadProgress, UploadState};

/// A shorter pause between two parts of a response is the balancer's work, and not a slow reader.
const SHORTEST_READ_PAUSE: Duration = Duration::from_millis(20);

type Polled = Poll<Option<io::Result<Frame<Bytes>>>>;

/// The body of a request.
pub(super) enum Upload {
    Empty,
    /// The entry is present in HTTP/2. Boxed, because hyper moves a request a dozen times.
    Streamed(Box<(Incoming, Option<Entry>, Arc<Client>, UploadProgress)>),
}

/// The body of an endpoint's response. It owns the connection to the endpoint, and returns it to
/// the pool only if the response was complete.
pub(super) struct Download {
    body: Incoming,
    is_complete: bool,
    /// A gRPC call whose status is still to come.
    awaits_status: bool,
    /// `None` once the endpoint has cut off a gRPC call.
    held: Option<(Link, Turn)>,
    client: Arc<Client>,
    /// When the client got the latest part, until it asks for the next one.
    passed_at: Option<Instant>,
    /// The request ends with this body.
    exchange: Option<Exchange>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let Self::Streamed(streamed) = self.get_mut() else {
            return Poll::Ready(None);
        };
        let (body, entry, client, progress) = &mut **streamed;
        let polled = poll_held(body, client, cx);
        if let Some(entry) = entry {
            entry.note_taken(match &polled {
                Poll::Ready(Some(Ok(frame))) => frame.data_ref().map(Bytes::len),
                _ => None,
            });
        }
        let polled = polled.map(|frame| match frame {
            // A client could forge headers in trailers.
            Some(Ok(frame)) if frame.is_trailers() => None,
            // hyper reports a stream that was reset with the code NO_ERROR as complete.
            None if entry.is_some() && !body.is_end_stream() => {
                Some(Err(io::ErrorKind::UnexpectedEof.into()))
            }
            frame => frame,
        });
        progress.set(match polled {
            Poll::Pending => UploadState::AwaitsClient,
            Poll::Ready(Some(Err(_))) => UploadState::Broken,
            Poll::Ready(_) => UploadState::Passed(Instant::now()),
        });
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Empty)
    }
}

impl Download {
    pub(super) fn new(body: Incoming, link: Link, turn: Turn) -> Self {
        Self {
            body,
            is_complete: false,
            awaits_status: false,
            client: Arc::clone(&turn.session.client),
            held: Some((link, turn)),
            passed_at: None,
            exchange: None,
        }
    }

    /// A stream may rightly stay silent after its head. A body with a length must begin to count as an answer.
    pub(super) fn account_in(&mut self, mut exchange: Exchange) {
        if self.is_end_stream() || self.size_hint().lower() == 0 {
            exchange.end_wait();
        }
        self.exchange = Some(exchange);
    }

    /// Makes a gRPC call end with a status even if the endpoint sends none. Clients do not retry after a reset.
    pub(super) fn await_status(&mut self) {
        self.awaits_status = true;
    }

    /// Ends the response with its head. gRPC clients refuse a status in a head that more frames
    /// follow.
    pub(super) fn end_with_head(&mut self) {
        self.is_complete = true;
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        if let Some(pause) = this.passed_at.take().map(|at| at.elapsed())
            && pause >= SHORTEST_READ_PAUSE
            && let Some(exchange) = &mut this.exchange
        {
            exchange.note_unread(pause);
        }
        // hyper wakes the connection for the next part of the body, even if it has read the last one and is idle.
        let sender = this.held.as_ref().map(|(link, _)| &link.sender);
        let is_idle = matches!(sender, Some(Sender::Http1(sender)) if sender.is_ready());
        let mut frame = ready!(muted(is_idle, || poll_held(
            &mut this.body,
            &this.client,
            cx
        )));
        if this.awaits_status && !this.is_complete && !matches!(frame, Some(Ok(_))) {
            this.held = None;
            frame = Some(Ok(Frame::trailers(grpc::unavailable())));
        }
        this.is_complete = frame
            .as_ref()
            .is_none_or(|frame| frame.as_ref().is_ok_and(Frame::is_trailers));
        if let (Some(exchange), Some(frame)) = (&mut this.exchange, &frame) {
            account(exchange, frame);
            exchange.end_wait();
        }
        this.passed_at = (!this.is_end_stream()).then(Instant::now);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.is_complete || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let is_complete = self.is_end_stream();
        let Some((mut link, turn)) = self.held.take().filter(|_| is_complete) else {
            return;
        };
        let worker = &self.client.worker;
        if link.sender.is_ready() || link.sender.is_closed() {
            return worker.pool.put(link);
        }
        // The endpoint has answered early, and may still want the rest of the request.
        worker.runtime.spawn(async move {
            if link.sender.ready().await.is_ok() {
                turn.session.client.worker.pool.put(link);
            }
            drop(turn);
        });
    }
}

fn account(exchange: &mut Exchange, frame: &io::Result<Frame<Bytes>>) {
    let Ok(frame) = frame else {
        return exchange.note_failure(RequestEvent::Error);
    };
    if let Some(bytes) = frame.data_ref() {
        exchange.log(|record| record.body_bytes += bytes.len() as u64);
    } else if frame.trailers_ref().is_some_and(grpc::has_failed) {
        exchange.note_failure(RequestEvent::CallError);
    }
}

/// The next frame, counted in the memory budget.
fn poll_held(body: &mut Incoming, client: &Arc<Client>, cx: &mut Context<'_>) -> Polled {
    Pin::new(body)
        .poll_frame(cx)
        .map_ok(|frame| frame.map_data(|bytes| client.hold(bytes)))
        .map_err(io::Error::other)
}
