//! An HTTP/1 server for small pages, used by monitoring and by external load balancers.
//!
//! Requests are unauthenticated, so each client's resources are limited: one request for each
//! connection, and a time limit. The number of connections is limited, too. If it is reached, a
//! new connection replaces the oldest one, which has sent no request yet or does not read its
//! response. Letting new clients wait would be worse: the kernel's queue is finite, too, and other
//! nodes consider a node lost if they cannot connect to its page.
//!
//! A load balancer that uses the PROXY protocol also sends its header before a health check. The
//! header is accepted from any client, and its addresses are ignored.
//!
//! Nodes and stand-alone balancers serve `/healthz` and `/metrics` with this server. Only `metrics` defines the names of
//! the balancer's metrics.

use std::{
    collections::VecDeque,
    convert::Infallible,
    io::{self, Cursor},
    net::IpAddr,
    time::Duration,
};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{ALLOW, CONTENT_TYPE, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncReadExt, join},
    net::{TcpListener, TcpStream},
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::proxy::{self, Parsed};

/// Limits for clients.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    /// Maximum number of connections.
    clients: usize,
    /// For a PROXY header, and again for the complete head of a request.
    head: Duration,
    /// For a connection from start to end.
    whole: Duration,
}

const BOUNDS: Bounds = Bounds {
    // Hundreds of nodes may probe this node at the same moment, with connections that end at once.
    clients: 512,
    // The head usually arrives in one packet.
    head: Duration::from_secs(5),
    // The longest page has a few megabytes.
    whole: Duration::from_secs(30),
};
/// Maximum length of a request's head. Browsers send one or two kilobytes.
const MAX_HEAD_LEN: usize = 16 * 1024;
/// Pause after a failed accept; the usual cause is a lack of descriptors.
const PAUSE: Duration = Duration::from_millis(100);

const PLAIN: &str = "text/plain; charset=utf-8";

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status of the page.
    pub status: StatusCode,
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The body.
    pub text: String,
}

impl Answer {
    /// A plain text for users.
    #[must_use]
    pub fn plain(status: StatusCode, text: impl Into<String>) -> Self {
        Self {
            status,
            content_type: PLAIN,
            text: text.into(),
        }
    }

    /// The response to a health check by a load balancer, with one line for each reason why the
    /// service is unhealthy and for each warning.
    #[must_use]
    pub fn health(reasons: &[String], warnings: &[String]) -> Self {
        let (status, mut lines) = if reasons.is_empty() {
            (StatusCode::OK, vec!["ok".to_owned()])
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, reasons.to_vec())
        };
        lines.extend_from_slice(warnings);
        Self::plain(status, lines.join("\n") + "\n")
    }

    /// A page of series.
    #[must_use]
    pub fn metrics(page: &crate::metrics::Page) -> Self {
        match page.text() {
            Ok(text) => Self {
                status: StatusCode::OK,
                content_type: crate::metrics::CONTENT_TYPE,
                text,
            },
            Err(error) => Self::plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("cannot write the metrics: {error}\n"),
            ),
        }
    }

    fn into_response(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::from(self.text));
        *response.status_mut() = self.status;
        let content_type = HeaderValue::from_static(self.content_type);
        response.headers_mut().insert(CONTENT_TYPE, content_type);
        response
    }
}

/// The source of the pages.
pub trait Pages: Clone + Send + Sync + 'static {
    /// The page at a path such as `/metrics`; `None` if the path is unknown.
    fn page(&self, path: &str) -> impl Future<Output = Option<Answer>> + Send;

    /// The refusal, if the client at `peer` must not read this page at the address `local`.
    fn refusal(&self, _path: &str, _peer: IpAddr, _local: IpAddr) -> Option<String> {
        None
    }
}

/// Serves pages until the future is dropped. Open connections are still answered after that.
pub async fn serve(listener: TcpListener, pages: impl Pages) {
    serve_within(listener, pages, BOUNDS).await;
}

async fn serve_within(listener: TcpListener, pages: impl Pages, bounds: Bounds) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(bounds.head)
        .max_buf_size(MAX_HEAD_LEN)
        .keep_alive(false);
    // In order of arrival.
    let mut clients: VecDeque<AbortHandle> = VecDeque::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                clients.retain(|client| !client.is_finished());
                if clients.len() >= bounds.clients
                    && let Some(oldest) = clients.pop_front()
                {
                    tracing::debug!("too many HTTP clients: disconnecting the oldest");
                    oldest.abort();
                }
                let converse = converse(http.clone(), stream, pages.clone(), bounds);
                clients.push_back(tokio::spawn(timeout(bounds.whole, converse)).abort_handle());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP client, pausing");
                sleep(PAUSE).await;
            }
        }
    }
}

async fn converse(http: http1::Builder, mut stream: TcpStream, pages: impl Pages, bounds: Bounds) {
    let Ok(Ok(begun)) = timeout(bounds.head, after_proxy_header(&mut stream)).await else {
        return;
    };
    let (Ok(peer), Ok(local)) = (stream.peer_addr(), stream.local_addr()) else {
        return;
    };
    let (reader, writer) = stream.split();
    let stream = join(Cursor::new(begun).chain(reader), writer);
    let service = service_fn(|request: Request<Incoming>| {
        let pages = pages.clone();
        async move {
            Ok::<_, Infallible>(
                match pages.refusal(request.uri().path(), peer.ip(), local.ip()) {
                    Some(text) => Answer::plain(StatusCode::FORBIDDEN, text).into_response(),
                    None => answer(&request, &pages).await,
                },
            )
        }
    });
    // A client that disconnects, or does not speak HTTP, is not an error of this server.
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        tracing::debug!(%error, "cannot respond to an HTTP client");
    }
}

/// Skips a PROXY header if there is one. Returns the bytes of the request that were read with it.
async fn after_proxy_header(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(proxy::MAX_LEN);
    while stream.read_buf(&mut bytes).await? > 0 {
        match proxy::parse(&bytes) {
            Parsed::Incomplete => {}
            Parsed::Header { len, .. } => return Ok(bytes.split_off(len)),
            Parsed::Malformed(_) => break,
        }
    }
    Ok(bytes)
}

async fn answer(request: &Request<Incoming>, pages: &impl Pages) -> Response<Full<Bytes>> {
    // hyper itself omits the body in responses to HEAD.
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        let refused = Answer::plain(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD\n");
        let mut response = refused.into_response();
        let allowed = HeaderValue::from_static("GET, HEAD");
        response.headers_mut().insert(ALLOW, allowed);
        return response;
    }
    let found = pages.page(request.uri().path()).await;
    let none = || Answer::plain(StatusCode::NOT_FOUND, "page not found\n");
    found.unwrap_or_else(none).into_response()
}

#[cfg(test)]
mod tests;
