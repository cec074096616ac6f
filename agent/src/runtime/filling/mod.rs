//! Puts the files and directories of a relative path into its volume, before each start of a task.
//!
//! The container may change, rename and remove them, as under Compose. To tell its changes from those of the user, each
//! directory has an extended attribute with a digest of every file as the user last sent it. Backups and moves carry
//! the attribute along with the data.
//!
//! | the user's file | the volume's file | result |
//! |---|---|---|
//! | unchanged | anything, or removed | stays, unless it is missing and the mount needs it |
//! | new or changed | missing, empty or as last sent | replaced |
//! | new or changed | written by a container, or has a journal | stays: a database of the user's machine must never replace that of the cluster |
//! | the journal of such a database | anything | stays: the program would apply the journal to the wrong database |
//! | removed | as last sent | removed |
//! | removed | changed by a container | stays |
//!
//! | event | result |
//! |---|---|
//! | the agent is killed at any step | the next start repeats it; a file is recorded only after it is complete |
//! | a container has put a link in place of a directory | it is not followed; a task that mounts it is rejected |
//! | a task of the previous version starts again | it brings its files back, until the next task of the new one starts |
//! | version 0.1.0 left empty files as mount points | they get their contents |
//! | the file system has no extended attributes | a directory without files works; one with files is an error |

mod owners;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use ring::digest::{SHA256, digest};
use rustix::fs::{Mode, OFlags, XattrFlags, fgetxattr, fsetxattr};
use rustix::io::Errno;

pub(crate) use self::owners::{Access, User, give};
use self::owners::{Role, settle};

/// The attribute of a directory with its [`Record`].
const RECORD: &str = "user.swarmlet.files";

/// No config is larger, so a larger file was written by a container.
const MOST_BYTES: u64 = 4 << 20;

/// A file is written under this name, and then renamed.
const UNFINISHED: &str = ".swarmlet-unfinished";

/// What SQLite and DuckDB add to the name of a database for its journal.
const JOURNALS: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];

/// Short, because ext4 has 4 KiB for all attributes of a directory, which may have 200 files and 200 subdirectories.
type Digest = [u8; 4];

/// The digests of names, each with that of the content or with [`HAS_FILES`].
type Record = BTreeMap<Digest, Digest>;

/// Stands for the content of a subdirectory with files.
const HAS_FILES: Digest = [0; 4];

/// Tasks that start at the same time may share a volume.
static FILLING: Mutex<()> = Mutex::new(());

/// What the user's machine has at a path.
#[derive(Debug, Clone)]
pub(crate) enum Tree {
    File(Access, Vec<u8>),
    Directory(Access, BTreeMap<String, Tree>),
    /// Unknown, because the container has another mount there.
    Covered,
}

impl Tree {
    /// Adds something below a directory. The directories on the way must have been added before.
    pub(crate) fn insert(&mut self, path: &str, new: Self) {
        let Self::Directory(_, entries) = self else {
            return;
        };
        match path.split_once('/') {
            None if matches!(path, "" | "." | "..") => {}
            None => {
                entries.entry(path.to_owned()).or_insert(new);
            }
            Some((first, rest)) => {
                if let Some(inner) = entries.get_mut(first) {
                    inner.insert(rest, new);
                }
            }
        }
    }

    pub(crate) fn has_files(&self) -> bool {
        match self {
            Self::File(..) => true,
            Self::Directory(_, entries) => entries.values().any(Self::has_files),
            Self::Covered => false,
        }
    }
}

