//! Replaces the anonymous volume of an image's `VOLUME` below a mount with something that lasts.
//! [`swarmlet_core::inner_volumes`] says with what.
//!
//! **A new container** is created twice. The first one never starts: the engine fills its anonymous volume from the image,
//! and an empty directory of the mount gets these files and their owner. The second one mounts that directory at the path.
//! As under Compose, replicas do not share it: all but the first have theirs below `.swarmlet-tasks`.
//!
//! **A container of version 0.3.0** keeps its anonymous volume while it runs. Once it has ended, the data is *carried
//! over*: when the end is noticed, and in any case before a container with its name or its mount starts, before it is
//! removed, and before its volume is copied.
//!
//! # Invariants
//!
//! - Of the containers with one task name, only the one that ran last has the data. The others are marked first, so the
//!   order of removals does not matter.
//! - Nothing is overwritten, and no such anonymous volume is removed while it has files.
//! - No link within a mount is followed. Where the engine has no subpaths of volumes, and for paths of the host, a running
//!   container with the same mount could still exchange the directory between this check and the start.
//!
//! # Failures
//!
//! | event | result |
//! |---|---|
//! | the agent or the host dies at any step | the step is repeated: see [`directories`](crate::runtime::inner_directories) |
//! | the data cannot be carried over | no successor starts, the container stays, and backups of the volume fail |
//! | a task on another node has filled the directory of a shared path since | that data stays, and the old data is kept |
//! | the successor starts first | it is rejected, and the old task continues |

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerSummary,
    ContainerSummaryStateEnum as Phase, Mount as EngineMount, MountType, MountVolumeOptions,
};
use bollard::query_parameters::InspectContainerOptions;
use swarmlet_core::inner_volumes::Keeping;
use swarmlet_core::model::{MountKind, OneOff, Task, TaskState, path_below};

use super::covering::{Covering, LastRun, coverings, label_of, may_have_covering};
use super::mounts::SUBPATH_SINCE;
use super::volumes::{fresh_identity, off_thread};
use super::{Answer, CALL_DEADLINE, DockerRuntime, label};
use crate::runtime::{Container, RuntimeError, inner_directories as directories};

impl DockerRuntime {
    /// Prepares what takes the place of the anonymous volumes of the new container `id`, and adds the mounts to its
    /// request. Returns whether there are any: the container must then be created again.
    pub(super) async fn add_inner_mounts(
        &self,
        task: &Task,
        id: &str,
        body: &mut ContainerCreateBody,
    ) -> Result<bool, RuntimeError> {
        let (mut added, mut found) = (Vec::new(), Vec::new());
        for volume in self.coverings(id).await? {
            let mut mount = EngineMount {
                typ: Some(MountType::VOLUME),
                target: Some(volume.path.clone()),
                source: Some(volume.name_apart()),
                ..EngineMount::default()
            };
            let Some(root) = self.outer_directory(&volume).await? else {
                // No later task has the name of a one-off.
                added.extend((!is_one_off(task)).then_some(mount));
                continue;
            };
            let subpath = volume.subpath(has_own_directory(task, &volume, &root));
            let (from, to) = (volume.data.clone(), (root.clone(), subpath.clone()));
            let provided = blocking(move || directories::provide(&from, &to.0, &to.1)).await;
            let had_files = provided.map_err(|error| {
                let text = format!("cannot prepare VOLUME {}: {error}", volume.path);
                match error.kind() {
                    io::ErrorKind::InvalidData => RuntimeError::Rejected(text),
                    _ => RuntimeError::Refused(text),
                }
            })?;
            found.extend(had_files.then(|| volume.path.clone()));
            if volume.outer.kind == MountKind::Volume && self.versions().await?.0 >= SUBPATH_SINCE {
                mount.source = Some(volume.outer.source);
                mount.volume_options = Some(MountVolumeOptions {
                    no_copy: Some(true),
                    subpath: Some(subpath),
                    ..MountVolumeOptions::default()
                });
            } else {
                mount.typ = Some(MountType::BIND);
                mount.source = Some(root.join(subpath).display().to_string());
            }
            added.push(mount);
        }
        if !found.is_empty() {
            let labels = body.labels.get_or_insert_default();
            labels.insert(label::FOUND_FILES.to_owned(), found.join("\n"));
        }
        let has_any = !added.is_empty();
        let host = body.host_config.get_or_insert_default();
        host.mounts.get_or_insert_default().extend(added);
        Ok(has_any)
    }

