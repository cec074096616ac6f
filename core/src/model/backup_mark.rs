//! Marks a volume for scheduled backups, by a label of a service that mounts it.
//!
//! A label of the mount would be part of the task's specification, so that marking a database would restart it.
//!
//! The value `false` is stored as [`NO_BACKUP_LABEL`], because managers and clients of version 0.3 refuse a specification
//! with a value that they do not know.

use std::fmt;

use super::invalid::{InvalidSpec, invalid};
use super::mount::{Mount, MountKind};
use super::service::ServiceSpec;
use super::template::{Part, Placeholder, template};
use super::volume::is_local;

/// The beginning of the label's name. The source of the mount follows, with its placeholders.
pub const BACKUP_LABEL: &str = "swarmlet.backup.";

/// The same for the label with the command that loads the dump.
pub const LOAD_LABEL: &str = "swarmlet.backup-load.";

/// The beginning of the label which says that a volume needs no backup. A mark of the same volume takes precedence.
pub const NO_BACKUP_LABEL: &str = "swarmlet.no-backup.";

macro_rules! pair {
    ($name:literal) => {
        (
            $name,
            pair!($name, "dump"),
            pair!($name, "load"),
            pair!($name, "passwords"),
        )
    };
    ($name:literal, $action:literal) => {
        concat!(
            "set -- ",
            $action,
            "\n",
            include_str!("dumps/prelude.sh"),
            include_str!(concat!("dumps/", $name, ".sh"))
        )
    };
}

macro_rules! on_primary {
    ($action:literal) => {
        concat!(
            pair!("postgres", $action),
            include_str!("dumps/postgres-primary.sh")
        )
    };
}

/// The value of the mark that adds the WAL to the dumps of `postgres`.
pub const CONTINUOUS_MARK: &str = "postgres-continuous";

/// The named pairs, with their scripts to dump, to load and to print the hashes of passwords. Backups carry only the
/// name, so a script must load what every earlier release has dumped. A load first empties the server.
const PAIRS: [(&str, &str, &str, &str); 2] = [pair!("postgres"), pair!("mariadb")];

/// How a volume is backed up. `Display` gives the value of the label. Among several marks, the greatest wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupMethod {
    /// Its files are copied while its tasks run.
    Live,
    /// Its files are copied while its tasks are stopped.
    Files,
    /// The output of a command in its running task is stored.
    Dump(Dump),
}

/// The commands for a dump. Each is a shell command or the name of a pair.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Dump {
    /// Prints the dump.
    pub command: String,
    /// Reads the dump, in a container that has started on an empty volume.
    pub load: Option<String>,
}

impl Dump {
    /// The only pair that can load into a running primary.
    pub const POSTGRES: &str = "postgres";

    /// The script that replaces the data of a running PostgreSQL primary.
    pub const PRIMARY_LOAD: &str = on_primary!("primary-load");

    /// The script that runs an empty PostgreSQL server in `PGDATA`.
    pub const PLAIN_SERVER: &str = concat!(
        include_str!("dumps/prelude.sh"),
        include_str!("dumps/postgres-plain.sh")
    );

    /// The script that prepares an empty PostgreSQL server for the extensions of a dump. It prints `ready` or `restart`.
    pub const PRELOAD: &str = concat!(
        "set -- preload\n",
        include_str!("dumps/prelude.sh"),
        include_str!("dumps/postgres.sh"),
        include_str!("dumps/postgres-preload.sh")
    );

    /// The script of continuous backups, after a line that sets its argument.
    pub const WAL: &str = concat!(
        include_str!("dumps/prelude.sh"),
        include_str!("dumps/postgres.sh"),
        include_str!("dumps/postgres-wal.sh")
    );

    /// The script of a replay, after a line that sets its argument.
    pub const REPLAY: &str = concat!(
        include_str!("dumps/prelude.sh"),
        include_str!("dumps/postgres.sh"),
        include_str!("dumps/postgres-wal.sh"),
        include_str!("dumps/postgres-replay.sh")
    );

    /// What the shell of a primary runs for a dump command. PostgreSQL itself confirms that it is no standby.
    #[must_use]
    pub fn primary_script(text: &str) -> &str {
        match text {
            Self::POSTGRES => on_primary!("primary-dump"),
            _ => Self::dump_script(text),
        }
    }

    /// Like [`primary_script`](Self::primary_script), but it also fails if a load could not replace the data.
    #[must_use]
    pub fn safety_script(text: &str) -> &str {
        match text {
            Self::POSTGRES => on_primary!("replaced-dump"),
            _ => Self::dump_script(text),
        }
    }

    /// A named pair loads its own dumps, unless `load` is given.
    #[must_use]
    pub fn new(command: &str, load: Option<&str>) -> Self {
        let load = load.or(Self::is_pair(command).then_some(command));
        Self {
            command: command.to_owned(),
            load: load.map(str::to_owned),
        }
    }

