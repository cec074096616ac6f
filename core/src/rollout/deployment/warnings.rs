//! What a deployment or a rollback takes from the services that run: data, backups, HTTPS, and changes by hand.

use std::collections::BTreeSet;

use crate::edit::{Direction, undone_by};
use crate::guards;
use crate::model::{AwsSecret, ContainerSpec, MountKind, Service, ServiceSpec, StackChange};
use crate::redirects;
use crate::state::State;

/// A warning names at most this many files.
const NAMED: usize = 5;

/// The warnings if the `wanted` specifications replace the `running` ones with their names.
#[must_use]
pub fn warnings(
    direction: Direction,
    running: &[&ServiceSpec],
    wanted: &[&ServiceSpec],
) -> Vec<String> {
    let containers = wanted.iter().flat_map(|spec| &spec.task.containers);
    // A service of version 0.1.0 keeps its mounts until its next change.
    let mounts = containers.flat_map(|it| [it.mounts.clone(), it.without_local_paths().mounts]);
    let mounted: BTreeSet<String> = mounts.flatten().map(|mount| mount.source).collect();
    let mut warnings = Vec::new();
    for spec in wanted {
        let Some(before) = running.iter().find(|old| old.name == spec.name) else {
            continue;
        };
        warnings.extend(ended_https(direction, before, spec));
        warnings.extend(
            undone_by(direction, before, spec)
                .iter()
                .map(ToString::to_string),
        );
        for (name, old) in before.container_names().zip(&before.task.containers) {
            warnings.extend(detached(name, old, &mounted));
            let mut all = spec.container_names().zip(&spec.task.containers);
            let new = all.find(|(other, _)| *other == name);
            warnings.extend(new.and_then(|(_, new)| removed(direction, name, old, new)));
        }
    }
    warnings.extend(ended_backups(direction, running, wanted));
    warnings.extend(redirects::of_stack(running, wanted));
    warnings.extend(guards::of_stack(wanted));
    warnings
}

/// The [`warnings`] about the changes of a [`rollback`](super::rollback()).
#[must_use]
pub fn rollback_warnings(state: &State, changes: &[StackChange]) -> Vec<String> {
    let (mut running, mut wanted) = (Vec::new(), Vec::new());
    for change in changes {
        if let StackChange::PutService { spec, .. } = change {
            running.extend(state.service_named(&spec.name).map(|one| &one.spec));
            wanted.push(&**spec);
        }
    }
    let mut all = warnings(Direction::Back, &running, &wanted);
    let is_removed = |it: &Service| changes.contains(&StackChange::RemoveService(it.id.clone()));
    all.extend(guards::opened(state.services(), &wanted, is_removed));
    all.extend(guards::gap(state.services(), &wanted, is_removed));
    all.extend(changes.iter().filter_map(|change| {
let StackChange::RestoreFile(id) = change else { return None; };
let secret = &state.file(id)?.spec;
Some(format!("secret {} returns to an earlier value of {}: if that value no longer works, deploy the earlier file instead", secret.name, secret.labels.get(AwsSecret::SOURCE)?))
}));
    all
}

/// A warning for each volume that loses its last mark. Services that are not `wanted` may stay, or be pruned.
fn ended_backups(
    direction: Direction,
    running: &[&ServiceSpec],
    wanted: &[&ServiceSpec],
) -> BTreeSet<String> {
    let advice = match direction {
        Direction::Forward => {
            "to keep the backups, mount the volume and set x-backup on it in the Compose file"
        }
        Direction::Back => "the earlier version does not mount it",
    };
    let mut warnings = BTreeSet::new();
    for old in running {
        for (source, _) in old.backup_marks() {
            let is_replaced = wanted
                .iter()
                .any(|new| new.name == old.name || new.can_mark_like(old, source));
            if !is_replaced || wanted.iter().any(|new| new.marks(source)) {
                continue;
            }
            let skips = |new: &&ServiceSpec| new.skipped_sources().any(|skipped| skipped == source);
            let has_default =
                wanted.iter().any(|new| new.can_mark(source)) && !wanted.iter().any(skips);
            warnings.insert(if has_default {
                format!(
                    "this deployment removes the backup setting of volume {source}, so the default applies: to keep the \
                     setting, add x-backup to the volume again"
                )
            } else {
                format!("this deployment stops the scheduled backups of volume {source}: {advice}")
            });
        }
    }
    warnings
}

fn ended_https(direction: Direction, before: &ServiceSpec, spec: &ServiceSpec) -> Option<String> {
    let names = before.tls().next()?.names.join(", ");
    let advice = match direction {
        // The port was probably added with `service update`.
        Direction::Forward => "add a port with x-tls to the Compose file",
        Direction::Back => "deploy the earlier version from a file that has a port with x-tls",
    };
    let mut ports = spec.ports.iter();
    ports.all(|port| port.options.tls.is_none()).then(|| {
        format!(
            "this deployment turns off HTTPS for {names} of service {}: to keep HTTPS, {advice}",
            spec.name
        )
    })
}

/// A warning for each volume that a service has written, and that is not among the `mounted` ones.
fn detached(name: &str, old: &ContainerSpec, mounted: &BTreeSet<String>) -> Vec<String> {
    let written = old.mounts.iter().filter(|mount| {
        mount.kind == MountKind::Volume && !mount.read_only && !mount.source.is_empty()
    });
    // The cluster keeps these, although no file has them.
    let kept = Vec::from_iter(old.slot_mounts(name));
    let detached =
        written.filter(|mount| !mounted.contains(&mount.source) && !kept.contains(mount));
    let warnings = detached.map(|mount| {
        let advice = match old.is_local_volume(mount) {
            true => ", or name the volume with x-volume",
            false => "",
        };
        format!(
            "service {name} no longer mounts volume {} at {}. The data stays in the volume: to use it again, \
             undo this change{advice}",
            mount.source, mount.target
        )
    });
    warnings.collect()
}

/// A warning about the files that leave a volume.
fn removed(
    direction: Direction,
    name: &str,
    old: &ContainerSpec,
    new: &ContainerSpec,
) -> Option<String> {
    let is_removed = |target: &&str| {
        let volume = old.local_path(target).and_then(|path| old.volume_of(path));
        let stays = |source: &str| new.mounts.iter().any(|mount| mount.source == source);
        volume.is_some_and(|it| stays(&it.source)) && new.local_path(target).is_none()
    };
    let targets = old.configs.iter().map(|file| file.target.as_str());
    let targets: Vec<&str> = targets.filter(is_removed).collect();
    let more = match targets.len().saturating_sub(NAMED) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let (cause, advice) = match direction {
        Direction::Forward => (
            "your directory no longer has such a file",
            "put the files back in the directory, or roll back to a deployment from `swarmlet stack history STACK`",
        ),
        Direction::Back => (
            "the earlier deployment had no such file",
            "deploy them again",
        ),
    };
    (!targets.is_empty()).then(|| {
        format!(
            "service {name} loses {}{more}, because {cause}. Files that a container has written are kept. To \
             restore the others, {advice}",
            targets[..targets.len().min(NAMED)].join(", ")
        )
    })
}
