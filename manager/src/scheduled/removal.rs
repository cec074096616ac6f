//! `cluster backups rm`. `core::losses` says whether a set may go, and what is lost with it.

use std::time::Duration;

use swarmlet_aws::store::Store;
use swarmlet_core::backup_sets::{parse_time, time_name};
use swarmlet_core::losses::{self, Request};
use swarmlet_core::model::{BackupSchedule, Location, Timestamp, printable};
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
        let (folder, time) = place_of(&state, &request.set).await?;
        let place = folder.join(&time_name(time));
        // The set comes from the same listing as those that may need it.
        let mut sets = within_deadline(&folder, store.sets(&folder)).await?;
        sets.retain(|set| set.location == folder.join(&time_name(set.time)));
        let Some(set) = sets.iter().find(|set| set.time == time) else {
            return Err(Status::not_found(format!(
                "there is no backup set {place}: to list the sets, run `swarmlet cluster backups ls`"
            )));
        };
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

/// Reads a set's location, or its name at the destination of scheduled backups. Returns the folder of its cluster, in the
/// schedule's spelling if it is that one, and the set's time.
async fn place_of(state: &State, given: &str) -> Result<(Location, Timestamp), Status> {
    let (folder, name) = split(given);
    let Some(time) = parse_time(name) else {
        return Err(Status::invalid_argument(format!(
            "invalid backup set {}: expected a name such as 20270102T031500Z, or a location that ends with one; to list \
             the sets, run `swarmlet cluster backups ls`",
            printable(given)
        )));
    };
    let scheduled = state.backup_schedule().zip(state.cluster());
    let own = scheduled.map(|(schedule, cluster)| schedule.destination.join(cluster.id.as_str()));
    let folder = match (folder.map(absolute_location).transpose()?, own) {
        (Some(folder), Some(own)) if resolved(&folder).await == resolved(&own).await => own,
        (Some(folder), _) => resolved(&folder).await,
        (None, Some(own)) => own,
        (None, None) => {
            return Err(Status::failed_precondition(
                "there are no scheduled backups: specify the whole location of the set",
            ));
        }
    };
    Ok((folder, time))
}

/// The folder, if there is one, and the last name.
fn split(given: &str) -> (Option<&str>, &str) {
    let given = given.trim_end_matches('/');
    match given.rsplit_once('/') {
        Some(("", name)) => (Some("/"), name),
        Some((folder, name)) => (Some(folder), name),
        None => (None, given),
    }
}

/// A directory without links, dots and repeated slashes.
async fn resolved(location: &Location) -> Location {
    if let Location::Path(path) = location
        && let Ok(real) = tokio::fs::canonicalize(path).await
        && let Some(real) = real.to_str()
    {
        return Location::Path(real.to_owned());
    }
    location.clone()
}
