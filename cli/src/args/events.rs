//! `swarmlet events`.

use clap::Args;

use super::{Filter, OutputFormat, ProjectFlags};
use crate::values::{Since, since};

/// `swarmlet events`.
#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Stream new events; add --since to also show earlier events
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Show events since a time, such as 42m or 2026-11-23T12:00:00Z
    ///
    /// 42m means 42 minutes ago. A number selects the events after that log index, which `--format json` shows.
    #[arg(long, value_name = "TIME|INDEX", value_parser = since)]
    pub(crate) since: Option<Since>,
    /// Show only matching events, such as service=web
    ///
    /// type= is the kind of object, and event= is what happened to it. node=, service=, task=, network=, secret=,
    /// config=, volume=, certificate= and user= take a name or id. service= and node= include the events of their
    /// tasks.
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) filter: Vec<Filter>,
    /// Print as table (readable lines) or json, or with a Go template
    #[arg(long, default_value = "table")]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    pub(crate) project: ProjectFlags,
}
