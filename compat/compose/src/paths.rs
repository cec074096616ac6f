//! Mounts of files and directories that exist only on the user's machine.
//!
//! Each file becomes a config of the stack. `homes` decides which paths have a volume, and `local_mounts` makes the
//! mounts.
//!
//! A volume ties the tasks to one node. A temporary file system would lose what a program writes next to its
//! configuration, and a program that finds its database missing creates an empty one without a word.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use swarmlet_core::model::{
    Content, FileReference, FileSpec, Mount, MountKind, MountOptions, TmpfsOptions, VolumeOptions,
};

use crate::item::Item;
use crate::large_paths::{self, LargePath};
use crate::local_mounts::{Entry, Local};
use crate::message::Message;
use crate::project::Project;
use crate::room::{MAX_BYTES, Room};
use crate::service::Draft;
use crate::volume_names::Owner;

/// The maximum number of files in a directory: each one is a mount in the container.
const MAX_FILES: usize = 200;

/// The maximum number of files, directories and links below one path. Links can lead to one directory on countless ways.
const MAX_VISITS: usize = 1_000;

/// The same for all mounts of a stack together.
const MAX_ALL_VISITS: usize = 20_000;

/// The maximum length of a name in the cluster.
const MAX_NAME: usize = 64;

/// Entries of directories that are for other programs. Most of them only keep an empty directory in a repository.
pub(crate) const LEFT_OUT: [&str; 5] = [".git", ".gitignore", ".gitkeep", ".keep", ".DS_Store"];

/// What is at a path of the user's machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// A file.
    File {
        /// Its content.
        content: Vec<u8>,
        /// Its owner and permissions.
        access: Access,
    },
    /// A directory, with the names of its entries.
    Directory(Vec<String>, Access),
}

/// The owner and the permissions of a file or a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Access {
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The permissions, up to 7777.
    pub mode: u32,
}

impl Access {
    /// That of a directory which the engine creates.
    pub const DIRECTORY: Self = Self {
        uid: 0,
        gid: 0,
        mode: 0o755,
    };
}

impl From<Vec<String>> for Found {
    fn from(names: Vec<String>) -> Self {
        Self::Directory(names, Access::DIRECTORY)
    }
}

impl From<Vec<u8>> for Found {
    fn from(content: Vec<u8>) -> Self {
        Self::File {
            content,
            access: Access {
                mode: 0o644,
                ..Access::DIRECTORY
            },
        }
    }
}

/// The files that travel with the stack, and the names that paths have in the cluster.
#[derive(Debug, Default)]
pub(crate) struct Shipped {
    /// The files by their paths.
    pub(crate) files: BTreeMap<String, FileSpec>,
    /// See [`Stack::filled`](crate::Stack::filled).
    pub(crate) filled: BTreeMap<(String, String), Message>,
    pub(crate) large: Vec<LargePath>,
    pub(crate) room: Room,
    names: BTreeMap<String, String>,
    bytes: usize,
    visits: usize,
}

/// Gives a container what is at a path of the user's machine.
pub(crate) fn mount(local: &Local<'_>, draft: &mut Draft<'_>) {
    let Local {
        path,
        target,
        read_only,
        taken,
        item,
        ..
    } = *local;
    let project = draft.project;
    let may_be_blob = large_paths::writer(local, draft).is_none();
    if may_be_blob && project.shipped.borrow().room.is_reserving {
        return;
    }
    let is_written = project.written.contains(path);
    let mut files = Vec::new();
    let limit = MAX_ALL_VISITS.min(project.shipped.borrow().visits + MAX_VISITS);
    let search = Search {
        project,
        item,
        taken,
        limit,
        bytes_before: project.shipped.borrow().bytes,
        entries: RefCell::default(),
        added: RefCell::default(),
    };
    let found = search.collect(path, target.trim_end_matches('/'), &mut files);
    let found = found.and_then(|found| search.keep(local.shown, may_be_blob).map(|()| found));
    let is_directory = match found {
        Ok(is_directory) => is_directory,
        // A directory in place of a file would only break the program, whose old tasks still work.
        Err(error)
            if error.kind() == io::ErrorKind::NotFound
                && (is_written || !looks_like_file(local)) =>
        {
            search.note(target.trim_end_matches('/'), true, None);
            true
        }
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            search.undo();
            return large_paths::mount(local, &error, draft);
        }
        Err(error) => return item.error(refusal(path, &error)),
    };
    // The mount of version 0.1.0. It must never change: an unchanged file would then replace tasks.
    let earlier = is_directory.then(|| {
        if !is_written {
            return temporary(target.to_owned());
        }
        let source = volume_name(&Owner::Path(path.to_owned()), project);
        let below = format!("{}/", target.trim_end_matches('/'));
        let has_mounts = !files.is_empty() || taken.iter().any(|other| other.starts_with(&below));
        let mut mount = volume(source, target.to_owned(), read_only && !has_mounts, project);
        mount.options.volume.no_copy = !files.is_empty();
        mount
    });
    local.add(search.entries.into_inner(), earlier, draft);
    draft.container.configs.extend(files);
}

