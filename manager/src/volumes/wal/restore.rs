//! Chooses the state that a restore, an export or a test takes from a continuous backup.

use std::io;

use swarmlet_archive::sealed::Key;
use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::{self, Item, Saved};
use swarmlet_core::model::{
    Location, Operation, OperationAction as Action, OperationPhase as Phase, Timestamp, Volume,
    WalProblem,
};
use swarmlet_core::operations::live::plan_export;
use swarmlet_core::operations::members::{backup_name, backup_record};
use swarmlet_core::state::State;
use swarmlet_core::wal::{self, Catalog, Object, Recovery, Target};
use swarmlet_proto::v1;
use tokio::time::timeout;

use super::dump::Way;
use super::objects::{Archives, ReplayError};
use super::physical::Offer;
use super::replay::Replay;
use super::scripts::{Container, QUERY_STALL, lost_slots, unlogged_tables};
use crate::volumes::driver::new_operation;
use crate::volumes::{Result, VolumeDone, VolumeError, Volumes, blocking, failed};

/// Each attempt may download a base, while the database is down.
const MAX_ATTEMPTS: usize = 6;

/// How a restore of lost data continues.
pub(crate) enum Latest {
    /// A replay has brought it back.
    Restored(VolumeDone),
    /// The caller restores the dump, and then calls [`Volumes::note_shortfall`] with these reasons.
    Dump(Vec<String>),
}

impl Volumes {
    /// Gives `consume` the state of a volume at a target, or fails.
    pub(in crate::volumes) async fn restore_at<F>(
        &self,
        asked: &v1::RestoreVolumeRequest,
        target: Target,
        (prefix, key): (&Location, &Key),
        consume: impl Fn(Offer) -> F,
    ) -> Result<VolumeDone>
    where
        F: Future<Output = Result<VolumeDone>>,
    {
        let name = &backup_name(
            &*self.current().await,
            asked.from.as_ref().unwrap_or(&asked.name),
        );
        // It keeps the WAL from expiring, and tells the leader to archive the rest.
        let lock = self
            .begin(new_operation(plan_export(), Operation::MAX_STOP)?)
            .await?;
        let work = async {
            self.await_newest_wal(name, target, &lock.operation).await;
            let (archives, mut catalog) = self.find_archives(prefix, name).await?.ok_or_else(|| {
                failed(format_args!(
                    "{prefix} has no continuous backup of volume {name}: check the name; to make one from now on, write \
                     `x-backup: postgres-continuous`; for a backup from a set, replace --at with --set"
                ))
            })?;
            archives
                .correct_times(&mut catalog, key, Some(target))
                .await?;
            let (mut recovery, began) =
                (catalog.recovery(target).map_err(failed)?, self.raft.now());
            recovery.extra_us = asked.extra_us.min(999);
            let is_replaced = !asked.is_export
                && !asked.is_rehearsal
                && asked.load.is_none()
                && wal::has_data(&self.raft.state(), &asked.name);
            let replay = Replay::new(archives, &catalog, recovery, key.clone());
            let wanted = if asked.from.is_some() {
                Way::Dump
            } else {
                Way::Physical
            };
            match self.with_replay(&replay, wanted, consume).await {
                Ok((mut done, way)) => {
                    if is_replaced {
                        self.advise_undo(&asked.name, began, way, &mut done).await;
                    }
                    Ok(done)
                }
                Err(ReplayError::Unusable(object, reason)) => {
                    let mut rest = catalog;
                    rest.discard(replay.recovery.home(&object), &object);
                    let advice = match rest.recovery(target) {
                        Ok(_) => "delete that object, and repeat the command".to_owned(),
                        Err(unreachable) => unreachable.to_string(),
                    };
                    Err(failed(format_args!(
                        "{reason}; nothing has changed; {advice}"
                    )))
                }
                Err(error) => Err(self.with_unlogged(&replay, error.into()).await),
            }
        };
        let done = Box::pin(work).await;
        // The result stands, even if the lock ends only with its lease.
        drop(lock.take(Action::Succeed, Phase::Succeeded).await);
        done
    }

