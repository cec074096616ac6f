//! Turns what was found at a relative path into mounts.
//!
//! | on the user's machine | in the container |
//! |---|---|
//! | a path that has a [home](crate::homes), or is within one | that volume, or a part of it |
//! | another file | the file; without `:ro` a copy that lasts as long as the container |
//! | another directory | a read-only temporary file system with its files, and with the volumes of paths within it |

use std::collections::BTreeSet;

use swarmlet_core::model::{LocalKind, LocalPath, Mount, ServiceMode, path_below};

use crate::homes::Home;
use crate::item::Item;
use crate::paths::{Access, looks_like_file, temporary, volume};
use crate::service::Draft;
use crate::volume_names::PER_SLOT;

/// The maximum number of empty directories in one that containers only read: each one is a mount.
const MAX_EMPTY: usize = 200;

/// A file or a directory below a relative path, or that path.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// Its path in the container.
    pub(crate) target: String,
    pub(crate) is_directory: bool,
    /// `None` if it is missing.
    pub(crate) access: Option<Access>,
}

/// One mount of a relative path.
pub(crate) struct Local<'a> {
    /// The absolute path on the user's machine.
    pub(crate) path: &'a str,
    /// The same for messages, relative to the file.
    pub(crate) shown: &'a str,
    /// The path in the container, as the file writes it.
    pub(crate) target: &'a str,
    pub(crate) read_only: bool,
    /// Whether the file says `:rw`.
    pub(crate) is_explicit: bool,
    /// The paths in the container that have mounts.
    pub(crate) taken: &'a BTreeSet<String>,
    pub(crate) item: &'a Item<'a>,
}

