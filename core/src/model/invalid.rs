//! The error for specifications.

/// The error for a specification that cannot be carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSpec(pub String);

pub(super) fn invalid<T>(message: String) -> Result<T, InvalidSpec> {
    Err(InvalidSpec(message))
}
