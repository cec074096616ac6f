//! The daemon's files below its data directory, and the lock against a second daemon.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, getpid};
use swarmlet_agent::files;
use swarmlet_core::model::NodeId;
use swarmlet_proto::durable::{self, Unreadable};
use swarmlet_proto::identity::Identity;

use crate::failure::DaemonFailure;
use crate::record::{Leaving, NodeRecord};
use crate::{denied, log_file, sealed};

/// Default directory for the node's state.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/swarmlet";

/// The files of a node, in the order in which they are set aside. After a crash in between, the rest counts as damaged.
const NODE_FILES: [&str; 5] = ["raft", "manager", "certificates", "agent", "node.json"];

/// The other files of a data directory. Earlier and half-written ones have a suffix.
const PROCESS_FILES: &str =
    "node.json daemon.lock daemon.pid daemon.log daemon.error supervisor.pid lb.sock lb.pid lb.log";

/// Serializes changes of the node's record. A request to leave and a new voter can change it at the same time.
static CHANGING: Mutex<()> = Mutex::new(());

/// The paths of all files below the data directory.
#[derive(Debug, Clone)]
pub struct Layout {
    root: PathBuf,
}

impl Layout {
    /// The layout of a data directory.
    pub fn new(root: PathBuf) -> Self {
        Self { root }
    }

    /// The data directory.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The node's certificate and key.
    pub fn certificates(&self) -> PathBuf {
        self.root.join("certificates")
    }

    /// The node's record. The node belongs to a cluster if this file exists.
    fn node(&self) -> PathBuf {
        self.root.join("node.json")
    }

    /// The node's record while the other files are removed.
    fn removed(&self) -> PathBuf {
        self.root.join("node.json.removed")
    }

    /// The agent's directory.
    #[must_use]
    pub fn agent(&self) -> PathBuf {
        self.root.join("agent")
    }

    /// The file with the daemon's process id.
    pub(crate) fn daemon_pid(&self) -> PathBuf {
        self.root.join("daemon.pid")
    }

    /// The file with the process id of the supervisor that restarts a detached daemon.
    pub(crate) fn supervisor_pid(&self) -> PathBuf {
        self.root.join("supervisor.pid")
    }

    /// The log of a detached daemon.
    pub fn daemon_log(&self) -> PathBuf {
        self.root.join("daemon.log")
    }

    /// The error with which the last daemon has ended.
    pub(crate) fn daemon_error(&self) -> PathBuf {
        self.root.join("daemon.error")
    }

    /// The ID in the node's certificate, if that can be read.
    pub fn node_id(&self) -> Option<NodeId> {
        Some(Identity::load(&self.certificates()).ok()??.node)
    }

    pub(crate) fn has_node_files(&self) -> bool {
        NODE_FILES.iter().any(|name| self.root.join(name).exists())
    }

    /// The balancer's control socket.
    pub(crate) fn lb_socket(&self) -> PathBuf {
        self.root.join("lb.sock")
    }

    /// The control sockets of replaced balancers. A balancer adds a number to its path when it
    /// frees the original one.
    pub(crate) fn lb_sockets_aside(&self) -> Vec<PathBuf> {
        swarmlet_lb::control::aside(&self.lb_socket())
    }

    /// The file with the balancer's process id.
    pub(crate) fn lb_pid(&self) -> PathBuf {
        self.root.join("lb.pid")
    }

    /// The balancer's log.
    pub fn lb_log(&self) -> PathBuf {
        self.root.join("lb.log")
    }