impl Local<'_> {
    /// Adds the mounts. `entries` start with the path itself; `earlier` is the mount that version 0.1.0 made for it.
    pub(crate) fn add(
        &self,
        mut entries: Vec<Entry>,
        earlier: Option<Mount>,
        draft: &mut Draft<'_>,
    ) {
        let homes = &draft.project.homes;
        let (root, is_directory) = (self.root(), entries[0].is_directory);
        // Each node runs a task of a global service, and only one has the data of the other services.
        let is_global = draft.spec.mode.is_global();
        let is_own =
            self.is_explicit || (is_directory && draft.project.written.contains(self.path));
        let home = homes.of(self.path).filter(|_| is_own || !is_global);
        let mut inner = homes.within(self.path);
        inner.retain(|(way, _)| is_directory && !self.is_covered(way));
        if home.is_none() && is_global {
            inner.clear();
        }
        self.add_missing(&inner, &mut entries);
        let mut volumes: Vec<Mount> = Vec::new();
        if let Some(home) = &home {
            volumes.push(self.volume(home, self.target, draft));
        }
        for (way, inner) in inner.into_iter().filter(|_| home.is_none()) {
            let target = format!("{root}/{way}");
            let is_listed = entries.iter().any(|entry| entry.target == target);
            if is_listed
                && !volumes
                    .iter()
                    .any(|it| path_below(&it.target, &target).is_some())
            {
                volumes.push(self.volume(inner, &target, draft));
            }
        }
        self.tell(home.as_ref(), &volumes, &entries, draft);
        let mut earlier = earlier;
        let mut empty = Vec::new();
        for entry in &entries {
            let is_stored = volumes
                .iter()
                .any(|it| path_below(&it.target, &entry.target).is_some());
            let is_leaf = || {
                let start = format!("{}/", entry.target);
                !entries.iter().any(|other| other.target.starts_with(&start))
            };
            let kind = match (entry.is_directory, is_stored) {
                (true, true) => LocalKind::Directory,
                (true, false) if entry.target == root => {
                    draft
                        .container
                        .mounts
                        .push(temporary(self.target.to_owned()));
                    LocalKind::Directory
                }
                (true, false) if is_leaf() && empty.len() < MAX_EMPTY => {
                    empty.push(temporary(entry.target.clone()));
                    LocalKind::Directory
                }
                (true, false) => continue,
                (false, true) => LocalKind::Kept,
                (false, false) if self.read_only || is_directory => LocalKind::ReadOnly,
                (false, false) => LocalKind::Writable,
            };
            let path = described(entry, kind, is_stored, draft);
            let earlier = earlier.take();
            draft.container.local.push(LocalPath { earlier, ..path });
        }
        if empty.len() == MAX_EMPTY {
            self.item.warn(format!(
                "only the first {MAX_EMPTY} empty directories of {} reach the container: build the others into the image",
 self.shown
            ));
        }
        draft
            .container
            .mounts
            .extend(volumes.into_iter().chain(empty));
    }

    fn root(&self) -> &str {
        self.target.trim_end_matches('/')
    }

    /// Whether the container has another mount at or above a path within this one.
    pub(crate) fn is_covered(&self, way: &str) -> bool {
        let ends = way
            .match_indices('/')
            .map(|(end, _)| end)
            .chain([way.len()]);
        let mut targets = ends.map(|end| format!("{}/{}", self.root(), &way[..end]));
        targets.any(|target| self.taken.contains(&target))
    }

    /// Adds the directories that Compose would create for other mounts.
    fn add_missing(&self, inner: &[(&str, &Home)], entries: &mut Vec<Entry>) {
        let mut known: BTreeSet<String> = entries.iter().map(|it| it.target.clone()).collect();
        for (way, _) in inner.iter().filter(|(_, home)| !home.is_per_slot) {
            for end in way
                .match_indices('/')
                .map(|(end, _)| end)
                .chain([way.len()])
            {
                let target = format!("{}/{}", self.root(), &way[..end]);
                if known.insert(target.clone()) {
                    entries.push(Entry {
                        target,
                        is_directory: true,
                        access: None,
                    });
                }
            }
        }
    }

    fn volume(&self, home: &Home, target: &str, draft: &Draft<'_>) -> Mount {
        let suffix = match home.is_per_slot && !draft.spec.mode.is_global() {
            false => "",
            true if self.is_explicit => PER_SLOT,
            // The other mounts of a file show what the first replica writes.
            true => ".1",
        };
        // The engine cannot create a mount point in a volume that is mounted read-only.
        let start = format!("{}/", target.trim_end_matches('/'));
        let has_mounts = self.taken.iter().any(|other| other.starts_with(&start));
        let (source, read_only) = (
            format!("{}{suffix}", home.volume),
            self.read_only && !has_mounts,
        );
        let mut mount = volume(source, target.to_owned(), read_only, draft.project);
        // As in Compose, files of the image are not among those of the directory.
        mount.options.volume.no_copy = true;
        mount.options.volume.subpath.clone_from(&home.subpath);
        mount
    }

    /// Tells the user what becomes of the path.
    fn tell(&self, home: Option<&Home>, volumes: &[Mount], entries: &[Entry], draft: &Draft<'_>) {
        let (path, is_directory) = (self.shown, entries[0].is_directory);
        let files = entries.iter().filter(|entry| !entry.is_directory).count();
        let s = if files == 1 { "" } else { "s" };
        let travels = format!("{path} is uploaded with the stack ({files} file{s})");
        let name = |mount: &Mount| mount.source.replace(PER_SLOT, ".SLOT");
        let names = volumes.iter().map(name).collect::<Vec<_>>().join(" and ");
        let is_missing = entries[0].access.is_none()
            && (looks_like_file(self) || draft.project.homes.of(self.path).is_none());
        let is_copy = home.is_none() && !is_directory && !self.read_only;
        let text = match home {
            _ if is_missing => format!(
                "{path} does not exist, so the container gets an empty directory: create it, or correct the path"
            ),
            Some(home) if home.is_per_slot => {
                format!("{travels}: changes are stored in volume {names}")
            }
            Some(home) if !home.subpath.is_empty() => format!(
                "{path} shares volume {names} with a parent directory: the tasks run on the node of that volume"
            ),
            Some(_) if files == 0 => format!(
                "{path} has no files to upload: the container's data is stored in volume \
                {names}"
            ),
            Some(_) => travels,
            None if !volumes.is_empty() => format!(
                "{travels}, and also contains the files that other mounts write to volume {names}: the tasks \
                 run on the node of that volume"
            ),
            None if is_copy => format!(
                "{travels}: changes pass to the next task on the same node. Add :rw to keep them in a volume, or :ro to \
                 forbid them"
            ),
            None if entries[0].access.is_none() => return,
            None => travels,
        };
        if let Some(home) = home.filter(|_| is_directory && files > 0 && !self.read_only) {
            self.remember_files(home, &text, draft);
        } else if is_missing {
            self.item.warn(text);
        } else {
            self.item.note(text);
        }
        let has_replicas = matches!(
            draft.spec.mode,
            ServiceMode::Replicated { replicas: 2.. } | ServiceMode::Global {}
        );
        if self.is_explicit && has_replicas && home.is_some_and(|home| home.is_per_slot) {
            self.item.warn(format!(
                "each replica writes to its own copy of the file {path}, and does not see the changes of other \
                 replicas: to share the file, mount its parent directory instead"
            ));
        }
        if draft.spec.mode.is_global()
            && home.is_none()
            && draft.project.homes.of(self.path).is_some()
        {
            self.item.warn(format!(
                "a global service does not see what other services write to {path}: its tasks run on every node, so use a volume on shared storage"
            ));
        }
    }

    /// Remembers a volume that gets files, and tells the user once.
    fn remember_files(&self, home: &Home, start: &str, draft: &Draft<'_>) {
        let (path, volume) = (self.path, &home.volume);
        let place = (volume.clone(), home.subpath.clone());
        let mut shipped = draft.project.shipped.borrow_mut();
        if shipped.filled.contains_key(&place) {
            return;
        }
        self.item.warn(format!(
            "{start}. The container may write to it, so it is stored in volume {volume} on one node. If the container \
             only reads it, add :ro so that tasks can run on any node"
        ));
        let replaces = self.item.message(format!(
            "{path} had no files at the last deployment, and now has some. They would mix with the data in volume \
             {volume}: remove the local files, or mount them from another directory"
        ));
        shipped.filled.insert(place, replaces);
    }
}

/// An entry with its owner and mode. A copy of the stack's directory on another machine has another owner, and may lack
/// empty directories. Neither is a change, so the values of the running service stay then.
fn described(entry: &Entry, kind: LocalKind, is_stored: bool, draft: &Draft<'_>) -> LocalPath {
    let homes = &draft.project.homes;
    let running = homes
        .running
        .get(&(draft.spec.name.clone(), entry.target.clone()));
    let running = running.filter(|it| it.kind == kind);
    let Access { uid, gid, mode } = entry.access.unwrap_or(Access::DIRECTORY);
    let mut path = LocalPath {
        target: entry.target.clone(),
        kind,
        uid,
        gid,
        mode: if entry.is_directory {
            mode
        } else {
            mode & 0o777
        },
        earlier: None,
    };
    if entry.is_directory && !is_stored {
        (path.uid, path.gid, path.mode) = (0, 0, Access::DIRECTORY.mode);
    } else if path.is_public() {
        (path.uid, path.gid) = (0, 0);
    } else if let Some(running) = running.filter(|it| !it.is_public()) {
        if entry.access.is_none() {
            path.mode = running.mode;
        }
        if entry.access.is_none() || homes.usual_owner == Some(uid) {
            (path.uid, path.gid) = (running.uid, running.gid);
        }
    }
    path
}