    /// Carries over what a new container with this request may need.
    pub(super) async fn carry_over_for(
        &self,
        task: &Task,
        body: &ContainerCreateBody,
    ) -> Result<(), RuntimeError> {
        let name = task.name();
        let mounts = || {
            body.host_config
                .iter()
                .flat_map(|host| &host.mounts)
                .flatten()
        };
        let concerns = |volume: &Covering, _: &[&ContainerSummary]| {
            volume.task_name == name
                || mounts()
                    .filter_map(|mount| mount.source.as_ref())
                    .any(|source| volume.is_below(source))
        };
        self.carry_over(concerns, Some(&name)).await.map(drop)
    }

    /// Carries over the data of a container that is to be removed. Returns whether its anonymous volumes must stay: even
    /// outdated files may be the only copy.
    pub(super) async fn carry_over_from(&self, id: &str) -> Result<bool, RuntimeError> {
        let concerns = |_: &Covering, namesakes: &[&ContainerSummary]| {
            namesakes.iter().any(|one| one.id.as_deref() == Some(id))
        };
        let all = self.carry_over(concerns, None).await?;
        Ok(all
            .iter()
            .any(|volume| volume.container == id && directories::has_files(&volume.data)))
    }

    /// Carries over the data of a container that has ended, because its successor may start on another node. A successor
    /// on this node tries again, and reports the error.
    pub(super) async fn carry_over_after(&self, container: &Container) {
        if !container.is_running()
            && let Err(error) = self.carry_over_from(&container.id).await
        {
            tracing::warn!(%error, "the data of an ended container is still in its anonymous volume");
        }
    }

    /// The directories of the anonymous volumes whose data a volume has yet to get.
    pub(super) async fn pending_for(&self, name: &str) -> Result<Vec<PathBuf>, RuntimeError> {
        let all = self.carry_over(|_, _| false, None).await?.into_iter();
        let inside = all.filter(|one| one.is_below(name) && one.keeping == Keeping::Inside);
        Ok(inside
            .map(|one| one.data)
            .filter(|data| directories::is_pending(data))
            .collect())
    }

    /// Carries over the data of the ended containers that `concerns` selects; it also gets all containers with their task
    /// name. `successor` is the name of a task that is about to start. Returns all coverings of the engine's tasks.
    pub(super) async fn carry_over(
        &self,
        concerns: impl Fn(&Covering, &[&ContainerSummary]) -> bool,
        successor: Option<&str>,
    ) -> Result<Vec<Covering>, RuntimeError> {
        // This version starts no container with one, so a start costs no list from then on.
        if self.has_no_coverings.load(Ordering::Relaxed) {
            return Ok(Vec::new());
        }
        let mut tasks = self.containers_with("label", label::TASK).await?;
        tasks.retain(|one| {
            one.state != Some(Phase::CREATED) && label_of(one, OneOff::LABEL).is_none()
        });
        let mut all = Vec::new();
        for container in tasks.iter().filter(|one| may_have_covering(one)) {
            all.extend(
                self.coverings(container.id.as_deref().unwrap_or_default())
                    .await?,
            );
        }
        self.has_no_coverings
            .store(all.is_empty(), Ordering::Relaxed);
        // A directory comes before those inside it.
        let mut histories: BTreeMap<_, Vec<&Covering>> = BTreeMap::new();
        for volume in &all {
            let key = (&volume.path, &volume.task_name, &volume.outer.source);
            histories.entry(key).or_default().push(volume);
        }
        for mut history in histories.into_values() {
            history.sort_by_key(|one| &one.last_run);
            let Some(&last) = history.last() else {
                continue;
            };
            let has_name =
                |one: &&ContainerSummary| label_of(one, label::TASK_NAME) == Some(&last.task_name);
            let namesakes: Vec<_> = tasks.iter().filter(has_name).collect();
            if concerns(last, &namesakes) {
                // The service may have changed its image or mounts since, and may now write to that directory itself.
                let is_outdated = self.has_later_run(last, &namesakes).await?;
                history.retain(|one| is_outdated || one.container != last.container);
                for earlier in history {
                    settle(earlier).await?;
                }
                self.carry(last, &tasks, successor).await?;
            }
        }
        Ok(all)
    }

