//! `--dry-run`.

use clap::Args;

use super::Format;

/// Flags of commands that can show their effects without applying them.
#[derive(Debug, Clone, Args)]
pub(crate) struct DryRunFlags {
    /// Show the changes without applying them
    ///
    /// The exit code is 0 for no changes, 1 for changes, and 255 for an error.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Print the plan as table or json [default: table]
    #[arg(long, value_enum, requires = "dry_run")]
    pub(crate) format: Option<Format>,
}
