//! `swarmlet events`.

use clap::Args;

use super::{Filter, OutputFormat, ProjectFlags};
use crate::values::{Since, since};

/// `swarmlet events`.
#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Wait for new events. Without --since, earlier ones are not shown
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show events since a time (42m for 42 minutes ago, or 2026-11-23T12:00:00Z), or after a log index, which `--format
    /// json` shows
    #[arg(long, value_name = "TIME|INDEX", value_parser = since)]
    pub(crate) since: Option<Since>,
    /// Show only events with type=, event=, node=, service=, task=, network=, secret=, config=, volume=, certificate=, user=
    ///
    /// type= is the kind of the object, event= is what happened to it. The others are names or ids; service= and node=
    /// include tasks.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    /// Print as table (readable lines) or json, or with a Go template
    #[arg(long, default_value = "table")]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
