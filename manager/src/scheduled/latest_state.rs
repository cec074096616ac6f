//! Uploads the cluster's state and its images while this manager leads. [`swarmlet_core::latest_state`] has the design.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::images::backups::to_save;
use swarmlet_core::latest_state::{delay, outdated, place};
use swarmlet_core::model::{BackupSchedule, Digest, LatestState, Location};
use swarmlet_core::state::State;
use swarmlet_primitives::Backoff;
use swarmlet_proto::beat;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::attempt::Failure;
use super::record::change;
use super::{ROUND, destination};
use crate::cluster_backup;
use crate::images::ImageStore;
use crate::leader::leads;
use crate::raft::Raft;

/// The least time between two uploads. A burst of changes costs few of them, and the last one is still stored in 15 s.
const PAUSE: Duration = Duration::from_secs(4);

/// The first and the longest pause after a failure.
const RETRY: Backoff = Backoff::new(PAUSE, Duration::from_secs(30));

/// How long uploads fail before users hear of it. A node that has an image may be restarting.
const REPORT_AFTER: Duration = Duration::from_secs(30);

pub(crate) async fn run(raft: Raft, images: ImageStore, stop: CancellationToken) {
    let both = async { tokio::join!(keep_state(&raft), keep_images(&raft, &images)) };
    stop.run_until_cancelled(both).await;
}

async fn keep_state(raft: &Raft) {
    let mut saved: Option<(Arc<State>, Instant)> = None;
    let (mut compared, mut wait) = (None, None);
    loop {
        beat::next(ROUND).await;
        let state = raft.state();
        let Some(target) = destination_of(raft, &state) else {
            saved = None;
            continue;
        };
        if let Some((last, at)) = &saved {
            if compared.replace(state.version()) != Some(state.version()) {
                wait = delay(last, &state);
            }
            if wait.is_none_or(|wait| at.elapsed() < wait.max(PAUSE)) {
                continue;
            }
        }
        let upload = async || {
            let mut saving = pin!(save_state(raft, &target));
            if let Ok(result) = timeout(REPORT_AFTER, &mut saving).await {
                return result;
            }
            // A second attempt would only take another thread from a file server that hangs.
            let reason = format!(
                "{target} has not taken the state within {} s",
                REPORT_AFTER.as_secs()
            );
            note(raft, &target, |record| {
                record.state_failure.clone_from(&reason)
            })
            .await;
            saving.await
        };
        let uploaded = persist(raft, &target, |record| &mut record.state_failure, upload).await;
        (saved, compared) = (uploaded.map(|state| (state, Instant::now())), None);
    }
}

async fn keep_images(raft: &Raft, images: &ImageStore) {
    let mut saved: Option<(Location, BTreeSet<Digest>)> = None;
    let mut compared = None;
    loop {
        beat::next(ROUND).await;
        let state = raft.state();
        let Some(target) = destination_of(raft, &state) else {
            saved = None;
            continue;
        };
        let is_compared = compared.replace(state.version()) == Some(state.version());
        let is_saved = saved.as_ref().is_some_and(|(location, blobs)| {
            *location == target && (is_compared || *blobs == to_save(&state))
        });
        if is_saved {
            continue;
        }
        let upload = async || {
            let (store, state, object) = prepare(raft, &target).await?;
            // The next set reports images that no node has.
            images.save(&store, &state, &object).await?;
            Ok((target.clone(), to_save(&state)))
        };
        saved = persist(raft, &target, |record| &mut record.image_failure, upload).await;
        compared = None;
    }
}

/// `None` unless this manager has to upload.
fn destination_of(raft: &Raft, state: &State) -> Option<Location> {
    let schedule = state.writable_schedule().filter(|_| leads(raft))?;
    Some(schedule.destination.clone())
}

/// Repeats an upload until it succeeds, and records a lasting failure in `field`. `None` if it is no longer wanted.
async fn persist<T, F: Future<Output = Result<T, Failure>>>(
    raft: &Raft,
    target: &Location,
    field: fn(&mut LatestState) -> &mut String,
    upload: impl Fn() -> F,
) -> Option<T> {
    let attempts = async {
        let (began, mut pause) = (Instant::now(), RETRY.first);
        loop {
            let error = match upload().await {
                Ok(result) => {
                    note(raft, target, |record| field(record).clear()).await;
                    return result;
                }
                Err(error) => error.to_string(),
            };
            tracing::warn!(error, "cannot store the latest changes at the destination");
            if began.elapsed() >= REPORT_AFTER {
                let reason = LatestState::reason(&error);
                note(raft, target, |record| field(record).clone_from(&reason)).await;
            }
            sleep(pause).await;
            pause = RETRY.after(pause);
        }
    };
    let unwanted = async {
        while destination_of(raft, &raft.state()).as_ref() == Some(target) {
            sleep(ROUND).await;
        }
    };
    tokio::select! {
        result = attempts => Some(result),
        () = unwanted => None,
    }
}

/// Returns the current state, and the object for it.
async fn prepare(raft: &Raft, target: &Location) -> Result<(Store, Arc<State>, Location), Failure> {
    let store = Store::from_environment();
    let state = raft.state();
    if let Some(schedule) = state.backup_schedule().filter(|_| !target.is_bucket()) {
        let found = destination::look(raft, &state, &store, target).await?;
        if let Some(mount) = schedule.gone_mount(&found) {
            return Err(destination::unmounted(raft, target, mount).into());
        }
    }
    // The time comes first, so that the name of a replaced leader's state is never the newest.
    let now = raft.now();
    let state = raft.linearizable().await?;
    let cluster = state.cluster().ok_or("there is no cluster")?;
    let object = place(target, &cluster.id, cluster.incarnation, now);
    Ok((store, state, object))
}

async fn save_state(raft: &Raft, target: &Location) -> Result<Arc<State>, Failure> {
    let now = raft.now();
    let (store, state, object) = prepare(raft, target).await?;
    let (output, written) = (store.put(&object).await?.blocking(), state.clone());
    let (output, _) = spawn_blocking(move || cluster_backup::write(&written, output)).await??;
    output.into_inner().finish().await?;
    note(raft, target, |record| record.saved_at = Some(now)).await;
    let own = target.join(state.cluster().map_or("", |cluster| cluster.id.as_str()));
    let remove = async {
        for name in outdated(&state, &store.list(&own).await?, now) {
            store.delete(&own.join(&name)).await?;
        }
        Ok::<_, Failure>(())
    };
    // The next upload tries again, and the removal of sets reports a missing permission.
    if let Err(error) = remove.await {
        tracing::warn!(%error, "cannot remove an outdated state from the destination");
    }
    Ok(state)
}

async fn note(raft: &Raft, target: &Location, edit: impl Fn(&mut LatestState)) {
    let record = |mut known: Option<BackupSchedule>| {
        let schedule = known.as_mut().filter(|known| known.destination == *target);
        if let Some(schedule) = schedule.filter(|_| LatestState::is_recorded(&raft.state())) {
            edit(schedule.latest_state.get_or_insert_default());
        }
        Ok(known)
    };
    if let Err(status) = change(raft, record).await {
        let reason = status.message();
        tracing::warn!(reason, "cannot record the upload of the latest changes");
    }
}
