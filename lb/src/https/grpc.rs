//! Recognizes gRPC, which needs HTTP/2 up to the endpoint. Pure.
//!
//! The request decides, and no setting: endpoints such as Go's `cmux` serve gRPC and HTTP/1.1 on
//! one port.

use hyper::{
    HeaderMap, Method, Uri, Version,
    header::{CONTENT_TYPE, HOST, HeaderName, HeaderValue, TE, TRANSFER_ENCODING},
    http::{
        request,
        uri::{Authority, Scheme},
    },
};

use super::refusal::Refusal;

const STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const SERVER_ERRORS: [&str; 6] = ["2", "4", "12", "13", "14", "15"];

/// gRPC-Web has another content type, and works with HTTP/1.1.
pub(super) fn is_call(head: &request::Parts) -> bool {
    let is_grpc = |kind: &HeaderValue| {
        let rest = kind.as_bytes().strip_prefix(b"application/grpc");
        matches!(rest, Some([] | [b'+' | b';', ..]))
    };
    head.version == Version::HTTP_2
        && head.method == Method::POST
        && head.headers.get(CONTENT_TYPE).is_some_and(is_grpc)
}

/// Changes a request that was prepared for HTTP/1.1.
pub(super) fn to_http2(head: &mut request::Parts, host: Authority) -> Result<(), Refusal> {
    let mut uri = std::mem::take(&mut head.uri).into_parts();
    (uri.scheme, uri.authority) = (Some(Scheme::HTTP), Some(host));
    head.uri = Uri::from_parts(uri).map_err(|_| Refusal::Path)?;
    head.version = Version::HTTP_2;
    let headers = &mut head.headers;
    headers.remove(HOST);
    headers.remove(TRANSFER_ENCODING);
    headers.insert(TE, HeaderValue::from_static("trailers"));
    Ok(())
}

/// Whether these headers end a call. A call without messages has its status in the head.
pub(super) fn has_status(headers: &HeaderMap) -> bool {
    headers.contains_key(STATUS)
}

pub(super) fn has_failed(headers: &HeaderMap) -> bool {
    let status = headers.get(STATUS).and_then(|one| one.to_str().ok());
    status.is_some_and(|status| SERVER_ERRORS.contains(&status))
}

/// The trailers of a call whose endpoint is gone.
pub(super) fn unavailable() -> HeaderMap {
    let message = HeaderValue::from_static("swarmlet: the connection to the task has ended");
    HeaderMap::from_iter([
        (STATUS, HeaderValue::from_static("14")),
        (HeaderName::from_static("grpc-message"), message),
    ])
}
