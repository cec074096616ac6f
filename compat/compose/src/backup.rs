//! `x-backup` of a volume, which becomes labels of each service that mounts it.
//!
//! ```yaml
//! volumes:
//!   uploads:
//!     x-backup: true
//!   data:
//!     x-backup: postgres
//!   notes:
//!     x-backup: {dump: sqlite3 /notes/db .dump, load: sqlite3 -bail /notes/db}
//! ```

use swarmlet_core::model::{BACKUP_LABEL, BackupMethod, Dump, LOAD_LABEL};

use crate::item::Item;
use crate::values;

pub(crate) const KEY: &str = "x-backup";

/// The labels that mark the volume `name`, if its definition asks for backups.
pub(crate) fn labels(definition: &Item<'_>, name: &str) -> Vec<(String, String)> {
    let (mark, load) = match definition.entry(KEY) {
        None => (None, None),
        Some(field) if field.is_map() => commands(&field),
        Some(field) => (field.parsed(word).flatten(), None),
    };
    let labels = [(BACKUP_LABEL, mark), (LOAD_LABEL, load)].into_iter();
    labels
        .filter_map(|(label, value)| Some((format!("{label}{name}"), value?)))
        .collect()
}

fn word(text: &str) -> Result<Option<String>, String> {
    match values::switch(text) {
        Ok(is_marked) => Ok(is_marked.then(|| BackupMethod::Files.to_string())),
        Err(_) if Dump::is_pair(text) => Ok(Some(text.to_owned())),
        Err(_) => Err(format!(
            "invalid value {text:?}: expected true, false, postgres, mariadb, or the keys dump and load"
        )),
    }
}

/// The values of both labels.
fn commands(field: &Item<'_>) -> (Option<String>, Option<String>) {
    let (mut dump, mut load) = (None, None);
    for entry in field.entries() {
        match entry.name {
            "dump" => dump = Some(command(&entry, "prints the dump, or x-backup: true")),
            "load" => load = Some(command(&entry, "reads the dump")),
            _ => entry.unknown(&["dump", "load"]),
        }
    }
    match (dump, load) {
        (None, None) => (Some(BackupMethod::Files.to_string()), None),
        (Some(""), _) | (_, Some("")) => (None, None),
        (None, Some(_)) => {
            field.error("load needs dump: add the command that prints the dump");
            (None, None)
        }
        (Some(dump), load) => {
            if Dump::new(dump, load).load.is_none() {
                field.warn(
                    "a dump without a load command is not restored automatically: add load, or use x-backup: \
                     postgres or mariadb",
                );
            }
            (Some(format!("dump:{dump}")), load.map(str::to_owned))
        }
    }
}

/// Empty after an error.
fn command<'a>(entry: &Item<'a>, purpose: &str) -> &'a str {
    let command = entry.text().unwrap_or_default().trim();
    if command.is_empty() && !entry.is_list() && !entry.is_map() {
        entry.error(format!("the command is empty: write one that {purpose}"));
    }
    command
}
