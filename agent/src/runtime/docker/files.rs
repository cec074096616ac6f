//! Mounts secrets and configs into containers.

use std::path::PathBuf;

use bollard::models::{Mount, MountType};
use swarmlet_core::model::{ContainerSpec, LocalKind, Task, TaskId};

use crate::runtime::{RuntimeError, Scope, plain_files};

/// A mount for each secret and config that is not in a volume, or why it is impossible. The agent writes the files before
/// the container is created.
pub(super) fn mounts(
    scope: &Scope,
    task: &Task,
    container: &ContainerSpec,
) -> Vec<Result<Mount, RuntimeError>> {
    let mounts = container.files().filter_map(|(_, file)| {
        let kind = container.local_path(&file.target).map(|path| path.kind);
        let source = source(scope, task, container, &file.target).transpose()?;
        Some(source.map(|source| Mount {
            target: Some(file.target.clone()),
            source: Some(source.display().to_string()),
            typ: Some(MountType::BIND),
            read_only: Some(kind != Some(LocalKind::Writable)),
            ..Mount::default()
        }))
    });
    mounts.collect()
}

/// The file of the host that is mounted at the target of a secret or a config; `None` if a volume has the file.
pub(super) fn source(
    scope: &Scope,
    task: &Task,
    container: &ContainerSpec,
    target: &str,
) -> Result<Option<PathBuf>, RuntimeError> {
    match container.local_path(target) {
        Some(path) if container.volume_of(path).is_some() => Ok(None),
        Some(path) if path.kind == LocalKind::Writable => {
            Ok(Some(copy_path(scope, &task.id, target)))
        }
        _ => plain_files::path(scope, &task.id, target).map(Some),
    }
}

/// The container's copy of a writable file. It is on the disk, because a log or a database could fill the host's `/run`.
/// It is removed with the task's directory.
pub(super) fn copy_path(scope: &Scope, task: &TaskId, target: &str) -> PathBuf {
    let directory = scope.dir.join(task.as_str()).join("files");
    directory.join(target.trim_start_matches('/'))
}

/// Whether the source of a mount is a [`copy_path`].
pub(super) fn is_copy_path(source: &str, task: &str, target: &str) -> bool {
    source.ends_with(&format!("/{task}/files{target}"))
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::FileReference;

    use crate::runtime::docker::create;
    use crate::worker::fake;

    #[test]
    fn a_secret_is_a_read_only_file() {
        let task = fake::task(5, |task| {
            task.spec.containers[0].secrets = vec![FileReference {
                target: "/run/secrets/key".to_owned(),
                ..FileReference::new("key")
            }];
        });
        let mut scope = fake::scope("/tasks");
        let body = create::body(&scope, &task, &[]).unwrap();
        let mount = body.host_config.unwrap().mounts.unwrap().remove(0);
        assert_eq!(mount.target.as_deref(), Some("/run/secrets/key"));
        let source = format!("/tasks/files/{}/run/secrets/key", task.id);
        assert_eq!(mount.source, Some(source));
        assert_eq!(mount.read_only, Some(true));
        scope.files = None;
        assert!(create::body(&scope, &task, &[]).is_err());
    }
}
