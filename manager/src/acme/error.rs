//! Why an attempt to get a certificate failed. Users read these texts in `certificate ls`.

use std::time::Duration;

use instant_acme::Problem;
use swarmlet_core::certificates::{Challenge, Setback};
use swarmlet_proto::server_certificate::Unusable;

/// Each text is complete, because it is stored as the reason.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AcmeError {
    #[error("invalid URL {0:?}: expected https://HOST/PATH")]
    Url(String),
    #[error("the root certificate file contains no PEM certificate")]
    InvalidRoots,
    #[error("the leader {0}")]
    Unreachable(#[from] swarmlet_http_client::Unreachable),
    #[error("the certificate authority is unavailable: {reason}")]
    Unavailable {
        reason: String,
        retry_after: Duration,
    },
    #[error("the server's response is not valid ACME: {0}")]
    Protocol(String),
    #[error("the certificate authority rejected the request: {0}")]
    Refused(String),
    #[error("the certificate authority does not know the URL: {0}")]
    NotFound(String),
    #[error("the certificate authority could not validate the name: {detail}")]
    NotValidated {
        detail: String,
        challenge: Challenge,
    },
    #[error(
        "the certificate authority offers no challenge that the cluster can answer (tls-alpn-01, or http-01 with a \
         route on port 80): choose another CA; or provide a certificate with the port option cert=SECRET"
    )]
    NoChallenge,
    #[error(
        "the balancer of {0} has not confirmed that it is ready for the certificate authority's challenge: on that \
         node, run `swarmlet doctor`"
    )]
    NotAcknowledged(String),
    #[error("the certificate authority has not issued the requested certificate yet")]
    Slow,
    #[error("the certificate authority issued an unusable certificate: {0}")]
    Unusable(#[from] Unusable),
    #[error("cannot create a private key or a certificate request: {0}")]
    Key(#[from] rcgen::Error),
    /// The record has changed, or this manager does not lead any more.
    #[error("the attempt is outdated")]
    Outdated,
}

impl AcmeError {
    /// Only a verdict ends an order. After any other error, the authority may already have issued the certificate, and
    /// another order would count against its limit of duplicates.
    pub(super) fn setback(&self) -> Setback {
        match self {
            Self::Refused(_)
            | Self::NotValidated { .. }
            | Self::NoChallenge
            | Self::Unusable(_)
            | Self::Key(_) => Setback::Refused,
            Self::NotFound(_) => Setback::NotFound,
            Self::Unavailable { retry_after, .. } => Setback::Interrupted(*retry_after),
            _ => Setback::Interrupted(Duration::ZERO),
        }
    }
}

impl From<instant_acme::Error> for AcmeError {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) if is_passing(&problem) => Self::Unavailable {
                reason: detail(&problem),
                retry_after: Duration::ZERO,
            },
            instant_acme::Error::Api(problem) => Self::Refused(detail(&problem)),
            // Errors of the HTTP client come back through the library.
            instant_acme::Error::Other(other) => match other.downcast() {
                Ok(own) => *own,
                Err(other) => Self::Protocol(other.to_string()),
            },
            other => Self::Protocol(other.to_string()),
        }
    }
}

/// A nonce can expire, and the last request of a former leader can arrive late.
fn is_passing(problem: &Problem) -> bool {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    kind.ends_with(":badNonce") || kind.ends_with(":orderNotReady")
}

/// Whether Let's Encrypt says that it already validates the name. RFC 8555 does not define this type of problem.
pub(super) fn is_conflict(error: &instant_acme::Error) -> bool {
    let instant_acme::Error::Api(problem) = error else {
        return false;
    };
    let kind = problem.r#type.as_deref().unwrap_or_default();
    kind.ends_with(":conflict")
}

pub(super) fn detail(problem: &Problem) -> String {
    let text = problem.detail.as_deref().or(problem.r#type.as_deref());
    text.unwrap_or("it gave no reason")
        .trim_end_matches('.')
        .to_owned()
}