    async fn has_later_run(
        &self,
        last: &Covering,
        namesakes: &[&ContainerSummary],
    ) -> Result<bool, RuntimeError> {
        for id in namesakes
            .iter()
            .filter_map(|one| one.id.as_ref())
            .filter(|id| **id != last.container)
        {
            if self
                .described(id)
                .await?
                .is_some_and(|found| LastRun::of(&found) > last.last_run)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn carry(
        &self,
        last: &Covering,
        tasks: &[ContainerSummary],
        successor: Option<&str>,
    ) -> Result<(), RuntimeError> {
        let (name, path, data) = (&last.task_name, &last.path, last.data.clone());
        let failed = |error| failure(last, &error);
        match (&last.last_run, directories::is_pending(&data)) {
            (LastRun::Running, true) if successor == Some(name) => {
                return Err(RuntimeError::Rejected(format!(
                    "the running task {name} has VOLUME {path} in an anonymous volume, whose data can only be carried \
                     over after the task stops: update the service once with the update order stop-first"
                )));
            }
            // What it still writes must not replace the data of its successor.
            (LastRun::Running, false) if successor == Some(name) => return settle(last).await,
            (LastRun::Running, _) | (_, false) => return Ok(()),
            (LastRun::EndedAt(_), true) => {}
        }
        let (root, subpath) = if let Some(root) = self.outer_directory(last).await? {
            let place = root.join(last.subpath(false));
            let is_occupied = place.is_dir() && directories::has_files(&place);
            if is_occupied && last.outer.kind == MountKind::Bind && last.has_ended_before(&place) {
                tracing::warn!(task = name, data = %data.display(), place = %place.display(), "newer data is in the place of an anonymous volume, which stays");
                return settle(last).await;
            }
            let is_own = last.is_further_replica()
                || tasks.iter().any(|other| last.has_rival(other, is_occupied))
                || root.join(last.own_directory()).exists();
            (root, last.subpath(is_own))
        } else {
            let (name, labels) = (last.name_apart(), BTreeMap::new());
            let apart = self
                .create_if_missing(&name, &labels, &fresh_identity()?)
                .await?;
            let root = apart
                .directory
                .and_then(|data| Some(data.parent()?.to_owned()));
            let unseen = || failed(io::Error::other("the daemon cannot see the engine's files"));
            (root.ok_or_else(unseen)?, "_data".to_owned())
        };
        let to = root.join(&subpath);
        let carried = blocking(move || directories::carry(&data, &root, &subpath));
        carried.await.map_err(failed)?;
        tracing::info!(task = name, path, to = %to.display(), "carried over the data of an anonymous volume");
        Ok(())
    }

    async fn coverings(&self, id: &str) -> Result<Vec<Covering>, RuntimeError> {
        Ok(self.described(id).await?.map_or_else(Vec::new, coverings))
    }

    pub(super) async fn described(
        &self,
        id: &str,
    ) -> Result<Option<ContainerInspectResponse>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_container(id, None::<InspectContainerOptions>);
        match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(found) => Ok(Some(found)),
            Answer::Error(404, _) => Ok(None),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    /// The directory of the outer mount; `None` if the data is kept apart.
    async fn outer_directory(&self, volume: &Covering) -> Result<Option<PathBuf>, RuntimeError> {
        // A daemon that cannot see the engine's files may be on another machine.
        if volume.keeping == Keeping::Apart || !volume.data.with_file_name("").is_dir() {
            return Ok(None);
        }
        let source = &volume.outer.source;
        Ok(match volume.outer.kind {
            MountKind::Volume => self
                .inspect_named(source)
                .await?
                .and_then(|one| one.directory),
            MountKind::Bind | MountKind::Tmpfs => {
                let root = PathBuf::from(source);
                off_thread(move || directories::takes_owners(&root).then_some(root)).await?
            }
        })
    }
}

/// Whether a task has a mount that a `VOLUME` could lie below.
pub(super) fn has_mounts(task: &Task) -> bool {
    let mut mounts = task.spec.containers.iter().flat_map(|one| &one.mounts);
    mounts.any(|mount| !mount.source.is_empty())
}

pub(super) fn is_one_off(task: &Task) -> bool {
    let container = task.spec.container();
    container.is_some_and(|container| container.labels.contains_key(OneOff::LABEL))
}

fn has_own_directory(task: &Task, volume: &Covering, root: &Path) -> bool {
    let mut mounts = task.spec.containers.iter().flat_map(|one| &one.mounts);
    let is_shared = mounts.any(|mount| {
        path_below(&mount.target, &volume.outer.target) == Some("") && !mount.is_per_slot()
    });
    let is_replica = task.slot > 1 && task.desired != TaskState::Complete;
    (is_replica && is_shared) || root.join(volume.own_directory()).exists()
}

async fn settle(volume: &Covering) -> Result<(), RuntimeError> {
    let data = volume.data.clone();
    let marked = blocking(move || directories::settle(&data)).await;
    marked.map_err(|error| failure(volume, &error))
}

fn failure(volume: &Covering, error: &io::Error) -> RuntimeError {
    RuntimeError::Refused(format!(
        "cannot carry over VOLUME {} of task {} from {}: {error}; fix the cause; to continue without that data (its \
         directory is kept), run `docker rm {:.12}`",
        volume.path,
        volume.task_name,
        volume.data.display(),
        volume.container
    ))
}

/// Has no time limit: a copy to another file system takes as long as the data needs.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}
