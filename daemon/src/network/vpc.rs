//! The address blocks of the VPC of an EC2 instance. The host has a route only to its own subnet, so a container
//! network could hide another subnet, such as that of a database.

use std::sync::OnceLock;

use swarmlet_aws::Client;
use swarmlet_core::model::Cidr;

static BLOCKS: OnceLock<Vec<Cidr>> = OnceLock::new();

/// The blocks that [`learn`] has found.
pub(super) fn blocks() -> &'static [Cidr] {
    BLOCKS.get().map_or(&[], Vec::as_slice)
}

/// Asks for the blocks, unless they are known or this host is no EC2 instance.
pub(super) async fn learn() {
    let Some((_, metadata)) = Client::of_instance().filter(|_| BLOCKS.get().is_none()) else {
        return;
    };
    match metadata.vpc_blocks().await {
        Ok(blocks) => {
            BLOCKS.get_or_init(|| blocks);
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the VPC's address blocks: networks of containers may overlap them")
        }
    }
}