    /// Gives `consume` the newest state of a lost volume that works, unless `dump` is newer.
    pub(crate) async fn restore_latest<F>(
        &self,
        name: &str,
        (prefix, key): (&Location, &Key),
        dump: Option<&Saved>,
        consume: impl Fn(Offer) -> F,
    ) -> Result<Latest>
    where
        F: Future<Output = Result<VolumeDone>>,
    {
        let state = self.current().await;
        let Some((archives, mut catalog)) = self
            .find_archives(prefix, &backup_name(&state, name))
            .await?
        else {
            return Ok(Latest::Dump(Vec::new()));
        };
        if let Some(data) = backup_record(&state, name).map(Volume::data) {
            catalog.retain_data(data);
        }
        archives
            .correct_times(&mut catalog, key, Some(Target::Latest))
            .await?;
        let is_newer = |time: Timestamp| dump.is_none_or(|dump| time > dump.set);
        let mut reasons = Vec::from_iter(
            catalog
                .last_check()
                .filter(|time| is_newer(*time))
                .and_then(|time| {
                    let reason = format!("the WAL up to {time} has a gap or no base");
                    catalog.recovery(Target::Latest).is_err().then_some(reason)
                }),
        );
        let (mut next, mut stops) = (catalog.newest(), 0);
        for _ in 0..MAX_ATTEMPTS {
            let Some(recovery) = next.take().filter(|recovery| is_newer(recovery.time)) else {
                break;
            };
            let replay = Replay::new(archives.clone(), &catalog, recovery, key.clone());
            let Recovery {
                archive,
                base,
                time,
                target,
                ..
            } = &replay.recovery;
            let reason = match self.with_replay(&replay, Way::Physical, &consume).await {
                Ok((mut done, _)) => {
                    reasons.retain(|_| {
                        *target != Target::Latest || !catalog.is_latest(&replay.recovery)
                    });
                    self.note_shortfall(name, *time, &reasons, &mut done).await;
                    return Ok(Latest::Restored(done));
                }
                Err(ReplayError::Other(VolumeError::Unconfirmed(question)))
                    if !reasons.is_empty() =>
                {
                    let question = format!(
                        "{question} Later writes are missing, because {}.",
                        reasons.join("; ")
                    );
                    return Err(self
                        .with_unlogged(&replay, VolumeError::Unconfirmed(question))
                        .await);
                }
                Err(ReplayError::Other(error)) => {
                    return Err(self.with_unlogged(&replay, error).await);
                }
                Err(ReplayError::Unusable(object, reason)) => {
                    catalog.discard(replay.recovery.home(&object), &object);
                    next = catalog.newest();
                    reason
                }
                // The cause may have passed, be in the WAL, or be in the base.
                Err(ReplayError::Stopped(reason)) => {
                    stops += 1;
                    if stops > 2 {
                        catalog.discard(*archive, &Object::Marker(*base));
                    }
                    next = if stops == 2 {
                        catalog.recovery(Target::Time(base.time)).ok()
                    } else {
                        catalog.newest()
                    };
                    reason
                }
            };
            self.note(format!("{reason}; trying another way"));
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
        Ok(Latest::Dump(reasons))
    }

    /// Records that lost data is back only in its state at `time`, if there are reasons for that.
    pub(crate) async fn note_shortfall(
        &self,
        name: &str,
        time: Timestamp,
        reasons: &[String],
        done: &mut VolumeDone,
    ) {
        done.data_at = Some(time);
        if reasons.is_empty() {
            return;
        }
        let (state, now) = (self.raft.state(), self.raft.now());
        let name = backup_name(&state, name);
        let text = format!(
            "volume {name} is back in its state at {time}, and lacks later writes: {}",
            reasons.join("; ")
        );
        if let Some(schedule) = state.backup_schedule() {
            let noted = self.edit_schedule(&schedule.destination, |schedule| {
                schedule.wal_entry(&name, now).shortfall = Some(WalProblem::new(&text, now));
            });
            if let Err(error) = noted.await {
                tracing::warn!(%error, "cannot record that {text}");
            }
        }
        done.warnings.push(text);
        done.is_outdated = true;
    }

    /// Replays the newest base with its WAL, and reads the dump. Without a base, there is nothing to test yet.
    pub(crate) async fn verify_wal(&self, name: &str, prefix: &Location) -> Result<()> {
        let Some((archives, catalog)) = self.find_archives(prefix, name).await? else {
            return Ok(());
        };
        let Some(recovery) = catalog.newest() else {
            return Ok(());
        };
        let replay = Replay::new(
            archives,
            &catalog,
            recovery,
            (self.key)(&self.raft.state())?,
        );
        let read = |Offer { mut opened, .. }| {
            blocking(move || {
                io::copy(&mut opened.content, &mut io::sink())
                    .map(|_| VolumeDone::default())
                    .map_err(failed)
            })
        };
        self.with_replay(&replay, Way::Dump, read).await?;
        tracing::info!(volume = name, time = %replay.recovery.time, "the WAL was replayed for a test");
        Ok(())
    }

    /// The archives of this cluster below a prefix, or else those of the cluster whose sets are there. One set has none.
    async fn find_archives(
        &self,
        given: &Location,
        name: &str,
    ) -> Result<Option<(Archives, Catalog)>> {
        let state = self.raft.state();
        let own = state.cluster().map(|cluster| &cluster.id);
        let mut archives = Archives {
            store: Store::from_environment(),
            prefix: given.clone(),
            cluster: own.map(ToString::to_string).unwrap_or_default(),
            volume: name.to_owned(),
        };
        let mut catalog = archives.catalog(&state).await?;
        if catalog.is_empty() {
            let sets = archives.store.sets(given).await?;
            let set = backup_sets::newest(given, &sets, &Item::Volume(name.to_owned()), own).ok();
            if let Some(set) = set.filter(|set| set.location != *given) {
                (archives.prefix, archives.cluster) = (set.prefix(), set.cluster.clone());
                catalog = archives.catalog(&state).await?;
            }
        }
        let is_noted = own.is_some_and(|own| own.as_str() == archives.cluster)
            && state
                .backup_schedule()
                .is_some_and(|schedule| schedule.destination == archives.prefix);
        if let Some(cursor) = wal::status(&state, name)
            .filter(|_| is_noted)
            .and_then(|status| status.cursor.as_ref())
        {
            catalog.add_check(cursor);
        }
        Ok((!catalog.is_empty()).then_some((archives, catalog)))
    }

    /// Returns when the leader has archived what was committed before `lock` began, or has had the time for it.
    async fn await_newest_wal(&self, name: &str, target: Target, lock: &Operation) {
        let state = self.raft.state();
        let Some(since) = state.operation(&lock.id).map(|lock| lock.since) else {
            return;
        };
        let is_done = |state: &State| {
            let Some(status) =
                wal::status(state, name).filter(|_| wal::archived(state).contains(name))
            else {
                return true;
            };
            let has_failed = status
                .failure
                .as_ref()
                .is_some_and(|failure| failure.at >= since);
            let checked = status.cursor.as_ref().map(|cursor| cursor.time);
            // The database's clock may be a little behind.
            let is_about_due = matches!(target, Target::Time(time) if checked < Some(time) && time < since.after(wal::CATCH_UP_WITHIN));
            let may_advance = matches!(wal::source(state, name), Ok(Some(_)));
            (status.caught_up_at >= since || has_failed)
                && !(may_advance && (is_about_due || (has_failed && target == Target::Latest)))
        };
        let mut states = self.raft.watch_state();
        // After the time limit, the ranges say what can be reached.
        drop(
            timeout(
                wal::CATCH_UP_WITHIN,
                states.wait_for(|state| is_done(state)),
            )
            .await,
        );
    }

    /// Adds to a question the unlogged tables and the slots that the database had at the base, or has now.
    async fn with_unlogged(&self, replay: &Replay, error: VolumeError) -> VolumeError {
        let VolumeError::Unconfirmed(question) = error else {
            return error;
        };
        let present = self.present_description(&replay.archives.volume);
        let (earlier, present) = tokio::join!(replay.description(), present);
        let outputs = [&*earlier, &present.unwrap_or_default()];
        let sentences = [
            Some(question),
            unlogged_tables(&outputs),
            lost_slots(&outputs),
        ];
        VolumeError::Unconfirmed(Vec::from_iter(sentences.into_iter().flatten()).join(" "))
    }

    /// The output of `describe`, if the database answers. A damaged one must not delay its restore.
    pub(super) async fn present_description(&self, name: &str) -> Option<String> {
        let state = self.raft.state();
        let (task, volume) = wal::source(&state, name).ok()??;
        let node = self.connect(task.node.as_ref()?).await.ok()?;
        let mut container = Container::of(node, task, &volume);
        timeout(wal::CATCH_UP_WITHIN, container.describe(QUERY_STALL))
            .await
            .ok()?
            .ok()
    }

    /// Whether `--from` means the latest state of a continuous backup: it can be replayed, and no dump is newer.
    pub(in crate::volumes) async fn has_latest(
        &self,
        asked: &v1::RestoreVolumeRequest,
        (prefix, key): (&Location, &Key),
    ) -> Result<bool> {
        let (Some(from), state) = (&asked.from, self.current().await) else {
            return Ok(false);
        };
        let Some((archives, mut catalog)) = self
            .find_archives(prefix, &backup_name(&state, from))
            .await?
        else {
            return Ok(false);
        };
        let is_own = state
            .cluster()
            .is_some_and(|own| own.id.as_str() == archives.cluster);
        if is_own && backup_name(&state, &asked.name) == archives.volume {
            return Ok(false);
        }
        archives
            .correct_times(&mut catalog, key, Some(Target::Latest))
            .await?;
        let Ok(latest) = catalog.recovery(Target::Latest) else {
            self.note(format!(
                "the WAL of volume {from} has a gap or no base yet: taking its last dump"
            ));
            return Ok(false);
        };
        let history = self.history(&archives.store, prefix, from).await.ok();
        let is_newer =
            |history: backup_sets::History| history.all().any(|dump| dump.set > latest.time);
        Ok((is_own && wal::archived(&state).contains(&archives.volume))
            || !history.is_some_and(is_newer))
    }

    /// Says how to return to the last moment of the data that a restore has replaced.
    async fn advise_undo(&self, name: &str, began: Timestamp, way: Way, done: &mut VolumeDone) {
        let state = self.raft.state();
        let own = backup_name(&state, name);
        let Some(schedule) = state
            .backup_schedule()
            .filter(|_| wal::archived(&state).contains(&own))
        else {
            return;
        };
        let holds = state.operations().filter(|operation| {
            operation.held_at >= began
                && operation
                    .volumes
                    .iter()
                    .any(|volume| backup_name(&state, volume) == own)
        });
        let held_at = holds
            .map(|operation| operation.held_at)
            .max()
            .unwrap_or(began);
        let catalog = self
            .find_archives(&schedule.destination, &own)
            .await
            .ok()
            .flatten();
        let ranges = catalog
            .map(|(_, catalog)| catalog.ranges())
            .unwrap_or_default();
        match ranges.iter().find(|range| (range.from..=range.to).contains(&held_at)) {
            Some(range) => {
                done.summary += &format!(
                    " To undo the restore, run `swarmlet volume restore {name} --at {}`; later commits are only in the earlier data.",
                    range.to
                );
            }
            None => done.warnings.push(format!(
                "the continuous backup ends before the restore started, so it may lack the last commits: keep the earlier \
                 data; `swarmlet volume inspect {name}` lists the times that --at can return to"
            )),
        }
        if way == Way::Dump {
            done.summary += &format!(
                " Until `swarmlet volume inspect {name}` lists a new range, --at cannot undo a further mistake."
            );
        }
    }
}
