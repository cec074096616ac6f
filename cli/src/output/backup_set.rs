//! Backup sets: `cluster backups ls`.

use serde::Serialize;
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
    /// `complete` or `incomplete` for a set of the leader, and `manual` for that of a command.
    state: &'static str,
    cluster: bool,
    volumes: Vec<String>,
    bytes: u64,
}

impl From<v1::ListedBackupSet> for BackupRow {
    fn from(set: v1::ListedBackupSet) -> Self {
        Self {
            location: set.location,
            created_at: Timestamp(set.time_ms),
            state: match (set.is_scheduled, set.has_cluster && !set.lacks_volumes) {
                (true, true) => "complete",
                (true, false) => "incomplete",
                (false, _) => "manual",
            },
            cluster: set.has_cluster,
            volumes: set.volumes,
            bytes: set.bytes,
        }
    }
}

impl Row for BackupRow {
    const HEADERS: &'static [&'static str] = &["LOCATION", "STATE", "SIZE", "CONTENT"];

    fn cells(&self) -> Vec<String> {
        let cluster = self.cluster.then_some("cluster");
        let content = cluster
            .into_iter()
            .chain(self.volumes.iter().map(String::as_str));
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
