//! Checks on each follower that it could continue the backups as the leader. Attempts show that for the leader itself.
//!
//! A check first looks for the last complete set, so it creates nothing in a directory whose share is not mounted. It then
//! begins an upload and discards it, which leaves no version in a bucket.

use std::pin::pin;
use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::{Item, set_location};
use swarmlet_core::model::{Location, Timestamp};
use swarmlet_core::state::State;
use tokio::time::{Instant, sleep, timeout};

use super::attempt::Failure;
use crate::leader::leads;
use crate::raft::Raft;

/// Time between two looks at the state.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The time until the next check, after a success and after a failure.
const PAUSES: (Duration, Duration) = (Duration::from_secs(300), Duration::from_secs(15));

/// A file server that is gone never answers.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Never returns. `report` gets the reason why this manager cannot write backups, and `None` once it can.
pub async fn watch_backup_destination(raft: &Raft, report: impl Fn(Option<&str>)) {
    let (mut checked, mut next, mut is_failing) = (None, Instant::now(), false);
    loop {
        sleep(LOOK_EVERY).await;
        let state = raft.state();
        let subject = subject_of(&state).filter(|_| is_failing || !leads(raft));
        if subject == checked && Instant::now() < next {
            continue;
        }
        let mut check = pin!(check(&state, raft.raft_id(), subject.is_some()));
        let result = if let Ok(result) = timeout(ANSWER_WITHIN, &mut check).await {
            result
        } else {
            report(Some("the destination does not respond"));
            // Each further check would block another thread.
            check.await
        };
        // Retention may have removed the set meanwhile.
        if result.is_err() && subject != subject_of(&raft.state()) {
            continue;
        }
        is_failing = result.is_err();
        report(result.err().map(|error| error.to_string()).as_deref());
        let pause = if is_failing { PAUSES.1 } else { PAUSES.0 };
        (checked, next) = (subject, Instant::now() + pause);
    }
}

/// The destination, and the set that must be there.
fn subject_of(state: &State) -> Option<(Location, Option<Timestamp>)> {
    let schedule = state.writable_schedule()?;
    let good = schedule
        .last_good
        .as_ref()
        .filter(|_| schedule.missing_set().is_none());
    Some((schedule.destination.clone(), good.map(|good| good.set)))
}

async fn check(state: &State, raft_id: u64, is_wanted: bool) -> Result<(), Failure> {
    let subject = subject_of(state).filter(|_| is_wanted);
    let Some(((destination, set), cluster)) = subject.zip(state.cluster()) else {
        return Ok(());
    };
    let store = Store::from_environment();
    match set {
        Some(set) => {
            let place = set_location(&destination, &cluster.id, set);
            let entries = store.list(&place).await?;
            if !entries
                .iter()
                .any(|entry| entry.name == Item::Cluster.name())
            {
                let text = format!(
                    "{destination} lacks the last backup set there, so it is not the leader's storage"
                );
                return Err(text.into());
            }
        }
        None if destination.is_bucket() => {}
        None => return Ok(()),
    }
    let probe = destination.join(&format!("{}/probe-{raft_id}", cluster.id));
    Ok(store.check(&probe).await?)
}
