//! Makes an image durable before a task relies on it, and fetches one again that a power cut may have damaged.
//!
//! An engine syncs its list of layers, but not their files. After a cut it lists an image whose files are empty, and a
//! new pull or load skips those layers. It even keeps the layers of an image that it never came to list, and gives them
//! to the next image that has them. Only the removal of an image deletes layers.
//!
//! ```text
//! mark the name on disk ─▶ pull or load ─▶ sync the engine's disks ─▶ remove the mark ─▶ the task is ready
//! ```
//!
//! | event | result |
//! |---|---|
//! | a cut after the mark was removed | the image is whole |
//! | a mark of an earlier run of the engine, and the image is listed | the image is removed, and fetched again if needed |
//! | the same, and the image is not listed | images are fetched, removed and fetched again, until it is that image's turn or [`ORPHANS_MATTER`] ends |
//! | a mark of this run, as after a crash of the daemon | the fetch is repeated, which costs little |
//! | a fetch is cancelled, or stalls | the disks are synced and the mark is removed a little later |
//! | the engine has the image from elsewhere | the disks are synced when a task first uses it |
//! | an image without a mark has layers that the engine cannot use | the image is removed, if it can be fetched again |
//!
//! Docker 23 and later sync what they need to mount a layer. If a cut empties the files of an image that no task has used
//! and that this node has not fetched, nothing shows it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerSummaryStateEnum, ImageInspect};
use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListImagesOptions, PruneImagesOptionsBuilder,
    RemoveContainerOptionsBuilder, RemoveImageOptionsBuilder,
};
use serde::{Deserialize, Serialize};
use swarmlet_core::model::{ContainerSpec, Timestamp};
use swarmlet_proto::clock;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::cleanup::REMOVE_DEADLINE;
use super::{Answer, CALL_DEADLINE, DockerRuntime, label, load, record, storage};
use crate::runtime::process::stat;
use crate::runtime::{RuntimeError, Scope};

/// The file with the [`Marks`], next to the record of images.
const MARKS_FILE: &str = "fetches";

/// How long other images are fetched twice after an interrupted fetch. Layers stay longer, but an image that shares them
/// is mostly the next version.
const ORPHANS_MATTER: Duration = Duration::from_secs(7 * 24 * 3600);

/// By then the engine has ended a fetch that was cancelled.
const CANCELLED_ENDS: Duration = Duration::from_secs(120);

/// An error stays readable with this many images. The next attempt lists the others.
const MAX_LISTED: usize = 20;

/// No image has this label, so a prune with it removes none.
const UNUSED_LABEL: &str = "swarmlet.matches-no-image";

/// The fetches whose layers may not be on the disk, by the image's name in the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Marks {
    begun: BTreeMap<String, Mark>,
    /// Fetches that may have left layers without an image, with the time of their discovery in milliseconds since 1970.
    interrupted: BTreeMap<String, u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    /// The boot of the host and the run of the engine. A power cut ends both.
    run: String,
    since_ms: u64,
}

impl Marks {
    /// Whether a fetch of this image may adopt damaged layers.
    fn may_adopt_orphans(&self, name: &str, now: Timestamp) -> bool {
        let mut interrupted = self.interrupted.iter();
        interrupted.any(|(other, at)| other == name || now.since(Timestamp(*at)) < ORPHANS_MATTER)
    }
}

/// What one daemon knows about the engine's images. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Durability {
    /// The identifiers of the images that were found intact, and then synced.
    checked: Arc<Mutex<BTreeSet<String>>>,
    /// Held while images are fetched twice: two images that have adopted one layer would keep it for each other.
    refetching: Arc<Mutex<()>>,
    /// Held while the marks of an earlier run are resolved.
    resolving: Arc<Mutex<()>>,
}

impl Durability {
    /// Has each image checked again. While the engine is stopped, its disk may be repaired or replaced.
    pub(super) async fn forget(&self) {
        self.checked.lock().await.clear();
    }
}

/// Removes the mark of a fetch that does not come to its end. The next reboot would otherwise count as a power cut.
struct Unfinished(Option<(DockerRuntime, Scope, String, Mark)>);

