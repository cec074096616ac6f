//! Moves the slot data of a container that has ended into a *left copy*, and from there into the next container of its slot.
//! [`swarmlet_core::slot_data`] has the design.
//!
//! ```text
//! anonymous volume ──rename──▶ volume TASK.PATH ──rename──▶ anonymous volume of the successor, before it starts
//! ```
//!
//! The data is left when the end is noticed, and in any case before a successor is created, before the container is removed,
//! and before the volume is copied. Everything follows from the engine's description of a container, so one that an earlier
//! version has started is no special case.
//!
//! | event | result |
//! |---|---|
//! | the agent or the host dies at any step | the step is repeated |
//! | the successor cannot start | its removal leaves the data again |
//! | the copy still has data that no task has taken | that data is set aside in `TASK.PATH..earlier`, unless a successor has started fresh |
//! | the data cannot be moved | no successor starts here, and the container stays |
//! | someone removes the container without its volumes | the data is left all the same, unless the daemon is down then |
//! | a task has mounted the left copy by its name | it is a named volume from then on, and the next copy gets another name |
//! | the daemon cannot see the engine's files | nothing passes on |

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use ring::digest::{SHA256, digest};
use swarmlet_core::model::{
    LocalKind, Mount, MountKind, Succession, Task, Timestamp, path_below, slot_volume_name,
};
use swarmlet_proto::clock;

use super::DockerRuntime;
use super::inner_volumes::{blocking, is_one_off};
use super::slot_moves::{self, Origin};
use super::volumes::off_thread;
use super::writable::{Writable, WritableKind, Writer};
use crate::runtime::inner_directories::{has_files, is_settled};
use crate::runtime::placeholder::expand_mount;
use crate::runtime::{RuntimeError, Scope};

/// Marks a volume that was created as a left copy. Its value is the name of the stack.
pub(super) const LEFT_BY: &str = "swarmlet.volume.left-by";

/// Ends the name of a copy that has made way for the data of a later task.
const EARLIER: &str = "..earlier";

/// A left copy of the engine.
struct SlotCopy {
    name: String,
    data: PathBuf,
    origin: Option<Origin>,
}

impl DockerRuntime {
    /// Leaves the data of the containers that `wanted` selects, if they have ended. Returns those that still exist.
    pub(super) async fn leave_slot_data(
        &self,
        wanted: impl Fn(&Writer) -> bool,
    ) -> Result<Vec<Arc<Writer>>, RuntimeError> {
        let mut existing = Vec::new();
        for known in self.volume_searches.writers(wanted) {
            let found = self.described(&known.container).await?;
            let writer = match found.as_ref().and_then(Writer::of) {
                Some(writer) => Arc::new(writer),
                None => Arc::new(known.removed_by(clock::now())),
            };
            if !writer.is_running {
                self.leave(&writer).await?;
            }
            match found {
                Some(_) => existing.push(writer),
                None => self.volume_searches.forget(&writer.container),
            }
        }
        Ok(existing)
    }

    /// Leaves the data of a container that is about to be removed, even if it runs.
    pub(super) async fn leave_before_removal(&self, id: &str) -> Result<(), RuntimeError> {
        match self.described(id).await?.as_ref().and_then(Writer::of) {
            Some(writer) => self.leave(&Arc::new(writer)).await,
            None => Ok(()),
        }
    }

    async fn leave(&self, writer: &Arc<Writer>) -> Result<(), RuntimeError> {
        let _alone = self.slot_moves.lock().await;
        for place in writer.slot_places() {
            let is_file = place.kind == WritableKind::File;
            if (!is_file && slot_moves::is_moved(&place.source))
                || !has_changed(writer, place).await?
            {
                continue;
            }
            self.volume_searches
                .note_change(&writer.container, &place.path);
            let Some(copy) = self.provide_copy(writer, &place.path).await? else {
                continue;
            };
            let (source, origin) = (
                place.source.clone(),
                origin(writer, writer.active_at, is_file),
            );
            let moved = blocking(move || slot_moves::leave(&source, &copy.data, &origin)).await;
            moved.map_err(|error| failure(&writer.task_name, &place.path, &error))?;
        }
        Ok(())
    }

