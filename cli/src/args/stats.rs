//! `swarmlet stats`.

use clap::Args;

use super::{Format, ProjectFlags};

/// `swarmlet stats`.
#[derive(Debug, Args)]
pub(crate) struct StatsArgs {
    /// Show only these services, or tasks such as web.1
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    /// Print as table or json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    /// Accepted for users of `docker stats`
    #[arg(long, hide = true)]
    no_stream: bool,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
