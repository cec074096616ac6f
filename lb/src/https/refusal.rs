//! The error pages of the balancer. Anyone can read them, so they name no service and no address.

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Response, StatusCode,
    header::{HeaderValue, WWW_AUTHENTICATE},
};

use crate::{pages::Answer, socket::ConnectError};

/// Why a request gets no response from an endpoint.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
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
    Response(String),
    #[error("the service did not begin its response within the route's response-timeout")]
    Late,
    #[error("this site needs a user name and a password")]
    Unauthorized,
    #[error("this site does not allow your network")]
    Forbidden,
}

impl Refusal {
    pub(super) fn page(&self) -> Response<Full<Bytes>> {
        let status = match self {
            Self::Host | Self::Path | Self::Body => StatusCode::BAD_REQUEST,
            Self::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
            Self::NoRedirect | Self::NoRoute => StatusCode::NOT_FOUND,
            Self::Misdirected | Self::Http2 => StatusCode::MISDIRECTED_REQUEST,
            Self::NoEndpoint => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unreachable(_) | Self::Response(_) => StatusCode::BAD_GATEWAY,
            Self::Late => StatusCode::GATEWAY_TIMEOUT,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
        };
        let mut page =
            Answer::plain(status, format!("{status}\nswarmlet: {self}\n")).into_response();
        if matches!(self, Self::Unauthorized) {
            let challenge =
                HeaderValue::from_static(r#"Basic realm="restricted", charset="UTF-8""#);
            page.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }
        page
    }
}

/// The error of a connection to an endpoint.
impl From<hyper::Error> for Refusal {
    fn from(error: hyper::Error) -> Self {
        let source = std::error::Error::source(&error);
        // hyper calls the errors of an upload errors of its user.
        if error.is_user() && source.is_some_and(|source| source.is::<std::io::Error>()) {
            return Self::Body;
        }
        Self::Response(error.to_string())
    }
}
