//! A database that would start empty, because its volume has another name, is no longer mounted, or is mounted elsewhere.

use crate::model::{ContainerSpec, DatabaseServer, Mount, MountKind, ServiceSpec};
use crate::state::State;

const SLOT: &str = "{{.Task.Slot}}";

/// Describes the first such database.
pub(super) fn emptied_database(
    state: &State,
    running: &ServiceSpec,
    spec: &ServiceSpec,
) -> Option<String> {
    let servers = spec.database_servers();
    running.database_servers().iter().find_map(|old| {
        let (had, target) = (&old.mount.source, &old.mount.target);
        let has_data = old.mount.kind == MountKind::Bind || state.volume(&of_first_slot(had)).is_some();
        let next = spec.task.counterpart(old.container)?;
        let server = servers.iter().find(|new| std::ptr::eq(new.container, next) && new.database == old.database);
        let is_new = |mount: &Mount| is_new_volume(state, &spec.name, mount);
        if !has_data || !old.is_certain || old.is_cache() || !starts_empty(old, next, server, is_new) {
            return None;
        }
        let (name, database) = (&spec.name, old.database);
        // The other directory may have the data from before an earlier change.
        if next.mounts.iter().any(|mount| mount.source == *had) {
            return Some(format!(
                "service {name} would start {database} on another data directory, which may be empty, while its data stays \
                 in {had}: to keep the data, leave the mount at {target} and the data directory as they are; to use the other \
                 directory, also to undo an earlier change, pass --allow-data-loss, which deletes no files there"
            ));
        }
        let rename = if old.mount.kind == MountKind::Bind {
            String::new()
        } else {
            format!(", or mount a volume with name: \"{had}\" there")
        };
        Some(format!(
            "service {name} would start an empty {database}, while its data stays in {had}: to keep the data, leave the mount \
             at {target} as it is{rename}; to start empty, pass --allow-data-loss"
        ))
    })
}

/// `server` is missing if `next` has no data in a mount, or runs a tool for a repair.
fn starts_empty(
    old: &DatabaseServer<'_>,
    next: &ContainerSpec,
    server: Option<&DatabaseServer<'_>>,
    is_new: impl Fn(&Mount) -> bool,
) -> bool {
    let (repository, tag) = old.container.repository_and_tag();
    let (new_repository, new_tag) = next.repository_and_tag();
    let is_same_version =
        repository == new_repository && major(old.database, tag) == major(old.database, new_tag);
    let chosen = next.chosen_data_directory();
    let old_path = format!(
        "{}/{}",
        old.mount.target.trim_end_matches('/'),
        old.directory
    );
    let place = server.map(|server| (server.mount, server.directory));
    let place =
        place.or_else(|| next.innermost_mount(chosen.unwrap_or(old_path.trim_end_matches('/'))));
    let Some((mount, directory)) =
        place.filter(|(mount, _)| mount.kind != MountKind::Tmpfs && !mount.source.is_empty())
    else {
        return repository == new_repository;
    };
    // A major upgrade gets a new volume or directory on purpose.
    if mount.source != old.mount.source {
        return is_same_version && is_new(mount);
    }
    let differs =
        |own: &str, theirs: &str| own.trim_end_matches('/') != theirs.trim_end_matches('/');
    is_same_version
        && match chosen.or(old.container.chosen_data_directory()) {
            Some(_) => differs(directory, old.directory),
            None => differs(&mount.target, &old.mount.target),
        }
}

/// A volume for each slot that the user has named is meant to be empty, as `second_servers` advises. The others are those
/// of Compose's mounts without a source.
fn is_new_volume(state: &State, service: &str, mount: &Mount) -> bool {
    let is_anonymous =
        mount.source.starts_with(service) && mount.source.ends_with(&format!(".{SLOT}"));
    let name = if is_anonymous {
        of_first_slot(&mount.source)
    } else {
        mount.source.clone()
    };
    let mut copies = state.all_node_volumes().flat_map(|list| &list.volumes);
    mount.kind == MountKind::Volume
        && !name.contains("{{")
        && state.volume(&name).is_none()
        && !copies.any(|copy| copy.name == name)
}

fn of_first_slot(source: &str) -> String {
    source.replace(SLOT, "1")
}

/// The part of a tag that stays in a minor upgrade: `17` of PostgreSQL's `17.2-alpine`, and `11.4` of MariaDB's `11.4.3`.
fn major<'a>(database: &str, tag: &'a str) -> Vec<&'a str> {
    let version = tag.split('-').next().unwrap_or(tag);
    let is_version = version.split('.').all(|part| part.parse::<u16>().is_ok());
    let parts = if database == "PostgreSQL" && !version.starts_with("9.") {
        1
    } else {
        2
    };
    if is_version {
        version.split('.').take(parts).collect()
    } else {
        vec![tag]
    }
}
