//! Writes `Sec-WebSocket-*` as RFC 6455 does. Some WebSocket peers know no other case.
//!
//! hyper writes `Sec-Websocket-Key`, unless a message has an extension with other spellings. Only its
//! parser can make that extension. `preserve_header_case` would make one for every message, which is a
//! second map of all headers. Instead, one head is parsed once, and handshakes get a copy.

use std::{cell::Cell, convert::Infallible, future::pending, sync::LazyLock};

use futures_util::FutureExt;
use hyper::{
    Request, Response, body::Incoming, http::Extensions, server::conn::http1, service::service_fn,
};
use hyper_util::rt::TokioIo;

/// Each line spells one header of a message, so the headers that may be repeated have several.
static WEBSOCKET: LazyLock<Extensions> = LazyLock::new(|| {
    let lists =
        "Sec-WebSocket-Protocol: a\r\nSec-WebSocket-Extensions: a\r\nSec-WebSocket-Version: a\r\n";
    let lists = lists.repeat(4);
    let head =
        format!("GET / HTTP/1.1\r\nSec-WebSocket-Key: a\r\nSec-WebSocket-Accept: a\r\n{lists}\r\n");
    let found = Cell::new(Extensions::new());
    let service = service_fn(|request: Request<Incoming>| {
        found.set(request.into_parts().0.extensions);
        pending::<Result<Response<String>, Infallible>>()
    });
    let stream = tokio::io::join(head.as_bytes(), tokio::io::sink());
    // The first poll calls the service. How the connection ends does not matter.
    let _ = http1::Builder::new()
        .preserve_header_case(true)
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(stream), service)
        .now_or_never();
    found.take()
});

/// Marks the request or the response of a WebSocket handshake.
pub(super) fn for_websocket(extensions: &mut Extensions) {
    extensions.extend(WEBSOCKET.clone());
}
