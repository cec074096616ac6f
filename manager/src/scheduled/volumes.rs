//! The volumes of one attempt. Files are copied after all dumps have ended or failed, so that each row of a database finds
//! its upload. Otherwise volumes are stored side by side, so that one that hangs delays no other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use swarmlet_core::backup_schedule::{default_advice, planned, precedes_dump};
use swarmlet_core::backup_sets::{BackupSet, Item, sibling_set};
use swarmlet_core::model::{BackupMethod, BackupSchedule, Node, NodeId};
use swarmlet_core::operations::companions;
use swarmlet_core::operations::live::{live_node, plan_live_backup};
use swarmlet_core::operations::members::{MemberVolumes, dump_source};
use swarmlet_core::state::State;
use swarmlet_core::test_restores::{self, TestStep, TestSubject};
use swarmlet_core::volumes::is_mounted;
use swarmlet_core::wal;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::attempt::{Attempt, Failure};
use super::record::change;
use crate::cluster_backup;
use crate::volumes::{ScheduledSet, VolumeBackup, VolumeError, VolumeRestore, open_stored};

/// How long a volume may be busy before its backup begins. The operation of a dead leader ends after 15 s, and its tasks
/// then start again.
const BUSY_WAIT: Duration = Duration::from_secs(60);

/// The time limit for one volume, unless the interval is longer. A dump that never ends must not end all backups.
const VOLUME_LIMIT: Duration = Duration::from_secs(6 * 3600);

/// The same for its verification, for which the next set waits.
const REHEARSAL_LIMIT: Duration = Duration::from_secs(3600);

/// Each dump needs a part of an upload and a compressor in the leader's memory.
const DUMPS_AT_ONCE: usize = 4;