/// Makes `subpath` of a volume contain `tree`. `writer` is the user of a container that may write there.
pub(crate) fn fill(
    volume: &Path,
    subpath: &str,
    tree: &Tree,
    writer: Option<User>,
) -> io::Result<()> {
    let _alone = FILLING.lock().unwrap_or_else(PoisonError::into_inner);
    let mut parent = File::open(volume)?;
    let mut names: Vec<&str> = subpath.split('/').filter(|it| !it.is_empty()).collect();
    let filler = Filler { writer };
    let Some(last) = names.pop() else {
        return filler.directory(&parent, tree, Role::Mounted);
    };
    for name in names {
        parent = subdirectory(&parent, name)?.ok_or_else(|| in_the_way(name))?;
    }
    let Tree::File(access, content) = tree else {
        let own = subdirectory(&parent, last)?.ok_or_else(|| in_the_way(last))?;
        return filler.directory(&own, tree, Role::Mounted);
    };
    let before = record(&parent);
    let mut after = before.clone();
    let sent = after.insert(short(last.as_bytes()), short(content));
    let path = inside(&parent).join(last);
    let sent = sent.filter(|_| path.symlink_metadata().is_ok());
    filler.file(&path, *access, content, sent)?;
    regular(&path)?.ok_or_else(|| in_the_way(last))?;
    save(&parent, &before, &after)
}

struct Filler {
    writer: Option<User>,
}

impl Filler {
    fn directory(&self, own: &File, tree: &Tree, role: Role) -> io::Result<()> {
        let Tree::Directory(access, entries) = tree else {
            return Ok(());
        };
        settle(own, *access, self.writer, role)?;
        let before = record(own);
        let (mut gone, mut after) = (before.clone(), Record::new());
        for (name, entry) in entries {
            let key = short(name.as_bytes());
            let sent = gone.remove(&key);
            let now = match entry {
                Tree::Covered => sent,
                Tree::File(access, content) => {
                    if !is_foreign_journal(own, name, entries)? {
                        self.file(&inside(own).join(name), *access, content, sent)?;
                    }
                    Some(short(content))
                }
                Tree::Directory(..) => {
                    match subdirectory(own, name)? {
                        Some(inner) => self.directory(&inner, entry, Role::Inner)?,
                        None => tracing::warn!(
                            name,
                            "a container has replaced a directory of a relative path"
                        ),
                    }
                    entry.has_files().then_some(HAS_FILES)
                }
            };
            after.extend(now.map(|now| (key, now)));
        }
        remove(own, &gone, 0)?;
        save(own, &before, &after)
    }

    /// `sent` is the digest of the content that the user sent last time.
    fn file(
        &self,
        path: &Path,
        access: Access,
        content: &[u8],
        sent: Option<Digest>,
    ) -> io::Result<()> {
        let found = regular(path)?;
        if sent == Some(short(content)) {
            return found.map_or(Ok(()), |it| settle(&it, access, self.writer, Role::Inner));
        }
        let old = found.as_ref().map(read).transpose()?.flatten();
        let write = |mut file: File| {
            file.write_all(content)?;
            settle(&file, access, self.writer, Role::New)?;
            file.sync_all()
        };
        if let (Some(found), Some([])) = (&found, old.as_deref()) {
            // It may be a mount point in a running container, which would lose that mount.
            return write(OpenOptions::new().write(true).open(inside(found))?);
        }
        let is_known = old.is_some_and(|old| old == content || Some(short(&old)) == sent);
        if (!is_known || has_journal(path)) && path.symlink_metadata().is_ok() {
            tracing::warn!(
                name = ?path.file_name().unwrap_or_default(),
                "a file of a relative path is not replaced, because a container has written it"
            );
            return Ok(());
        }
        let unfinished = path.with_file_name(UNFINISHED);
        // Usually it does not exist. After any other failure, it cannot be created.
        let _ = fs::remove_file(&unfinished);
        let mut options = OpenOptions::new();
        write(
            options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&unfinished)?,
        )?;
        fs::rename(unfinished, path)
    }
}

/// Whether a file may be a database whose changes are still in its journal.
fn has_journal(path: &Path) -> bool {
    JOURNALS.iter().any(|end| {
        let mut journal = path.as_os_str().to_owned();
        journal.push(end);
        fs::symlink_metadata(journal).is_ok_and(|found| found.len() > 0)
    })
}

