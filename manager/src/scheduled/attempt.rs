//! One attempt to complete a backup set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_schedule::{planned, renews_cluster, unprotected};
use swarmlet_core::backup_sets::{self, BackupSet, Item};
use swarmlet_core::backup_writers::Writer;
use swarmlet_core::model::{
    BackupMethod, BackupSchedule, ClusterId, GoodBackup, Location, Timestamp,
};
use swarmlet_core::state::State;
use swarmlet_core::{first_backups, test_restores};

use super::destination;
use crate::cluster_backup;
use crate::images::ImageStore;
use crate::raft::Raft;
use crate::volumes::Volumes;

const INCOMPLETE: &[u8] = b"The backup of a volume has failed, and is missing in this set.\n";

const NEW_VOLUMES: &[u8] = b"This set has only the first backups of new volumes.\n";

pub(super) struct Attempt<'a> {
    pub(super) raft: &'a Raft,
    pub(super) volumes: &'a Volumes,
    pub(super) images: &'a ImageStore,
    pub(super) store: Store,
    pub(super) schedule: &'a BackupSchedule,
    pub(super) cluster: &'a ClusterId,
    pub(super) set: Timestamp,
    /// The mount point that a directory had when the attempt began.
    pub(super) mount: Option<String>,
}

/// How an attempt ended. Without a success and a failure, a user or another cluster has taken the set's name.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) good: Option<GoodBackup>,
    /// What has failed, as `cluster` or `volume NAME`, with the reason.
    pub(super) failures: Vec<(String, String)>,
}

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Attempt<'_> {
    pub(super) async fn run(mut self) -> Outcome {
        let mut outcome = Outcome::default();
        if let Err(error) = self.complete(&mut outcome).await {
            outcome
                .failures
                .push(("cluster".to_owned(), error.to_string()));
        }
        outcome
    }

    async fn complete(&mut self, outcome: &mut Outcome) -> Result<(), Failure> {
        self.mount = destination::check(self.raft, &self.store).await?;
        let own = self.schedule.destination.join(self.cluster.as_str());
        super::writers::let_predecessor_begin(self.writer()).await;
        let earlier = self.sets(&own).await?;
        let known = earlier.iter().find(|set| set.time == self.set);
        if known.is_some_and(|set| !set.is_scheduled()) {
            return Ok(());
        }
        // A restored cluster finds the set open from which it came. That set must stay as it is.
        if !known.is_some_and(BackupSet::is_complete) {
            if !self.writer().may_write(self.set, known) {
                return Ok(());
            }
            self.begin().await?;
            let planned = planned(&self.raft.state());
            outcome.failures = self.volumes(planned, known, &earlier).await;
            self.close(known, outcome).await?;
        }
        let (sets, is_good) = (self.sets(&own).await?, outcome.failures.is_empty());
        let set = sets
            .iter()
            .find(|set| set.time == self.set && set.is_scheduled() && set.is_complete() == is_good);
        let set = set.ok_or_else(|| {
            format!("{own} does not list the backup that was just stored: check the server")
        })?;
        let volumes = set.items.keys().filter_map(Item::volume).count();
        outcome.good = is_good.then(|| GoodBackup {
            set: self.set,
            at: self.raft.now(),
            bytes: set.items.values().sum(),
            volumes: u32::try_from(volumes).unwrap_or(u32::MAX),
        });
        self.retire(set, &sets, outcome).await
    }

    /// Stores those of the `due` volumes that no set has yet: in the open set, or in a new one.
    pub(super) async fn store_first_backups(
        mut self,
        mut due: BTreeMap<String, BackupMethod>,
    ) -> Result<(), Failure> {
        self.mount = destination::check(self.raft, &self.store).await?;
        let own = self.schedule.destination.join(self.cluster.as_str());
        let (earlier, state) = (self.sets(&own).await?, self.raft.state());
        let known = earlier.iter().find(|set| set.time == self.set);
        let is_open = self.schedule.open == Some(self.set);
        due.retain(|name, _| first_backups::is_needed(&state, &earlier, name, self.raft.now()));
        drop(state);
        let is_taken = known.is_some_and(|set| !is_open || !set.is_scheduled());
        if due.is_empty() || is_taken || !self.writer().may_write(self.set, known) {
            return Ok(());
        }
        self.begin().await?;
        if !is_open {
            self.mark(&Item::NewVolumes, NEW_VOLUMES).await?;
        }
        let count = due.len();
        let failures = self.volumes(due, known, &earlier).await;
        if failures.len() == count && !is_open {
            for empty in self.store.sets(&self.location()).await? {
                self.store.delete_set(&empty).await?;
            }
        }
        let first = failures.into_iter().next();
        first.map_or(Ok(()), |(what, reason)| {
            Err(format!("{what}: {reason}").into())
        })
    }

    /// Verifies the new set, and removes what it replaces.
    async fn retire(
        &self,
        set: &BackupSet,
        sets: &[BackupSet],
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let (state, mut sets) = (self.raft.state(), sets.to_vec());
        let schedule = state.backup_schedule().unwrap_or(self.schedule);
        self.writer()
            .spare_inherited(&mut sets, schedule, self.raft.now());
        let removals = |unverified: &BTreeSet<String>| {
            let mut removals = backup_sets::removals(
                &sets,
                self.cluster,
                self.set,
                self.schedule.keep,
                unverified,
            );
            for (name, time) in self
                .raft
                .state()
                .backup_schedule()
                .into_iter()
                .flat_map(test_restores::kept)
            {
                backup_sets::spare(&mut removals, name, time);
            }
            removals
        };
        // The last backup of a missing volume may be one that has failed its verification.
        let marked = planned(&self.raft.state()).into_keys();
        let mut unverified = BTreeSet::from_iter(
            marked.filter(|name| self.schedule.verifies && !set.has_volume(name)),
        );
        if !set.is_complete() && removals(&unverified).is_empty() {
            return Ok(());
        }
        if self.schedule.verifies {
            for (name, reason) in self.verify(set).await {
                outcome.failures.push((format!("volume {name}"), reason));
                unverified.insert(name);
            }
        }
        if backup_sets::is_being_read(&self.raft.state(), self.raft.now()) {
            return Ok(());
        }
        let state = if set.is_complete() {
            "complete"
        } else {
            "stored"
        };
        for old in removals(&unverified) {
            let removed = self.store.delete_set(&old).await;
            removed.map_err(|error| {
                format!(
                    "the new backup set is {state}, but an old one could not be removed: {error}"
                )
            })?;
        }
        let expired = self.volumes.expire_wal(&self.store, &unverified).await;
        expired.map_err(|error| {
            format!("the new backup set is {state}, but old WAL could not be removed: {error}")
        })?;
        let prefix = &self.schedule.destination;
        let swept = self
            .images
            .sweep(&self.store, prefix, self.cluster, self.set)
            .await;
        swept.map_err(|error| {
            format!(
                "the new backup set is {state}, but unused image layers could not be removed: \
                {error}"
            )
        })?;
        Ok(())
    }

    fn writer(&self) -> Writer {
        Writer::of(&self.raft.state())
    }

    /// The sets in the cluster's folder. Those of another writer do not count as scheduled.
    pub(super) async fn sets(&self, folder: &Location) -> Result<Vec<BackupSet>, StoreError> {
        let mut sets = self.store.sets(folder).await?;
        self.writer().disown_foreign(&mut sets);
        Ok(sets)
    }

    /// A set may take hours, and a mount can go meanwhile.
    pub(super) async fn check_mount(&self) -> Result<(), Failure> {
        match (&self.mount, destination::mounts(&self.location()).await) {
            (Some(mount), Some(mounts)) if mounts.lacks(mount) => {
                Err(destination::unmounted(self.raft, &self.schedule.destination, mount).into())
            }
            _ => Ok(()),
        }
    }

    /// Also shows that the destination works, before any task stops.
    async fn begin(&self) -> Result<(), StoreError> {
        self.store.discard_unfinished(&self.location()).await?;
        if self.writer().is_recovered() {
            self.mark(&Item::Writer(self.writer().0), b"").await?;
        }
        self.mark(&Item::Marker, backup_sets::MARKER).await
    }

    async fn mark(&self, item: &Item, text: &[u8]) -> Result<(), StoreError> {
        self.store.put_bytes(&self.place_of(item), text).await
    }

    /// Stores the cluster's backup, also if a volume has failed. `known` is the set from before this attempt.
    async fn close(&self, known: Option<&BackupSet>, outcome: &Outcome) -> Result<(), Failure> {
        let has = |item: &Item| known.is_some_and(|set| set.items.contains_key(item));
        self.check_mount().await?;
        // A manager that no longer leads must not complete the set.
        let state = self.raft.linearizable().await?;
        if !outcome.failures.is_empty() {
            self.mark(&Item::Incomplete, INCOMPLETE).await?;
        }
        let unprotected = unprotected(&state).into_iter();
        let unprotected = Vec::from_iter(unprotected.map(|data| data.name + "\n")).concat();
        if !unprotected.is_empty() {
            self.mark(&Item::Unprotected, unprotected.as_bytes())
                .await?;
        } else if has(&Item::Unprotected) {
            self.store
                .delete(&self.place_of(&Item::Unprotected))
                .await?;
        }
        if !has(&Item::Cluster) || (outcome.failures.is_empty() && renews_cluster(&state, self.set))
        {
            self.state(state).await?;
        }
        if outcome.failures.is_empty() && has(&Item::Incomplete) {
            self.store.delete(&self.place_of(&Item::Incomplete)).await?;
        }
        Ok(())
    }

    async fn state(&self, state: Arc<State>) -> Result<(), Failure> {
        let place = self.place_of(&Item::Cluster);
        self.images.save_in_set(&self.store, &state, &place).await?;
        let output = self.store.put(&place).await?.blocking();
        let (output, _) =
            tokio::task::spawn_blocking(move || cluster_backup::write(&state, output)).await??;
        output.into_inner().finish().await?;
        Ok(())
    }

    pub(super) fn location(&self) -> Location {
        backup_sets::set_location(&self.schedule.destination, self.cluster, self.set)
    }

    pub(super) fn place_of(&self, item: &Item) -> Location {
        self.location().join(&item.name())
    }
}
