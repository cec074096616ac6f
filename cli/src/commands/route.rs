//! `route ls`.

use anyhow::Result;
use swarmlet_core::model::ServiceSpec;
use swarmlet_core::redirects;

use crate::args::RouteCommand;
use crate::client::Client;
use crate::output::{Style, list, print, route_rows};

/// Runs a `route` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: RouteCommand, client: &Client) -> Result<()> {
    let RouteCommand::Ls(flags) = command;
    let services = client.services().await?;
    let kept = services.iter().filter(|service| !service.removing);
    let specs: Vec<&ServiceSpec> = kept.map(|service| &service.spec).collect();
    print(&list(&route_rows(&services), Style::of(&flags))?)?;
    if let Some(warning) = redirects::present(&specs) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}
