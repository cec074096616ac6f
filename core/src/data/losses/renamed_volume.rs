//! A database that would start empty, because its volume has another name, or is no longer mounted.

use crate::model::{MountKind, ServiceSpec, path_below};
use crate::state::State;

/// Describes the first such database. Another image may be a major upgrade, which gets a new volume on purpose.
pub(super) fn emptied_database(
    state: &State,
    running: &ServiceSpec,
    spec: &ServiceSpec,
) -> Option<String> {
    let tag = |image: &str| image.split('@').next().map(str::to_owned);
    // A name with a placeholder is a volume for each slot, which `second_servers` judges.
    let is_new = |name: &str| {
        let mut copies = state.all_node_volumes().flat_map(|list| &list.volumes);
        state.volume(name).is_none()
            && !copies.any(|copy| copy.name == name)
            && !name.contains("{{")
    };
    running.database_servers().iter().find_map(|old| {
        let (had, path) = (&old.mount.source, &old.mount.target);
        let next = spec.task.counterpart(old.container)?;
        let above = next.mounts.iter().filter(|mount| path_below(&mount.target, path).is_some());
        let is_empty = above.max_by_key(|mount| mount.target.len()).is_none_or(|mount| {
            mount.kind == MountKind::Volume && is_new(&mount.source)
        });
        let is_moved = next.mounts.iter().any(|mount| mount.source == *had);
        let has_data = old.is_certain && !old.is_cache() && state.volume(had).is_some();
        (has_data && is_empty && !is_moved && tag(&old.container.image) == tag(&next.image)).then(|| {
            format!(
                "service {} would start an empty {}, while its data stays in volume {had}: to keep the data, mount {had} \
                 at {path} (in Compose, set name: {had} on the volume); to start empty, pass --allow-data-loss",
                spec.name, old.database
            )
        })
    })
}
