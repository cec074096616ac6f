//! A mark for backups belongs to the volume, so it stays when a service returns to an earlier specification.

use crate::model::{BACKUP_LABEL, LOAD_LABEL, NO_BACKUP_LABEL, ServiceSpec};

impl ServiceSpec {
    /// Takes the marks of a later specification. One that only this specification has stays, too: its removal may be the
    /// mistake that the rollback repairs.
    pub(crate) fn keep_marks(&mut self, later: &Self) {
        self.keep_backup_methods(later);
        for source in later.skipped_sources() {
            if self.mounts_source(source) && !self.marks(source) {
                self.labels
                    .insert(format!("{NO_BACKUP_LABEL}{source}"), "true".to_owned());
            }
        }
    }

    /// Takes the marks of a later specification without `x-backup: false`, as version 0.3 does.
    pub(crate) fn keep_backup_methods(&mut self, later: &Self) {
        for (source, _) in later.backup_marks() {
            self.keep_mark(later, source);
        }
    }

    /// The same for one mount, if it can be marked here. A dump never gets the load command of another dump.
    pub(crate) fn keep_mark(&mut self, later: &Self, source: &str) {
        if !self.can_mark_like(later, source) {
            return;
        }
        for label in [BACKUP_LABEL, LOAD_LABEL].map(|prefix| format!("{prefix}{source}")) {
            match later.labels.get(&label) {
                Some(value) => self.labels.insert(label, value.clone()),
                None => self.labels.remove(&label),
            };
        }
    }

    pub(crate) fn marks(&self, source: &str) -> bool {
        self.backup_marks().any(|(marked, _)| marked == source)
    }
}
