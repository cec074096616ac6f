//! A stream of HTTP/2 from a client, or to an endpoint for gRPC.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::Bytes;
use h2::{
    Reason, RecvStream, SendStream,
    client::{ResponseFuture, SendRequest},
    server::SendResponse,
};
use hyper::{Method, Request, Response, Version};

use super::{
    backlog::{Backlog, Entry},
    client::Client,
    linger::linger,
    peer::{Downstream, Peer, PeerError, Polled, Upstream},
    window::{CONNECTION_WINDOW, INITIAL_WINDOW},
    wire::Wire,
};
use crate::budget::Budget;
use crate::framing::{
    BodyLength, Fields, FramingError, MAX_HEAD_LEN, Name, Part, RequestHead, ResponseHead,
    content_length,
};

/// What h2 may queue for one stream.
pub(super) const SEND_BUFFER_LEN: usize = 64 * 1024;
/// Shorter data is copied. In a queue, it would keep the whole buffer in which it has arrived.
const SHARED_LEN: usize = 8 * 1024;
/// Frames are joined until they have this length.
const JOINED_LEN: usize = 48 * 1024;
/// The error of a call that does not fit the state of the stream.
const NO_STREAM: PeerError = PeerError::Http2(None);

/// `Role` sends the head.
pub(super) struct Http2Peer<Role> {
    role: Role,
    receiving: Option<RecvStream>,
    /// Present from the head until the end of the body.
    sending: Option<SendStream<Bytes>>,
    /// Data that waits for the peer's window.
    blocked: Option<Bytes>,
    /// Present while a body arrives.
    body: Option<Entry>,
}

/// The role towards an endpoint.
pub(super) struct Caller {
    sender: SendRequest<Bytes>,
    response: Option<ResponseFuture>,
    backlog: Backlog,
}

/// Notices the reset of a stream before its head is sent.
pub(super) trait Role: Send {
    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A client's new stream.
pub(super) fn accept(
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    backlog: &Backlog,
) -> (RequestHead, Http2Peer<SendResponse<Bytes>>) {
    let (parts, mut stream) = request.into_parts();
    let fields = Fields::from_map(&parts.headers);
    // h2 resets a stream whose data differs from its length.
    let length = content_length(fields.all(Name::ContentLength))
        .ok()
        .flatten();
    let body = if stream.is_end_stream() {
        // Some servers refuse these methods without a length (RFC 9110, section 8.6).
        if length.is_some() || [Method::POST, Method::PUT, Method::PATCH].contains(&parts.method) {
            BodyLength::Exact(0)
        } else {
            BodyLength::Absent
        }
    } else {
        length.map_or(BodyLength::Chunked, BodyLength::Exact)
    };
    let mut peer = Http2Peer::new(respond);
    peer.body = (!body.is_empty()).then(|| backlog.enter(stream.flow_control().clone()));
    peer.receiving = Some(stream);
    let head = RequestHead {
        method: parts.method,
        uri: parts.uri,
        version: Version::HTTP_2,
        fields,
        body,
        is_persistent: true,
    };
    (head, peer)
}

/// Begins HTTP/2 with an endpoint. The future runs the connection, whose errors also reach its streams.
pub(super) async fn connect(
    wire: Wire,
    budget: Arc<Budget>,
) -> Result<(impl Upstream, impl Future<Output: Send> + Send), PeerError> {
    let (sender, mut connection) = h2::client::Builder::new()
        .initial_window_size(INITIAL_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEAD_LEN as u32)
        .max_send_buffer_size(SEND_BUFFER_LEN)
        .enable_push(false)
        .handshake(wire.clone())
        .await?;
    let backlog = Backlog::new(&budget);
    let caller = Caller {
        sender,
        response: None,
        backlog: backlog.clone(),
    };
    let running = poll_fn(move |cx| {
        let polled = Pin::new(&mut connection).poll(cx);
        backlog.adapt_window(cx, &wire, |len| connection.set_initial_window_size(len));
        polled
    });
    Ok((Http2Peer::new(caller), running))
}

impl<R> Http2Peer<R> {
    fn new(role: R) -> Self {
        Self {
            role,
            receiving: None,
            sending: None,
            blocked: None,
            body: None,
        }
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Polled<Part> {
        let stream = self.receiving.as_mut().ok_or(NO_STREAM)?;
        if let Some(data) = ready!(stream.poll_data(cx)).transpose()? {
            let data = join_arrived(data, stream, cx);
            // This fails only for more bytes than were received.
            let _ = stream.flow_control().release_capacity(data.len());
            return Poll::Ready(Ok(if stream.is_end_stream() {
                Part::Last(data)
            } else {
                Part::Data(data)
            }));
        }
        Poll::Ready(match ready!(stream.poll_trailers(cx))? {
            Some(trailers) => Ok(Part::Trailers(Box::new(Fields::from_map(&trailers)))),
            None if stream.is_end_stream() => Ok(Part::Last(Bytes::new())),
            None => Err(FramingError::Incomplete.into()),
        })
    }
}

/// Appends the frames that have arrived after a large one. A write for each would cost more than this copy.
fn join_arrived(first: Bytes, stream: &mut RecvStream, cx: &mut Context<'_>) -> Bytes {
    let (mut len, mut rest) = (first.len(), Vec::new());
    // An end or an error is reported again by the next poll.
    while (SHARED_LEN..JOINED_LEN).contains(&len)
        && let Poll::Ready(Some(Ok(next))) = stream.poll_data(cx)
    {
        len += next.len();
        rest.push(next);
    }
    if rest.is_empty() {
        return first;
    }
    rest.insert(0, first);
    rest.concat().into()
}

impl Http2Peer<SendResponse<Bytes>> {
    /// Discards the rest of an upload for a while. Dropping the stream resets it, and curl 7.88 then loses a response such
    /// as 413 that has just arrived.
    pub(super) async fn linger(&mut self) {
        if self.body.is_some() {
            linger(|cx| {
                self.poll_part(cx)
                    .map(|part| matches!(part, Ok(Part::Data(_))))
            })
            .await;
        }
    }
}

impl<R: Role> Peer for Http2Peer<R> {
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Polled<Part> {
        let polled = self.poll_receive(cx);
        match (&mut self.body, &polled) {
            (None, _) => {}
            (Some(entry), Poll::Ready(Ok(part))) => {
                entry.note_taken(Some(part.data().len()));
                self.body.take_if(|_| part.is_end());
            }
            (Some(entry), _) => entry.note_taken(None),
        }
        polled
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        let Some(stream) = self.sending.as_mut().filter(|_| self.blocked.is_some()) else {
            return Poll::Ready(Ok(()));
        };
        while stream.capacity() == 0 {
            ready!(stream.poll_capacity(cx)).ok_or(NO_STREAM)??;
        }
        Poll::Ready(Ok(
            stream.send_data(self.blocked.take().unwrap_or_default(), false)?
        ))
    }

