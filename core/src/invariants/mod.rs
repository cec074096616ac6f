//! Checks what must hold after every step.
//!
//! Tests check the invariants after each `apply`. Managers in debug builds may do so, too. A violation is always a
//! bug in this crate, never a user's mistake.

mod allowance;
mod converged;
mod files;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod update;

use crate::state::State;

pub use converged::check_converged;

/// A broken rule, with the objects concerned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(pub String);

/// Checks a single state.
///
/// # Errors
/// The first broken rule.
pub fn check(state: &State) -> Result<(), Violation> {
    state::cluster(state)?;
    state::networks(state)?;
    files::files(state)?;
    state::services(state)?;
    state::tasks(state)?;
    state::slots(state)?;
    state::nodes(state)
}

/// Checks how one log entry changed the state.
///
/// # Errors
/// The first broken rule.
pub fn check_step(before: &State, after: &State) -> Result<(), Violation> {
    step::versions(before, after)?;
    step::cluster(before, after)?;
    step::services(before, after)?;
    step::tasks(before, after)?;
    step::slots(before, after)?;
    update::steps(before, after)?;
    step::capacity(before, after)?;
    step::per_node(before, after)?;
    step::volumes(before, after)
}

fn ensure(holds: bool, message: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds {
        Ok(())
    } else {
        Err(Violation(message()))
    }
}
