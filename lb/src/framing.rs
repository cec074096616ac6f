//! The messages of HTTP, and their form in HTTP/1.1 (RFC 9112). Pure: bytes in, heads and parts of bodies out, and back.
//!
//! ```text
//! bytes ─▶ HeadParser ─▶ head ─▶ rules of the route ─▶ write_request, write_response ─▶ bytes
//!       └▶ Decoder ────▶ parts ──────────────────────▶ Encoder ───────────────────────┘
//! ```
//!
//! # Invariants
//!
//! - The way in which the bytes are split into reads changes no message.
//! - No received framing is passed on. Each line, length and chunk is written anew, and a body has exactly its length.
//! - hyper reads the same messages from the same bytes, except for [`FramingError::Ambiguous`] (`fuzzing/messages.rs`).
//!
//! # Ambiguous framing
//!
//! None of these connections carries another message.
//!
//! | message | effect |
//! |---|---|
//! | has `Transfer-Encoding: chunked` and a `Content-Length` | the chunks count |
//! | is a 204 or 304 that announces a body | it has none |
//! | has a `Connection` header that is not ASCII | it counts as `close` |
//! | has an invalid `Content-Length`, two different ones, or one above 2^63 - 1 | refused, except for a chunked response |
//! | has `Transfer-Encoding` in HTTP/1.0, or a coding other than `chunked` | refused |
//! | has a folded header, or is a request with a space before a colon | refused |
//! | has a line feed without a carriage return around a chunk or in its trailers | refused |

mod decode;
mod encode;
mod fields;
mod name;
mod parse;
#[cfg(test)]
mod tests;
mod usual;

use bytes::Bytes;
use hyper::{Method, StatusCode, Uri, Version};

pub(crate) use self::{
    decode::Decoder,
    encode::{Encoder, write_request, write_response},
    fields::Fields,
    name::Name,
    parse::{HeadParser, content_length},
};

/// Limit of a head. Common servers allow 8 to 32 KiB.
pub(crate) const MAX_HEAD_LEN: usize = 64 * 1024;
pub(crate) const MAX_REQUEST_FIELDS: usize = 100;
/// Some applications send many cookies or links.
pub(crate) const MAX_RESPONSE_FIELDS: usize = 500;

/// The head of a request in any version of HTTP.
#[derive(Debug, Clone)]
pub(crate) struct RequestHead {
    pub(crate) method: Method,
    pub(crate) uri: Uri,
    pub(crate) version: Version,
    pub(crate) fields: Fields,
    pub(crate) body: BodyLength,
    /// Whether the client's connection may carry another request.
    pub(crate) is_persistent: bool,
}

/// The head of a response in any version of HTTP.
#[derive(Debug, Clone)]
pub(crate) struct ResponseHead {
    pub(crate) status: StatusCode,
    /// Present if it is not the usual one.
    pub(crate) reason: Option<Box<str>>,
    pub(crate) fields: Fields,
    pub(crate) body: BodyLength,
    /// Whether the connection may carry another request.
    pub(crate) is_persistent: bool,
}

/// Where a body ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BodyLength {
    /// The message has no body, not even an empty one.
    Absent,
    Exact(u64),
    /// With the last chunk, or with the stream in HTTP/2.
    Chunked,
    UntilClose,
}

/// A piece of a body. Each body that is not empty ends with `Last` or with `Trailers`.
#[derive(Debug)]
pub(crate) enum Part {
    Data(Bytes),
    Last(Bytes),
    Trailers(Box<Fields>),
}

/// Why bytes are no message. The texts quote nothing, because clients read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FramingError {
    #[error("{0}")]
    Syntax(httparse::Error),
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// Some parsers accept the message, but they may disagree about its end.
    #[error("ambiguous {0}")]
    Ambiguous(&'static str),
    #[error("a transfer coding other than chunked")]
    OtherCoding,
    #[error("too many or too long headers")]
    TooLarge,
    #[error("connection closed before the message was complete")]
    Incomplete,
}

impl ResponseHead {
    pub(crate) fn new(status: StatusCode, fields: Fields, body: BodyLength) -> Self {
        Self {
            status,
            reason: None,
            fields,
            body,
            is_persistent: true,
        }
    }

    /// Whether another head follows for the same request.
    pub(crate) fn is_interim(&self) -> bool {
        self.status.is_informational() && self.status != StatusCode::SWITCHING_PROTOCOLS
    }
}

impl BodyLength {
    /// Whether the message ends with its head.
    pub(crate) fn is_empty(self) -> bool {
        matches!(self, Self::Absent | Self::Exact(0))
    }
}

impl Part {
    pub(crate) fn is_end(&self) -> bool {
        !matches!(self, Self::Data(_))
    }

    pub(crate) fn data(&self) -> &[u8] {
        match self {
            Self::Data(data) | Self::Last(data) => data,
            Self::Trailers(_) => &[],
        }
    }
}

impl From<httparse::Error> for FramingError {
    fn from(error: httparse::Error) -> Self {
        match error {
            httparse::Error::TooManyHeaders => Self::TooLarge,
            other => Self::Syntax(other),
        }
    }
}