impl Attempt<'_> {
    /// Stores those of the `planned` volumes that the set lacks, and returns the failures.
    pub(super) async fn volumes(
        &self,
        planned: BTreeMap<String, BackupMethod>,
        known: Option<&BackupSet>,
        earlier: &[BackupSet],
    ) -> Vec<(String, String)> {
        let is_stored = |name: &str| known.is_some_and(|set| set.has_volume(name));
        let (mut dumps, copies): (Vec<_>, Vec<_>) = planned
            .into_iter()
            .partition(|(_, method)| matches!(method, BackupMethod::Dump(_)));
        dumps.retain(|(name, _)| !is_stored(name));
        // Only one service at a time stops for a copy.
        let turns = &(Semaphore::new(DUMPS_AT_ONCE), Semaphore::new(1));
        let one = move |(name, method): (String, BackupMethod)| async move {
            let turn = if method == BackupMethod::Files {
                &turns.1
            } else {
                &turns.0
            };
            let error = self
                .volume(&name, method, turn, known, earlier)
                .await
                .err()?;
            let advice = default_advice(&self.raft.state(), &name).unwrap_or_default();
            Some((format!("volume {name}"), format!("{error}{advice}")))
        };
        let mut failures = join_all(dumps.into_iter().map(one)).await;
        let (has_new_dump, state) = (failures.contains(&None), self.raft.state());
        let mut groups = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        for (name, method) in copies {
            let is_live = method == BackupMethod::Live;
            // The copy of an earlier attempt may be older than a dump, also one that a lost leader has stored. It stays if
            // its node cannot make another.
            let is_outdated = is_live
                && (has_new_dump || precedes_dump(&state, &name))
                && plan_live_backup(&state, &name).is_ok();
            if !is_stored(&name) || is_outdated {
                let (live, stopped) = groups
                    .entry(companions(&state, &name).into_iter().min())
                    .or_default();
                if is_live { live } else { stopped }.push((name, method));
            }
        }
        drop(state);
        // Live copies come first in their group, because the others restart the tasks that they need.
        let groups = groups.into_values().map(move |(live, stopped)| async move {
            let mut failures = join_all(live.into_iter().map(one)).await;
            failures.extend(join_all(stopped.into_iter().map(one)).await);
            failures
        });
        failures.extend(join_all(groups).await.into_iter().flatten());
        failures.into_iter().flatten().collect()
    }

    async fn volume(
        &self,
        name: &str,
        method: BackupMethod,
        turn: &Semaphore,
        known: Option<&BackupSet>,
        earlier: &[BackupSet],
    ) -> Result<(), Failure> {
        let is_live = method == BackupMethod::Live;
        let dump = match method {
            BackupMethod::Dump(dump) => Some(dump),
            BackupMethod::Live | BackupMethod::Files => None,
        };
        let is_free = |state: &State| {
            if is_live && is_mounted(state, name) {
                return live_node(state, name).is_ok();
            }
            let node = state.volume(name).and_then(|it| state.node(&it.node));
            let may_start = dump.is_some()
                && match MemberVolumes::of(state, name) {
                    Some(members) => members.incomplete().is_none(),
                    None => node.is_some_and(Node::is_ready),
                };
            state.operation_on(name).is_none() && (!may_start || dump_source(state, name).is_ok())
        };
        let mut states = self.raft.watch_state();
        // After the time limit, the backup says what is in its way.
        drop(timeout(BUSY_WAIT, states.wait_for(|state| is_free(state))).await);
        // An earlier attempt may have had other data, or a base that is gone.
        if let Some(set) = known {
            for item in set.items.keys().rev() {
                if item.belongs_to() == Some(name) {
                    self.store.delete(&self.place_of(item)).await?;
                }
            }
        }
        let mut request = VolumeBackup {
            dump,
            is_live,
            stall: VolumeBackup::STALL.min(self.schedule.interval),
            ..VolumeBackup::of(name)
        };
        let _turn = turn.acquire().await?;
        // A database that had no task when the set began must not be stopped now.
        if request.dump.is_none()
            && !is_live
            && let Some(BackupMethod::Dump(dump)) = planned(&self.raft.state()).remove(name)
        {
            request.dump = Some(dump);
        }
        let set = ScheduledSet {
            store: &self.store,
            location: self.location(),
            time: self.set,
            earlier,
        };
        self.check_mount().await?;
        let done = self
            .limited(
                VOLUME_LIMIT,
                self.volumes
                    .store(&request, &self.store, &set.location, Some(&set)),
            )
            .await?;
        tracing::info!(place = done.location, "{}", done.summary);
        for warning in done.warnings {
            tracing::warn!(volume = name, "{warning}");
        }
        Ok(())
    }

    /// Rehearses the restore of each volume of a set, and returns the failures by volume.
    pub(super) async fn verify(&self, set: &BackupSet) -> Vec<(String, String)> {
        let (mut failures, subjects) = (Vec::new(), test_restores::subjects(&self.raft.state()));
        for item in set.items.keys() {
            let Some(name) = item.volume() else { continue };
            let request = VolumeRestore {
                is_rehearsal: true,
                ..VolumeRestore::of(name)
            };
            let rehearsal = async {
                let key = cluster_backup::key(&self.raft.state())?;
                let opened = open_stored(&self.store, &self.place_of(item), &key).await?;
                let done = self.volumes.restore_opened(&request, opened).await?;
                if wal::archived(&self.raft.state()).contains(name) {
                    self.volumes
                        .verify_wal(name, &self.schedule.destination)
                        .await?;
                }
                Ok(done)
            };
            let result = self.limited(REHEARSAL_LIMIT, rehearsal).await;
            if let Some(subject) = subjects.iter().find(|subject| subject.volume == name) {
                let reason = result.as_ref().err().map(ToString::to_string);
                let step = reason
                    .as_deref()
                    .map_or(TestStep::Passed(set.time), TestStep::Failed);
                note_test(self, subject, step).await;
            }
            match result {
                Ok(done) => tracing::info!("{}", done.summary),
                Err(error) => {
                    self.retire_base(set, name).await;
                    let reason = format!(
                        "the backup is stored, but could not be verified, so its older backups are kept: {error}"
                    );
                    failures.push((name.to_owned(), reason));
                }
            }
        }
        failures
    }

    /// Loads the set's dump of a volume on a node, for a default test restore.
    pub(super) async fn test_dump(&self, name: &str, node: &NodeId) -> Result<(), VolumeError> {
        let request = VolumeRestore {
            node: Some(node.to_string()),
            is_rehearsal: true,
            is_automatic: true,
            ..VolumeRestore::of(name)
        };
        let key = cluster_backup::key(&self.raft.state())?;
        let place = self.place_of(&Item::Volume(name.to_owned()));
        let rehearsal = async {
            let opened = open_stored(&self.store, &place, &key).await?;
            self.volumes.restore_opened(&request, opened).await
        };
        let done = self.limited(VOLUME_LIMIT, rehearsal).await?;
        tracing::info!("{}", done.summary);
        Ok(())
    }

    /// Makes the next backup of a volume a full one, because its base may be damaged.
    async fn retire_base(&self, set: &BackupSet, name: &str) {
        let Some((_, base)) = set.bases().find(|(of, _)| *of == name) else {
            return;
        };
        let listing =
            sibling_set(&set.location, 0, base).join(&Item::Listing(name.to_owned()).name());
        if let Err(error) = self.store.delete(&listing).await {
            tracing::warn!(%error, "the next backup keeps its base");
        }
    }

    async fn limited<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, VolumeError>>,
    ) -> Result<T, VolumeError> {
        let limit = limit.max(self.schedule.interval);
        let late =
            |_| VolumeError::Failed(format!("it timed out after {} h", limit.as_secs() / 3600));
        timeout(limit, Box::pin(work)).await.map_err(late)?
    }
}

/// Records a step of a test restore. Without the record, the test is repeated.
pub(super) async fn note_test(attempt: &Attempt<'_>, subject: &TestSubject, step: TestStep<'_>) {
    let note = |mut known: Option<BackupSchedule>| {
        let is_same =
            |known: &&mut BackupSchedule| known.destination == attempt.schedule.destination;
        if let Some(known) = known.as_mut().filter(is_same) {
            test_restores::note(known, subject, step, attempt.raft.now());
        }
        Ok(known)
    };
    if let Err(status) = change(attempt.raft, note).await {
        tracing::warn!(reason = status.message(), "cannot record a test restore");
    }
}
