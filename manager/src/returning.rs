//! After a restore on a new host, the leader fetches the volumes from their backups. `core::restore` says which ones.
//! It then repeats the migrations that they lack.
//!
//! The list is in the state, and the key follows from the state. Any later leader can therefore continue.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Location, LostVolume, Node, NodeId, NodeSpec, OperationKind, Timestamp,
};
use swarmlet_core::operations::members::MemberVolumes;
use swarmlet_core::operations::missing_hosts;
use swarmlet_core::primary;
use swarmlet_core::restore::{NextReturn, next_return, stranded};
use swarmlet_core::scheduler::repeated_steps::{self, NextRepeat};
use swarmlet_core::state::State;
use swarmlet_primitives::Backoff;
use swarmlet_proto::{beat, v1};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::leader::leads;
use crate::raft::Raft;
use crate::volumes::{Latest, Offer, VolumeError, VolumeRestore, Volumes, open_stored};
use crate::{clock, cluster_backup, notifier, propose};

const ROUND: Duration = Duration::from_millis(500);

/// How long a new leader leaves to old workers to reconnect, and to its own node to report its volumes.
const RECONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The first and the longest pause after a failure. An attempt may download gigabytes before it finds the damage.
const PAUSE: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(900));

/// How long empty members may take to get their images and to choose a primary before the user is told.
const PRIMARY_WITHIN: Duration = Duration::from_secs(300);

/// The last failure for each volume, on this manager.
#[derive(Clone, Default)]
pub(crate) struct Failures {
    by_volume: Arc<Mutex<BTreeMap<String, Failure>>>,
    /// The volume that is being fetched. It is pending until the state also says whether it lacks later writes.
    fetched: Arc<Mutex<Option<String>>>,
    done: Arc<Mutex<Returned>>,
}

/// What this manager has done for a restore.
#[derive(Default)]
struct Returned {
    /// The time of the data in each volume, by the name of its backups.
    data_times: BTreeMap<String, Timestamp>,
    /// The names of the services whose migrations have started again.
    repeated: Vec<String>,
}

struct Failure {
    reason: String,
    pause: Duration,
    at: Instant,
    /// A failure no longer counts once a host has joined or got a label, or another volume has returned.
    circumstances: Circumstances,
}

type Circumstances = (Vec<NodeSpec>, Vec<NodeId>);

fn circumstances(state: &State) -> Circumstances {
    let nodes = state
        .nodes()
        .filter(|it| it.is_ready() || it.host_answers());
    let owners = state.volumes().map(|volume| volume.node.clone());
    (nodes.map(|it| it.spec.clone()).collect(), owners.collect())
}

/// Fetches volumes while this manager leads.
pub(crate) struct Fetcher {
    pub(crate) raft: Raft,
    pub(crate) volumes: Volumes,
    pub(crate) failures: Failures,
}

impl Failures {
    /// What the restore still waits for, and what it cannot bring back.
    pub(crate) fn progress(&self, state: &State, now: Timestamp) -> v1::ListReturningResponse {
        let (stranded, done) = (stranded(state), self.done());
        let mut progress = v1::ListReturningResponse {
            volumes: self.pending(state),
            awaiting_hosts: Self::awaiting_hosts(state),
            missing: stranded.missing,
            unsaved: stranded.unsaved,
            may_return: stranded.may_return,
            repeated_steps: done.repeated.clone(),
            ..Default::default()
        };
        for (service, next) in repeated_steps::next(state, &done.data_times, now) {
            let name = service.spec.name.clone();
            match next {
                NextRepeat::Propose(_) => {
                    let reason = "its migrations are being checked".to_owned();
                    progress.awaited_steps.insert(name, reason)
                }
                NextRepeat::Wait(reason) => progress.awaited_steps.insert(name, reason),
                NextRepeat::Fail(reason) => progress.failed_steps.insert(name, reason),
            };
        }
        progress
    }

    fn done(&self) -> MutexGuard<'_, Returned> {
        self.done.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The volumes that still have to return, each with the reason of its last failure, or an empty text.
    fn pending(&self, state: &State) -> BTreeMap<String, String> {
        let (failures, cluster) = (self.current(state), state.cluster());
        let returning = cluster.and_then(|cluster| cluster.returning.as_ref());
        let volumes = returning.into_iter().flat_map(|it| &it.volumes);
        let awaiting = Self::awaiting_hosts(state);
        let reason = |name: &str| match failures.get(name) {
            _ if awaiting.contains_key(name) => Some("it waits for further hosts".to_owned()),
            Some(failure) => Some(failure.reason.clone()),
            None => lacks_primary(state, name, &failures),
        };
        let fetched = self.fetched().clone().map(|name| (name, String::new()));
        let listed =
            volumes.map(|lost| (lost.name.clone(), reason(&lost.name).unwrap_or_default()));
        fetched.into_iter().chain(listed).collect()
    }

