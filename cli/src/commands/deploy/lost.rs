//! Warnings about data that containers no longer see after a deployment.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_compose::Stack;
use swarmlet_core::model::{ContainerSpec, MountKind, Service};

/// A warning names at most this many files.
const NAMED: usize = 5;

/// The warnings for all services that exist. `existing` has them by their names.
pub(super) fn warnings(stack: &Stack, existing: &BTreeMap<String, Service>) -> Vec<String> {
    let containers = stack
        .services
        .iter()
        .flat_map(|it| &it.spec.task.containers);
    // A service of version 0.1.0 keeps its mounts until its next change.
    let mounts = containers.flat_map(|it| [it.mounts.clone(), it.without_local_paths().mounts]);
    let mounted: BTreeSet<String> = mounts.flatten().map(|mount| mount.source).collect();
    let mut warnings = Vec::new();
    for service in &stack.services {
        let spec = &service.spec;
        let Some(before) = existing.get(&spec.name).map(|old| &old.spec) else {
            continue;
        };
        for (name, old) in before.container_names().zip(&before.task.containers) {
            warnings.extend(detached(name, old, &mounted));
            let mut all = spec.container_names().zip(&spec.task.containers);
            let new = all.find(|(other, _)| *other == name);
            warnings.extend(new.and_then(|(_, new)| removed(name, old, new)));
        }
    }
    warnings
}

/// A warning for each volume that a service has written, and that is not among the `mounted` ones.
fn detached(name: &str, old: &ContainerSpec, mounted: &BTreeSet<String>) -> Vec<String> {
    let written = old.mounts.iter().filter(|mount| {
        mount.kind == MountKind::Volume && !mount.read_only && !mount.source.is_empty()
    });
    let detached = written.filter(|mount| !mounted.contains(&mount.source));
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

/// A warning about the files that leave a volume because the user's machine no longer has them.
fn removed(name: &str, old: &ContainerSpec, new: &ContainerSpec) -> Option<String> {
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
    (!targets.is_empty()).then(|| {
        format!(
            "service {name} loses {}{more}, because your directory no longer has such a file. Files that a container \
             has written stay. To get the others back, put them there again, or run swarmlet stack rollback",
            targets[..targets.len().min(NAMED)].join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use swarmlet_compose::{Found, Source, stack};

    use super::*;

    /// The container with one mount, in a project whose directories `data` and `media` have these files.
    fn container(mount: &str, files: &[&str]) -> ContainerSpec {
        let source = Source {
            directory: "/shop".into(),
            ..Source::default()
        };
        let text = format!("services: {{db: {{image: db, volumes: [\"{mount}\"]}}}}");
        let names: Vec<String> = files.iter().map(ToString::to_string).collect();
        let read = |path: &Path| -> io::Result<Found> {
            match path.to_str().unwrap() {
                "/shop/compose.yaml" => Ok(text.as_bytes().to_vec().into()),
                "/shop/data" | "/shop/media" => Ok(Found::from(names.clone())),
                "/shop/data/a" | "/shop/data/b" => Ok(vec![1].into()),
                _ => Err(io::ErrorKind::NotFound.into()),
            }
        };
        stack(&source, &read).unwrap().services[0]
            .spec
            .task
            .containers[0]
            .clone()
    }

    #[test]
    fn files_that_leave_a_volume_are_named() {
        let both = container("./data:/u", &["a", "b"]);
        let warning = removed("db", &both, &container("./data:/u", &[])).unwrap();
        assert!(warning.contains("db loses /u/a, /u/b,"), "{warning}");
        assert_eq!(removed("db", &both, &both), None);
        let read_only = |files| container("./data:/u:ro", files);
        assert_eq!(
            removed("db", &read_only(&["a", "b"]), &read_only(&["a"])),
            None
        );
    }

    #[test]
    fn a_volume_that_is_no_longer_mounted_is_named() {
        let old = container("./data:/u", &[]);
        let after = |new: &ContainerSpec| {
            let mounted = new.mounts.iter().map(|mount| mount.source.clone());
            detached("db", &old, &mounted.collect()).concat()
        };
        assert_eq!(after(&old), "");
        assert_eq!(after(&container("./data:/other", &[])), "");
        let warning = after(&container("./media:/u", &[]));
        assert!(warning.contains("volume shop_data at /u."), "{warning}");
        assert!(warning.ends_with("x-volume"), "{warning}");
    }
}