/// Whether `name` is the journal of a database among `entries`, and the directory has another version of that database.
/// The database sorts before its journal, so it is already filled.
fn is_foreign_journal(
    directory: &File,
    name: &str,
    entries: &BTreeMap<String, Tree>,
) -> io::Result<bool> {
    let database = JOURNALS.iter().find_map(|end| name.strip_suffix(*end));
    let Some((database, Tree::File(_, sent))) = database.and_then(|it| entries.get_key_value(it))
    else {
        return Ok(false);
    };
    let found = regular(&inside(directory).join(database))?;
    let content = found.as_ref().map(read).transpose()?.flatten();
    Ok(content.as_ref() != Some(sent))
}

/// Removes the files of a record that no container has changed. Directories stay: another container may have mounted one.
fn remove(directory: &File, gone: &Record, depth: usize) -> io::Result<()> {
    // A container can write records, too.
    if gone.is_empty() || depth > 100 {
        return Ok(());
    }
    for entry in fs::read_dir(inside(directory))? {
        let entry = entry?;
        let Some(&sent) = gone.get(&short(entry.file_name().as_bytes())) else {
            continue;
        };
        let path = entry.path();
        if let Some(inner) = open_directory(&path)? {
            let files = record(&inner);
            remove(&inner, &files, depth + 1)?;
            save(&inner, &files, &Record::new())?;
        } else if let Some(file) = regular(&path)?
            && read(&file)?.is_some_and(|content| short(&content) == sent)
            && !has_journal(&path)
        {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn record(directory: &File) -> Record {
    let bytes = attribute(directory, RECORD).unwrap_or_default();
    let (digests, _) = bytes.as_chunks::<4>();
    let (pairs, _) = digests.as_chunks::<2>();
    pairs
        .iter()
        .map(|&[name, content]| (name, content))
        .collect()
}

fn save(directory: &File, before: &Record, after: &Record) -> io::Result<()> {
    if before == after {
        return Ok(());
    }
    let digests = after.iter().flat_map(|(name, content)| [*name, *content]);
    let bytes: Vec<u8> = digests.flatten().collect();
    match fsetxattr(directory, RECORD, &bytes, XattrFlags::empty()) {
        Err(Errno::NOTSUP) => Err(io::Error::other(
            "the volume's file system does not support extended attributes: enable them, or mount the path with :ro",
        )),
        saved => Ok(saved?),
    }
}

fn attribute(file: &File, name: &str) -> Option<Vec<u8>> {
    let mut value = vec![0; 8 << 10];
    let length = fgetxattr(file, name, &mut value[..]).ok()?;
    value.truncate(length);
    Some(value)
}

fn short(bytes: &[u8]) -> Digest {
    let whole = digest(&SHA256, bytes);
    whole.as_ref().first_chunk().copied().unwrap_or_default()
}

/// The path of an open file. No container can redirect it with a link.
pub(crate) fn inside(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens a directory, and creates it if it is missing. `None` if something else has its name.
pub(super) fn subdirectory(parent: &File, name: &str) -> io::Result<Option<File>> {
    let path = inside(parent).join(name);
    let is_new = match fs::create_dir(&path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        created => created.map(|()| true)?,
    };
    let found = open_directory(&path)?;
    if let Some(new) = found.as_ref().filter(|_| is_new) {
        new.set_permissions(Permissions::from_mode(owners::OF_THE_ENGINE))?;
    }
    Ok(found)
}

pub(crate) fn open_directory(path: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        opened => Ok(Some(opened?.into())),
    }
}

/// Opens a regular file for reading. Links, devices and FIFOs are never opened.
fn regular(path: &Path) -> io::Result<Option<File>> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let found = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(Errno::NOENT) => return Ok(None),
        opened => File::from(opened?),
    };
    let is_regular = found.metadata()?.is_file();
    is_regular.then(|| File::open(inside(&found))).transpose()
}

/// The content of a file; `None` if it is too large to be the user's.
fn read(file: &File) -> io::Result<Option<Vec<u8>>> {
    let mut content = Vec::new();
    let length = file.take(MOST_BYTES).read_to_end(&mut content)?;
    Ok(((length as u64) < MOST_BYTES).then_some(content))
}

pub(super) fn in_the_way(name: &str) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        format!("a container has replaced {name} with a link or another kind of file: remove it"),
    )
}

#[cfg(test)]
mod tests;