    fn fetched(&self) -> MutexGuard<'_, Option<String>> {
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The pending volumes that only wait for further hosts, with the number of those.
    fn awaiting_hosts(state: &State) -> BTreeMap<String, u32> {
        let returning = state
            .cluster()
            .and_then(|cluster| cluster.returning.as_ref());
        let names = || {
            returning
                .into_iter()
                .flat_map(|returning| &returning.volumes)
                .map(|lost| &lost.name)
        };
        let database =
            |name| MemberVolumes::emptied_with(state, name).map(MemberVolumes::backup_name);
        let hosts = |name: &String| {
            let members = MemberVolumes::of(state, name)?;
            let is_placed = state
                .volume(name)
                .and_then(|volume| state.node(&volume.node))
                .is_some_and(Node::is_ready);
            // A dump waits for the other members.
            let awaits_others = is_placed && !primary::is_loading(state, members.service);
            let awaited = names().filter(|&other| {
                other == name || (awaits_others && database(other).as_ref() == Some(name))
            });
            u32::try_from(awaited.map(|other| missing_hosts(state, other)).max()?)
                .ok()
                .filter(|&hosts| hosts > 0)
        };
        names()
            .filter_map(|name| Some((name.clone(), hosts(name)?)))
            .collect()
    }

    fn is_paused(&self, state: &State, name: &str) -> bool {
        let failures = self.current(state);
        failures
            .get(name)
            .is_some_and(|it| it.at.elapsed() < it.pause)
    }

    fn note(&self, state: &State, name: &str, reason: String) {
        let mut failures = self.current(state);
        let longer = failures.get(name).map(|it| PAUSE.after(it.pause));
        let (pause, at) = (longer.unwrap_or(PAUSE.first), Instant::now());
        failures.insert(
            name.to_owned(),
            Failure {
                reason,
                pause,
                at,
                circumstances: circumstances(state),
            },
        );
    }

    fn current(&self, state: &State) -> MutexGuard<'_, BTreeMap<String, Failure>> {
        let mut failures = self
            .by_volume
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        failures.retain(|_, it| it.circumstances == circumstances(state));
        failures
    }
}

/// Says that a dump waits for a primary, if that is overdue or a member cannot get its volume.
fn lacks_primary(
    state: &State,
    name: &str,
    failures: &BTreeMap<String, Failure>,
) -> Option<String> {
    let members =
        MemberVolumes::emptied_with(state, name).filter(|members| members.backup_name() == name)?;
    let emptied_at = members.records().map(|volume| volume.created_at).max()?;
    let is_overdue =
        members.certainly_incomplete().is_some() && clock::now().since(emptied_at) > PRIMARY_WITHIN;
    let is_off = members.service.spec.mode.replicas() == Some(0);
    let is_stuck = is_overdue
        || (is_off && members.certainly_incomplete().is_some())
        || members
            .records()
            .any(|volume| failures.contains_key(&volume.name));
    let is_loading = primary::is_loading(state, members.service);
    let service = &members.service.spec.name;
    let advice = if is_off {
        ": it has 0 replicas, so scale it up"
    } else {
        ""
    };
    (is_stuck && !is_loading)
        .then(|| format!("its dump is loaded when service {service} has a healthy primary{advice}"))
}

