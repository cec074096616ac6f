//! Mounts of files and directories that exist only on the user's machine.
//!
//! | on the user's machine | in the container |
//! |---|---|
//! | a file | a config of the stack |
//! | a directory that containers only read | a read-only temporary file system with a config for each file |
//! | a directory to which a container may write | a volume for its data, also with a config for each file |
//! | nothing, or an empty directory, to which a container may write | a volume |
//! | nothing, and containers only read | an empty, read-only temporary file system |
//!
//! A volume ties the tasks to one node. A temporary file system would lose what a program writes next to its
//! configuration, and a program that finds its database missing creates an empty one without a word.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

use swarmlet_core::model::{
    Content, FileReference, FileSpec, Mount, MountKind, MountOptions, TmpfsOptions, VolumeOptions,
};

use crate::item::Item;
use crate::message::Message;
use crate::project::Project;
use crate::service::Draft;
use crate::volume_names::Owner;

/// All files that travel with a stack may have this size together: managers keep them in memory.
const MAX_BYTES: usize = 1000 << 10;

/// The maximum number of files in a directory: each one is a mount in the container.
const MAX_FILES: usize = 200;

/// The maximum number of files, directories and links below one path. Links can lead to one directory on countless ways.
const MAX_VISITS: usize = 1_000;

/// The same for all mounts of a stack together.
const MAX_ALL_VISITS: usize = 20_000;

/// The maximum length of a name in the cluster.
const MAX_NAME: usize = 64;

/// Entries of directories that are for other programs. Most of them only keep an empty directory in a repository.
const LEFT_OUT: [&str; 5] = [".git", ".gitignore", ".gitkeep", ".keep", ".DS_Store"];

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
    pub(crate) filled: BTreeMap<String, Message>,
    names: BTreeMap<String, String>,
    bytes: usize,
    visits: usize,
}

/// Gives a container what is at a path of the user's machine. `taken` are the paths in the container that have mounts.
pub(crate) fn mount(
    path: &str,
    target: String,
    read_only: bool,
    taken: &BTreeSet<String>,
    item: &Item<'_>,
    draft: &mut Draft<'_>,
) {
    let project = draft.project;
    let is_written = project.written.contains(path);
    let mut files = Vec::new();
    let limit = MAX_ALL_VISITS.min(project.shipped.borrow().visits + MAX_VISITS);
    let search = Search {
        project,
        item,
        taken,
        limit,
    };
    let found = search.collect(path, target.trim_end_matches('/'), &mut files);
    let is_directory = match found {
        Ok(is_directory) => is_directory,
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_written => true,
        // A directory in place of a file would only break the program, whose old tasks still work.
        Err(error)
            if error.kind() == io::ErrorKind::NotFound
                && !(has_extension(path) && has_extension(&target)) =>
        {
            item.warn(format!(
                "{path} does not exist, so the container gets an empty directory: create it, or correct the path"
            ));
            return draft.container.mounts.push(temporary(target));
        }
        Err(error) => return item.error(refusal(path, &error)),
    };
    let source =
        (is_directory && is_written).then(|| volume_name(&Owner::Path(path.to_owned()), project));
    let s = if files.len() == 1 { "" } else { "s" };
    item.note(match &source {
        Some(source) if files.is_empty() => {
            format!("{path} has no files: volume {source} keeps the data")
        }
        _ => format!("{path} travels with the stack ({} file{s})", files.len()),
    });
    if let Some(source) = source {
        let below = format!("{}/", target.trim_end_matches('/'));
        let has_mounts = !files.is_empty() || taken.iter().any(|other| other.starts_with(&below));
        if !files.is_empty() && !read_only {
            fill(path, &source, item, project);
        }
        // The engine cannot mount anything within a volume that is mounted read-only.
        let mut mount = volume(source, target, read_only && !has_mounts, project);
        // As in Compose, files of the image are not among those of the directory.
        mount.options.volume.no_copy = !files.is_empty();
        draft.container.mounts.push(mount);
    } else if is_directory {
        draft.container.mounts.push(temporary(target));
    }
    draft.container.configs.extend(files);
}

/// Whether a path looks like that of a file. `conf.d` and `.ssh` do not.
fn has_extension(path: &str) -> bool {
    Path::new(path)
        .extension()
        .is_some_and(|extension| extension != "d")
}

/// Remembers a volume that gets files, and tells the user once.
fn fill(path: &str, volume: &str, item: &Item<'_>, project: &Project<'_>) {
    let mut shipped = project.shipped.borrow_mut();
    if shipped.filled.contains_key(volume) {
        return;
    }
    item.warn(format!(
        "the container may write to {path}: volume {volume} on one node keeps what it writes. If it only reads, add :ro, \
         and its tasks can run on every node"
    ));
    let hides = item.message(format!(
        "{path} had no files at the last deployment, and now has some. They would hide files with the same names in \
         volume {volume}: remove them, or mount them from another directory"
    ));
    shipped.filled.insert(volume.to_owned(), hides);
}

fn refusal(path: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => {
            format!("{path} does not exist: create it, or correct the path")
        }
        io::ErrorKind::FileTooLarge => format!(
            "{path} is too large to travel with the stack (at most {} KiB and {MAX_FILES} files): build it into the \
             image, or copy it to the hosts and write its absolute path there",
            MAX_BYTES >> 10
        ),
        io::ErrorKind::QuotaExceeded => format!(
            "{path} has too many entries to travel with the stack (at most {MAX_VISITS} files, directories and links, \
             and {MAX_ALL_VISITS} in all mounts): build it into the image, or mount a smaller directory"
        ),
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
}

impl Search<'_> {
    /// Stores a file, or all files below a directory. `files` gets a reference to each. Returns whether `path` is a
    /// directory.
    fn collect(
        &self,
        path: &str,
        target: &str,
        files: &mut Vec<FileReference>,
    ) -> io::Result<bool> {
        if self.project.shipped.borrow().visits >= self.limit {
            return Err(io::ErrorKind::QuotaExceeded.into());
        }
        self.project.shipped.borrow_mut().visits += 1;
        let mut entries = match self.project.find(Path::new(path))? {
            Found::Directory(entries, _) => entries,
            Found::File { content, access } => {
                let name = name(path, self.project);
                let mut shipped = self.project.shipped.borrow_mut();
                let is_new = !shipped.files.contains_key(path);
                let bytes = shipped.bytes + if is_new { content.len() } else { 0 };
                if bytes > MAX_BYTES || files.len() == MAX_FILES {
                    return Err(io::ErrorKind::FileTooLarge.into());
                }
                shipped.bytes = bytes;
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
                Err(error) if error.kind() == io::ErrorKind::NotFound => self
                    .item
                    .warn(format!("{path} is left out: it is a link to nothing")),
                found => {
                    found?;
                }
            }
        }
        Ok(true)
    }
}

/// A volume of the stack.
fn volume(source: String, target: String, read_only: bool, project: &Project<'_>) -> Mount {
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
fn temporary(target: String) -> Mount {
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
