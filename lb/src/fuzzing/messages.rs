//! The fuzz target for the framing of HTTP/1.1. hyper is the reference: it reads the same bytes, and also what the balancer
//! writes for each message.

use std::{
    cell::RefCell,
    convert::Infallible,
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Empty};
use hyper::{
    HeaderMap, Method, Request, Response, StatusCode, Uri, Version,
    body::Incoming,
    client,
    ext::ReasonPhrase,
    header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING},
    rt::{Read, ReadBufCursor, Write},
    server,
    service::service_fn,
};

use crate::framing::{
    BodyLength, Decoder, Encoder, Fields, FramingError, HeadParser, MAX_REQUEST_FIELDS,
    MAX_RESPONSE_FIELDS, Part, write_request, write_response,
};

/// A complete message, without the headers that describe its framing.
#[derive(Debug, Clone, Default, PartialEq)]
struct Message {
    start: String,
    headers: HeaderMap,
    body: Vec<u8>,
    trailers: HeaderMap,
}

/// Bytes that arrive in pieces of random length.
#[derive(Clone, Default)]
struct Input {
    bytes: Bytes,
    /// Zero for a single piece.
    seed: u8,
    /// Whether the connection closes after them.
    closes: bool,
    /// Nothing arrives before the request is written.
    awaits_write: bool,
}

/// The balancer's reading of a connection.
#[derive(Default)]
struct Reader {
    input: Input,
    buffer: BytesMut,
    error: Option<FramingError>,
}

/// The first byte chooses requests, a response to GET or one to HEAD. The second byte chooses the pieces.
pub fn http_messages(data: &[u8]) {
    let [kind, seed, bytes @ ..] = data else {
        return;
    };
    let input = Input {
        seed: *seed,
        ..Input::whole(bytes)
    };
    match kind % 4 {
        0 => check_requests(input),
        1 => check_response(input, &Method::GET),
        2 => check_response(
            Input {
                closes: true,
                ..input
            },
            &Method::GET,
        ),
        _ => check_response(input, &Method::HEAD),
    }
}

fn check_requests(input: Input) {
    let mut expected = requests_by_hyper(input.clone()).into_iter();
    let (mut reader, mut parser) = (
        Reader {
            input,
            ..Reader::default()
        },
        HeadParser::default(),
    );
    while let Some(head) = reader.read(|buffer| parser.request(buffer)) {
        let mut written = Vec::new();
        let encoder = write_request(&head, &mut written);
        let start = request_line(&head.method, &head.uri, head.version);
        let decoder = Decoder::new(head.body, MAX_REQUEST_FIELDS);
        let Some(found) = reader.message(start, head.fields, decoder, (encoder, &mut written))
        else {
            break;
        };
        if let Some(path) = head
            .uri
            .path_and_query()
            .filter(|path| path.path().starts_with('/'))
        {
            let start = format!("{} {path} HTTP/1.1", head.method);
            let passed = requests_by_hyper(Input::whole(&written));
            assert_eq!(
                passed,
                [Message {
                    start,
                    ..found.clone()
                }]
            );
        }
        let reference = expected.next();
        // hyper refuses the characters that the balancer encodes.
        if reference.is_none()
            && ["%3C", "%3E", "%60", "%22"]
                .iter()
                .any(|code| found.start.contains(code))
        {
            return;
        }
        assert_eq!(Some(&found), reference.as_ref());
        if !head.is_persistent {
            assert!(expected.next().is_none() || has_unreadable_connection(&found));
            return;
        }
    }
    if !matches!(reader.error, Some(FramingError::Ambiguous(_))) {
        assert_eq!(expected.next(), None, "{:?}", reader.error);
    }
}

fn check_response(input: Input, method: &Method) {
    let (expected, is_reused) = response_by_hyper(input.clone(), method);
    let (mut reader, mut parser) = (
        Reader {
            input,
            ..Reader::default()
        },
        HeadParser::default(),
    );
    let mut heads = std::iter::from_fn(|| reader.read(|buffer| parser.response(buffer, method)));
    let found = heads.find(|head| !head.is_interim()).and_then(|mut head| {
        let (mut written, is_persistent) =
            (Vec::new(), std::mem::replace(&mut head.is_persistent, true));
        let encoder = write_response(&mut head, Version::HTTP_11, &mut written);
        let start = status_line(head.status, head.reason.as_deref().map(str::as_bytes));
        let decoder = Decoder::new(head.body, MAX_RESPONSE_FIELDS);
        let found = reader.message(start, head.fields, decoder, (encoder, &mut written))?;
        let is_idle =
            reader.buffer.is_empty() && reader.input.bytes.is_empty() && !reader.input.closes;
        assert!(
            is_reused || !is_persistent || !is_idle,
            "only the balancer would reuse the connection"
        );
        // The added `Transfer-Encoding` may be one header too many for hyper.
        if head.body != BodyLength::UntilClose || found.headers.len() < MAX_RESPONSE_FIELDS {
            assert_eq!(
                response_by_hyper(Input::whole(&written), method).0.as_ref(),
                Some(&found)
            );
        }
        Some(found)
    });
    if !matches!(reader.error, Some(FramingError::Ambiguous(_))) {
        assert_eq!(found, expected, "{:?}", reader.error);
    }
}

impl Reader {
    fn read<T>(
        &mut self,
        mut step: impl FnMut(&mut BytesMut) -> Result<Option<T>, FramingError>,
    ) -> Option<T> {
        loop {
            if let Some(item) = step(&mut self.buffer)
                .map_err(|error| self.error = Some(error))
                .ok()?
            {
                return Some(item);
            }
            self.buffer.extend(self.input.piece(usize::MAX)?);
        }
    }

