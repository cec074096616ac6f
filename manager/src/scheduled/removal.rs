//! `cluster backups rm`. `core::losses` says whether a set may go, and what is lost with it.

use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::{parse_time, set_location, time_name};
use swarmlet_core::losses::{self, Request};
use swarmlet_core::model::{BackupSchedule, Location, printable};
use swarmlet_core::state::State;
use swarmlet_proto::losses::refused;
use swarmlet_proto::v1;
use tokio::time::timeout;
use tonic::Status;

use super::record::change;
use super::service::{ScheduleService, absolute_location, within_deadline};

/// An attempt holds the lock for a moment after it has recorded its result.
const LOCK_WAIT: Duration = Duration::from_secs(1);

impl ScheduleService {
    pub(super) async fn remove_set(
        &self,
        request: v1::RemoveBackupSetRequest,
    ) -> Result<v1::RemoveBackupSetResponse, Status> {
        // An attempt may choose the set as a base, and another removal may take the only other backup of a volume.
        let _exclusive = timeout(LOCK_WAIT, self.1.sets.lock()).await.map_err(|_| {
            Status::failed_precondition(
                "a scheduled backup or another removal is running, so nothing was removed: try again when it has ended",
            )
        })?;
        let (state, store) = (self.state().await?, Store::from_environment().impatient());
        let place = place_of(&state, &request.set)?;
        let listed = within_deadline(&place, store.sets(&place)).await?;
        let Some(set) = listed.iter().find(|set| is_same(&set.location, &place)) else {
            return Err(Status::not_found(format!(
                "there is no backup set {place}: to list the sets, run `swarmlet cluster backups ls`"
            )));
        };
        let own = set.prefix().join(&set.cluster);
        let sets = within_deadline(&own, store.sets(&own)).await?;
        let losses =
            losses::assess(&state, Request::RemoveBackupSet(&sets, set)).map_err(refused)?;
        let losses = Vec::from_iter(losses.into_iter().map(|loss| loss.text));
        let is_accepted = request
            .accepted
            .is_some_and(|accepted| losses.iter().all(|loss| accepted.losses.contains(loss)));
        if is_accepted {
            let without_set = |mut known: Option<BackupSchedule>| {
                if let Some(known) = &mut known {
                    known.forget_set(&sets, set, self.0.now());
                }
                Ok(known)
            };
            change(&self.0, without_set).await?;
            within_deadline(&place, store.delete_set(set)).await?;
        }
        Ok(v1::RemoveBackupSetResponse {
            location: set.location.to_string(),
            name: time_name(set.time),
            losses,
            is_removed: is_accepted,
        })
    }
}

/// Reads a set's location, or its name at the destination of scheduled backups.
fn place_of(state: &State, given: &str) -> Result<Location, Status> {
    let name = given.trim_end_matches('/').rsplit('/').next();
    let Some(time) = name.and_then(parse_time) else {
        return Err(Status::invalid_argument(format!(
            "invalid backup set {}: expected a name such as 20270102T031500Z, or a location that ends with one; to list \
             the sets, run `swarmlet cluster backups ls`",
            printable(given)
        )));
    };
    match state.backup_schedule().zip(state.cluster()) {
        _ if given.trim_end_matches('/').contains('/') => absolute_location(given),
        Some((schedule, cluster)) => Ok(set_location(&schedule.destination, &cluster.id, time)),
        None => Err(Status::failed_precondition(
            "there are no scheduled backups: specify the whole location of the set",
        )),
    }
}

fn is_same(one: &Location, other: &Location) -> bool {
    one.name().trim_end_matches('/') == other.name().trim_end_matches('/')
}
