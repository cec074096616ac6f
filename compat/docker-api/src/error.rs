//! Errors, with the status codes and texts that Docker's clients test for.

use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;
use serde_json::json;
use swarmlet_proto::convert::Malformed;
use tonic::{Code, Status};

pub(crate) type Result<T = Response> = std::result::Result<T, ApiError>;

/// With a charset, Docker's command line prints an error as raw JSON.
pub(crate) const JSON: &str = "application/json";

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl ToString) -> Self {
        Self {
            status,
            message: message.to_string(),
        }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(kind: &str, name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("{kind} {name} not found"))
    }

    /// The client has read an older version of the object.
    pub(crate) fn out_of_sequence() -> Self {
        Status::unknown("update out of sequence").into()
    }
}

impl From<Status> for ApiError {
    fn from(error: Status) -> Self {
        let (code, text) = (error.code(), error.message());
        let status = match code {
            Code::Aborted => return Self::out_of_sequence(),
            Code::NotFound => match text
                .strip_prefix("no such ")
                .and_then(|rest| rest.split_once(": "))
            {
                Some((kind, name)) => return Self::not_found(kind, name),
                None => StatusCode::NOT_FOUND,
            },
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                StatusCode::BAD_REQUEST
            }
            Code::AlreadyExists => StatusCode::CONFLICT,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let text = file_in_use(text).unwrap_or_else(|| text.to_owned());
        Self::new(status, format!("rpc error: code = {code:?} desc = {text}"))
    }
}

/// Docker's words for a secret or a config that cannot be removed.
fn file_in_use(text: &str) -> Option<String> {
    let (kind, rest) = text
        .split_once(' ')
        .filter(|(kind, _)| ["secret", "config"].contains(kind))?;
    let (name, service) = rest
        .split_once(':')?
        .0
        .split_once(" is in use by service ")?;
    Some(format!(
        "{kind} '{name}' is in use by the following service: {service}"
    ))
}

impl From<Malformed> for ApiError {
    fn from(error: Malformed) -> Self {
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("cannot read the leader's answer ({error}): upgrade swarmlet on this node"),
        )
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (
            self.status,
            [(CONTENT_TYPE, JSON)],
            format!("{}\n", json!({"message": self.message})),
        )
            .into_response()
    }
}
