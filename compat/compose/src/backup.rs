//! `x-backup` of a volume, which becomes a label of each service that mounts it.
//!
//! ```yaml
//! volumes:
//!   uploads:
//!     x-backup: true
//!   data:
//!     x-backup:
//!       dump: pg_dumpall -U postgres
//! ```

use swarmlet_core::model::{BACKUP_LABEL, BackupMethod};

use crate::item::Item;

pub(crate) const KEY: &str = "x-backup";

/// The label that marks the volume `name`, if its definition asks for backups.
pub(crate) fn label(definition: &Item<'_>, name: &str) -> Option<(String, String)> {
    let field = definition.entry(KEY)?;
    let method = match field.is_map() {
        true => dump(&field)?,
        false => field.flag()?.then_some(BackupMethod::Files)?,
    };
    Some((format!("{BACKUP_LABEL}{name}"), method.to_string()))
}

fn dump(field: &Item<'_>) -> Option<BackupMethod> {
    let mut method = Some(BackupMethod::Files);
    for entry in field.entries() {
        if entry.name != "dump" {
            entry.unknown(&["dump"]);
            continue;
        }
        method = BackupMethod::parse(&format!("dump:{}", entry.text().unwrap_or_default()));
        if method.is_none() && !entry.is_list() && !entry.is_map() {
            entry.error("the command is empty: write one that prints the dump, or x-backup: true");
        }
    }
    method
}
