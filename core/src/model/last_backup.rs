//! What the cluster remembers about the newest backup of a volume.

use serde::Serialize;

use super::Timestamp;

/// The newest backup of a volume's present data, made by a command or by the schedule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LastBackup {
    /// When it was begun.
    pub at: Timestamp,
    /// Its object; empty for a file on the user's computer.
    pub location: String,
    /// Its stored size.
    pub bytes: u64,
    /// Whether it is the output of a command. The sizes of dumps and of files cannot be compared.
    #[serde(rename = "Dump")]
    pub is_dump: bool,
    /// The size of the backup before it, if this one [has shrunk](Self::has_shrunk). It stays while a set has that backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shrunk_from: Option<u64>,
    /// What the user should look at, such as the error output of a dump.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The length of the files that a restore gives; `None` for a dump, and before version 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_bytes: Option<u64>,
    /// Names the files of databases that a live backup has copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub database_files: Option<String>,
    /// Names the files that were being rewritten in place while a live backup copied them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rewritten_files: Option<String>,
}

/// Records a backup that was stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupNote {
    /// The volume's name.
    pub volume: String,
    /// The [data](super::Volume::data) that the backup has; zero for a volume without a record.
    #[serde(skip)]
    pub data: Timestamp,
    /// The backup.
    pub backup: LastBackup,
}

impl LastBackup {
    /// Whether a backup has less than half the size of an earlier one, so that data may be missing.
    #[must_use]
    pub fn has_shrunk(earlier_bytes: u64, bytes: u64) -> bool {
        bytes.saturating_mul(2) < earlier_bytes
    }

    /// The size by which shrinking is judged. A difference stores little, and a few small files are below the noise.
    #[must_use]
    pub fn compared_bytes(&self) -> u64 {
        self.bytes.max(self.restored_bytes.unwrap_or_default())
    }

    /// Compares it with the backup before it.
    #[must_use]
    pub fn following(mut self, earlier: Option<&Self>) -> Self {
        let earlier = earlier.filter(|it| it.is_dump == self.is_dump);
        let bytes = earlier.map(Self::compared_bytes);
        self.shrunk_from = bytes
            .filter(|&bytes| Self::has_shrunk(bytes, self.compared_bytes()))
            .or(self.shrunk_from);
        self
    }
}
