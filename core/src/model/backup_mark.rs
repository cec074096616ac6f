//! Marks a volume for scheduled backups, by a label of a service that mounts it.
//!
//! A label of the mount would be part of the task's specification, so that marking a database would restart it.

use std::fmt;

use super::invalid::{InvalidSpec, invalid};
use super::mount::Mount;
use super::service::ServiceSpec;
use super::template::{Part, template};
use super::volume::is_local;

/// The beginning of the label's name. The source of the mount follows, with its placeholders.
pub const BACKUP_LABEL: &str = "swarmlet.backup.";

/// How a volume is backed up. `Display` gives the value of the label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupMethod {
    /// Its files are copied while its tasks are stopped.
    Files,
    /// The output of this shell command in its running task is stored.
    Dump(String),
}

impl BackupMethod {
    /// Reads the value of a label.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        match value.strip_prefix("dump:").map(str::trim) {
            None => (value == "files").then_some(Self::Files),
            Some("") => None,
            Some(command) => Some(Self::Dump(command.to_owned())),
        }
    }
}

impl fmt::Display for BackupMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files => f.write_str("files"),
            Self::Dump(command) => write!(f, "dump:{command}"),
        }
    }
}

impl ServiceSpec {
    /// The sources of the marked mounts, each with its method.
    pub fn backup_marks(&self) -> impl Iterator<Item = (&str, BackupMethod)> {
        let labels = self.labels.iter();
        labels.filter_map(|(name, value)| {
            Some((
                name.strip_prefix(BACKUP_LABEL)?,
                BackupMethod::parse(value)?,
            ))
        })
    }

    /// A mark without effect would let the user believe in a backup that is never made.
    pub(super) fn validate_backup_marks(&self) -> Result<(), InvalidSpec> {
        for (label, value) in &self.labels {
            let Some(source) = label.strip_prefix(BACKUP_LABEL) else {
                continue;
            };
            if BackupMethod::parse(value).is_none() {
                return invalid(format!(
                    "invalid value {value:?} of label {label}: expected files or dump:COMMAND"
                ));
            }
            let mut mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
            let Some(mount) = mounts.find(|mount| mount.source == source) else {
                return invalid(format!(
                    "label {label} names a volume that service {} does not mount: correct or remove the label",
                    self.name
                ));
            };
            if self.mode.is_global() || !is_tracked(mount) {
                return invalid(format!(
                    "cannot back up {source} of service {}: only a local volume that stays with one node can be \
                     marked; remove x-backup or the label {label}",
                    self.name
                ));
            }
        }
        Ok(())
    }
}

/// Whether the volume gets a record. One that is named after a task or a node does not.
fn is_tracked(mount: &Mount) -> bool {
    let varies = |part: &Part<'_>| matches!(part, Part::Placeholder(it) if it.is_of_task_or_node());
    is_local(mount) && template(&mount.source).is_ok_and(|parts| !parts.iter().any(varies))
}
