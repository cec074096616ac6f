//! Errors, with the status codes and texts that Docker's clients test for.

use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;
use serde_json::json;
use swarmlet_core::model::ErrorKind;
use swarmlet_proto::convert::Malformed;
use swarmlet_proto::error_kind;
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
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                StatusCode::BAD_REQUEST
            }
            Code::AlreadyExists => StatusCode::CONFLICT,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let text = match error_kind::of(&error) {
            Some(ErrorKind::NotFound { object, name }) => return Self::not_found(&object, &name),
            Some(ErrorKind::FileInUse {
                object,
                name,
                service,
            }) => format!("{object} '{name}' is in use by the following service: {service}"),
            _ => text.to_owned(),
        };
        Self::new(status, format!("rpc error: code = {code:?} desc = {text}"))
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockers_words_do_not_depend_on_those_of_the_manager() {
        let in_use = "rpc error: code = FailedPrecondition desc = secret 'a' is in use by the following service: b";
        for (released, expected) in [
            (
                Status::not_found("no such node: a"),
                (404, "node a not found"),
            ),
            (
                Status::failed_precondition("secret a is in use by service b: remove it"),
                (400, in_use),
            ),
        ] {
            let kind = error_kind::of(&released).unwrap();
            let reworded = error_kind::attach(Status::new(released.code(), "other words"), &kind);
            for error in [released, reworded].map(ApiError::from) {
                assert_eq!((error.status.as_u16(), error.message.as_str()), expected);
            }
        }
    }
}
