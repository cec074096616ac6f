//! Data in volumes that files of the user's machine would replace.
//!
//! A directory without files becomes a volume. Later, `docker compose up` on the user's machine may have put a database
//! into the directory. In the container, this file would replace the volume's file with the data.

use std::collections::BTreeMap;

use swarmlet_compose::Message;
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

    use swarmlet_compose::{Found, Source, Stack, stack};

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