    /// Replaces the node's certificate and key. The node's secrets can be opened with either key until then, so that a
    /// crash at any point costs nothing.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(crate) fn renew_identity(&self, identity: &Identity) -> Result<()> {
        let certificates = self.certificates();
        match Identity::load(&certificates) {
            Ok(Some(old)) => files::share_with(&self.agent(), &old.key, &identity.key)
                .context("cannot prepare the node's secrets for its new key")?,
            Ok(None) => {}
            // The new file repairs it. The managers send the secrets again.
            Err(error) => tracing::warn!(%error, "cannot read the node's certificate"),
        }
        Ok(identity.save(&certificates)?)
    }

    /// Creates the data directory. Only its owner can read it, regardless of the umask.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub fn create(&self) -> Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.root)
            .map_err(|error| {
                let what = format!("cannot create the data directory {}", self.root.display());
                denied::failed(error, &what)
            })
    }

    /// Locks the data directory for this process until the returned file is dropped.
    ///
    /// # Errors
    /// Another daemon uses the directory, or a system call failed.
    pub(crate) fn lock(&self) -> Result<File> {
        self.try_lock()?.with_context(|| {
            format!(
                "another daemon uses the data directory {}: stop it first, or choose another \
                 directory with --data-dir",
                self.root.display()
            )
        })
    }

    /// Whether another process is known to hold the lock. A lock file that cannot be opened is no evidence of that.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.try_lock(), Ok(None))
    }

    /// Returns `None` if another process holds the lock.
    fn try_lock(&self) -> Result<Option<File>> {
        let path = self.root.join("daemon.lock");
        let file = private(
            &path,
            OpenOptions::new().create(true).write(true).truncate(false),
        )
        .map_err(|error| denied::failed(error, &format!("cannot open {}", path.display())))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot lock {}", path.display())),
        }
    }

    /// The process id of the daemon that uses the data directory.
    ///
    /// This is the process that has the lock file open. The pid file is not reliable, because it
    /// is missing if the disk was full.
    ///
    /// # Errors
    /// No process that this one may inspect has the file open.
    pub(crate) fn owner(&self) -> Result<Pid> {
        let path = self.root.join("daemon.lock");
        let lock =
            fs::metadata(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let is_lock = |found: fs::Metadata| (found.dev(), found.ino()) == (lock.dev(), lock.ino());
        let has_it = |pid: &Pid| {
            let open = fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero()));
            let mut open = open.into_iter().flatten().flatten();
            open.any(|file| fs::metadata(file.path()).is_ok_and(is_lock))
        };
        let processes = fs::read_dir("/proc").context("cannot read /proc")?;
        processes
            .filter_map(|entry| Pid::from_raw(entry.ok()?.file_name().to_str()?.parse().ok()?))
            .filter(|&pid| pid != getpid())
            .find(has_it)
            .with_context(|| format!("no process has {} open", path.display()))
    }

    /// Device and inode, to distinguish this directory from a later one with the same name.
    pub(crate) fn identity(&self) -> Option<(u64, u64)> {
        let found = fs::metadata(&self.root).ok()?;
        Some((found.dev(), found.ino()))
    }

    /// Reads the node's record; `None` if the node is in no cluster.
    ///
    /// # Errors
    /// The file cannot be read or is invalid.
    pub fn load(&self) -> Result<Option<NodeRecord>> {
        let path = self.node();
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                // An agent starts only after the record was written. The next `init` would delete what is left.
                if !self.removed().exists() && self.certificates().exists() && self.agent().exists()
                {
                    return Err(self.damaged(&path, "the file is missing"));
                }
                return Ok(None);
            }
            Err(error) => {
                return Err(denied::failed(
                    error,
                    &format!("cannot read {}", path.display()),
                ));
            }
        };
        let text = sealed::open(&bytes).map_err(|reason| self.damaged(&path, reason))?;
        match NodeRecord::decode(text) {
            Ok(record) => Ok(Some(record)),
            Err(Unreadable::Damaged(reason)) => Err(self.damaged(&path, &reason)),
            Err(Unreadable::Newer(format)) => bail!("cannot read {}: {format}", path.display()),
        }
    }

    /// Saves the node's record. From here on the node belongs to the cluster.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(crate) fn save(&self, record: &NodeRecord) -> Result<()> {
        let _guard = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        self.write(record)
    }

    fn write(&self, record: &NodeRecord) -> Result<()> {
        let file = sealed::seal(&record.encode()?);
        let path = self.node();
        if fs::read(&path).is_ok_and(|old| old == file.as_bytes()) {
            return Ok(());
        }
        durable::replace(&path, &[file.as_bytes()])
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Changes the saved record, if there is one.
    fn edit(&self, edit: impl FnOnce(&mut NodeRecord)) -> Result<()> {
        let _guard = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(mut record) = self.load()? else {
            return Ok(());
        };
        edit(&mut record);
        self.write(&record)
    }

    /// Saves that the manager with this Raft id is a voter. A failure is only logged: after the
    /// next start the node asks again to become a voter, which is harmless.
    pub(crate) fn note_vote(&self, raft_id: u64) {
        let noted = self.edit(|record| record.votes |= record.raft_id == Some(raft_id));
        if let Err(error) = noted {
            let error = format!("{error:#}");
            tracing::error!(error, "cannot record that this manager is a voter");
        }
    }

    /// Saves whether the node is leaving. A failure does not stop it from leaving, because a full
    /// disk may be the reason to leave.
    pub(crate) fn note_leaving(&self, leaving: Option<Leaving>) {
        let noted = self.edit(|record| record.leaving = leaving);
        if let Err(error) = noted {
            let error = format!("{error:#}");
            tracing::warn!(error, "cannot record that the node is leaving the swarm");
        }
    }

    /// The error for a damaged record. Nothing is repaired automatically: the node's certificate,
    /// log and tasks stay until an administrator decides.
    fn damaged(&self, path: &Path, reason: &str) -> anyhow::Error {
        let problem = format!(
            "{} is damaged: {reason}; nothing was changed",
            path.display()
        );
        DaemonFailure::damaged(self, path, problem).into()
    }

    /// Moves the files of a node that does not run into a new subdirectory, and returns it. They may be the only copy of
    /// the cluster's state or of a stored image, and no manager can be asked.
    pub(crate) fn set_aside(&self) -> Result<Option<PathBuf>> {
        self.finish_removal()?;
        if !self.has_node_files() {
            return Ok(None);
        }
        let kept = self
            .root
            .join(format!("left-{}", swarmlet_proto::clock::now().0));
        durable::private_directory(&kept)
            .with_context(|| format!("cannot create {}", kept.display()))?;
        for name in NODE_FILES {
            remove(&self.root.join(name), |path| {
                durable::publish(path, &kept.join(name))
            })?;
        }
        self.wipe()?;
        Ok(Some(kept))
    }

    /// Removes the node's files. The record is renamed first, so that a crash leaves no half-removed
    /// node, and goes last, so that the next daemon finishes this.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(crate) fn wipe(&self) -> Result<()> {
        let removed = self.removed();
        remove(&self.node(), |path| durable::publish(path, &removed))?;
        for directory in ["certificates", "raft", "agent"] {
            remove(&self.root.join(directory), |path| {
                swarmlet_removal::remove_tree(path)
            })?;
        }
        remove(&self.root.join("manager"), |path| {
            swarmlet_removal::remove_tree(path)
        })?;
        let mut sockets = self.lb_sockets_aside();
        sockets.push(self.lb_socket());
        for socket in sockets {
            remove(&socket, |path| fs::remove_file(path))?;
        }
        let log = self.lb_log();
        let files = [
            self.daemon_error(),
            self.lb_pid(),
            log_file::previous(&log),
            log,
        ];
        for file in files.into_iter().chain(self.half_written()) {
            if let Err(error) = remove(&file, |path| fs::remove_file(path)) {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot remove a file without data of the node"
                );
            }
        }
        remove(&removed, |path| fs::remove_file(path))
    }

    /// Removes all of swarmlet's files, and returns what is gone. The data directory may be a mount point or a link, or have
    /// other files, and then stays.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub fn purge(&self) -> Result<Vec<PathBuf>> {
        let mut removed = Vec::new();
        let entries = fs::read_dir(&self.root);
        for entry in entries.with_context(|| format!("cannot read {}", self.root.display()))? {
            let entry = entry?;
            if is_own_name(&entry.file_name().to_string_lossy()) {
                remove(&entry.path(), |path| swarmlet_removal::remove_tree(path))?;
                removed.push(entry.path());
            }
        }
        Ok(fs::remove_dir(&self.root).map_or(removed, |()| vec![self.root.clone()]))
    }

    /// Files that a process was writing when it was killed.
    fn half_written(&self) -> impl Iterator<Item = PathBuf> {
        let files = fs::read_dir(&self.root).into_iter().flatten().flatten();
        let files = files.map(|file| file.path());
        files.filter(|path| path.extension().is_some_and(|extension| extension == "new"))
    }

    /// Finishes a removal that was cut off. Otherwise the keys of the node and of the cluster would stay
    /// on the disk.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(crate) fn finish_removal(&self) -> Result<()> {
        if self.removed().exists() && !self.node().exists() {
            tracing::info!("removing the files of a node that has left its swarm");
            self.wipe()?;
        }
        Ok(())
    }

    /// Removes the node's data as a voter.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(crate) fn forget_votes(&self) -> Result<()> {
        remove(&self.root.join("raft"), |path| {
            swarmlet_removal::remove_tree(path)
        })
    }

    /// Removes the files of a daemon that will not start again, and the directory if it is then
    /// empty.
    pub(crate) fn forget_daemon(&self) {
        // Files that cannot be removed are harmless: an empty lock and old logs.
        for file in self.half_written() {
            let _ = fs::remove_file(file);
        }
        let _ = fs::remove_file(self.root.join("daemon.lock"));
        let _ = fs::remove_file(self.daemon_pid());
        let _ = fs::remove_file(self.supervisor_pid());
        let _ = fs::remove_file(self.daemon_log());
        let _ = fs::remove_file(log_file::previous(&self.daemon_log()));
        let _ = fs::remove_dir(&self.root);
    }
}

