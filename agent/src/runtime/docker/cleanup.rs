//! Keeps the [`record`] of images, and removes images from the engine. [`swarmlet_core::cleanup`] has the design.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::{ContainerSummary, ImageInspect};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListImagesOptionsBuilder, RemoveImageOptionsBuilder,
};
use swarmlet_core::cleanup::{self, Unused};
use swarmlet_core::diagnosis::DiskSpace;
use swarmlet_core::model::{DiskUser, Timestamp};
use swarmlet_proto::clock;

use super::record::{self, Brought, Record};
use super::{Answer, CALL_DEADLINE, DockerRuntime, directories};
use crate::runtime::{RuntimeError, Scope};

/// Time limit for removing an image, which deletes each of its files.
pub(super) const REMOVE_DEADLINE: Duration = Duration::from_secs(300);

/// How long the record waits for the image of a load whose end the node has not seen.
const LOAD_WAIT: Duration = Duration::from_secs(3600);

/// The identifiers of an engine's images before a pull or a load; `None` if the engine has not listed them.
pub(super) struct Before(Option<Vec<String>>);

impl Before {
    /// The newest first.
    pub(super) fn ids(&self) -> &[String] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl DockerRuntime {
    pub(super) async fn images_before(&self) -> Before {
        let listed = async {
            let client = self.client(CALL_DEADLINE)?;
            let options = ListImagesOptionsBuilder::new().all(true).build();
            let call = client.list_images(Some(options));
            self.call(CALL_DEADLINE, call).await?.value()
        };
        let images = listed.await.inspect_err(|error| {
            tracing::warn!(%error, "cannot list the engine's images: the next one will never be removed");
        });
        let ids = images.map(|images| images.into_iter().map(|image| image.id).collect());
        Before(ids.ok())
    }

    /// Records an image that the node has just pulled or loaded, unless the engine had it from elsewhere.
    pub(super) async fn note_brought(&self, scope: &Scope, Before(before): Before, new: Brought) {
        let name = new.names.first().cloned().unwrap_or_default();
        let Some(id) = self.id_of(&name).await else {
            return;
        };
        let is_new = before.is_some_and(|before| !before.contains(&id));
        record::change(scope, move |record| {
            if is_new || record.contains_key(&id) {
                let brought = record.entry(id).or_default();
                brought.names.extend(new.names);
                brought.references.extend(new.references);
                brought.sizes.extend(new.sizes);
                brought.loading_since_ms = None;
            }
            drop_loading(record, &name);
        })
        .await;
    }

    /// Records that a task asks for an image which the engine has already. One image may have several references.
    pub(super) async fn note_used(&self, scope: &Scope, name: &str, reference: &str) {
        let record = record::read(scope).await;
        let mut all = record.values();
        if record.is_empty() || all.any(|brought| brought.references.contains(reference)) {
            return;
        }
        let Some(id) = self.id_of(name).await else {
            return;
        };
        let reference = reference.to_owned();
        record::change(scope, move |record| {
            if let Some(brought) = record.get_mut(&id) {
                brought.references.insert(reference);
            }
        })
        .await;
    }

    pub(super) async fn find_unused(&self, scope: &Scope) -> Result<Vec<Unused>, RuntimeError> {
        let record = record::read(scope).await;
        let mut unpacked = self.directories.list(scope).await;
        if record.is_empty() && unpacked.is_empty() {
            return Ok(Vec::new());
        }
        let containers = self.all_containers().await?;
        let mut unused = Vec::new();
        for (id, brought) in record {
            if !has_image(&containers, &id) && self.own_names(scope, &id).await?.is_some() {
                unused.push(Unused {
                    id,
                    references: brought.references,
                    is_short: false,
                });
            }
        }
        if !unused.is_empty() {
            let is_short = is_short(self.describe_engine().await?.storage).await;
            for image in &mut unused {
                image.is_short = is_short;
            }
        }
        unpacked.retain(|id| !has_mount(&containers, id));
        let is_short = is_short(vec![scope.dir.clone()]).await;
        unused.extend(unpacked.into_iter().map(|id| Unused {
            references: [directories::digest(&id)].into(),
            id,
            is_short,
        }));
        Ok(unused)
    }

    pub(super) async fn discard_unused(&self, scope: &Scope, id: &str) -> Result<(), RuntimeError> {
        let Some(brought) = record::read(scope).await.remove(id) else {
            return self.directories.remove(scope, id).await;
        };
        // An engine takes the names from an image that a container uses, if it has several.
        if has_image(&self.all_containers().await?, id) {
            return Ok(());
        }
        let Some(mut names) = self.own_names(scope, id).await? else {
            return Ok(());
        };
        // The engine removes an image with its last name. By its identifier, it would also take a tag that a user has
        // added just now.
        if names.is_empty() {
            names.push(id.to_owned());
        }
        for name in names {
            let options = RemoveImageOptionsBuilder::new().noprune(true).build();
            let client = self.client(REMOVE_DEADLINE)?;
            let call = client.remove_image(&name, Some(options), None);
            match self.call(REMOVE_DEADLINE, call).await? {
                Answer::Value(_) | Answer::Error(404, _) => {}
                // A container or another image has just begun to use it.
                Answer::Error(409, _) => break,
                Answer::Error(_, message) => return Err(RuntimeError::Refused(message)),
            }
        }
        match self.find_image(id).await? {
            None => tracing::info!(image = ?brought.references, "removed an unused image"),
            // It goes after the container.
            Some(_) if has_image(&self.all_containers().await?, id) => return Ok(()),
            // An image that a user has built on top of it keeps it.
            Some(_) => tracing::info!(id, "an unused image stays: the engine still needs it"),
        }
        forget(scope, id).await;
        Ok(())
    }

    /// Returns the tags and digests of a recorded image. One that is gone, or that a user has named, leaves the record.
    async fn own_names(
        &self,
        scope: &Scope,
        id: &str,
    ) -> Result<Option<Vec<String>>, RuntimeError> {
        let found = self.find_image(id).await?;
        // In this order: a pull records its name after the engine has it, and before the pull ends.
        let is_pulling = self.pulls.is_busy();
        let Some(brought) = record::read(scope).await.remove(id) else {
            return Ok(None);
        };
        let is_recent = |since| clock::now().since(Timestamp(since)) < LOAD_WAIT;
        if found.is_none() && brought.loading_since_ms.is_some_and(is_recent) {
            return Ok(None);
        }
        let names = found.map(|found| {
            let lists = [found.repo_tags, found.repo_digests].into_iter();
            lists.flatten().flatten().collect::<Vec<_>>()
        });
        let may_be_own = is_pulling && names.is_some();
        let names = names
            .filter(|names| !cleanup::is_adopted(names.iter().map(String::as_str), &brought.names));
        if names.is_none() && !may_be_own {
            forget(scope, id).await;
        }
        Ok(names)
    }

    pub(super) async fn find_image(
        &self,
        name: &str,
    ) -> Result<Option<ImageInspect>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        match self.call(CALL_DEADLINE, client.inspect_image(name)).await? {
            Answer::Error(404, _) => Ok(None),
            answer => answer.value().map(Some),
        }
    }