impl Drop for Unfinished {
    fn drop(&mut self) {
        let (Some((runtime, scope, name, mark)), Ok(tokio)) =
            (self.0.take(), Handle::try_current())
        else {
            return;
        };
        tokio.spawn(async move {
            tokio::time::sleep(CANCELLED_ENDS).await;
            if runtime.sync_engine().await.is_ok() && runtime.present_run().await == mark.run {
                let remove = move |marks: &mut Marks| {
                    marks
                        .begun
                        .retain(|other, begun| (other, &*begun) != (&name, &mark));
                };
                change(&scope, remove).await;
            }
        });
    }
}

impl DockerRuntime {
    /// Pulls or loads an image with `fetch`. After a success, the image survives a power cut.
    pub(super) async fn fetch_durably<F>(
        &self,
        scope: &Scope,
        name: &str,
        fetch: impl Fn() -> F,
    ) -> Result<(), RuntimeError>
    where
        F: Future<Output = Result<(), RuntimeError>>,
    {
        let (now, key) = (clock::now(), name.to_owned());
        let mark = Mark {
            run: self.present_run().await,
            since_ms: now.0,
        };
        let mut unfinished = Unfinished(Some((
            self.clone(),
            scope.clone(),
            key.clone(),
            mark.clone(),
        )));
        let marks = change(scope, move |marks| drop(marks.begun.insert(key, mark))).await;
        let fetched = if marks.may_adopt_orphans(name, now) {
            self.fetch_twice(name, fetch).await
        } else {
            fetch().await
        };
        if matches!(fetched, Err(RuntimeError::Unavailable(_))) {
            return fetched;
        }
        // A fetch that fails may leave layers, too.
        if let Err(error) = self.sync_engine().await {
            return fetched.and(Err(error));
        }
        let (key, is_whole) = (name.to_owned(), fetched.is_ok());
        change(scope, move |marks| {
            marks.begun.remove(&key);
            if is_whole {
                marks.interrupted.remove(&key);
            }
        })
        .await;
        // After the next boot, a mark that stayed would cost a running task its image.
        if is_being_fetched(scope, name).await {
            let reason = "cannot update the record of images: free disk space on this node";
            return fetched.and(Err(RuntimeError::Refused(reason.to_owned())));
        }
        unfinished.0 = None;
        fetched
    }

    async fn fetch_twice<F>(&self, name: &str, fetch: impl Fn() -> F) -> Result<(), RuntimeError>
    where
        F: Future<Output = Result<(), RuntimeError>>,
    {
        let _refetching = self.durability.refetching.lock().await;
        match fetch().await {
            Err(error) if !is_damage(&error) => return Err(error),
            _ => {}
        }
        tracing::info!(
            name,
            "fetching an image again: it may have layers from before a power cut"
        );
        self.delete_fetched(name).await?;
        fetch().await
    }

    /// Removes the images whose fetch was interrupted by the end of the engine. No task has used them.
    pub(super) async fn remove_interrupted(&self, scope: &Scope) -> Result<(), RuntimeError> {
        let _resolving = self.durability.resolving.lock().await;
        let mut begun = change(scope, |_| {}).await.begun;
        if begun.is_empty() {
            return Ok(());
        }
        let run = self.present_run().await;
        begun.retain(|_, mark| mark.run != run);
        if !begun.is_empty() {
            self.end_leases().await?;
        }
        for name in begun.into_keys() {
            tracing::warn!(name, "the fetch of an image was interrupted: removing it");
            let is_removed = self.delete_fetched(&name).await?;
            // The mark may go only if the removal survives the next cut.
            self.sync_engine().await?;
            change(scope, move |marks| {
                marks.begun.remove(&name);
                if !is_removed {
                    marks.interrupted.insert(name, clock::now().0);
                }
            })
            .await;
        }
        Ok(())
    }

    /// The containerd store keeps the layers of an interrupted fetch for hours, even without their image. A prune ends that.
    async fn end_leases(&self) -> Result<(), RuntimeError> {
        let filters = HashMap::from([("label", vec![UNUSED_LABEL])]);
        let options = PruneImagesOptionsBuilder::new().filters(&filters).build();
        let client = self.client(REMOVE_DEADLINE)?;
        let call = client.prune_images(Some(options));
        self.call(REMOVE_DEADLINE, call).await.map(drop)
    }

