//! `route ls` and `route logs`.

use clap::{Args, Subcommand};

use super::{Format, ListFlags, ProjectFlags};
use crate::values::{Tail, moment, tail};

/// Commands on the routes of published ports.
#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List the names and paths of all services, for each port in the order of precedence
    #[command(visible_alias = "list")]
    Ls(ListFlags),
    /// Show the latest HTTP requests of all hosts, without their queries
    ///
    /// Each thread of a balancer keeps its last 1,000 successful and 1,000 failed requests in memory.
    Logs(RouteLogsArgs),
}

/// `swarmlet route logs`.
#[derive(Debug, Args)]
pub(crate) struct RouteLogsArgs {
    /// Show only the requests for this service
    pub(crate) service: Option<String>,
    /// Show only requests that got 5xx, a gRPC error or an incomplete response
    #[arg(long)]
    pub(crate) failed: bool,
    /// Wait for new requests
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show requests since a time: 2026-11-23T12:00:00Z, or 42m for 42 minutes ago
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) since: Option<u64>,
    /// Number of latest requests, or all; with --follow, per host
    #[arg(short = 'n', long, value_name = "N", default_value = "100", value_parser = tail)]
    pub(crate) tail: Tail,
    /// Print as table (readable lines) or json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
