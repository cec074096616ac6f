//! Plain secrets and configs for running containers, in a directory that is never on a disk.
//!
//! ```text
//! /run/swarmlet-NODE/TASK/run/secrets/db-password
//!                        └── the path in the container
//! ```
//!
//! Debian and Ubuntu mount `/run` with `noexec`, and a bind mount inherits that. There, an executable file is a link
//! to the same path below `/dev/shm`. Other files stay in `/run`, because a container with the host's IPC namespace
//! sees `/dev/shm`.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{
    DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, fchown, symlink,
};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, StatVfsMountFlags, access, statfs, statvfs};
use rustix::process::geteuid;
use swarmlet_core::model::{Content, NodeId, TaskId};

use super::{RuntimeError, Scope};

/// Directories that are in memory on most hosts.
const IN_MEMORY: [&str; 2] = ["/run", "/dev/shm"];

/// The kernel's number for tmpfs, from statfs(2).
const TMPFS: u64 = 0x0102_1994;

/// A file to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlainFile {
    /// The absolute path in the container.
    pub(crate) target: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) mode: u32,
    pub(crate) content: Content,
}

/// Returns the directory for the plain files of a node; `None` if the host has no file system in memory that this
/// process can write to.
#[must_use]
pub fn directory(node: &NodeId) -> Option<PathBuf> {
    let base = IN_MEMORY.into_iter().find(|base| is_usable(base))?;
    Some(Path::new(base).join(format!("swarmlet-{node}")))
}

fn is_usable(base: &str) -> bool {
    statfs(base).is_ok_and(|found| u64::try_from(found.f_type) == Ok(TMPFS))
        && access(base, Access::WRITE_OK).is_ok()
}

/// Returns the node's directory for executable files; `None` if they are in `directory` like all others.
fn for_programs(directory: &Path) -> Option<PathBuf> {
    let executes = |base: &str| {
        statvfs(base).is_ok_and(|found| !found.f_flag.contains(StatVfsMountFlags::NOEXEC))
    };
    let [usual, other] = IN_MEMORY;
    let name = directory.strip_prefix(usual).ok()?;
    (!executes(usual) && is_usable(other) && executes(other)).then(|| Path::new(other).join(name))
}

/// The directories that may have files of the node.
fn with_programs(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let programs = for_programs(directory).filter(|programs| is_own(programs));
    [directory.to_owned()].into_iter().chain(programs)
}

/// Returns the path on the host of a file in a task's container.
///
/// # Errors
/// [`RuntimeError::Rejected`] if the host has no directory in memory.
pub(crate) fn path(scope: &Scope, task: &TaskId, target: &str) -> Result<PathBuf, RuntimeError> {
    // Without the leading slash, which would replace everything before it.
    Ok(of_task(scope, task)?.join(target.trim_start_matches('/')))
}

/// Returns the directory with the files of a task, below which each has its path in the container.
///
/// # Errors
/// As [`path`].
pub(crate) fn of_task(scope: &Scope, task: &TaskId) -> Result<PathBuf, RuntimeError> {
    Ok(in_memory(scope)?.join(task.as_str()))
}

fn in_memory(scope: &Scope) -> Result<&Path, RuntimeError> {
    scope.files.as_deref().ok_or_else(|| {
        RuntimeError::Rejected(format!(
            "cannot store the task's secrets and configs, which need a directory in memory: on that node, mount a \
             tmpfs at {}",
            IN_MEMORY.join(" or ")
        ))
    })
}

/// Writes the files of a task. Files of an earlier attempt are removed first.
pub(crate) fn write(scope: &Scope, task: &TaskId, files: &[PlainFile]) -> Result<(), RuntimeError> {
    if files.is_empty() {
        return Ok(());
    }
    let directory = in_memory(scope)?;
    remove(directory, task);
    write_below(directory, for_programs(directory).as_deref(), task, files)
}

fn write_below(
    directory: &Path,
    programs: Option<&Path>,
    task: &TaskId,
    files: &[PlainFile],
) -> Result<(), RuntimeError> {
    let failed = |path: &Path, error: &io::Error| {
        RuntimeError::Refused(format!("cannot write {}: {error}", path.display()))
    };
    own(directory).map_err(|error| failed(directory, &error))?;
    for file in files {
        let relative = Path::new(task.as_str()).join(file.target.trim_start_matches('/'));
        let path = directory.join(&relative);
        let written = match programs.filter(|_| file.mode & 0o111 != 0) {
            None => write_one(&path, file),
            Some(programs) => {
                own(programs).map_err(|error| failed(programs, &error))?;
                let program = programs.join(&relative);
                write_one(&program, file)
                    .and_then(|()| create_parent(&path))
                    .and_then(|()| symlink(&program, &path))
            }
        };
        written.map_err(|error| failed(&path, &error))?;
    }
    Ok(())
}

/// Creates the node's directory. Everyone may create files in `/dev/shm`, so an existing directory must be the node's
/// own.
pub(crate) fn own(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            if !is_own(directory) {
                return Err(io::Error::other(
                    "the directory belongs to another user: remove the directory",
                ));
            }
        }
        Err(error) => return Err(error),
        Ok(()) => {}
    }
    // A task of the process runtime passes through it, but cannot list it.
    fs::set_permissions(directory, Permissions::from_mode(0o711))
}