    /// Reads a body, and writes it again.
    fn message(
        &mut self,
        start: String,
        fields: Fields,
        mut decoder: Decoder,
        (mut encoder, written): (Encoder, &mut Vec<u8>),
    ) -> Option<Message> {
        let map = |fields: Fields| {
            without_framing(
                fields
                    .to_map()
                    .expect("HTTP/2 can carry each parsed header"),
            )
        };
        let mut message = Message {
            start,
            headers: map(fields),
            ..Message::default()
        };
        while !decoder.is_done() {
            let part = match self.read(|buffer| decoder.decode(buffer)) {
                None if self.input.closes => decoder.close().ok(),
                part => part,
            }?;
            let suffix = encoder
                .frame(&part, written)
                .expect("a body has its length");
            written.extend([part.data(), suffix].concat());
            message.body.extend(part.data());
            if let Part::Trailers(fields) = part {
                message.trailers = map(*fields);
            }
        }
        assert!(encoder.is_done());
        Some(message)
    }
}

fn requests_by_hyper(input: Input) -> Vec<Message> {
    let found = RefCell::new(Vec::new());
    let service = service_fn(async |request: Request<Incoming>| {
        let (head, body) = request.into_parts();
        let message = collect(
            request_line(&head.method, &head.uri, head.version),
            head.headers,
            body,
        )
        .await;
        found.borrow_mut().push(message);
        // A success would turn CONNECT into a tunnel.
        let mut response = Response::new(Empty::<Bytes>::new());
        *response.status_mut() = StatusCode::NOT_FOUND;
        Ok::<_, Infallible>(response)
    });
    run(server::conn::http1::Builder::new()
        .header_read_timeout(None)
        .serve_connection(input, service));
    found
        .take()
        .into_iter()
        .map_while(|message| message)
        .collect()
}

/// Also returns whether hyper would send another request.
fn response_by_hyper(input: Input, method: &Method) -> (Option<Message>, bool) {
    let (mut found, mut is_reused) = (None, false);
    run(async {
        let input = Input {
            awaits_write: true,
            ..input
        };
        let begun = client::conn::http1::Builder::new()
            .allow_spaces_after_header_name_in_responses(true)
            .max_headers(MAX_RESPONSE_FIELDS)
            .handshake(input)
            .await;
        let (mut sender, connection) = begun.expect("HTTP/1.1 has no handshake");
        let mut request = Request::new(Empty::<Bytes>::new());
        request.method_mut().clone_from(method);
        let exchange = async {
            if let Ok((head, body)) = sender.send_request(request).await.map(Response::into_parts) {
                let reason = head.extensions.get().map(ReasonPhrase::as_bytes);
                found = collect(status_line(head.status, reason), head.headers, body).await;
                is_reused = sender.ready().await.is_ok();
            }
        };
        futures_util::future::join(exchange, connection).await
    });
    (found, is_reused)
}

/// Version 0.4 refused other codings after hyper had read them.
async fn collect(start: String, headers: HeaderMap, body: Incoming) -> Option<Message> {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter().enumerate();
    if codings
        .any(|(index, coding)| index > 0 || !coding.as_bytes().eq_ignore_ascii_case(b"chunked"))
    {
        return None;
    }
    let body = body.collect().await.ok()?;
    let trailers = without_framing(body.trailers().cloned().unwrap_or_default());
    Some(Message {
        start,
        headers: without_framing(headers),
        body: body.to_bytes().into(),
        trailers,
    })
}

/// Polls until the future ends, or waits for input that does not come.
fn run(future: impl Future) {
    let (mut future, woken) = (pin!(future), Arc::new(Woken(AtomicBool::new(true))));
    let waker = Waker::from(Arc::clone(&woken));
    while woken.0.swap(false, Ordering::Relaxed)
        && future
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
    {}
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn request_line(method: &Method, uri: &Uri, version: Version) -> String {
    format!("{method} {uri} {version:?}")
}

fn status_line(status: StatusCode, reason: Option<&[u8]>) -> String {
    format!("{status} {reason:?}")
}

fn without_framing(mut headers: HeaderMap) -> HeaderMap {
    headers.remove(CONTENT_LENGTH);
    headers.remove(TRANSFER_ENCODING);
    headers
}

/// hyper ignores such a header, although it may say `close`.
fn has_unreadable_connection(message: &Message) -> bool {
    message
        .headers
        .get_all(CONNECTION)
        .iter()
        .any(|value| !value.as_bytes().is_ascii())
}

impl Input {
    fn whole(bytes: &[u8]) -> Self {
        Self {
            bytes: Bytes::copy_from_slice(bytes),
            ..Self::default()
        }
    }

    fn piece(&mut self, room: usize) -> Option<Bytes> {
        self.seed = self.seed.wrapping_mul(29);
        let len = if self.seed == 0 {
            room
        } else {
            1 + usize::from(self.seed) % 23
        };
        (!self.bytes.is_empty()).then(|| self.bytes.split_to(len.min(room).min(self.bytes.len())))
    }
}

impl Read for Input {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        mut buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.awaits_write || (self.bytes.is_empty() && !self.closes) {
            return Poll::Pending;
        }
        buffer.put_slice(&self.piece(buffer.remaining()).unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl Write for Input {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.awaits_write = false;
        cx.waker().wake_by_ref();
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
