//! Backup sets: `cluster backups ls`.

use std::collections::BTreeMap;

use serde::Serialize;
use swarmlet_core::backup_sets::time_name;
use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1;

use super::Row;
use super::bytes;

/// One backup set.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct BackupRow {
    location: String,
    created_at: Timestamp,
    /// `complete` or `incomplete` for a set of the leader, and `manual` for that of a command. A `base` has
    /// expired, except for the full backups that later sets need, and a `verified` one except for a tested dump. An
    /// `unprotected` set is complete, except for data without a safe backup. A `first` one has only new volumes.
    state: &'static str,
    cluster: bool,
    volumes: Vec<String>,
    bytes: u64,
    /// For each volume whose backup has only changes, the set with its full backup.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    bases: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    without_base: Vec<String>,
}

impl BackupRow {
    pub(crate) fn all(sets: &[v1::ListedBackupSet]) -> Vec<Self> {
        let mut rows = Vec::from_iter(sets.iter().cloned().map(Self::from));
        for row in rows
            .iter_mut()
            .filter(|row| !row.cluster && row.state != "first")
        {
            let (name, mut bases) = (
                time_name(row.created_at),
                sets.iter().flat_map(|set| &set.bases),
            );
            if bases.any(|(volume, base)| *base == name && row.volumes.contains(volume)) {
                row.state = "base";
            }
        }
        rows
    }
}

impl From<v1::ListedBackupSet> for BackupRow {
    fn from(set: v1::ListedBackupSet) -> Self {
        Self {
            location: set.location,
            created_at: Timestamp(set.time_ms),
            state: match (set.is_scheduled, set.has_cluster && !set.lacks_volumes) {
                (true, true) if set.has_unprotected_data => "unprotected",
                (true, true) => "complete",
                (true, false) if set.has_only_new_volumes => "first",
                (true, false) if set.has_tested_dump && !set.has_cluster => "verified",
                (true, false) => "incomplete",
                (false, _) => "manual",
            },
            cluster: set.has_cluster,
            volumes: set.volumes,
            bytes: set.bytes,
            bases: set.bases,
            without_base: set.without_base,
        }
    }
}

impl Row for BackupRow {
    const HEADERS: &'static [&'static str] = &["LOCATION", "STATE", "SIZE", "CONTENT"];

    fn cells(&self) -> Vec<String> {
        let volumes = self.volumes.iter().map(|name| match self.bases.get(name) {
            Some(base) if self.without_base.contains(name) => {
                format!("{name} (needs {base}: missing)")
            }
            Some(base) => format!("{name} (needs {base})"),
            None => name.clone(),
        });
        let content = self
            .cluster
            .then(|| "cluster".to_owned())
            .into_iter()
            .chain(volumes);
        vec![
            self.location.clone(),
            self.state.to_owned(),
            bytes(self.bytes),
            content.collect::<Vec<_>>().join(", "),
        ]
    }

    fn id(&self) -> &str {
        &self.location
    }
}