    /// Removes an image, unless a user has since built or loaded it under this name. Returns whether it was removed.
    async fn delete_fetched(&self, name: &str) -> Result<bool, RuntimeError> {
        let digests = match self.find_image(name).await {
            Ok(found) => found.map(|image| image.repo_digests.unwrap_or_default()),
            Err(error @ RuntimeError::Unavailable(_)) => return Err(error),
            Err(_) => None,
        };
        if digests.is_some_and(|digests| digests.is_empty()) && !name.starts_with(load::REGISTRY) {
            return Ok(false);
        }
        self.delete_image(name, RemoveImageOptionsBuilder::new())
            .await
    }

    /// Syncs an image when a task first uses it. Instead, returns the reason if a layer of the classic store has an empty
    /// short name: the engine would start the container without that layer, and report no error.
    pub(super) async fn check_and_sync(
        &self,
        image: &ImageInspect,
    ) -> Result<Option<String>, RuntimeError> {
        let id = image.id.clone().unwrap_or_default();
        // The tasks of a burst share one sync.
        let mut checked = self.durability.checked.lock().await;
        if !self.is_local() || checked.contains(&id) {
            return Ok(None);
        }
        if let Some(link) = empty_link(image) {
            return Ok(Some(format!("{} is empty", link.display())));
        }
        self.sync_engine().await?;
        checked.insert(id);
        Ok(None)
    }

    /// Removes a container's image after the engine has failed to read it, so that the next attempt fetches it.
    ///
    /// # Errors
    /// [`RuntimeError::Rejected`] if the image may exist only on this host.
    pub(super) async fn remove_damaged(
        &self,
        scope: &Scope,
        container: &ContainerSpec,
        reason: &str,
    ) -> Result<(), RuntimeError> {
        let (image, record) = (&container.image, record::read(scope).await);
        let is_recorded = record.values().any(|brought| brought.names.contains(image));
        let mut names = match &container.stored_image {
            Some(content) => load::names(image, content)?.into(),
            None if is_recorded || image.contains('@') => vec![image.clone()],
            None => return Err(only_copy_is_damaged(image, reason)),
        };
        // Other versions keep the layers that they share with it.
        for id in record.into_keys() {
            if self.is_damaged(&id).await {
                names.push(id);
            }
        }
        // Only a user removes the other images. Ended tasks would keep their layers even after that.
        for id in self.list_damaged().await.unwrap_or_default() {
            self.remove_ended_tasks_of(scope, &id).await?;
        }
        for name in names {
            if self.remove_ended_tasks_of(scope, &name).await? {
                tracing::warn!(name, reason, "removing a damaged image");
                let options = RemoveImageOptionsBuilder::new().force(true);
                self.delete_image(&name, options).await?;
            }
        }
        Ok(())
    }

    /// The error for an image whose layers a user's image or container keeps. It lists the damaged images, because earlier
    /// builds have no name, and no command of Docker shows the damage.
    pub(super) async fn stays_damaged(&self, image: &str, reason: &str) -> RuntimeError {
        // The advice is right without the list, too.
        let damaged = self.list_damaged().await.unwrap_or_default();
        let short = |id: &String| format!("{:.12}", id.trim_start_matches("sha256:"));
        let mut list = Vec::from_iter(damaged.iter().take(MAX_LISTED).map(short)).join(" ");
        if !list.is_empty() {
            list = format!(" ({list})");
        }
        RuntimeError::Rejected(format!(
            "image {image} is damaged ({reason}): on that node, remove the images that have its layers{list} and their \
             containers; the node then gets the image again"
        ))
    }

