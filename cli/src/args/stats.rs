//! `swarmlet stats`.

use clap::Args;

use super::{OutputFormat, ProjectFlags};

/// `swarmlet stats`.
#[derive(Debug, Args)]
pub(crate) struct StatsArgs {
    /// Show only these services, or tasks such as web.1
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    /// Print as table or json, or with a Go template
    #[arg(long, default_value = "table")]
    pub(crate) format: OutputFormat,
    /// Accepted for users of `docker stats`
    #[arg(long, hide = true)]
    no_stream: bool,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