impl Fetcher {
    pub(crate) async fn run(self, stop: CancellationToken) {
        let work = async {
            let mut leads_since = Instant::now();
            loop {
                beat::next(ROUND).await;
                if !leads(&self.raft) {
                    leads_since = Instant::now();
                } else if leads_since.elapsed() >= RECONNECT_WITHIN {
                    self.step().await;
                    self.repeat_steps().await;
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Deals with one volume. The next one needs a new state, because a restore may take hours.
    async fn step(&self) {
        let state = self.raft.state();
        let is_due = |next: &NextReturn<'_>| match next {
            NextReturn::End(_) => true,
            // An operation of an earlier leader, or of a user, may still succeed.
            NextReturn::Restore(lost) | NextReturn::Empty(lost) => {
                let names = std::slice::from_ref(&lost.name);
                let mut operations = state.operations();
                let members = MemberVolumes::of(&state, &lost.name);
                !self.failures.is_paused(&state, &lost.name)
                    && missing_hosts(&state, &lost.name) == 0
                    && !members.is_some_and(|members| primary::is_loading(&state, members.service))
                    && !operations.any(|it| it.is_active() && it.touches(names))
            }
        };
        // A load into a primary may need its standbys.
        let next = next_return(&state)
            .filter(is_due)
            .min_by_key(|next| matches!(next, NextReturn::Restore(_)));
        match next {
            None => {}
            Some(NextReturn::End(name)) => {
                let volume = name.to_owned();
                if let Err(refused) = propose::one(&self.raft, Command::EndReturn { volume }).await
                {
                    tracing::debug!(?refused, "cannot record the return of a volume yet");
                }
            }
            Some(NextReturn::Restore(lost)) => {
                *self.failures.fetched() = Some(lost.name.clone());
                self.report(&state, lost, self.fetch(&state, lost).await)
                    .await;
                *self.failures.fetched() = None;
            }
            Some(NextReturn::Empty(lost)) => {
                self.report(&state, lost, self.start_empty(&state, lost).await)
                    .await
            }
        }
    }

    async fn repeat_steps(&self) {
        let (state, now) = (self.raft.state(), self.raft.now());
        let data_times = self.failures.done().data_times.clone();
        let due = Vec::from_iter(repeated_steps::next(&state, &data_times, now));
        for (service, next) in due {
            let NextRepeat::Propose(command) = next else {
                continue;
            };
            let (name, repeats) = (
                &service.spec.name,
                matches!(command, Command::RepeatSteps { .. }),
            );
            match propose::one(&self.raft, command).await {
                Ok(_) if repeats => {
                    tracing::warn!(
                        service = name,
                        "repeating the migrations, which the restored database lacks"
                    );
                    self.failures.done().repeated.push(name.clone());
                }
                Ok(_) => {}
                Err(refused) => tracing::debug!(?refused, "cannot decide about migrations yet"),
            }
        }
    }

    async fn report(&self, state: &State, lost: &LostVolume, result: Result<(), String>) {
        if let Err(reason) = result {
            let what = format!("volume {}", lost.name);
            notifier::failed(&self.raft, OperationKind::Restore, &what, &reason).await;
            self.failures.note(state, &lost.name, reason);
        }
    }

    async fn start_empty(&self, state: &State, lost: &LostVolume) -> Result<(), String> {
        let database = MemberVolumes::emptied_with(state, &lost.name).into_iter();
        let mut nodes = Vec::from_iter(
            database
                .flat_map(MemberVolumes::records)
                .map(|volume| &volume.node),
        );
        nodes.retain(|id| state.node(id).is_some_and(|node| !node.is_ready()));
        for node in nodes {
            check_gone(state, node, "").await?;
        }
        if !next_return(&self.raft.state()).any(|next| next == NextReturn::Empty(lost)) {
            return Ok(());
        }
        self.volumes.start_empty(&lost.name).await.map_err(text)
    }

    async fn fetch(&self, state: &State, lost: &LostVolume) -> Result<(), String> {
        let alternative = "; or, to restore the older backup, run `swarmlet volume restore VOLUME`";
        check_gone(state, &lost.node, alternative).await?;
        let cluster = state.cluster().ok_or("there is no cluster")?;
        let set = cluster.returning.as_ref().map_or("", |it| &it.set);
        let prefix: Location = set.parse().map_err(text)?;
        let key = cluster_backup::key(state).map_err(|status| status.message().to_owned())?;
        let store = Store::from_environment();
        let history = self
            .volumes
            .history(&store, &prefix, &lost.name)
            .await
            .map_err(text)?;
        let saved = history.of_present_data();
        let request = VolumeRestore {
            is_automatic: true,
            ..VolumeRestore::of(&lost.name)
        };
        let is_obsolete = AtomicBool::new(false);
        let restore = |offer: Offer| async {
            // S3 may have been slow, and another restore may have given the volume to a node meanwhile.
            if !next_return(&self.raft.state()).any(|next| next == NextReturn::Restore(lost)) {
                is_obsolete.store(true, Relaxed);
                return Err(VolumeError::Failed(
                    "another restore has brought the volume back".to_owned(),
                ));
            }
            self.volumes.restore_opened(&request, offer).await
        };
        let restored = async {
            match self
                .volumes
                .restore_latest(&lost.name, (&prefix, &key), saved, restore)
                .await?
            {
                Latest::Restored(done) => Ok(done),
                Latest::Dump(reasons) => {
                    let saved = saved.ok_or_else(|| {
                        let gone = "the backup of the volume's current data no longer exists";
                        VolumeError::Failed(reasons.first().map_or(gone, String::as_str).to_owned())
                    })?;
                    let mut done =
                        restore(open_stored(&store, &saved.location, &key).await?.into()).await?;
                    self.volumes
                        .note_shortfall(&lost.name, saved.set, &reasons, &mut done)
                        .await;
                    Ok::<_, VolumeError>(done)
                }
            }
        };
        let done = match Box::pin(restored).await {
            Err(_) if is_obsolete.load(Relaxed) => return Ok(()),
            done => done.map_err(text)?,
        };
        let data_time = done.data_at.map(|time| (lost.name.clone(), time));
        self.failures.done().data_times.extend(data_time);
        tracing::warn!("{}", done.summary);
        for warning in done.warnings {
            tracing::warn!(volume = lost.name, "{warning}");
        }
        Ok(())
    }
}

/// An instance that still exists has newer data than the backup, and may only be stopped or slow to reconnect.
async fn check_gone(state: &State, node: &NodeId, alternative: &str) -> Result<(), String> {
    let node = state.node(node);
    let instance = node.and_then(|node| node.lifecycle.instance.as_deref());
    let Some((instance, (aws, _))) = instance.zip(swarmlet_aws::Client::of_instance()) else {
        return Ok(());
    };
    match aws.has_ended(instance).await.map_err(text)? {
        true => Ok(()),
        false => Err(format!(
            "instance {instance} has newer data and is not terminated: start or terminate the instance{alternative}"
        )),
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
