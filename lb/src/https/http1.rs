//! A connection with HTTP/1.1 to a client or to an endpoint: its buffers, around the state machines of `framing`.

use std::{
    io::{self, Cursor, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use hyper::{Method, Version};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio_util::io::poll_read_buf;

use super::{
    client::Client,
    headers,
    peer::{Downstream, Peer, PeerError, Polled, Upstream},
    wire::Stream,
};
use crate::budget::Budget;
use crate::framing::{
    self, Decoder, Encoder, FramingError, HeadParser, MAX_REQUEST_FIELDS, MAX_RESPONSE_FIELDS,
    Name, Part, RequestHead, ResponseHead,
};

/// Enough for most heads. An idle client keeps no larger buffer.
const SMALL_READ: usize = 4 * 1024;
/// For a connection that has filled the small buffer, unless memory is scarce.
const LARGE_READ: usize = 64 * 1024;
/// Up to this length, copying the parts of a message together costs less than `writev` does.
const JOINED_LEN: usize = 4 * 1024;

pub(super) struct Http1Peer {
    stream: Stream,
    input: BytesMut,
    read_len: usize,
    budget: Arc<Budget>,
    parser: HeadParser,
    decoder: Decoder,
    encoder: Encoder,
    output: Output,
    /// The method and version of the present request.
    request: (Method, Version),
    /// Present if the client accepts trailers: the names that the response has announced.
    trailer_names: Option<Vec<Vec<u8>>>,
    is_persistent: bool,
    is_reading_body: bool,
}

/// The bytes that wait for the socket, in this order.
#[derive(Default)]
struct Output {
    joined: Vec<u8>,
    joined_sent: usize,
    data: Bytes,
    suffix: &'static [u8],
    needs_flush: bool,
}

impl Http1Peer {
    pub(super) fn new(stream: Stream, budget: &Arc<Budget>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            read_len: SMALL_READ,
            budget: Arc::clone(budget),
            parser: HeadParser::default(),
            decoder: Decoder::default(),
            encoder: Encoder::DONE,
            output: Output::default(),
            request: (Method::GET, Version::HTTP_11),
            trailer_names: None,
            is_persistent: true,
            is_reading_body: false,
        }
    }

    /// The head of a client's next request; `None` if the client has closed the connection instead.
    pub(super) fn poll_request(&mut self, cx: &mut Context<'_>) -> Polled<Option<RequestHead>> {
        loop {
            if let Some(head) = self.parser.request(&mut self.input)? {
                self.decoder = Decoder::new(head.body, MAX_REQUEST_FIELDS);
                self.request.1 = head.version;
                self.trailer_names = head.fields.lists(Name::Te, "trailers").then(Vec::new);
                (self.is_persistent, self.is_reading_body) = (head.is_persistent, false);
                return Poll::Ready(Ok(Some(head)));
            }
            if ready!(self.poll_read(cx))? == 0 {
                return Poll::Ready(Ok(None));
            }
        }
    }

    /// Whether a part of the next request has arrived.
    pub(super) fn has_input(&self) -> bool {
        !self.input.is_empty()
    }

    /// Whether a response has begun, and has not been sent completely.
    pub(super) fn is_sending(&self) -> bool {
        !self.encoder.is_done() || self.output.needs_flush
    }

    /// Discards the rest of an upload after a response that has promised to keep the connection.
    pub(super) fn poll_skip_body(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.is_persistent && !self.decoder.is_done() {
            self.is_persistent = ready!(self.poll_part(cx)).is_ok();
        }
        Poll::Ready(())
    }

    /// Ends a client's request, and returns whether another one may follow.
    pub(super) fn end_request(&mut self) -> bool {
        if self.read_len > SMALL_READ && self.input.is_empty() {
            (self.input, self.read_len) = (BytesMut::new(), SMALL_READ);
        }
        self.output.joined.shrink_to(2 * JOINED_LEN);
        self.is_reusable()
    }

    /// The connection after its last message, beginning with the bytes that were read ahead.
    pub(super) fn into_stream(self) -> Stream {
        if self.input.is_empty() {
            return self.stream;
        }
        let (reader, writer) = tokio::io::split(self.stream);
        let reader = AsyncReadExt::chain(Cursor::new(self.input), reader);
        Box::new(tokio::io::join(reader, writer))
    }

    /// Skips a body that no endpoint takes. If it has not arrived completely, the connection must end.
    fn discard_body(&mut self) {
        while self.is_persistent && !self.decoder.is_done() {
            self.is_persistent = matches!(self.decoder.decode(&mut self.input), Ok(Some(_)));
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let room = |input: &BytesMut| input.capacity() - input.len();
        let large_read = || LARGE_READ.min(self.budget.step() as usize);
        if self.read_len > SMALL_READ && self.input.is_empty() && self.read_len > large_read() {
            (self.input, self.read_len) = (BytesMut::new(), large_read());
        }
        // This fails while queued parts share the buffer. A new one for each part would escape the memory budget.
        let is_reclaimed = self.input.is_empty() && self.input.try_reclaim(self.read_len);
        if !is_reclaimed && room(&self.input) < self.read_len / 4 {
            self.input.reserve(self.read_len);
        }
        let len = ready!(poll_read_buf(
            Pin::new(&mut self.stream),
            cx,
            &mut self.input
        ))?;
        if room(&self.input) == 0 {
            self.read_len = large_read();
        }
        Poll::Ready(Ok(len))
    }
}

impl Peer for Http1Peer {
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Polled<Part> {
        self.is_reading_body = true;
        loop {
            let decoded = self.decoder.decode(&mut self.input);
            if let Some(part) = decoded.inspect_err(|_| self.is_persistent = false)? {
                return Poll::Ready(Ok(part));
            }
            if ready!(self.poll_read(cx))? == 0 {
                return Poll::Ready(Ok(self.decoder.close()?));
            }
        }
    }

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        if self.output.data.is_empty() && self.output.suffix.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.poll_flush(cx)
    }

    fn put(&mut self, mut part: Part, owner: &Arc<Client>) -> Result<(), PeerError> {
        if let Part::Trailers(fields) = &mut part {
            headers::keep_announced(fields, self.trailer_names.as_deref().unwrap_or_default());
        }
        let output = &mut self.output;
        let suffix = self.encoder.frame(&part, &mut output.joined)?;
        output.needs_flush = true;
        match part {
            Part::Data(data) | Part::Last(data)
                if !data.is_empty() && output.joined.len() + data.len() > JOINED_LEN =>
            {
                (output.data, output.suffix) = (owner.hold(data), suffix);
            }
            part => {
                output.joined.extend_from_slice(part.data());
                output.joined.extend_from_slice(suffix);
            }
        }
        Ok(())
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Polled<()> {
        if self.output.needs_flush {
            ready!(self.output.poll_send(cx, &mut self.stream))?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // A client that has sent its next request still waits for this response.
        let ahead = match (self.decoder.is_done(), self.is_reading_body) {
            (true, _) => 1,
            (false, true) => 0,
            (false, false) => SMALL_READ,
        };
        while self.input.len() < ahead {
            if !matches!(ready!(self.poll_read(cx)), Ok(1..)) {
                self.is_persistent = false;
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}

impl Downstream for Http1Peer {
    fn put_response(&mut self, mut head: ResponseHead) -> Result<(), PeerError> {
        let is_final = !head.is_interim();
        if is_final && !self.is_reading_body {
            self.discard_body();
        }
        head.is_persistent &= self.is_persistent || !is_final;
        if let Some(names) = &mut self.trailer_names {
            names.extend(head.fields.elements(Name::Trailer).map(<[u8]>::to_vec));
        }
        self.encoder = framing::write_response(&mut head, self.request.1, &mut self.output.joined);
        self.is_persistent &= head.is_persistent;
        self.output.needs_flush = true;
        Ok(())
    }
}

impl Upstream for Http1Peer {
    fn put_request(&mut self, head: &RequestHead) -> Result<(), PeerError> {
        self.encoder = framing::write_request(head, &mut self.output.joined);
        self.request.0.clone_from(&head.method);
        (self.is_persistent, self.output.needs_flush) = (false, true);
        Ok(())
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Polled<ResponseHead> {
        loop {
            if let Some(head) = self.parser.response(&mut self.input, &self.request.0)? {
                self.decoder = Decoder::new(head.body, MAX_RESPONSE_FIELDS);
                self.is_persistent = head.is_persistent && !head.is_interim();
                return Poll::Ready(Ok(head));
            }
            if ready!(self.poll_read(cx))? == 0 {
                return Poll::Ready(Err(FramingError::Incomplete.into()));
            }
        }
    }

    fn finish(&mut self) -> &[u8] {
        self.is_persistent &= self.input.is_empty();
        &self.input
    }

    fn is_reusable(&self) -> bool {
        self.is_persistent && self.decoder.is_done() && !self.is_sending()
    }
}

impl Output {
    fn poll_send(&mut self, cx: &mut Context<'_>, stream: &mut Stream) -> Poll<io::Result<()>> {
        loop {
            let stream = Pin::new(&mut *stream);
            let mut sent = match [&self.joined[self.joined_sent..], &self.data, self.suffix] {
                [[], [], []] => break,
                [only, [], []] | [[], only, []] => ready!(stream.poll_write(cx, only))?,
                all => ready!(stream.poll_write_vectored(cx, &all.map(IoSlice::new)))?,
            };
            if sent == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            let mut take = |len: usize| {
                let taken = len.min(sent);
                sent -= taken;
                taken
            };
            self.joined_sent += take(self.joined.len() - self.joined_sent);
            self.data.advance(take(self.data.len()));
            self.suffix = &self.suffix[take(self.suffix.len())..];
        }
        self.joined.clear();
        (self.joined_sent, self.data) = (0, Bytes::new());
        ready!(Pin::new(stream).poll_flush(cx))?;
        self.needs_flush = false;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;
    use crate::budget::Reservation;

    /// A stalled upload keeps its last read.
    #[test]
    fn reads_are_small_while_the_budget_is_used_up() {
        let budget = Arc::new(Budget::new(16 << 20));
        let endless = tokio::io::join(tokio::io::repeat(7), tokio::io::sink());
        let (mut peer, mut others) = (
            Http1Peer::new(Box::new(endless), &budget),
            Reservation::new(&budget),
        );
        let kib = [0, 0, 17 << 20, 17 << 20, 0, 0].map(|reserved| {
            others.set(reserved);
            assert!(
                peer.poll_read(&mut Context::from_waker(Waker::noop()))
                    .is_ready()
            );
            peer.input.split().len() >> 10
        });
        assert_eq!(kib, [4, 64, 16, 16, 16, 64]);
    }
}
