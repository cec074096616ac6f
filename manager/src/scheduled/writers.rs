//! Looks for another cluster at the destination. [`swarmlet_core::backup_writers`] has the design.

use std::time::Duration;

use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::BackupSet;
use swarmlet_core::backup_writers::{self, Writer, Writers};
use swarmlet_core::model::{BackupSchedule, Location, Timestamp};
use swarmlet_core::state::State;
use tokio::time::sleep;

use crate::random;

/// Signs if that is due, and returns until when another writer counts as active.
pub(super) async fn exchange_signs(
    store: &Store,
    state: &State,
    schedule: &BackupSchedule,
    sets: &[BackupSet],
    now: Timestamp,
) -> Result<Option<Timestamp>, StoreError> {
    let Some(cluster) = state
        .cluster()
        .filter(|cluster| cluster.schema >= backup_writers::SCHEMA)
    else {
        return Ok(None);
    };
    let (own, folder) = (
        Writer::of(state),
        backup_writers::folder(&schedule.destination, cluster.id.as_str()),
    );
    let found = Writers::new(&store.list(&folder).await?);
    if found.awaits_sign(own)
        && let Err(error) = sign(store, &folder, &found, own, now).await
    {
        // A cluster that cannot write is no writer, and its next backup reports the cause.
        tracing::debug!(%error, "cannot sign at the destination of backups");
    }
    Ok(found.other_until(own, sets, schedule.interval, now))
}

/// A recovered cluster has the schedule of its predecessor, so both may begin a set in the same second. After this pause it
/// finds that set, and begins another one. The pause is random, because the predecessor may be a recovered cluster too.
pub(super) async fn let_predecessor_begin(own: Writer) {
    if own.is_recovered() {
        let extra_ms = random::bits().map_or(0, |bits| (bits % 2000) as u64);
        sleep(Duration::from_millis(1000 + extra_ms)).await;
    }
}

async fn sign(
    store: &Store,
    folder: &Location,
    found: &Writers,
    own: Writer,
    now: Timestamp,
) -> Result<(), StoreError> {
    let new = own.sign(now);
    store.put_bytes(&folder.join(&new), b"").await?;
    for old in found
        .signs_of(own)
        .map(|time| own.sign(time))
        .filter(|old| *old != new)
    {
        store.delete(&folder.join(&old)).await?;
    }
    Ok(())
}
