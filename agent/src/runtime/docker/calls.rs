//! Calls to the engine: their deadlines, and what their errors mean.

use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use swarmlet_core::model::cut;

use super::DockerRuntime;
use crate::runtime::RuntimeError;

/// Maximum length in bytes of an engine's error text. The engine's own texts have one or two lines. A page of HTML
/// comes from another program that answers at its socket.
pub(super) const MOST_REASON: usize = 1_000;

impl DockerRuntime {
    /// Returns a client for one call. A new one is created each time: creation fails while the engine's socket does
    /// not exist, and it is cheap, because no connection is kept.
    pub(super) fn client(&self, deadline: Duration) -> Result<Docker, RuntimeError> {
        Docker::connect_with_host(&self.host)
            .map(|client| client.with_timeout(deadline))
            .map_err(|error| self.away(&error))
    }

    pub(super) fn away(&self, error: &dyn std::error::Error) -> RuntimeError {
        RuntimeError::Unavailable(format!(
            "cannot connect to the Docker engine at {}: {}",
            self.host,
            root_cause(error)
        ))
    }

    /// The error for an answer that does not come from a working engine. No conclusions may be drawn from such an
    /// answer, especially not that a container is gone.
    pub(super) fn strange(&self, answer: &str) -> RuntimeError {
        RuntimeError::Unavailable(format!(
            "invalid response from the Docker engine at {}: {answer}",
            self.host
        ))
    }

    /// Applies a deadline to a call and classifies its errors.
    pub(super) async fn call<T>(
        &self,
        deadline: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<Answer<T>, RuntimeError> {
        match tokio::time::timeout(deadline, call).await {
            Ok(Ok(value)) => Ok(Answer::Value(value)),
            Ok(Err(Error::DockerResponseServerError {
                status_code,
                message,
            })) => Ok(Answer::Error(status_code, reason(status_code, &message))),
            Ok(Err(Error::RequestTimeoutError)) | Err(_) => Err(RuntimeError::Unavailable(
                format!("the Docker engine at {} does not respond", self.host),
            )),
            Ok(Err(Error::HyperLegacyError { err })) if err.is_connect() => Err(self.away(&err)),
            Ok(Err(error)) => Err(self.strange(&root_cause(&error))),
        }
    }
}

/// The answer of a reachable engine.
pub(super) enum Answer<T> {
    Value(T),
    /// HTTP status and message.
    Error(u16, String),
}

impl<T> Answer<T> {
    pub(super) fn value(self) -> Result<T, RuntimeError> {
        match self {
            Self::Value(value) => Ok(value),
            Self::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }
}

/// Returns the engine's error text for the managers: never empty, and limited in length.
pub(super) fn reason(status: u16, message: &str) -> String {
    match message.trim() {
        "" => format!("the Docker engine returned HTTP status {status} without a reason"),
        message => cut(message.to_owned(), MOST_REASON),
    }
}

/// Returns the innermost error. In "error in the client: connect error: no such file" only the last part helps the
/// user.
pub(super) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_never_empty_and_never_a_page() {
        assert_eq!(reason(500, "no space\n"), "no space");
        assert!(reason(502, " \n").contains("502"));
        assert!(reason(500, &"é".repeat(5_000)).len() <= MOST_REASON);
    }
}
