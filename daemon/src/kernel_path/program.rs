//! The calls into the kernel, behind a trait, so that tests of the driver can let them fail.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_core::model::Cidr;
use swarmlet_kernel_path::{Capacity, KernelPath, KernelPathError, Plan, Report};
use swarmlet_network::kernel::FILE_SYSTEM;
use swarmlet_network::relay::SILENCE;

/// See [`KernelPath`]. All calls block.
pub(super) trait Program: Send {
    fn is_installed(&self) -> bool;
    /// The addresses of the containers that are in no network of the cluster.
    fn engine_routes(&self) -> Vec<Cidr>;
    fn start(&mut self, capacity: Capacity) -> Result<()>;
    fn apply(&mut self, plan: &Plan) -> Result<()>;
    fn maintain(&mut self) -> Result<Duration>;
    fn report(&mut self) -> Result<Report>;
    fn remove(&mut self) -> Result<()>;
}

/// The program of this host.
pub(super) struct Attached {
    path: Option<KernelPath>,
    engine_routes: fn() -> Vec<Cidr>,
}

/// Whether the program of the kernel path is in the kernel of this host. Only root can find it.
#[must_use]
pub fn has_kernel_path() -> bool {
    KernelPath::is_installed(Path::new(FILE_SYSTEM))
}

/// Removes the program, which ends its connections.
///
/// # Errors
/// Something is left.
pub(crate) fn clear() -> Result<(), KernelPathError> {
    match has_kernel_path() {
        true => KernelPath::remove(Path::new(FILE_SYSTEM)),
        false => Ok(()),
    }
}

/// The same for callers that continue in any case.
pub(crate) fn clear_or_log() {
    if let Err(error) = clear() {
        let error = format!("{:#}", anyhow::Error::new(error));
        tracing::error!(error, "the kernel path is not completely removed");
    }
}

impl Attached {
    pub(super) fn new(engine_routes: fn() -> Vec<Cidr>) -> Self {
        Self {
            path: None,
            engine_routes,
        }
    }

    fn started(&mut self) -> Result<&mut KernelPath> {
        self.path.as_mut().context("the program is not loaded")
    }
}

impl Program for Attached {
    fn is_installed(&self) -> bool {
        has_kernel_path()
    }

    fn engine_routes(&self) -> Vec<Cidr> {
        (self.engine_routes)()
    }

    fn start(&mut self, capacity: Capacity) -> Result<()> {
        self.path = Some(KernelPath::start(Path::new(FILE_SYSTEM), capacity)?);
        Ok(())
    }

    fn apply(&mut self, plan: &Plan) -> Result<()> {
        Ok(self.started()?.apply(plan)?)
    }

    fn maintain(&mut self) -> Result<Duration> {
        Ok(self.started()?.maintain()?)
    }

    fn report(&mut self) -> Result<Report> {
        Ok(self.started()?.report(SILENCE)?)
    }

    fn remove(&mut self) -> Result<()> {
        self.path = None;
        Ok(clear()?)
    }
}