    /// Whether `text` is the name of a pair.
    #[must_use]
    pub fn is_pair(text: &str) -> bool {
        PAIRS.iter().any(|pair| pair.0 == text)
    }

    /// What the shell runs for a dump command.
    #[must_use]
    pub fn dump_script(text: &str) -> &str {
        PAIRS
            .iter()
            .find(|pair| pair.0 == text)
            .map_or(text, |pair| pair.1)
    }

    /// What the shell runs for a load command.
    #[must_use]
    pub fn load_script(text: &str) -> &str {
        PAIRS
            .iter()
            .find(|pair| pair.0 == text)
            .map_or(text, |pair| pair.2)
    }

    /// For a named pair, the script that prints the passwords of a running database as one line for its load.
    #[must_use]
    pub fn passwords_script(text: &str) -> Option<&'static str> {
        PAIRS.iter().find(|pair| pair.0 == text).map(|pair| pair.3)
    }
}

impl BackupMethod {
    /// Reads the value of a label.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        match value.strip_prefix("dump:").map(str::trim) {
            None if Dump::is_pair(value) => Some(Self::Dump(Dump::new(value, None))),
            None if value == CONTINUOUS_MARK => Some(Self::Dump(Dump::new(Dump::POSTGRES, None))),
            None if value == "live" => Some(Self::Live),
            None => (value == "files").then_some(Self::Files),
            Some("") => None,
            Some(command) => Some(Self::Dump(Dump::new(command, None))),
        }
    }
}

impl fmt::Display for BackupMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live => f.write_str("live"),
            Self::Files => f.write_str("files"),
            Self::Dump(dump) if Dump::is_pair(&dump.command) => f.write_str(&dump.command),
            Self::Dump(dump) => write!(f, "dump:{}", dump.command),
        }
    }
}

impl ServiceSpec {
    /// The sources of the marked mounts, each with its method.
    pub fn backup_marks(&self) -> impl Iterator<Item = (&str, BackupMethod)> {
        let labels = self.labels.iter();
        labels.filter_map(|(name, value)| {
            let source = name.strip_prefix(BACKUP_LABEL)?;
            let mut method = BackupMethod::parse(value)?;
            if let BackupMethod::Dump(dump) = &mut method
                && let Some(load) = self.labels.get(&format!("{LOAD_LABEL}{source}"))
            {
                dump.load = Some(load.trim().to_owned());
            }
            Some((source, method))
        })
    }

    /// The sources of the mounts whose WAL is archived.
    pub fn continuous_sources(&self) -> impl Iterator<Item = &str> {
        let labels = self
            .labels
            .iter()
            .filter(|(_, value)| *value == CONTINUOUS_MARK);
        labels.filter_map(|(name, _)| name.strip_prefix(BACKUP_LABEL))
    }

    /// Whether the WAL of one of its mounts is archived.
    pub(crate) fn has_continuous_backup(&self) -> bool {
        self.continuous_sources().next().is_some()
    }

    /// The sources of the mounts that need no backup.
    pub(crate) fn skipped_sources(&self) -> impl Iterator<Item = &str> {
        let labels = self.labels.keys();
        labels.filter_map(|name| name.strip_prefix(NO_BACKUP_LABEL))
    }

    pub(crate) fn mounts_source(&self, source: &str) -> bool {
        let mut mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
        mounts.any(|mount| mount.source == source)
    }

    pub(super) fn normalize_backup_marks(&mut self) {
        for mount in self.task.containers.iter().flat_map(|one| &one.mounts) {
            let [mark, load, skip] = [BACKUP_LABEL, LOAD_LABEL, NO_BACKUP_LABEL]
                .map(|prefix| format!("{prefix}{}", mount.source));
            match self.labels.get(&mark).map(String::as_str) {
                Some("false") => {
                    self.labels.remove(&mark);
                    self.labels.remove(&load);
                    self.labels.insert(skip, "true".to_owned());
                }
                Some(_) => drop(self.labels.remove(&skip)),
                None => {}
            }
        }
    }

    /// The name under which a label is stored, for a user who removes the label that they have added.
    pub(crate) fn stored_label(&self, name: &str) -> String {
        let skip = name
            .strip_prefix(BACKUP_LABEL)
            .map(|source| format!("{NO_BACKUP_LABEL}{source}"));
        skip.filter(|skip| self.labels.contains_key(skip) && !self.labels.contains_key(name))
            .unwrap_or_else(|| name.to_owned())
    }

    /// Whether a mark has a load command or names a pair.
    pub(crate) fn has_load_marks(&self) -> bool {
        let mut marks = self.backup_marks();
        marks.any(|(_, method)| matches!(method, BackupMethod::Dump(dump) if dump.load.is_some()))
    }

