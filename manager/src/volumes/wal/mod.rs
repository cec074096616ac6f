//! Continuous backups of PostgreSQL. `core/src/data/wal/mod.rs` has the design.
//!
//! The leader archives (`archiver.rs`, `bases.rs`, `beyond_wal.rs`). Any manager restores: `restore.rs` chooses a state,
//! `replay.rs` and `segments.rs` replay it, and `physical.rs` or `dump.rs` use the result.

mod archiver;
mod bases;
mod beyond_wal;
mod claims;
mod dump;
mod objects;
mod physical;
mod replay;
mod restore;
mod scripts;
mod segments;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use swarmlet_aws::store::Store;
use swarmlet_core::backup_schedule::command;
use swarmlet_core::backup_writers::Writer;
use swarmlet_core::model::{BackupSchedule, Location};
use swarmlet_core::wal::{self, Object};
use swarmlet_proto::beat;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

pub(crate) use physical::Offer;
pub(super) use physical::Replaying;
pub(crate) use restore::Latest;
pub(super) use scripts::assignments;

use super::{Result, Volumes};
use crate::leader::leads;

/// Time between two looks at the marks.
const ROUND: Duration = Duration::from_millis(500);

/// The archivers, the sets and users all change the schedule.
const NOTE_ATTEMPTS: u32 = 8;

/// A day has 10,000 pieces, and each removal is a request.
const REMOVALS_AT_ONCE: usize = 8;

impl Volumes {
    /// Archives the WAL of all marked volumes while this manager leads.
    pub(crate) async fn run_archivers(self) {
        let mut running = BTreeMap::new();
        while self
            .stop
            .run_until_cancelled(beat::next(ROUND))
            .await
            .is_some()
        {
            let (state, mut before) = (self.raft.state(), std::mem::take(&mut running));
            let Some(schedule) = state.backup_schedule().filter(|_| leads(&self.raft)) else {
                continue;
            };
            for name in wal::archived(&state) {
                let key = (
                    name.clone(),
                    schedule.destination.to_string(),
                    schedule.since,
                );
                let known = before
                    .remove(&key)
                    .filter(|task: &AbortOnDropHandle<()>| !task.is_finished());
                let task = known.unwrap_or_else(|| {
                    let work = archiver::run(self.clone(), name, schedule.destination.clone());
                    AbortOnDropHandle::new(tokio::spawn(work))
                });
                running.insert(key, task);
            }
        }
    }

    /// Removes the expired bases and pieces of all volumes but the `unverified` ones.
    pub(crate) async fn expire_wal(
        &self,
        store: &Store,
        unverified: &BTreeSet<String>,
    ) -> Result<()> {
        let state = self.raft.state();
        let Some((schedule, cluster)) = state.backup_schedule().zip(state.cluster()) else {
            return Ok(());
        };
        let all = wal::folder(&schedule.destination, cluster.id.as_str());
        let archived = wal::archived(&state);
        for name in schedule
            .wal
            .iter()
            .map(|status| &status.volume)
            .filter(|name| !unverified.contains(*name))
        {
            let folder = all.join(name);
            let mut catalog = objects::list(store, &folder).await?;
            let writers =
                claims::hide_foreign(store, &state, &schedule.destination, name, &mut catalog)
                    .await?;
            let mut own = catalog.last_writes();
            own.retain(|archive, written| {
                writers.may_expire(Writer::of(&state), name, *archive, *written)
            });
            let mut expired = catalog.expired(wal::horizon(schedule, self.raft.now()));
            expired.retain(|(archive, _)| own.contains_key(archive));
            let is_marker =
                |(_, object): &&(wal::ArchiveId, Object)| matches!(object, Object::Marker(_));
            for group in <[Vec<_>; 2]>::from(expired.iter().partition(is_marker)) {
                let removal = |index: usize| {
                    let (archive, object) = &group[index];
                    let place = folder.join(&archive.path(object));
                    async move { store.delete(&place).await }
                };
                let removals = stream::iter(0..group.len())
                    .map(removal)
                    .buffer_unordered(REMOVALS_AT_ONCE);
                removals.try_collect::<()>().await?;
            }
            for (archive, object) in &expired {
                catalog.remove(*archive, object);
            }
            // An archiver lists its own objects after each set.
            if !archived.contains(name) {
                self.edit_schedule(&schedule.destination, |known| {
                    known.observe_unmarked(name, &catalog)
                })
                .await?;
            }
        }
        Ok(())
    }

    /// Changes the schedule from any manager, unless it has got another destination.
    async fn edit_schedule(
        &self,
        destination: &Location,
        edit: impl Fn(&mut BackupSchedule),
    ) -> Result<()> {
        let mut attempt = 1;
        loop {
            let state = self.raft.state();
            let Some(known) = state
                .backup_schedule()
                .filter(|known| known.destination == *destination)
            else {
                return Ok(());
            };
            let mut schedule = known.clone();
            edit(&mut schedule);
            if schedule == *known {
                return Ok(());
            }
            match self.commit(command(&state, Some(schedule))).await {
                Err(_) if attempt < NOTE_ATTEMPTS => {
                    sleep(Duration::from_millis(20) * attempt).await
                }
                result => return result,
            }
            attempt += 1;
        }
    }
}
