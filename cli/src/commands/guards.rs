//! The check of guards that `service rm`, `stack rm` and a deployment share.

use anyhow::{Result, bail};
use swarmlet_core::guards;
use swarmlet_core::model::{Service, ServiceSpec};

use crate::client::Client;

/// Warns of the routes that a change makes public, and refuses a [`guards::gap`].
/// If the cluster does not answer, the change itself reports that.
pub(super) async fn check_opened_routes(
    client: &Client,
    changed: &[&ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
) -> Result<()> {
    let services = client.services().await.unwrap_or_default();
    if let Some(gap) = guards::gap(&services, changed, &is_removed) {
        bail!(gap);
    }
    for warning in guards::opened(&services, changed, is_removed) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}
