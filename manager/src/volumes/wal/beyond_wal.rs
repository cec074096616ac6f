//! Archives what a physical restore needs in addition to bases and WAL: the settings, and the origin of restored data.

use std::sync::{MutexGuard, PoisonError};

use swarmlet_core::model::{Timestamp, WalCursor};
use swarmlet_core::wal::{ArchiveId, Object, Probe};

use super::archiver::{Archiver, STEP_WITHIN, limited};
use super::scripts::{Container, script};
use crate::volumes::Result;

/// What a new leader need not know.
#[derive(Default)]
pub(super) struct Memory {
    /// The last change of the settings that this leader has stored.
    settings: Option<(ArchiveId, Timestamp)>,
    /// Whether an inherited base waits for its first pieces. A listing would miss it.
    pub(super) is_inheriting: bool,
}

impl Archiver {
    pub(super) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins an archive at a cursor, or at the fork of a physical restore.
    pub(super) async fn begin(&self, probe: &Probe, mut cursor: WalCursor) -> Result<()> {
        let inheritance = self.status().inheritance(probe, &cursor);
        if let Some(heir) = inheritance {
            let (key, (fork, history)) = (
                (self.volumes.key)(&self.volumes.raft.state())?,
                heir.history,
            );
            let (archives, object) = (&self.archives, Object::History(fork));
            limited(archives.put_small(heir.archive, &object, history.as_bytes(), &key)).await?;
            for object in &heir.objects {
                limited(archives.put_empty(heir.archive, object)).await?;
            }
            self.memory().is_inheriting = true;
            cursor = heir.cursor;
        }
        self.status().cursor = Some(cursor);
        Ok(())
    }

    /// Stores the configuration files if they have changed. A failure must not hold up the WAL: the next check tries again.
    pub(super) async fn store_settings(
        &self,
        mut container: Container,
        probe: &Probe,
        archive: ArchiveId,
    ) {
        let stored = self.memory().settings;
        let is_new = |time: &Timestamp| stored != Some((archive, *time));
        let Some(time) = probe.settings_changed_at.filter(is_new) else {
            return;
        };
        let work = async {
            let key = (self.volumes.key)(&self.volumes.raft.state())?;
            let files = container.bytes(script("settings", ""), STEP_WITHIN).await?;
            let object = Object::Settings(time);
            self.archives
                .put_small(archive, &object, &files, &key)
                .await
        };
        match limited(work).await {
            Ok(()) => self.memory().settings = Some((archive, time)),
            Err(error) => {
                tracing::warn!(volume = self.archives.volume, %error, "cannot archive the settings");
            }
        }
    }
}