/// Removes a file or directory that may be gone already.
fn remove(path: &Path, how: impl FnOnce(&Path) -> io::Result<()>) -> Result<()> {
    match how(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", path.display()))
        }
        _ => Ok(()),
    }
}

fn private(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.mode(0o600).open(path)
}

fn is_own_name(name: &str) -> bool {
    let is_set_aside = name
        .strip_prefix("left-")
        .is_some_and(|time| time.parse::<u64>().is_ok());
    is_set_aside
        || NODE_FILES.contains(&name)
        || PROCESS_FILES.split(' ').any(|own| name.starts_with(own))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::record::sample as record;

    #[test]
    fn a_node_is_kept_and_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().join("a/b"));
        layout.create().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(layout.root()), 0o700);
        assert_eq!(layout.load().unwrap(), None);
        layout.save(&record()).unwrap();
        assert_eq!(mode(&layout.node()), 0o600);
        assert_eq!(layout.load().unwrap(), Some(record()));
        fs::create_dir(layout.agent()).unwrap();
        layout.wipe().unwrap();
        layout.wipe().unwrap();
        assert_eq!(layout.load().unwrap(), None);
        assert_eq!(fs::read_dir(layout.root()).unwrap().count(), 0);
    }

    #[test]
    fn a_removal_that_was_cut_off_is_finished() {
        let directories = ["certificates", "raft", "agent", "manager"];
        let files = ["lb.sock", "lb.pid", "lb.pid.new", "lb.log.1", "lb.log"];
        for gone in 0..=directories.len() + files.len() {
            let dir = tempfile::tempdir().unwrap();
            let layout = Layout::new(dir.path().to_owned());
            layout.save(&record()).unwrap();
            for name in directories.iter().skip(gone) {
                fs::create_dir(dir.path().join(name)).unwrap();
            }
            for name in files.iter().skip(gone.saturating_sub(directories.len())) {
                fs::write(dir.path().join(name), "").unwrap();
            }
            layout.finish_removal().unwrap();
            assert_eq!(layout.load().unwrap(), Some(record()), "it was not removed");
            fs::rename(layout.node(), layout.removed()).unwrap();
            assert_eq!(layout.load().unwrap(), None);
            layout.finish_removal().unwrap();
            assert_eq!(fs::read_dir(layout.root()).unwrap().count(), 0);
        }
    }

    #[test]
    fn a_damaged_record_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        layout.save(&record()).unwrap();
        let written = fs::read_to_string(layout.node()).unwrap();
        let refused = |file: &str, reason: &str| {
            fs::write(layout.node(), file).unwrap();
            let error = layout.load().unwrap_err().to_string();
            let path = layout.node();
            let expected = format!("{} is damaged: {reason}; nothing was", path.display());
            assert!(error.starts_with(&expected), "{error}");
            assert!(error.contains("`swarmlet join-token worker`"), "{error}");
            assert_eq!(fs::read_to_string(path).unwrap(), file, "it stays");
        };
        refused("", "the file is empty");
        refused(
            &written[..written.len() / 2],
            "the file is truncated, or was not written by swarmlet",
        );
        let flipped = written.replace("10.0.0.1:2377", "10.0.0.3:2377");
        refused(&flipped, "the contents do not match their digest");
        refused(&sealed::seal("{}"), "missing field `advertise`");
        fs::write(layout.node(), written).unwrap();
        assert_eq!(layout.load().unwrap(), Some(record()));
    }

    #[test]
    fn a_record_of_a_newer_format_is_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        let newer = sealed::seal(r#"{"format": 4, "everything": "else"}"#);
        fs::write(layout.node(), &newer).unwrap();
        assert_eq!(
            layout.load().unwrap_err().to_string(),
            format!(
                "cannot read {}: it was written by a newer version of swarmlet (format 4; this version reads formats 1 \
                 to 3) and was not changed: install the newer version again",
                layout.node().display()
            )
        );
        layout.note_vote(1);
        assert_eq!(fs::read_to_string(layout.node()).unwrap(), newer);
    }

    #[test]
    fn one_daemon_has_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        let lock = layout.lock().unwrap();
        let error = layout.lock().unwrap_err().to_string();
        assert!(
            error.starts_with("another daemon uses the data directory"),
            "{error}"
        );
        assert!(layout.is_locked());
        drop(lock);
        assert!(!layout.is_locked());
        layout.lock().unwrap();
    }

    #[test]
    fn a_lock_file_that_cannot_be_opened_is_not_another_daemon() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("daemon.lock")).unwrap();
        let layout = Layout::new(dir.path().to_owned());
        assert!(!layout.is_locked());
        let error = layout.lock().unwrap_err().to_string();
        assert!(error.starts_with("cannot open"), "{error}");
    }

    #[test]
    fn a_purge_leaves_the_files_of_others() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().join("data"));
        for name in [
            "raft/log",
            "left-1/agent/a",
            "daemon.log.1",
            "lb.sock",
            "uploads/photo",
        ] {
            let path = layout.root().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        assert_eq!(layout.purge().unwrap().len(), 4);
        fs::rename(layout.root().join("uploads"), dir.path().join("uploads")).unwrap();
        assert_eq!(layout.purge().unwrap(), [layout.root()]);
    }
}
