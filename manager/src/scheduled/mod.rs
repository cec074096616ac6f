//! Makes scheduled backups while this manager leads. [`swarmlet_core::backup_schedule`] has the design.

mod attempt;
mod between_sets;
mod destination;
pub(crate) mod latest_state;
mod readiness;
mod record;
mod removal;
mod service;
mod volumes;
mod writers;

use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_schedule::{Due, due, marked, planned};
use swarmlet_core::model::{BackupSchedule, OperationKind, Timestamp};
use swarmlet_core::state::State;
use swarmlet_proto::beat;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::images::ImageStore;
use crate::leader::leads;
use crate::notifier;
use crate::raft::Raft;
use crate::volumes::Volumes;
use attempt::{Attempt, Outcome};
pub(crate) use destination::{CheckRequests, DestinationChecks};
pub use readiness::watch_backup_destination;
use record::change;
pub(crate) use service::ScheduleService;

/// Time between two looks at the state.
const ROUND: Duration = Duration::from_millis(500);

/// Pause after the log has refused a record. The attempt is then repeated, and may stop tasks again.
const RETRY: Duration = Duration::from_secs(10);

/// Time between two checks of the destination. Each one is a request to the bucket, or wakes a disk.
const CHECK_EVERY: Duration = Duration::from_secs(300);

pub(crate) async fn run(
    raft: Raft,
    volumes: Volumes,
    images: ImageStore,
    mut requests: CheckRequests,
    stop: CancellationToken,
) {
    let between_sets = between_sets::BetweenSets {
        raft: &raft,
        volumes: &volumes,
        images: &images,
        sets: requests.sets.clone(),
    };
    let work = async {
        // The time and the schema of the last check as the leader. An upgrade learns the mount as soon as it may.
        let mut checked: Option<(Instant, Option<u32>)> = None;
        loop {
            let mut waiting = Vec::new();
            let end = beat::next(ROUND).deadline();
            if timeout_at(end, requests.waiting.recv_many(&mut waiting, usize::MAX)).await == Ok(0)
            {
                return;
            }
            let (state, now) = (raft.state(), raft.now());
            if !leads(&raft) || state.writable_schedule().is_none() {
                checked = None;
                continue;
            }
            let schema = state.cluster().map(|cluster| cluster.schema);
            let is_checked =
                checked.is_some_and(|(at, then)| at.elapsed() < CHECK_EVERY && then == schema);
            let recorded = match due(&state, now) {
                None if is_checked && waiting.is_empty() => Ok(()),
                None => {
                    check(&raft).await;
                    checked = Some((Instant::now(), schema));
                    Ok(())
                }
                Some(Due::Begin) => begin(&raft).await,
                Some(Due::Continue(set)) => {
                    let _exclusive = requests.sets.lock().await;
                    attempt(&raft, &volumes, &images, set).await
                }
            };
            if let Err(status) = recorded {
                tracing::warn!(
                    reason = status.message(),
                    "cannot record the progress of backups yet"
                );
                sleep(RETRY).await;
            }
        }
    };
    tokio::select! {
        _ = stop.run_until_cancelled(work) => {}
        () = Box::pin(between_sets.run()) => {}
    }
}

/// Checks the destination between attempts. A check that hangs ends when there is something else to do.
async fn check(raft: &Raft) {
    let destination = |state: &State| {
        state
            .backup_schedule()
            .map(|schedule| schedule.destination.clone())
    };
    let (checked, store) = (
        destination(&raft.state()),
        Store::from_environment().impatient(),
    );
    let unwanted = async {
        while leads(raft)
            && destination(&raft.state()) == checked
            && due(&raft.state(), raft.now()).is_none()
        {
            sleep(ROUND).await;
        }
    };
    tokio::select! {
        result = destination::check(raft, &store) => {
            if let Err(error) = result {
                tracing::warn!(%error, "the destination of backups is not usable");
            }
        }
        () = unwanted => {}
    }
}

async fn begin(raft: &Raft) -> Result<(), Status> {
    let begin = |mut schedule: Option<BackupSchedule>| {
        if let Some(schedule) = &mut schedule {
            schedule.begin(raft.now());
            let (marked, planned) = (marked(&raft.state()), planned(&raft.state()));
            schedule
                .test_restores
                .retain(|test| planned.contains_key(&test.volume));
            schedule
                .shared_volumes
                .retain(|note| marked.contains_key(&note.volume));
        }
        Ok(schedule)
    };
    change(raft, begin).await
}

async fn attempt(
    raft: &Raft,
    volumes: &Volumes,
    images: &ImageStore,
    set: Timestamp,
) -> Result<(), Status> {
    // A new leader may not have applied the last records of its predecessor yet.
    let state = raft.linearizable().await;
    let Some(state) = state
        .ok()
        .filter(|it| due(it, raft.now()) == Some(Due::Continue(set)))
    else {
        return Ok(());
    };
    let Some((schedule, cluster)) = state.backup_schedule().zip(state.cluster()) else {
        return Ok(());
    };
    let (schedule, cluster) = (schedule.clone(), cluster.id.clone());
    drop(state);
    let attempt = Attempt {
        raft,
        volumes,
        images,
        store: Store::from_environment(),
        schedule: &schedule,
        cluster: &cluster,
        set,
        mount: None,
    };
    let is_same =
        |it: &BackupSchedule| it.destination == schedule.destination && it.open == Some(set);
    let is_wanted = |state: &State| leads(raft) && state.backup_schedule().is_some_and(is_same);
    let unwanted = async {
        while is_wanted(&raft.state()) {
            sleep(ROUND).await;
        }
    };
    let outcome = tokio::select! {
        outcome = attempt.run() => outcome,
        () = unwanted => return Ok(()),
    };
    let record = |mut known: Option<BackupSchedule>| {
        if let Some(known) = known.as_mut().filter(|known| is_same(known)) {
            note(known, set, &outcome, raft.now());
        }
        Ok(known)
    };
    // The record comes first, because these incidents end when the schedule has no failure.
    let recorded = change(raft, record).await;
    for (what, reason) in &outcome.failures {
        notifier::failed(raft, OperationKind::Backup, what, reason).await;
    }
    recorded
}

fn note(schedule: &mut BackupSchedule, set: Timestamp, outcome: &Outcome, now: Timestamp) {
    if let Some(good) = &outcome.good {
        tracing::info!(%set, bytes = good.bytes, "a backup set is complete");
        schedule.succeed(good.clone());
    }
    let reasons = outcome
        .failures
        .iter()
        .map(|(what, reason)| format!("{what}: {reason}"));
    let reasons: Vec<String> = reasons.collect();
    if !reasons.is_empty() {
        schedule.fail(set, &reasons.join("; "), now);
    } else if outcome.good.is_none() {
        schedule.begin(now);
    }
}
