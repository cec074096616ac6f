//! How long a command waits for the result after it changed a service.

use std::time::Duration;

use clap::Args;

use crate::values::duration;

/// Flags of commands that wait for the tasks of a service.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct WaitFlags {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Do not show progress
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Maximum time to wait for the change
    ///
    /// After the timeout, the exit code is 1 and the change continues. By default, the command waits as long as there
    /// is progress, and up to 10s for a node that can run the tasks.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait_timeout: Option<Duration>,
}