    async fn id_of(&self, name: &str) -> Option<String> {
        self.find_image(name).await.ok()??.id
    }

    /// Includes those that have ended, and those that are no tasks.
    async fn all_containers(&self) -> Result<Vec<ContainerSummary>, RuntimeError> {
        let options = ListContainersOptionsBuilder::new().all(true).build();
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_containers(Some(options));
        self.call(CALL_DEADLINE, call).await?.value()
    }
}

/// Records the name of a load under the identifiers that its image may get. An engine completes a load even if its task
/// has ended or the daemon has died. The containerd store loads an image again for each further name.
pub(super) async fn note_loading(scope: &Scope, before: &Before, ids: &[String], new: Brought) {
    let is_new = |id: &String| before.0.as_ref().is_some_and(|it| !it.contains(id));
    let ids: Vec<_> = ids.iter().map(|id| (id.clone(), is_new(id))).collect();
    let now = clock::now().0;
    record::change(scope, move |record| {
        for (id, is_new) in ids {
            if is_new || record.contains_key(&id) {
                let brought = record.entry(id).or_default();
                brought.names.extend(new.names.clone());
                brought.references.extend(new.references.clone());
                if is_new {
                    brought.loading_since_ms = Some(now);
                }
            }
        }
    })
    .await;
}

/// Takes back [`note_loading`] after a load has failed.
pub(super) async fn note_not_loaded(scope: &Scope, name: &str) {
    let name = name.to_owned();
    record::change(scope, move |record| drop_loading(record, &name)).await;
}

fn drop_loading(record: &mut Record, name: &str) {
    record.retain(|_, brought| {
        let was_loading = brought.loading_since_ms.is_some() && brought.names.remove(name);
        !was_loading || !brought.names.is_empty()
    });
}

async fn forget(scope: &Scope, id: &str) {
    let id = id.to_owned();
    record::change(scope, move |record| drop(record.remove(&id))).await;
}

fn has_image(containers: &[ContainerSummary], id: &str) -> bool {
    let mut containers = containers.iter();
    containers.any(|container| container.image_id.as_deref() == Some(id))
}

/// Compares only the directory's name, because the engine may report its path without links.
fn has_mount(containers: &[ContainerSummary], id: &str) -> bool {
    let mounts = containers.iter().flat_map(|it| it.mounts.iter().flatten());
    let mut sources = mounts.filter_map(|mount| mount.source.as_deref());
    sources.any(|source| Path::new(source).iter().any(|part| part == id))
}

async fn is_short(paths: Vec<PathBuf>) -> bool {
    disks(paths).await.iter().any(cleanup::is_short)
}

/// Leaves out the directories of an engine on another machine, which do not exist here.
pub(super) async fn disks(paths: Vec<PathBuf>) -> Vec<DiskSpace> {
    let disk = |path: &PathBuf| {
        let found = rustix::fs::statvfs(path).ok()?;
        Some(DiskSpace {
            user: DiskUser::Engine,
            path: path.display().to_string(),
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    };
    let looking = tokio::task::spawn_blocking(move || paths.iter().filter_map(disk).collect());
    looking.await.unwrap_or_default()
}

#[cfg(test)]
#[path = "cleanup_tests.rs"]
mod tests;
