//! PostgreSQL with its WAL outside the restored volume.
//!
//! A restore replaces one volume, and the kept copy of the earlier data still needs the WAL on the other one. So the
//! restored database has its WAL inside its volume, and the other volume stays as it is.

use super::Refused;
use super::loader::{Loader, is_at_hand};
use super::plan::refuse;
use crate::backup_schedule::should_have_backup;
use crate::model::{ContainerSpec, Mount, Operation, Volume, path_below};
use crate::state::State;

/// The official image passes this directory to `initdb`.
const DIRECTORY: &str = "POSTGRES_INITDB_WALDIR";

/// The volume with the data whose WAL is in volume `name`, if that has no backup. It may start empty after a restore.
#[must_use]
pub fn data_of_wal<'a>(state: &'a State, name: &str) -> Option<&'a Volume> {
    let wal = Loader::of(state, name, None).ok()?;
    wal.value(DIRECTORY)?;
    let mounts = wal.container().mounts.iter();
    let mut volumes = mounts.filter_map(|mount| state.volume(&mount.source));
    volumes.find(|data| {
        let loader = Loader::of(state, &data.name, Some(wal.service()));
        let mut servers = wal.parent.spec.database_servers().into_iter();
        servers.any(|server| server.mount.source == data.name)
            && loader
                .is_ok_and(|loader| loader.outer_wal().is_some_and(|path| !wal.is_outside(path)))
            && !should_have_backup(state, name)
    })
}

impl Loader {
    /// The warning for a restore that moves the WAL into the volume.
    #[must_use]
    pub fn moved_wal(&self) -> Option<String> {
        let directory = self.outer_wal().or_else(|| self.wal_of_arguments())?;
        Some(format!(
            "The restored database has its WAL inside its volume. Only the earlier data needs the WAL in {directory}."
        ))
    }

    /// Checks that a new server, as a dump needs it, can start without the directory of its WAL.
    ///
    /// # Errors
    /// It cannot.
    pub fn check_initdb(&self) -> Result<(), Refused> {
        refuse(self.wal_of_arguments().map(|directory| {
            format!(
                "service {} puts its WAL into {directory} with POSTGRES_INITDB_ARGS, so a dump cannot be loaded: set \
                 {DIRECTORY} instead, and deploy the service",
                self.service()
            )
        }))
    }

    /// Restored files would meet the WAL of the replaced ones.
    pub(super) fn check_wal_mount(&self) -> Result<(), Refused> {
        let mut targets = self.container().mounts.iter().map(|mount| &mount.target);
        let mounted = targets.find(|target| {
            target.trim_end_matches('/').ends_with("/pg_wal")
                && path_below(self.target(), target).is_some()
        });
        refuse(mounted.map(|target| {
            format!(
                "service {} has a separate mount at {target}, which a restore cannot replace: scale the service to 0, \
                 remove that mount, and restore again; keep its files, because the present data needs them",
                self.service()
            )
        }))
    }

    pub(super) fn keep_wal_inside(&self, container: &mut ContainerSpec) {
        if self.outer_wal().is_some() {
            let assignment = format!("{DIRECTORY}=");
            container
                .env
                .retain(|entry| !entry.starts_with(&assignment));
            container.env.push(assignment);
        }
    }

    /// Whether a mount is that of the WAL, and its volume is missing. The restored data does not need it.
    pub(super) fn is_lost_wal(&self, state: &State, operation: &Operation, mount: &Mount) -> bool {
        let has_wal = |path| path_below(&mount.target, path).is_some();
        self.outer_wal().is_some_and(has_wal) && !is_at_hand(state, operation, &mount.source)
    }

    fn outer_wal(&self) -> Option<&str> {
        self.value(DIRECTORY).filter(|path| self.is_outside(path))
    }

    fn wal_of_arguments(&self) -> Option<&str> {
        let words = self
            .value("POSTGRES_INITDB_ARGS")?
            .split([' ', '=', '"', '\'']);
        let mut words = words.filter(|word| !word.is_empty());
        let flag = words.find(|word| *word == "--waldir" || word.starts_with("-X"))?;
        let attached = flag.strip_prefix("-X").filter(|path| !path.is_empty());
        attached
            .or(words.next())
            .filter(|path| self.is_outside(path))
    }

    fn value(&self, name: &str) -> Option<&str> {
        let mut entries = self.container().env.iter().rev();
        let value = entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
        value.filter(|value| !value.is_empty())
    }

    fn is_outside(&self, path: &str) -> bool {
        let targets = self.container().mounts.iter().map(|mount| &*mount.target);
        let above = targets.filter(|target| path_below(target, path).is_some());
        above.max_by_key(|target| target.len()) != Some(self.target())
    }
}