fn is_own(directory: &Path) -> bool {
    fs::symlink_metadata(directory)
        .is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

fn create_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| {
        DirBuilder::new().recursive(true).mode(0o700).create(parent)
    })
}

fn write_one(path: &Path, file: &PlainFile) -> io::Result<()> {
    create_parent(path)?;
    let mut plain = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    plain.write_all(&file.content.0)?;
    // Before the owner changes, because only an owner may do this.
    plain.set_permissions(Permissions::from_mode(file.mode))?;
    // Without root, all tasks of the node run as the daemon's user.
    if geteuid().is_root() {
        fchown(&plain, Some(file.uid), Some(file.gid))?;
    }
    Ok(())
}

/// Lets the user of a process pass through the task's directories. Containers do not need this, because each file
/// is mounted.
pub(crate) fn open_for(scope: &Scope, task: &TaskId, uid: u32, gid: u32) -> io::Result<()> {
    let Some(directory) = &scope.files else {
        return Ok(());
    };
    let mut directories: Vec<_> = with_programs(directory)
        .map(|directory| directory.join(task.as_str()))
        .collect();
    while let Some(directory) = directories.pop() {
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                directories.push(entry.path());
            }
        }
        chown(&directory, Some(uid), Some(gid))?;
    }
    Ok(())
}

/// Returns the tasks that have files in a node's directory.
pub(crate) fn tasks(directory: &Path) -> BTreeSet<TaskId> {
    // A host that has just booted has none.
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| TaskId::parse(entry.file_name().to_str()?).ok())
        .collect()
}

/// Removes the files of a task.
pub(crate) fn remove(directory: &Path, task: &TaskId) {
    for directory in with_programs(directory) {
        remove_directory(&directory.join(task.as_str()));
    }
}

/// Removes the plain files of all tasks of a node.
pub fn remove_all(scope: &Scope) {
    if let Some(directory) = &scope.files {
        with_programs(directory).for_each(|directory| remove_directory(&directory));
    }
}

/// As [`remove_all`], for a node whose other files may be gone.
pub(crate) fn remove_of_node(node: &NodeId) {
    if let Some(directory) = directory(node) {
        with_programs(&directory).for_each(|directory| remove_directory(&directory));
    }
}

fn remove_directory(directory: &Path) {
    if let Err(error) = swarmlet_removal::remove_tree(directory) {
        let directory = directory.display();
        tracing::warn!(%directory, %error, "cannot remove the secrets and configs of a task from memory");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::fake;

    fn file(target: &str, mode: u32) -> PlainFile {
        PlainFile {
            target: target.to_owned(),
            uid: geteuid().as_raw(),
            gid: rustix::process::getegid().as_raw(),
            mode,
            content: Content(target.as_bytes().to_vec()),
        }
    }

    #[test]
    fn files_are_where_the_container_has_them() {
        let dir = tempfile::tempdir().unwrap();
        let (scope, task) = (fake::scope(dir.path()), TaskId::from_random(1));
        let files = [file("/run/secrets/key", 0o400), file("/app.conf", 0o444)];
        write(&scope, &task, &[file("/old", 0o444)]).unwrap();
        write(&scope, &task, &files).unwrap();
        for file in &files {
            let path = path(&scope, &task, &file.target).unwrap();
            assert_eq!(fs::read(&path).unwrap(), file.content.0);
            let mode = fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o7777, file.mode);
        }
        let directory = scope.files.as_ref().unwrap();
        assert!(!directory.join(task.as_str()).join("old").exists());
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(directory), 0o711);
        assert_eq!(mode(&directory.join(task.as_str())), 0o700);

        assert_eq!(tasks(directory), BTreeSet::from([task.clone()]));
        remove(directory, &task);
        assert_eq!(tasks(directory), BTreeSet::new());
        remove_all(&scope);
        assert!(!directory.exists());
    }

    #[test]
    fn only_executable_files_are_in_the_directory_for_programs() {
        let dir = tempfile::tempdir().unwrap();
        let (usual, programs) = (dir.path().join("run"), dir.path().join("shm"));
        let task = TaskId::from_random(1);
        let files = [file("/run/secrets/key", 0o400), file("/bin/start", 0o555)];
        write_below(&usual, Some(&programs), &task, &files).unwrap();
        let (usual, programs) = (usual.join(task.as_str()), programs.join(task.as_str()));
        let link = usual.join("bin/start");
        assert_eq!(fs::read_link(&link).unwrap(), programs.join("bin/start"));
        assert_eq!(fs::read(&link).unwrap(), b"/bin/start");
        assert!(usual.join("run/secrets/key").is_file() && !programs.join("run").exists());
    }

    #[test]
    fn a_host_without_a_directory_in_memory_is_told() {
        let mut scope = fake::scope("/tasks");
        scope.files = None;
        let error = path(&scope, &TaskId::from_random(1), "/a").unwrap_err();
        assert!(error.to_string().contains("mount a tmpfs"), "{error}");
    }

    #[test]
    fn a_strangers_directory_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let mut scope = fake::scope(dir.path());
        let link = dir.path().join("link");
        symlink(dir.path(), &link).unwrap();
        scope.files = Some(link);
        let error = write(&scope, &TaskId::from_random(1), &[file("/a", 0o444)]).unwrap_err();
        assert!(error.to_string().contains("another user"), "{error}");
    }
}