    /// The identifiers of the engine's damaged images. Each comes before its base, because Docker removes only in that order.
    async fn list_damaged(&self) -> Result<Vec<String>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_images(None::<ListImagesOptions>);
        let mut images = self.call(CALL_DEADLINE, call).await?.value()?;
        images.sort_by_key(|image| Reverse((image.size, image.created)));
        let mut damaged = Vec::new();
        for image in images {
            if self.is_damaged(&image.id).await {
                damaged.push(image.id);
            }
        }
        Ok(damaged)
    }

    async fn is_damaged(&self, id: &str) -> bool {
        match self.find_image(id).await {
            Ok(found) => self.is_local() && found.as_ref().and_then(empty_link).is_some(),
            Err(error) => is_damage(&error),
        }
    }

    /// Removes this node's containers of an image, which keep its layers. Their volumes stay. Returns `false` without a
    /// change if a container runs, which shows that the image works.
    async fn remove_ended_tasks_of(&self, scope: &Scope, name: &str) -> Result<bool, RuntimeError> {
        let filters = HashMap::from([("ancestor", vec![name])]);
        let options = ListContainersOptionsBuilder::new().all(true);
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_containers(Some(options.filters(&filters).build()));
        let containers = self.call(CALL_DEADLINE, call).await?.value()?;
        let mut states = containers.iter().map(|container| container.state);
        if states.any(|state| state == Some(ContainerSummaryStateEnum::RUNNING)) {
            return Ok(false);
        }
        for container in containers {
            let labels = container.labels.unwrap_or_default();
            let is_own = labels.get(label::NODE) == Some(&scope.node.to_string());
            if let Some(id) = container.id.filter(|_| is_own) {
                self.remove_with(&id, RemoveContainerOptionsBuilder::new())
                    .await?;
            }
        }
        Ok(true)
    }

    /// Returns whether the engine had the name and has removed it.
    async fn delete_image(
        &self,
        name: &str,
        options: RemoveImageOptionsBuilder,
    ) -> Result<bool, RuntimeError> {
        let client = self.client(REMOVE_DEADLINE)?;
        let call = client.remove_image(name, Some(options.noprune(true).build()), None);
        match self.call(REMOVE_DEADLINE, call).await? {
            Answer::Value(_) => Ok(true),
            Answer::Error(404, _) => Ok(false),
            // An image that cannot be removed must not keep the node from starting other tasks.
            Answer::Error(_, reason) => {
                tracing::warn!(name, reason, "cannot remove an image");
                Ok(false)
            }
        }
    }

    /// If the engine does not name its run, marks differ more often than needed, which is safe.
    async fn present_run(&self) -> String {
        let run = self.recent.run();
        let engine = self.identify(&run).await.ok().flatten();
        format!("{} {}", stat::boot(), engine.unwrap_or_default())
    }

    async fn sync_engine(&self) -> Result<(), RuntimeError> {
        if !self.is_local() {
            return Ok(());
        }
        let client = self.client(CALL_DEADLINE)?;
        let info = self.call(CALL_DEADLINE, client.info()).await?.value()?;
        let synced = swarmlet_builder::sync_disks(storage::directories(&info)).await;
        synced.map_err(|error| {
            RuntimeError::Refused(format!("cannot write the image to the disk: {error}"))
        })
    }
}

/// The first file of the classic store that should have the short name of one of the image's layers, but is empty.
fn empty_link(image: &ImageInspect) -> Option<PathBuf> {
    let data = &image.graph_driver.as_ref()?.data;
    let lists = ["UpperDir", "LowerDir"]
        .into_iter()
        .filter_map(|key| data.get(key));
    let mut links = lists
        .flat_map(|list| list.split(':'))
        .map(|layer| Path::new(layer).with_file_name("link"));
    links.find(|link| link.metadata().is_ok_and(|file| file.len() == 0))
}

/// Whether an image that the engine lists may not be on the disk yet. The caller then joins or repeats the fetch.
pub(super) async fn is_being_fetched(scope: &Scope, name: &str) -> bool {
    change(scope, |_| {}).await.begun.contains_key(name)
}

fn only_copy_is_damaged(image: &str, reason: &str) -> RuntimeError {
    RuntimeError::Rejected(format!(
        "image {image} is damaged ({reason}): on that node, remove it and the images that share its layers, and pull or \
         build it again"
    ))
}

/// Whether the engine has failed because it cannot read the layers of an image. It has no error code for that.
pub(super) fn is_damage(error: &RuntimeError) -> bool {
    let RuntimeError::Refused(text) = error else {
        return false;
    };
    let operations = ["readlink ", "error creating overlay mount"];
    let causes = [
        "invalid argument",
        "no such file or directory",
        "too many levels of symbolic links",
    ];
    text.contains("layer does not exist")
        || (text.contains("/overlay2")
            && operations.iter().any(|operation| text.contains(operation))
            && causes.iter().any(|cause| text.contains(cause)))
}

async fn change(scope: &Scope, edit: impl FnOnce(&mut Marks) + Send + 'static) -> Marks {
    record::change_file(scope, MARKS_FILE, edit).await
}

#[cfg(test)]
#[path = "durability_tests.rs"]
mod tests;
