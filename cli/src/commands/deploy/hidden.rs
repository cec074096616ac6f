//! Files of the user's machine that meet the data of containers in a volume.
//!
//! A directory without files becomes a volume. Later, `docker compose up` on the user's machine may have put a database
//! into the directory. Its files must not mix with those of the cluster's database, so this is an error.
//!
//! In a directory that always had files, a node keeps each file that a container has written. Only the node knows which
//! these are, so the user gets a warning for each file that may not arrive.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_compose::{Message, Stack};
use swarmlet_core::model::{ContainerSpec, MountKind, ServiceSpec};

/// The error for the first volume that gets files, and had none in a service that runs. `filled` are the volumes with
/// files, each with its error.
pub(super) fn error<'a>(
    filled: &'a BTreeMap<(String, String), Message>,
    running: impl IntoIterator<Item = &'a ServiceSpec>,
) -> Option<&'a Message> {
    let mut containers = running.into_iter().flat_map(|spec| &spec.task.containers);
    containers.find_map(|container| {
        let volumes = container.mounts.iter();
        let mut volumes = volumes.filter(|mount| mount.kind == MountKind::Volume);
        volumes.find_map(|volume| {
            let error =
                filled.get(&(volume.source.clone(), volume.options.volume.subpath.clone()))?;
            (!has_files(container, &volume.target)).then_some(error)
        })
    })
}

/// A warning for each service that gets new contents for files in a volume that `running` services use. `is_changed` gets
/// the name of a config.
pub(super) fn warnings<'a>(
    stack: &Stack,
    running: impl IntoIterator<Item = &'a ServiceSpec>,
    is_changed: impl Fn(&str) -> bool,
) -> Vec<String> {
    let containers = running.into_iter().flat_map(|spec| &spec.task.containers);
    let mounts = containers.flat_map(|container| &container.mounts);
    let used: BTreeSet<&str> = mounts.map(|mount| mount.source.as_str()).collect();
    let warnings = stack.parts().filter_map(|service| {
        let container = service.spec.task.container()?;
        let is_at_risk = |target: &str| {
            let path = container.local_path(target);
            let volume = path.and_then(|path| container.volume_of(path));
            volume.is_some_and(|it| !it.read_only && used.contains(it.source.as_str()))
        };
        let files = container.configs.iter();
        let files = files.filter(|file| is_changed(&file.name) && is_at_risk(&file.target));
        let targets: Vec<&str> = files.map(|file| file.target.as_str()).collect();
        (!targets.is_empty()).then(|| {
            format!(
                "service {} may keep an old version of {}, because a deployment does not overwrite files that a \
                 container changed: add :ro if containers only read the files; otherwise, overwrite them manually \
                 (see docs/reference/volumes.md#relative-paths)",
                service.spec.name,
                targets.join(", ")
            )
        })
    });
    warnings.collect()
}

fn has_files(container: &ContainerSpec, directory: &str) -> bool {
    let directory = format!("{}/", directory.trim_end_matches('/'));
    container
        .files()
        .any(|(_, file)| file.target.starts_with(&directory))
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use swarmlet_compose::{Found, Source, stack};

    use super::*;

    /// The stack of a directory whose subdirectory `data` has a file, or none.
    fn deployed(file: Option<&str>) -> Stack {
        let source = Source {
            directory: "/shop".into(),
            ..Source::default()
        };
        let text = "services: {db: {image: db, volumes: [\"./data:/data\"]}}";
        let read = |path: &Path| -> io::Result<Found> {
            match path.to_str().unwrap() {
                "/shop/compose.yaml" => Ok(text.as_bytes().to_vec().into()),
                "/shop/data" => Ok(Found::from(
                    file.iter().map(ToString::to_string).collect::<Vec<_>>(),
                )),
                "/shop/data/app.db" => Ok(vec![1].into()),
                _ => Err(io::ErrorKind::NotFound.into()),
            }
        };
        stack(&source, &read).unwrap()
    }

    #[test]
    fn a_changed_file_in_a_used_volume_gets_a_warning() {
        let stack = deployed(Some("app.db"));
        let running = [&stack.services[0].spec];
        let found = warnings(&stack, running, |name| name == "shop_data-app.db").concat();
        assert!(
            found.contains("shop_db may keep an old version of /data/app.db,"),
            "{found}"
        );
        assert!(warnings(&stack, running, |_| false).is_empty());
        assert!(warnings(&stack, [], |_| true).is_empty());
    }

    #[test]
    fn new_files_do_not_hide_data() {
        let (without, with) = (deployed(None), deployed(Some("app.db")));
        let error = |stack: &Stack, running: &Stack| {
            let running = running.services.iter().map(|service| &service.spec);
            error(&stack.filled, running).map(ToString::to_string)
        };
        let found = error(&with, &without).unwrap();
        assert!(
            found
                .contains("services.db.volumes[0]: /shop/data had no files at the last deployment"),
            "{found}"
        );
        assert_eq!(error(&with, &with), None, "the volume always had files");
        assert_eq!(error(&without, &without), None);
        assert_eq!(error(&without, &with), None);
    }
}
