//! Finds volumes by their names in the Compose file of this directory.

use std::collections::BTreeSet;

use anyhow::Result;

use super::files::Input;
use crate::client::Client;
use crate::commands::copies;

/// Completes `data` to `shop_data`, if only that volume exists or is mounted by a service. Other names stay.
///
/// # Errors
/// The cluster cannot be reached.
pub(crate) async fn complete(names: Vec<&mut String>, client: &Client) -> Result<()> {
    let input = Input::local(&[])?;
    let Some(stack) = (!names.is_empty()).then(|| input.name()).flatten() else {
        return Ok(());
    };
    let state = copies::state(client).await?;
    let services = client.services().await?;
    let mut mounted =
        BTreeSet::from_iter(services.iter().flat_map(|service| service.shared_volumes()));
    mounted.extend(state.volumes().map(|volume| volume.name.clone()));
    let is_known = |name: &str| mounted.contains(name) || state.copies_of(name).next().is_some();
    for given in names.into_iter().filter(|given| !is_known(given)) {
        // The volume of a relative path has no definition.
        let full = input
            .volume_of(given, &stack)
            .unwrap_or_else(|| format!("{stack}_{given}"));
        if is_known(&full) {
            eprintln!("note: {given} means volume {full}, from this directory's stack {stack}");
            *given = full;
        }
    }
    Ok(())
}
