//! Recognizes gRPC, which needs HTTP/2 up to the endpoint. Pure.
//!
//! The request decides, and no setting: endpoints such as Go's `cmux` serve gRPC and HTTP/1.1 on
//! one port.

use hyper::{
    Method, Uri, Version,
    http::uri::{Authority, Scheme},
};

use super::refusal::Refusal;
use crate::framing::{Fields, Name, RequestHead};

/// `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const SERVER_ERRORS: [&str; 6] = ["2", "4", "12", "13", "14", "15"];

/// gRPC-Web has another content type, and works with HTTP/1.1.
pub(super) fn is_call(head: &RequestHead) -> bool {
    let is_grpc = |kind: &[u8]| {
        let rest = kind.strip_prefix(b"application/grpc");
        matches!(rest, Some([] | [b'+' | b';', ..]))
    };
    head.version == Version::HTTP_2
        && head.method == Method::POST
        && head.fields.get(Name::ContentType).is_some_and(is_grpc)
}

/// Changes a request that was prepared for HTTP/1.1.
pub(super) fn to_http2(head: &mut RequestHead, host: Authority) -> Result<(), Refusal> {
    let mut uri = std::mem::take(&mut head.uri).into_parts();
    (uri.scheme, uri.authority) = (Some(Scheme::HTTP), Some(host));
    head.uri = Uri::from_parts(uri).map_err(|_| Refusal::Path)?;
    head.version = Version::HTTP_2;
    head.fields.remove(Name::Host);
    head.fields.set(Name::Te, b"trailers");
    Ok(())
}

/// Describes the status of a call, if it is an error of the server.
pub(super) fn failure(fields: &Fields) -> Option<String> {
    let status = str::from_utf8(fields.get(Name::GrpcStatus)?).ok()?;
    SERVER_ERRORS
        .contains(&status)
        .then(|| format!("the task responded with gRPC status {status}"))
}

/// The trailers of a call whose endpoint is gone.
pub(super) fn unavailable() -> Fields {
    Fields::from_iter([
        (Name::GrpcStatus, "14"),
        (
            Name::GrpcMessage,
            "swarmlet: the connection to the task has ended",
        ),
    ])
}
