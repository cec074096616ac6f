//! The secrets and configs of the node's tasks.
//!
//! | place | form | for how long |
//! |---|---|---|
//! | the agent's memory | plain | while a task of this node needs them |
//! | the agent's directory ([`vault`]) | sealed | the same, also across restarts |
//! | a directory in memory ([`plain_files`]) | plain | while the container runs that has them as files |
//!
//! A file of a relative path to which the container may write is also on the disk, like all that a container writes.
//! So is a secret in a variable, because the runtime saves the variables of a container.

mod template;
mod variables;
mod vault;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use swarmlet_core::model::{
    ContainerSpec, Delivered, FileId, FileKind, FileReference, Task, TaskId, secrets_in,
};

use crate::runtime::plain_files::{self, PlainFile};
use crate::runtime::{RuntimeError, Scope};
use crate::store::StoreError;

pub(crate) use vault::Vault;
pub use vault::share_with;

/// The contents of secrets and configs.
pub(crate) type Contents = BTreeMap<FileId, Delivered>;

/// The files of this node. Without a vault they are lost with the agent, which is enough for tests.
#[derive(Default)]
pub(crate) struct Files {
    contents: Contents,
    vault: Option<Arc<Vault>>,
    /// Whether the vault lacks the latest changes.
    is_changed: bool,
    /// The node's directory in memory.
    directory: Option<PathBuf>,
    /// The tasks that have files in it.
    plain: BTreeSet<TaskId>,
}

impl Files {
    /// Continues with the files of an earlier agent.
    pub(crate) fn new(vault: Vault, contents: Contents, directory: Option<PathBuf>) -> Self {
        Self {
            contents,
            vault: Some(Arc::new(vault)),
            is_changed: false,
            plain: directory
                .as_deref()
                .map(plain_files::tasks)
                .unwrap_or_default(),
            directory,
        }
    }

    /// Takes over what a manager sends. A complete set replaces all others.
    pub(crate) fn take(
        &mut self,
        complete: bool,
        new: Vec<(FileId, Delivered)>,
        unused: &[FileId],
    ) {
        let known = |id: &FileId| new.iter().any(|(new, _)| new == id);
        let count = self.contents.len();
        self.contents
            .retain(|id, _| !unused.contains(id) && (!complete || known(id)));
        self.is_changed |= self.contents.len() < count || !new.is_empty();
        self.contents.extend(new);
    }

    /// The files that a task's container needs.
    ///
    /// # Errors
    /// [`RuntimeError::Unavailable`] if one is missing. A manager sends it again, so the task waits.
    /// [`RuntimeError::Rejected`] if a template cannot be filled in.
    pub(crate) fn of(&self, scope: &Scope, task: &Task) -> Result<Vec<PlainFile>, RuntimeError> {
        let (mut stored, mut are_templates) = (Vec::new(), Vec::new());
        for (kind, file) in task.spec.containers.iter().flat_map(ContainerSpec::files) {
            let delivered = self.delivered(kind, file)?;
            stored.push((kind, file, &delivered.content));
            are_templates.push(delivered.is_template);
        }
        let plain = |(&(kind, file, content), is_template): (&template::Stored<'_>, bool)| {
            Ok(PlainFile {
                target: file.target.clone(),
                uid: file.uid,
                gid: file.gid,
                mode: file.mode,
                content: match is_template {
                    true => template::fill((kind, file, content), &stored, scope, task)?,
                    false => content.clone(),
                },
            })
        };
        stored.iter().zip(are_templates).map(plain).collect()
    }

    /// Inserts secrets into the variables of a task. The result is only for the runtime, and must not be saved.
    ///
    /// # Errors
    /// As [`of`](Self::of).
    pub(crate) fn fill_variables(
        &self,
        scope: &Scope,
        task: &mut Task,
    ) -> Result<(), RuntimeError> {
        let has_secret = |entry: &String| secrets_in(entry).next().is_some();
        for (position, part) in task.clone().parts().enumerate() {
            let Some(container) = part
                .spec
                .container()
                .filter(|it| it.env.iter().any(has_secret))
            else {
                continue;
            };
            let files = self.of(scope, &part)?;
            let content = |target: &str| {
                files
                    .iter()
                    .find(|it| it.target == target)
                    .map(|it| &it.content)
            };
            for entry in task.spec.containers[position]
                .env
                .iter_mut()
                .filter(|it| has_secret(it))
            {
                *entry = variables::fill(entry, container, content)?;
            }
        }
        Ok(())
    }

    fn delivered(&self, kind: FileKind, file: &FileReference) -> Result<&Delivered, RuntimeError> {
        let found = file.id.as_ref().and_then(|id| self.contents.get(id));
        found.ok_or_else(|| {
            RuntimeError::Unavailable(format!(
                "{kind} {} is not on this node: waiting for a manager to send it",
                file.name
            ))
        })
    }

    /// The files of each [part](Task::parts) of a task that has some. Records that they are about to be written to the
    /// directory in memory.
    ///
    /// # Errors
    /// As [`of`](Self::of).
    pub(crate) fn expose_parts(
        &mut self,
        scope: &Scope,
        task: &Task,
    ) -> Result<BTreeMap<TaskId, Vec<PlainFile>>, RuntimeError> {
        let mut all = BTreeMap::new();
        for part in task.parts() {
            let files = self.of(scope, &part)?;
            if !files.is_empty() {
                all.insert(part.id, files);
            }
        }
        self.plain.extend(all.keys().cloned());
        Ok(all)
    }

    /// Removes a task's files from the directory in memory.
    pub(crate) fn hide(&mut self, task: &TaskId) {
        if self.plain.remove(task)
            && let Some(directory) = &self.directory
        {
            plain_files::remove(directory, task);
        }
    }

    /// Removes the plain files of all tasks except those that `is_known` accepts.
    pub(crate) fn hide_others(&mut self, is_known: impl Fn(&TaskId) -> bool) {
        let unknown = self.plain.iter().filter(|task| !is_known(task));
        for task in unknown.cloned().collect::<Vec<_>>() {
            self.hide(&task);
        }
    }

    /// Returns a call that writes the latest changes to the vault, if there are any.
    pub(crate) fn saving(
        &mut self,
    ) -> Option<impl Future<Output = Result<(), StoreError>> + Send + use<>> {
        let vault = self.vault.clone().filter(|_| self.is_changed)?;
        self.is_changed = false;
        let contents = self.contents.clone();
        Some(async move { vault.save(contents).await })
    }

    /// Records that a write has failed, so that the next one repeats it.
    pub(crate) fn not_saved(&mut self) {
        self.is_changed = true;
    }
}

#[cfg(test)]
mod tests;