    /// Provides the named volumes of a task, after its predecessors have left their data.
    pub(super) async fn provide_data(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<(), RuntimeError> {
        if is_one_off(task) {
            return self.provide_volumes(scope, task).await;
        }
        for old in self.leave_slot_data(is_predecessor(task)).await? {
            for place in old.slot_places().filter(|_| old.is_running) {
                let is_named = task.slot_volumes().any(|(_, path)| path == place.path);
                let awaits = is_named || task.succession == Some(Succession::AwaitsData);
                if awaits && has_changed(&old, place).await? {
                    self.volume_searches
                        .note_change(&old.container, &place.path);
                    return Err(RuntimeError::Unfinished(format!(
                        "waits for the previous container to stop, because that has data at {}",
                        place.path
                    )));
                }
            }
        }
        self.provide_volumes(scope, task).await?;
        for container in &task.spec.containers {
            let mounts = container.mounts.iter();
            for mount in mounts.filter(|it| it.kind == MountKind::Volume && !it.source.is_empty()) {
                let local = container.local_path(&mount.target);
                let is_file = local.is_some_and(|path| path.kind == LocalKind::Kept);
                self.use_named(task, &expand_mount(mount, scope, task)?, is_file)
                    .await?;
            }
        }
        Ok(())
    }

    /// Makes a left copy a named volume. An empty volume that is mounted at the path of slot data gets that data.
    /// `is_file` says that the mount is a relative file with `:rw`.
    async fn use_named(
        &self,
        task: &Task,
        mount: &Mount,
        is_file: bool,
    ) -> Result<(), RuntimeError> {
        let (name, subpath) = (&mount.source, mount.options.volume.subpath.clone());
        let Some(volume) = self.inspect_named(name).await? else {
            return Ok(());
        };
        let Some(target) = volume.directory else {
            return Ok(());
        };
        let _alone = self.slot_moves.lock().await;
        let failed = |error| failure(&task.name(), name, &error);
        if volume.reported.left.is_some() || slot_moves::origin(&target).is_some() {
            let data = target.clone();
            blocking(move || slot_moves::claim(&data))
                .await
                .map_err(failed)?;
        }
        let fits = subpath.is_empty() != is_file && !subpath.contains('/');
        if !fits || mount.read_only || has_files(&target) {
            return Ok(());
        }
        let path = mount.target.trim_end_matches('/');
        if let Some((copy, origin)) = self.inheritance(task, path, Path::new(path)).await?
            && origin.is_file == is_file
            && !slot_moves::is_named(&copy.data)
            && self.running_with(name).await?.is_empty()
        {
            let (data, path) = (copy.data.clone(), PathBuf::from(path));
            blocking(move || slot_moves::fill(&data, &path, &target, &subpath))
                .await
                .map_err(failed)?;
            self.discard_copy(&copy).await;
        }
        Ok(())
    }

    /// Gives the new container `id` the data that its predecessors have left.
    pub(super) async fn inherit_slot_data(
        &self,
        task: &Task,
        id: &str,
    ) -> Result<(), RuntimeError> {
        if !self.may_have_copy(task).await? {
            return Ok(());
        }
        let Some(writer) = self.described(id).await?.as_ref().and_then(Writer::of) else {
            return Ok(());
        };
        for place in writer.slot_places() {
            let _alone = self.slot_moves.lock().await;
            let is_file = place.kind == WritableKind::File;
            let copy = self.inheritance(task, &place.path, &place.source).await?;
            let Some((copy, origin)) = copy.filter(|(_, origin)| origin.is_file == is_file) else {
                continue;
            };
            let (data, target) = (copy.data.clone(), place.source.clone());
            let moved = blocking(move || slot_moves::inherit(&data, &origin, &target)).await;
            moved.map_err(|error| failure(&writer.task_name, &place.path, &error))?;
            self.discard_copy(&copy).await;
        }
        Ok(())
    }

    /// Spares most starts a request to the engine.
    async fn may_have_copy(&self, task: &Task) -> Result<bool, RuntimeError> {
        let Some(root) = self.data_root() else {
            return Ok(true);
        };
        let prefix = task.name() + ".";
        off_thread(move || {
            let mut volumes = fs::read_dir(root.join("volumes"))
                .into_iter()
                .flatten()
                .flatten();
            volumes.any(|volume| {
                volume
                    .file_name()
                    .as_encoded_bytes()
                    .starts_with(prefix.as_bytes())
            })
        })
        .await
    }

    /// Creates the named volumes that the leader has added to a running task, so that backups and moves find them.
    pub(super) async fn reserve_slot_volumes(&self, task: &Task) -> Result<(), RuntimeError> {
        let is_own = |writer: &Writer| writer.task == task.id.as_str() && writer.is_running;
        for writer in self.volume_searches.writers(is_own) {
            for (_, path) in task.slot_volumes() {
                if writer.slot_places().any(|place| place.path == path) {
                    let _alone = self.slot_moves.lock().await;
                    let Some(copy) = self.provide_copy(&writer, path).await? else {
                        continue;
                    };
                    let waiting = origin(&writer, Timestamp(0), false);
                    let reserved =
                        blocking(move || slot_moves::reserve(&copy.data, &waiting)).await;
                    reserved.map_err(|error| failure(&writer.task_name, path, &error))?;
                }
            }
        }
        Ok(())
    }

    /// Refuses a path of an ended container whose data has moved on. The engine would copy an empty directory.
    pub(super) fn refuse_moved(&self, container: &str, path: &str) -> Result<(), RuntimeError> {
        for writer in self.volume_searches.writers(|it| it.container == container) {
            let is_moved = |place: &&Writable| {
                path_below(&place.path, path).is_some()
                    && match place.kind {
                        WritableKind::File => slot_moves::is_file_moved(&place.source),
                        _ => is_settled(&place.source),
                    }
            };
            if let Some(place) = writer.slot_places().find(is_moved) {
                return Err(RuntimeError::Refused(format!(
                    "the task has ended, and its data at {} is now in the next task, or in volume {}: see `swarmlet \
                     volume ls --copies`",
                    place.path,
                    slot_volume_name(&writer.task_name, &place.path)
                )));
            }
        }
        Ok(())
    }

    /// The directories whose data a volume gets when their containers end.
    pub(super) fn pending_slot_data(&self, name: &str) -> Vec<PathBuf> {
        let writers = self.volume_searches.writers(|writer| writer.is_running);
        let places = writers
            .iter()
            .flat_map(|writer| places_of_volume(writer, name));
        places.map(|place| place.source.clone()).collect()
    }

    /// Leaves all data that belongs into a volume.
    pub(super) async fn complete_slot_volume(&self, name: &str) -> Result<(), RuntimeError> {
        let has_data = |writer: &Writer| places_of_volume(writer, name).next().is_some();
        let writers = self.leave_slot_data(has_data).await?;
        let directory = self.inspect_named(name).await?.and_then(|it| it.directory);
        let is_reserved = directory
            .is_some_and(|data| slot_moves::is_named(&data) && slot_moves::origin(&data).is_some());
        match writers
            .iter()
            .find(|writer| writer.is_running && is_reserved)
        {
            Some(writer) => Err(RuntimeError::Refused(format!(
                "task {} still uses volume {name}: stop it, and try again",
                writer.task_name
            ))),
            None => Ok(()),
        }
    }

    /// The left copy that a task gets at a path, unless a later container has had its own data there.
    async fn inheritance(
        &self,
        task: &Task,
        path: &str,
        target: &Path,
    ) -> Result<Option<(SlotCopy, Origin)>, RuntimeError> {
        let Ok(copy) = self.find_copy(slot_volume_name(&task.name(), path)).await? else {
            return Ok(None);
        };
        let Some(origin) = copy.origin.clone() else {
            return Ok(None);
        };
        let is_later = |old: &Arc<Writer>| {
            old.has_started()
                && old.task != origin.task
                && (old.is_running || old.active_at.0 > origin.at_ms)
                && old.slot_places().any(|place| place.path == path)
        };
        let is_outdated = task.succession == Some(Succession::StartsFresh)
            || self
                .volume_searches
                .writers(is_predecessor(task))
                .iter()
                .any(is_later);
        // Under Compose, a file outlasts `down`, and an anonymous volume does not.
        let is_due = (origin.is_file || origin.service == task.service.as_str())
            && (origin.task == task.id.as_str() || !is_outdated)
            && slot_moves::is_complete(&copy.data, &origin, target);
        Ok(is_due.then_some((copy, origin)))
    }

    /// The left copy with this name, or else a free name for it.
    async fn find_copy(&self, mut name: String) -> Result<Result<SlotCopy, String>, RuntimeError> {
        loop {
            let Some(volume) = self.inspect_named(&name).await? else {
                return Ok(Err(name));
            };
            if let Some(data) = volume.directory {
                let origin = slot_moves::origin(&data);
                if origin.is_some() || volume.reported.left.is_some() {
                    return Ok(Ok(SlotCopy { name, data, origin }));
                }
            }
            name.push_str("..left");
        }
    }

    /// `None` if the daemon cannot see the engine's files.
    async fn provide_copy(
        &self,
        writer: &Writer,
        path: &str,
    ) -> Result<Option<SlotCopy>, RuntimeError> {
        let found = self
            .find_copy(slot_volume_name(&writer.task_name, path))
            .await?;
        if let Ok(copy) = &found {
            self.set_aside(writer, copy).await?;
        }
        let name = match found {
            Ok(copy)
                if copy
                    .origin
                    .as_ref()
                    .is_none_or(|origin| origin.service == writer.service) =>
            {
                return Ok(Some(copy));
            }
            // The data of a database stays, although its service was removed and created again.
            Ok(copy) if slot_moves::is_named(&copy.data) => {
                let data = copy.data.clone();
                let claimed = blocking(move || slot_moves::claim(&data)).await;
                claimed.map_err(|error| failure(&writer.task_name, path, &error))?;
                return Box::pin(self.provide_copy(writer, path)).await;
            }
            Ok(copy) => {
                self.remove_unused(&copy.name).await?;
                copy.name
            }
            Err(name) => name,
        };
        self.create_copy(writer, name).await
    }

    /// Saves the data that no task has taken from a copy, before the data of `writer` passes through that copy.
    async fn set_aside(&self, writer: &Writer, copy: &SlotCopy) -> Result<(), RuntimeError> {
        let is_untaken = |origin: &Origin| {
            origin.task != writer.task && (1..writer.active_at.0).contains(&origin.at_ms)
        };
        let is_successor = |other: &Writer| {
            other.task_name == writer.task_name && other.task != writer.task && other.is_running
        };
        let Some(origin) = copy.origin.clone().filter(is_untaken) else {
            return Ok(());
        };
        if !copy.data.is_dir()
            || slot_moves::is_named(&copy.data)
            || !self.volume_searches.writers(is_successor).is_empty()
        {
            return Ok(());
        }
        let earlier = match self.find_copy(copy.name.clone() + EARLIER).await? {
            Ok(earlier) => Some(earlier),
            Err(name) => self.create_copy(writer, name).await?,
        };
        let Some(earlier) = earlier else {
            return Ok(());
        };
        let data = copy.data.clone();
        let moved = blocking(move || slot_moves::set_aside(&data, &earlier.data, &origin)).await;
        moved.map_err(|error| failure(&writer.task_name, &copy.name, &error))
    }

    /// `None` if the daemon cannot see the engine's files.
    async fn create_copy(
        &self,
        writer: &Writer,
        name: String,
    ) -> Result<Option<SlotCopy>, RuntimeError> {
        // The managers may record the volume of a database while a restart removes it and creates it again.
        let key = [&writer.node, &writer.service, &name]
            .map(String::as_str)
            .join("\0");
        let hash = digest(&SHA256, key.as_bytes());
        let number = hash
            .as_ref()
            .first_chunk()
            .map_or(0, |bytes| u128::from_le_bytes(*bytes));
        let labels = BTreeMap::from([(LEFT_BY.to_owned(), writer.stack.clone())]);
        let volume = self
            .create_if_missing(&name, &labels, &super::drill::identity(number))
            .await?;
        let Some(data) = volume.directory else {
            return self.remove_unused(&name).await.map(|()| None);
        };
        Ok(Some(SlotCopy {
            name,
            data,
            origin: None,
        }))
    }

    /// A copy that stays is incomplete or outdated, and expires.
    async fn discard_copy(&self, copy: &SlotCopy) {
        let name = &copy.name;
        if let Err(error) = self.remove_unused(name).await {
            tracing::warn!(%error, volume = name, "cannot remove a copy whose data has passed to a task");
        }
    }
}

fn is_predecessor(task: &Task) -> impl Fn(&Writer) -> bool {
    let name = task.name();
    move |old| {
        old.task_name == name
            && old.service == task.service.as_str()
            && old.task != task.id.as_str()
    }
}

fn places_of_volume<'a>(writer: &'a Writer, name: &'a str) -> impl Iterator<Item = &'a Writable> {
    let places = writer.slot_places();
    places.filter(move |place| slot_volume_name(&writer.task_name, &place.path) == name)
}

async fn has_changed(writer: &Arc<Writer>, place: &Writable) -> Result<bool, RuntimeError> {
    let (own, searched) = (writer.clone(), place.clone());
    let found = blocking(move || Ok(own.has_changed(&searched))).await;
    found.map_err(|error| failure(&writer.task_name, &place.path, &error))
}

fn origin(writer: &Writer, at: Timestamp, is_file: bool) -> Origin {
    Origin {
        service: writer.service.clone(),
        task: writer.task.clone(),
        at_ms: at.0,
        is_file,
    }
}

fn failure(task_name: &str, path: &str, error: &io::Error) -> RuntimeError {
    RuntimeError::Refused(format!(
        "cannot keep the data of task {task_name} at {path}: {error}"
    ))
}
