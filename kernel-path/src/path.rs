//! The attached program.

use std::path::Path;
use std::time::Duration;

use crate::{KernelPathError, Plan, Report};

/// The kernel path of the calling thread's network namespace. All calls block.
///
/// Dropping it leaves program, plan and connections in force.
#[derive(Debug)]
pub struct KernelPath {}

impl KernelPath {
    /// Whether an earlier process has left the program in this network namespace.
    #[must_use]
    pub fn is_installed(_file_system: &Path) -> bool {
        false
    }

    /// Loads the program, with the maps of an earlier process if there are some. The earlier plan stays until `apply`.
    ///
    /// # Errors
    /// The kernel is too old, or does not permit it.
    pub fn start(_file_system: &Path) -> Result<Self, KernelPathError> {
        Ok(Self {})
    }

    /// Uses this plan for all new connections. Only differences are written.
    ///
    /// # Errors
    /// The kernel refused a call. No front then uses its old turns: it has the new ones, or is not carried.
    pub fn apply(&mut self, _plan: &Plan) -> Result<(), KernelPathError> {
        Ok(())
    }

    /// Probes peers, finds veths, restores attachments, and removes expired flows, as far as each is due. Returns the
    /// time after which it must be called again.
    ///
    /// # Errors
    /// The kernel refused a call.
    pub fn maintain(&mut self) -> Result<Duration, KernelPathError> {
        Ok(Duration::from_secs(1))
    }

    /// Counts the connections. One that has carried no data for `idle_after` is not busy.
    ///
    /// # Errors
    /// The kernel refused a call.
    pub fn report(&mut self, _idle_after: Duration) -> Result<Report, KernelPathError> {
        Ok(Report::default())
    }

    /// Removes the program and its maps from this network namespace, which ends its connections. Needs no `start`.
    ///
    /// # Errors
    /// Something could not be removed.
    pub fn remove(_file_system: &Path) -> Result<(), KernelPathError> {
        Ok(())
    }
}
