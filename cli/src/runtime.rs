//! The async runtime of a command.

use anyhow::{Context, Result};

/// A runtime for commands. They wait for one reply, so more threads would only delay the start.
pub(crate) fn one_thread() -> Result<tokio::runtime::Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder
        .enable_all()
        .build()
        .context("cannot start the runtime")
}
