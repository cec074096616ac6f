//! The error pages of the balancer. Anyone can read them, so they name no service and no address.

use hyper::StatusCode;

use super::{headers, peer::PeerError};
use crate::{
    framing::{BodyLength, Fields, FramingError, Name, ResponseHead},
    socket::ConnectError,
};

/// A response of the balancer itself.
pub(super) struct Page {
    pub(super) head: ResponseHead,
    pub(super) text: String,
}

/// Why a request gets no response from an endpoint.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the client has left")]
    ClientLeft,
    #[error("the balancer cannot read the request: {0}")]
    Head(FramingError),
    #[error("the request needs exactly one valid Host header")]
    Host,
    #[error("the path of the request must begin with a slash")]
    Path,
    #[error("the body of the request is malformed or incomplete")]
    Body,
    #[error("the balancer does not support {0}")]
    Unsupported(&'static str),
    #[error("no service is published with HTTPS under this host name")]
    NoRedirect,
    #[error("no service is published on this port for this host name and path")]
    NoRoute,
    #[error("no service is published on this port under this host name")]
    Misdirected,
    #[error("this route does not accept HTTP/2: use HTTP/1.1")]
    Http2,
    #[error("the service has no ready endpoint: check that its tasks are running and healthy")]
    NoEndpoint,
    #[error("cannot connect to the service ({0}): check that it listens on the target port")]
    Unreachable(ConnectError),
    #[error(
        "the service sent no valid response ({0}): check its log, and that it speaks plain HTTP/1.1 on the target port, or HTTP/2 for gRPC"
    )]
    Response(PeerError),
    #[error("the service did not begin its response within the route's response-timeout")]
    Late,
    #[error("this site needs a user name and a password")]
    Unauthorized,
    #[error("this site does not allow your network")]
    Forbidden,
}

impl Refusal {
    pub(super) fn page(&self) -> Page {
        let status = match self {
            Self::Head(FramingError::TooLarge) => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::Head(FramingError::OtherCoding) | Self::Unsupported(_) => {
                StatusCode::NOT_IMPLEMENTED
            }
            Self::ClientLeft | Self::Head(_) | Self::Host | Self::Path | Self::Body => {
                StatusCode::BAD_REQUEST
            }
            Self::NoRedirect | Self::NoRoute => StatusCode::NOT_FOUND,
            Self::Misdirected | Self::Http2 => StatusCode::MISDIRECTED_REQUEST,
            Self::NoEndpoint => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unreachable(_) | Self::Response(_) => StatusCode::BAD_GATEWAY,
            Self::Late => StatusCode::GATEWAY_TIMEOUT,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
        };
        let mut page = Page::new(status, format!("{status}\nswarmlet: {self}\n"));
        // After a new table, only a new connection may reach the right listener.
        page.head.is_persistent = false;
        if matches!(self, Self::Unauthorized) {
            page.head.fields.append(
                Name::WwwAuthenticate,
                br#"Basic realm="restricted", charset="UTF-8""#,
            );
        }
        page
    }
}

/// The error of a connection to an endpoint.
impl From<PeerError> for Refusal {
    fn from(error: PeerError) -> Self {
        Self::Response(error)
    }
}

impl Page {
    /// The text must not be empty.
    pub(super) fn new(status: StatusCode, text: String) -> Self {
        let fields = Fields::from_iter([
            (Name::ContentType, "text/plain; charset=utf-8"),
            (Name::ContentLength, &text.len().to_string()),
        ]);
        let mut head = ResponseHead::new(status, fields, BodyLength::Exact(text.len() as u64));
        headers::to_client(&mut head);
        Self { head, text }
    }

    pub(super) fn redirect(location: &str) -> Self {
        let mut page = Self::new(StatusCode::PERMANENT_REDIRECT, format!("{location}\n"));
        page.head.fields.append(Name::Location, location.as_bytes());
        page
    }
}
