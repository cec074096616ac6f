//! `route ls`.

use clap::Subcommand;

use super::ListFlags;

/// Commands on the routes of published ports.
#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List the names and paths of all services, for each port in the order of precedence
    #[command(visible_alias = "list")]
    Ls(ListFlags),
}