    fn put(&mut self, part: Part, owner: &Arc<Client>) -> Result<(), PeerError> {
        let stream = self.sending.as_mut().ok_or(NO_STREAM)?;
        let hold = |data: Bytes| {
            owner.hold(if data.len() < SHARED_LEN {
                Bytes::copy_from_slice(&data)
            } else {
                data
            })
        };
        match part {
            Part::Data(data) if data.is_empty() => return Ok(()),
            Part::Data(data) => {
                // A stream that reserved more, or without data, would take the connection's window from the others.
                stream.reserve_capacity(1);
                self.blocked = Some(hold(data));
                return Ok(());
            }
            Part::Last(data) => stream.send_data(hold(data), true)?,
            Part::Trailers(fields) => stream.send_trailers(fields.to_map()?)?,
        }
        self.sending = None;
        Ok(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        self.poll_ready(cx)
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.sending {
            Some(stream) => stream.poll_reset(cx).map(drop),
            None => self.role.poll_reset(cx),
        }
    }
}

impl Downstream for Http2Peer<SendResponse<Bytes>> {
    fn put_response(&mut self, mut head: ResponseHead) -> Result<(), PeerError> {
        // A 426 has these, but HTTP/2 forbids them.
        head.fields.remove(Name::Upgrade);
        head.fields.remove(Name::Connection);
        let mut response = Response::new(());
        (*response.status_mut(), *response.headers_mut()) = (head.status, head.fields.to_map()?);
        if head.status.is_informational() {
            return Ok(self.role.send_informational(response)?);
        }
        let stream = self.role.send_response(response, head.body.is_empty())?;
        self.sending = (!head.body.is_empty()).then_some(stream);
        Ok(())
    }
}

impl Upstream for Http2Peer<Caller> {
    fn put_request(&mut self, head: &RequestHead) -> Result<(), PeerError> {
        let mut request = Request::new(());
        (*request.method_mut(), *request.uri_mut()) = (head.method.clone(), head.uri.clone());
        (*request.version_mut(), *request.headers_mut()) = (Version::HTTP_2, head.fields.to_map()?);
        // A clone needs no wait: h2 queues its first stream until the endpoint allows it.
        let (response, stream) = self
            .role
            .sender
            .clone()
            .send_request(request, head.body.is_empty())?;
        (self.role.response, self.sending) =
            (Some(response), (!head.body.is_empty()).then_some(stream));
        Ok(())
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Polled<ResponseHead> {
        let response = self.role.response.as_mut().ok_or(NO_STREAM)?;
        let (parts, mut stream) = ready!(Pin::new(response).poll(cx))?.into_parts();
        let body = if stream.is_end_stream() {
            BodyLength::Absent
        } else {
            BodyLength::Chunked
        };
        self.body =
            (!body.is_empty()).then(|| self.role.backlog.enter(stream.flow_control().clone()));
        (self.role.response, self.receiving) = (None, Some(stream));
        Poll::Ready(Ok(ResponseHead::new(
            parts.status,
            Fields::from_map(&parts.headers),
            body,
        )))
    }

    fn finish(&mut self) -> &[u8] {
        (self.receiving, self.sending, self.blocked, self.body) = (None, None, None, None);
        &[]
    }

    fn is_reusable(&self) -> bool {
        let ready = self
            .role
            .sender
            .clone()
            .poll_ready(&mut Context::from_waker(Waker::noop()));
        matches!(ready, Poll::Ready(Ok(())))
    }
}

impl<R> Drop for Http2Peer<R> {
    fn drop(&mut self) {
        // h2 would send CANCEL, which clients take for a deliberate end.
        if let Some(stream) = &mut self.sending {
            stream.send_reset(Reason::INTERNAL_ERROR);
        }
    }
}

impl Role for SendResponse<Bytes> {
    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Self::poll_reset(self, cx).map(drop)
    }
}

impl Role for Caller {
    /// The response reports it.
    fn poll_reset(&mut self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}
