//! The warning about guards that `service rm`, `stack rm` and a deployment share.

use swarmlet_core::guards;
use swarmlet_core::model::{Service, ServiceSpec};

use crate::client::Client;

/// Warns of the routes that a change makes public. If the cluster does not answer, the change itself reports that.
pub(super) async fn warn_of_opened_routes(
    client: &Client,
    changed: &[&ServiceSpec],
    is_removed: impl Fn(&Service) -> bool,
) {
    let services = client.services().await.unwrap_or_default();
    for warning in guards::opened(&services, changed, is_removed) {
        eprintln!("warning: {warning}");
    }
}
