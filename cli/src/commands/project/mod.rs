//! The Compose files of a command, and the stack and the services that it means.

pub(super) mod files;
mod instances;
pub(crate) mod name;
pub(super) mod volumes;

use anyhow::{Result, bail};
use swarmlet_compose::is_of;
use swarmlet_core::model::Service;

use crate::client::Client;

/// The services of a stack that must exist.
pub(super) async fn existing(client: &Client, name: &str) -> Result<Vec<Service>> {
    let services = services_of(client, name).await?;
    if services.is_empty() {
        bail!(missing(name));
    }
    Ok(services)
}

pub(super) fn missing(name: &str) -> String {
    format!("stack {name} not found: to list the stacks, run `swarmlet stack ls`")
}

/// The services of a stack.
pub(super) async fn services_of(client: &Client, name: &str) -> Result<Vec<Service>> {
    let mut services = client.services().await?;
    services.retain(|one| is_of(&one.spec.labels, name));
    Ok(services)
}