/// Whether a missing path was probably meant to be a file.
pub(crate) fn looks_like_file(local: &Local<'_>) -> bool {
    has_extension(local.path) && has_extension(local.target) && !local.target.ends_with('/')
}

fn too_large(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::FileTooLarge, reason)
}

/// Whether a path looks like that of a file. `conf.d` and `.ssh` do not.
fn has_extension(path: &str) -> bool {
    Path::new(path)
        .extension()
        .is_some_and(|extension| extension != "d")
}

fn refusal(path: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            format!(
                "{path} does not exist: create it, or correct the path. For an empty directory, end the target with /"
            )
        }
        _ => format!("cannot read {path}: {error}"),
    }
}

/// Collects the files of one mount.
struct Search<'a> {
    project: &'a Project<'a>,
    item: &'a Item<'a>,
    taken: &'a BTreeSet<String>,
    /// The number of visits in [`Shipped`] at which the search ends.
    limit: usize,
    /// The size of the files of earlier mounts.
    bytes_before: usize,
    /// What was found, each directory before its contents.
    entries: RefCell<Vec<Entry>>,
    /// The paths of the files that no earlier mount has.
    added: RefCell<Vec<String>>,
}

impl Search<'_> {
    /// Keeps the files that were found, unless later mounts need their room. It comes after the search, because a
    /// shorter search could give the configs of a running stack other names.
    fn keep(&self, shown: &str, may_be_blob: bool) -> io::Result<()> {
        let Shipped {
            files, room, bytes, ..
        } = &mut *self.project.shipped.borrow_mut();
        let own = *bytes - self.bytes_before;
        let later = room
            .reserved
            .iter()
            .filter(|(path, _)| !files.contains_key(*path));
        if may_be_blob && own > 0 && *bytes + later.map(|(_, size)| size).sum::<usize>() > MAX_BYTES
        {
            return Err(too_large(format!(
                "the {} KiB available for all uploaded paths are needed for writable paths",
                MAX_BYTES >> 10
            )));
        }
        room.users.push((shown.to_owned(), own));
        Ok(())
    }

    fn visit(&self) -> io::Result<()> {
        let mut shipped = self.project.shipped.borrow_mut();
        if shipped.visits >= self.limit {
            return Err(too_large(match self.limit {
                MAX_ALL_VISITS => {
                    format!(
                        "the uploaded paths together have more than {MAX_ALL_VISITS} files and directories"
                    )
                }
                _ => format!("it has more than {MAX_VISITS} files and directories"),
            }));
        }
        shipped.visits += 1;
        Ok(())
    }

    /// Takes the files that were found out of the stack again.
    fn undo(&self) {
        let mut shipped = self.project.shipped.borrow_mut();
        for path in self.added.take() {
            let file = shipped.files.remove(&path);
            shipped.bytes -= file.map_or(0, |file| file.content.0.len());
        }
    }

    fn note(&self, target: &str, is_directory: bool, access: Option<Access>) {
        self.entries.borrow_mut().push(Entry {
            target: target.to_owned(),
            is_directory,
            access,
        });
    }

    /// Stores a file, or all files below a directory. `files` gets a reference to each. Returns whether `path` is a
    /// directory.
    fn collect(
        &self,
        path: &str,
        target: &str,
        files: &mut Vec<FileReference>,
    ) -> io::Result<bool> {
        self.visit()?;
        let mut entries = match self.project.find(Path::new(path))? {
            Found::Directory(entries, access) => {
                self.note(target, true, Some(access));
                entries
            }
            Found::File { content, access } => {
                self.note(target, false, Some(access));
                let name = name(path, self.project);
                let mut shipped = self.project.shipped.borrow_mut();
                let is_new = !shipped.files.contains_key(path);
                let bytes = shipped.bytes + if is_new { content.len() } else { 0 };
                if bytes > MAX_BYTES {
                    return Err(too_large(shipped.room.excess(bytes - self.bytes_before)));
                }
                if files.len() == MAX_FILES {
                    return Err(too_large(format!("it has more than {MAX_FILES} files")));
                }
                shipped.bytes = bytes;
                self.added
                    .borrow_mut()
                    .extend(is_new.then(|| path.to_owned()));
                let file = FileSpec {
                    name: name.clone(),
                    labels: self.project.labels(),
                    content: Content(content),
                    is_template: false,
                };
                shipped.files.insert(path.to_owned(), file);
                files.push(FileReference {
                    target: target.to_owned(),
                    mode: if access.mode & 0o100 != 0 {
                        0o555
                    } else {
                        0o444
                    },
                    ..FileReference::new(&name)
                });
                return Ok(false);
            }
        };
        entries.sort();
        for entry in entries {
            let target = format!("{target}/{entry}");
            // As in Compose, the mount with the longer path wins.
            if LEFT_OUT.contains(&entry.as_str()) || self.taken.contains(&target) {
                continue;
            }
            let path = format!("{}/{entry}", path.trim_end_matches('/'));
            match self.collect(&path, &target, files) {
                // Editors create such links while they change a file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.item.warn(format!(
                    "{} is skipped, because it is a broken symbolic link: correct or remove the link",
                    self.project.shown(&path, self.item)
                )),
                found => {
                    found?;
                }
            }
        }
        Ok(true)
    }
}