    fn validate_load(&self, source: &str, command: &str) -> Result<(), InvalidSpec> {
        if command.trim().is_empty() {
            return invalid(format!(
                "label {LOAD_LABEL}{source} is empty: write a command that reads the dump"
            ));
        }
        let mut marks = self.backup_marks();
        if !marks
            .any(|(marked, method)| marked == source && matches!(method, BackupMethod::Dump(_)))
        {
            return invalid(format!(
                "label {LOAD_LABEL}{source} has no dump to load: remove it, or add {BACKUP_LABEL}{source}=dump:COMMAND"
            ));
        }
        Ok(())
    }

    /// Whether a mark of this source would be valid.
    pub(crate) fn can_mark(&self, source: &str) -> bool {
        let mut mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
        !self.mode.is_global()
            && mounts
                .find(|it| it.source == source)
                .is_some_and(Mount::can_be_marked)
    }

    /// Whether the mark `live` of this source would have an effect.
    pub(crate) fn can_mark_live(&self, source: &str) -> bool {
        let mut mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
        self.can_mark(source)
            || mounts
                .find(|mount| mount.source == source)
                .is_some_and(Mount::is_shared_volume)
    }

    /// Whether it could have the mark that another specification gives this source.
    pub(crate) fn can_mark_like(&self, other: &Self, source: &str) -> bool {
        if other
            .backup_marks()
            .any(|mark| mark == (source, BackupMethod::Live))
        {
            self.can_mark_live(source)
        } else {
            self.can_mark(source)
        }
    }

    /// A mark without effect would let the user believe in a backup that is never made.
    pub(super) fn validate_backup_marks(&self) -> Result<(), InvalidSpec> {
        for (label, value) in &self.labels {
            if let Some(source) = label.strip_prefix(LOAD_LABEL) {
                self.validate_load(source, value)?;
            }
            let Some(source) = label.strip_prefix(BACKUP_LABEL) else {
                continue;
            };
            let mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
            let Some(mount) = mounts.clone().find(|mount| mount.source == source) else {
                let sources = mounts.filter(|mount| mount.can_be_marked());
                let labels =
                    Vec::from_iter(sources.map(|mount| format!("{BACKUP_LABEL}{}", mount.source)));
                let advice = if labels.is_empty() {
                    "remove the label".to_owned()
                } else {
                    format!("remove the label, or write {}", labels.join(" or "))
                };
                return invalid(format!(
                    "label {label} names a volume that service {} does not mount: {advice}",
                    self.name
                ));
            };
            if BackupMethod::parse(value).is_none() {
                return invalid(format!(
                    "invalid value {value:?} of label {label}: expected false, live, files, postgres, postgres-continuous, mariadb or dump:COMMAND"
                ));
            }
            if BackupMethod::parse(value) == Some(BackupMethod::Live) && self.can_mark_live(source)
            {
                match self.database_in(source) {
                    Some(database) => return invalid(database.refusal(source)),
                    None => continue,
                }
            }
            if self.mode.is_global() || !mount.can_be_marked() {
                let can_be_live = mount.is_shared_volume() && self.database_in(source).is_none();
                let alternative = if can_be_live {
                    ", or use the value live"
                } else {
                    ""
                };
                return invalid(format!(
                    "cannot back up {source} of service {}, because it is not a local volume that stays on one \
                     node: remove x-backup or the label {label}{alternative}",
                    self.name
                ));
            }
        }
        self.validate_member_marks()
    }

    fn validate_member_marks(&self) -> Result<(), InvalidSpec> {
        let marks = self.backup_marks().filter(|(marked, _)| {
            self.has_primary() && self.slot_sources().any(|source| source == *marked)
        });
        for ((source, method), number) in marks.zip(1..) {
            let reason = match method {
                BackupMethod::Live | BackupMethod::Files => {
                    "its members cannot be restored from files: set x-backup to postgres, a dump command or false"
                }
                BackupMethod::Dump(_) if number > 1 => {
                    "it has only one dump: set x-backup to false for all but one of its volumes"
                }
                BackupMethod::Dump(_) => continue,
            };
            return invalid(format!(
                "cannot back up {source}, because service {} has a primary check (x-primary), so {reason}",
                self.name
            ));
        }
        Ok(())
    }
}

impl Mount {
    /// Whether it is a volume whose driver gives all tasks the same files, on any node.
    #[must_use]
    pub fn is_shared_volume(&self) -> bool {
        self.kind == MountKind::Volume
            && !self.source.is_empty()
            && !is_local(self)
            && !self.is_per_slot()
            && !self.contains(Placeholder::is_of_task_or_node)
    }

    /// Whether it is a volume that gets a record. One that is named after a task or a node does not.
    #[must_use]
    pub fn can_be_marked(&self) -> bool {
        let varies = |part: &Part<'_>| match part {
            Part::Text(_) => false,
            Part::Placeholder(placeholder) => placeholder.is_of_task_or_node(),
            Part::Property(_) => true,
        };
        is_local(self) && template(&self.source).is_ok_and(|parts| !parts.iter().any(varies))
    }
}
