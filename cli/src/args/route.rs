//! `route ls` and `route logs`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::{Format, ListFlags, ProjectFlags};
use crate::values::{Tail, duration, moment, tail};

/// Commands on the routes of published ports.
#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List the host names and paths of all services, in order of precedence
    #[command(visible_alias = "list")]
    Ls(ListFlags),
    /// Show recent HTTP requests from all hosts, without query strings
    ///
    /// Each thread of a balancer keeps its last 1,000 successful and 1,000 failed requests in memory.
    Logs(RouteLogsArgs),
}

/// `swarmlet route logs`.
#[derive(Debug, Args)]
pub(crate) struct RouteLogsArgs {
    /// Show only the requests for this service
    pub(crate) service: Option<String>,
    /// Show only failed requests: 5xx, gRPC error or incomplete response
    #[arg(long)]
    pub(crate) failed: bool,
    /// Show only requests whose response began after this time or later, such as 500ms
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) min_latency: Option<Duration>,
    /// Stream new requests
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show requests since a time, such as 42m or 2026-11-23T12:00:00Z
    ///
    /// 42m means 42 minutes ago.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    pub(crate) since: Option<u64>,
    /// Number of recent requests to show, or all; per host with --follow
    #[arg(short = 'n', long, value_name = "N", default_value = "100", value_parser = tail)]
    pub(crate) tail: Tail,
    /// Print as table (readable lines) or json
    #[arg(long, value_enum, default_value = "table")]
    pub(crate) format: Format,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