/// A volume of the stack.
pub(crate) fn volume(
    source: String,
    target: String,
    read_only: bool,
    project: &Project<'_>,
) -> Mount {
    let volume = VolumeOptions {
        labels: project.labels(),
        ..VolumeOptions::default()
    };
    Mount {
        kind: MountKind::Volume,
        source,
        target,
        read_only,
        options: MountOptions {
            volume,
            ..MountOptions::default()
        },
    }
}

/// The directory for files that containers only read. A program that writes to it gets an error.
pub(crate) fn temporary(target: String) -> Mount {
    let tmpfs = TmpfsOptions {
        mode: Some(0o755),
        ..TmpfsOptions::default()
    };
    Mount {
        kind: MountKind::Tmpfs,
        source: String::new(),
        target,
        read_only: true,
        options: MountOptions {
            tmpfs,
            ..MountOptions::default()
        },
    }
}

/// The name of a file's config: `shop_conf-nginx.conf` for `./conf/nginx.conf`.
fn name(path: &str, project: &Project<'_>) -> String {
    unique_name(&project.relative(path), path, project)
}

/// The name of a volume that has none in the file, as `volume_names` has chosen it.
pub(crate) fn volume_name(owner: &Owner, project: &Project<'_>) -> String {
    let text = owner.text(project);
    // Configs have always avoided the names of volumes. With other names, their tasks would be replaced.
    let id = match owner {
        Owner::Path(path) => path.clone(),
        Owner::Target(service, target) => format!("{service}:{target}"),
    };
    unique_name(&text, &id, project);
    let chosen = project.volumes.get(owner).cloned();
    chosen.unwrap_or_else(|| plain_name(&text, project))
}

/// A name in the cluster for a text with any characters: `shop_parent-data` for `parent/data`.
pub(crate) fn plain_name(text: &str, project: &Project<'_>) -> String {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_');
    let text: String = text
        .chars()
        .map(|c| if is_allowed(c) { c } else { '-' })
        .collect();
    // Names must fit, with a number if another path has the same one.
    let room = MAX_NAME.saturating_sub(project.name.len() + 5).max(1);
    let start = text.len().saturating_sub(room);
    let text = text[start..].trim_matches(|c: char| !c.is_ascii_alphanumeric());
    project.full_name(if text.is_empty() { "files" } else { text })
}

/// The plain name, with a number if a definition or another owner has it. It changes with the rest of the file, so it
/// suits only configs.
fn unique_name(text: &str, owner: &str, project: &Project<'_>) -> String {
    let mut shipped = project.shipped.borrow_mut();
    let first = plain_name(text, project);
    let numbered = (2..).map(|number| format!("{first}-{number}"));
    let is_free = |name: &String| {
        let other = shipped.names.get(name);
        other.is_none_or(|other| other == owner) && !project.definitions.has_name(name)
    };
    let name = std::iter::once(first.clone())
        .chain(numbered)
        .find(is_free)
        .unwrap_or_default();
    shipped.names.insert(name.clone(), owner.to_owned());
    name
}

/// Removes `.` and `..` from an absolute path.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                clean.pop();
            }
            component => clean.push(component),
        }
    }
    clean
}

/// The relative path from one directory to another, such as `../other`.
pub(crate) fn way(from: &Path, to: &Path) -> String {
    let mut way = String::new();
    for ancestor in from.ancestors() {
        if let Ok(rest) = to.strip_prefix(ancestor) {
            return format!("{way}{}", rest.display());
        }
        way += "../";
    }
    way
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_between_directories() {
        for (from, to, expected) in [
            ("/srv/shop", "/srv/shop", ""),
            ("/srv", "/srv/shop/web", "shop/web"),
            ("/srv/shop/deploy", "/srv/shop", "../"),
            ("/srv/shop", "/home/me", "../../home/me"),
        ] {
            assert_eq!(way(Path::new(from), Path::new(to)), expected, "{from} {to}");
        }
    }
}
