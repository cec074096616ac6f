//! The service `BackupSchedules`, answered by the leader.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_schedule::{self, Observation, Settings, Unprotected, Verification};
use swarmlet_core::backup_sets::{BackupSet, Item, is_being_read, time_name};
use swarmlet_core::model::{BackupMethod, BackupSchedule, Dump, Location, Timestamp};
use swarmlet_core::operations::members::backup_record;
use swarmlet_core::schema::{self, Asked, FEATURES};
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::backup_schedules_server::BackupSchedules;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::destination::{self, DestinationChecks};
use super::record::change;
use crate::cluster_backup::refuse_in_drill;
use crate::forward::readable;
use crate::raft::Raft;
use crate::status;

/// A manager that forwards a call waits 10 s for the answer.
const STORE_DEADLINE: Duration = Duration::from_secs(8);

const NO_SCHEDULE: &str =
    "there are no scheduled backups: run `swarmlet cluster update --backup-to s3://BUCKET/PREFIX`";

pub(crate) struct ScheduleService(pub(crate) Raft, pub(crate) DestinationChecks);

#[tonic::async_trait]
impl BackupSchedules for ScheduleService {
    async fn configure_backups(
        &self,
        request: Request<v1::ConfigureBackupsRequest>,
    ) -> Result<Response<v1::BackupScheduleResponse>, Status> {
        let (request, state) = (request.into_inner(), self.state().await?);
        refuse_in_drill(&state)?;
        if request.destination.as_deref() == Some("") {
            let others = v1::ConfigureBackupsRequest {
                destination: None,
                ..request
            };
            if others != v1::ConfigureBackupsRequest::default() {
                return Err(Status::invalid_argument(
                    "--backup-to none turns off scheduled backups: remove the other --backup flags",
                ));
            }
            self.keep_images(&state).await;
            change(&self.0, |_| Ok(None)).await?;
            return Ok(self.shown());
        }
        let mut settings = Settings {
            destination: request.destination.as_deref().map(location).transpose()?,
            interval: request.interval_ns.map(Duration::from_nanos),
            keep: request.keep,
            at: request.at,
            timezone: request.timezone,
            verification: request
                .verifies
                .map(|always| verification(&state, always, request.verifies_some)),
        };
        let now = self.0.now();
        let configured = |known: Option<BackupSchedule>, settings: &Settings| {
            let schedule = backup_schedule::configured(known.as_ref(), settings, now);
            schedule.map(Some).map_err(|error| status::of_spec(&error))
        };
        let command = backup_schedule::command(
            &state,
            configured(state.backup_schedule().cloned(), &settings)?,
        );
        schema::check(&state, FEATURES, Asked::Command(&command))
            .map_err(|error| status::of_feature(&error))?;
        let found = self
            .directory(
                &state,
                settings.destination.as_ref(),
                request.accept_unmounted,
            )
            .await?;
        let mut created_directory = false;
        if let (Some(destination), Some(cluster)) = (&settings.destination, state.cluster()) {
            let known = state.backup_schedule().map(|known| &known.destination);
            if !request.accept_unmounted && known != Some(destination) {
                let is_new = destination::is_new_directory(destination);
                created_directory = within_deadline(destination, is_new).await?;
            }
            let own = destination.join(cluster.id.as_str());
            let tried = async {
                try_out(&own.join("probe")).await?;
                Store::from_environment().impatient().sets(&own).await
            };
            let sets = within_deadline(destination, tried).await?;
            if state.backup_schedule().is_none() && settings.keep.is_none() {
                let complete = sets
                    .iter()
                    .filter(|it| it.is_scheduled() && it.is_complete());
                settings.keep = Some(backup_schedule::keep_for(complete.count()));
            }
        }
        let edit = |known| {
            let mut changed = configured(known, &settings)?;
            if let Some(schedule) = &mut changed {
                found
                    .iter()
                    .for_each(|found| schedule.accept_mount(&state, found));
                if request.accept_loss {
                    schedule.accept_loss(now);
                }
            }
            Ok(changed)
        };
        let known = state.backup_schedule().map(|known| &known.destination);
        if settings
            .destination
            .as_ref()
            .is_some_and(|new| Some(new) != known)
        {
            self.keep_images(&state).await;
        }
        change(&self.0, edit).await?;
        let mut shown = self.shown();
        shown.get_mut().created_directory = created_directory;
        Ok(shown)
    }

    async fn inspect_backups(
        &self,
        request: Request<v1::InspectBackupsRequest>,
    ) -> Result<Response<v1::BackupScheduleResponse>, Status> {
        readable(&self.0, &request).await?;
        if request.get_ref().check_destination {
            self.1.ask(&self.0).await;
        }
        Ok(self.shown())
    }

    async fn request_backup(
        &self,
        _: Request<v1::RequestBackupRequest>,
    ) -> Result<Response<v1::RequestBackupResponse>, Status> {
        let state = self.state().await?;
        refuse_in_drill(&state)?;
        if backup_schedule::is_paused(&state, self.0.now()) {
            return Err(Status::failed_precondition(
                "volumes are still being restored from a backup: try again when `swarmlet volume ls` shows them on \
                 their new nodes",
            ));
        }
        let (now, mut set) = (self.0.now(), Timestamp::default());
        let request = |known: Option<BackupSchedule>| {
            let mut schedule = known.ok_or_else(|| Status::failed_precondition(NO_SCHEDULE))?;
            set = schedule.request(now);
            Ok(Some(schedule))
        };
        change(&self.0, request).await?;
        Ok(Response::new(v1::RequestBackupResponse { set_ms: set.0 }))
    }

    async fn remove_backup_set(
        &self,
        request: Request<v1::RemoveBackupSetRequest>,
    ) -> Result<Response<v1::RemoveBackupSetResponse>, Status> {
        let answer = self.remove_set(request.into_inner()).await?;
        if answer.is_removed {
            // Volumes must no longer show a backup that is gone.
            self.1.ask(&self.0).await;
        }
        Ok(Response::new(answer))
    }

    async fn try_bucket(
        &self,
        _: Request<v1::TryBucketRequest>,
    ) -> Result<Response<v1::TryBucketResponse>, Status> {
        let state = self.state().await?;
        let schedule = state
            .backup_schedule()
            .filter(|schedule| schedule.destination.is_bucket());
        let Some((schedule, cluster)) = schedule.zip(state.cluster()) else {
            return Err(Status::failed_precondition(
                "scheduled backups do not use an S3 bucket",
            ));
        };
        let probe = schedule.destination.join(cluster.id.as_str()).join("probe");
        within_deadline(&schedule.destination, try_out(&probe)).await?;
        Ok(Response::new(v1::TryBucketResponse {}))
    }

    async fn list_backups(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Result<Response<v1::ListBackupsResponse>, Status> {
        let state = readable(&self.0, &request).await?;
        let place = match (request.get_ref().location.as_str(), state.backup_schedule()) {
            ("", Some(schedule)) => schedule.destination.clone(),
            ("", None) => {
                return Err(Status::failed_precondition(
                    "there are no scheduled backups: specify the backup location to list",
                ));
            }
            (given, _) => absolute_location(given)?,
        };
        let store = Store::from_environment().impatient();
        let sets = within_deadline(&place, store.sets(&place)).await?;
        let sets = sets.iter().map(|set| listed(&state, set)).collect();
        Ok(Response::new(v1::ListBackupsResponse { sets }))
    }
}

impl ScheduleService {
    /// The bases at the present destination stay, and so must their images.
    async fn keep_images(&self, state: &State) {
        for command in swarmlet_core::wal::keep_images(state) {
            if let Err(refused) = crate::propose::one(&self.0, command).await {
                tracing::warn!(?refused, "the image of a base is already lost");
            }
        }
    }

    pub(super) async fn state(&self) -> Result<Arc<State>, Status> {
        let state = self.0.linearizable().await;
        state.map_err(|error| status::of_read(&error))
    }

    /// Looks at a directory that a user names or accepts. A script that repeats `--backup-to` must not accept a lost mount.
    async fn directory(
        &self,
        state: &State,
        given: Option<&Location>,
        accepts_unmounted: bool,
    ) -> Result<Option<Observation>, Status> {
        let known = state.backup_schedule();
        let accepted = known
            .filter(|_| accepts_unmounted)
            .map(|known| &known.destination);
        let Some(place) = given.or(accepted).filter(|place| !place.is_bucket()) else {
            return Ok(None);
        };
        let store = Store::from_environment();
        let found =
            within_deadline(place, destination::look(&self.0, state, &store, place)).await?;
        let path = Path::new(place.name());
        if let Some(known) = known.filter(|_| !accepts_unmounted)
            && let Some(mount) = known.gone_mount(&found)
            && (path.starts_with(mount) || path.starts_with(known.destination.name()))
        {
            let error = destination::unmounted(&self.0, place, mount);
            return Err(Status::failed_precondition(error));
        }
        Ok(Some(found))
    }

    fn shown(&self) -> Response<v1::BackupScheduleResponse> {
        let state = self.0.state();
        let names = backup_schedule::left_out(&state);
        let unprotected = backup_schedule::unprotected(&state);
        Response::new(v1::BackupScheduleResponse {
            schedule: state.backup_schedule().map(Into::into),
            now_ms: self.0.now().0,
            advice: backup_schedule::mark_advice(&state, &names),
            marked: backup_schedule::planned(&state).into_keys().collect(),
            unmarked: names.into_iter().map(str::to_owned).collect(),
            planned: planned_backups(&state, &unprotected),
            unprotected: unprotected
                .iter()
                .map(|data| format!("{}: {}", data.text, data.remedy))
                .collect(),
            created_directory: false,
            without_base: swarmlet_core::wal::without_base(&state),
            is_retention_paused: is_being_read(&state, self.0.now()),
        })
    }
}

/// Managers of an earlier release have no default test restores, and could not store that they are off.
fn verification(state: &State, always: bool, some: bool) -> Verification {
    if always {
        Verification::Always
    } else if some || !backup_schedule::knows_defaults(state) {
        Verification::Auto
    } else {
        Verification::Never
    }
}

/// A user's dump command may contain a password, so it is left out.
fn planned_backups(state: &State, unprotected: &[Unprotected]) -> Vec<v1::PlannedBackup> {
    let word = |method: BackupMethod| match method {
        BackupMethod::Dump(dump) if !Dump::is_pair(&dump.command) => "dump".to_owned(),
        method => method.to_string(),
    };
    let planned = backup_schedule::planned(state).into_iter();
    let mut methods = BTreeMap::from_iter(planned.map(|(name, method)| (name, word(method))));
    let volumes = unprotected
        .iter()
        .filter(|data| backup_record(state, &data.name).is_some());
    methods.extend(volumes.map(|data| (data.name.clone(), "unprotected".to_owned())));
    let methods = methods.into_iter();
    methods
        .map(|(volume, method)| v1::PlannedBackup { volume, method })
        .collect()
}

/// Uses the permissions that backups, restores and the removal of sets need.
async fn try_out(probe: &Location) -> Result<(), StoreError> {
    let store = Store::from_environment().impatient();
    store.put_bytes(probe, b"swarmlet\n").await?;
    let read = store.get(probe).await.map(drop);
    store.delete(probe).await?;
    read?;
    store.list(probe).await?;
    store.check(probe).await?;
    store.discard_unfinished(probe).await
}

pub(super) async fn within_deadline<T, E: Display>(
    place: &Location,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Status> {
    match timeout(STORE_DEADLINE, work).await {
        Ok(result) => {
            result.map_err(|error| Status::failed_precondition(format!("the leader {error}")))
        }
        Err(_) => Err(Status::failed_precondition(format!(
            "{place} did not respond within {} s: check that the managers can reach it",
            STORE_DEADLINE.as_secs()
        ))),
    }
}

fn location(text: &str) -> Result<Location, Status> {
    let parsed = text.parse::<Location>();
    parsed.map_err(|error| Status::invalid_argument(error.to_string()))
}

pub(super) fn absolute_location(text: &str) -> Result<Location, Status> {
    let place = location(text)?;
    if !place.is_bucket() && !place.name().starts_with('/') {
        return Err(Status::invalid_argument(format!(
            "invalid directory {place}: expected an absolute path on the leader"
        )));
    }
    Ok(place)
}

fn listed(state: &State, set: &BackupSet) -> v1::ListedBackupSet {
    let schedule = state.backup_schedule().into_iter();
    let mut tests = schedule.flat_map(|schedule| &schedule.test_restores);
    v1::ListedBackupSet {
        has_unprotected_data: set.items.contains_key(&Item::Unprotected),
        has_only_new_volumes: set.items.contains_key(&Item::NewVolumes),
        has_tested_dump: tests
            .any(|test| test.passed_set == Some(set.time) && set.has_volume(&test.volume)),
        location: set.location.to_string(),
        time_ms: set.time.0,
        is_scheduled: set.is_scheduled(),
        has_cluster: set.has_cluster(),
        lacks_volumes: set.items.contains_key(&Item::Incomplete) || !set.without_base.is_empty(),
        bases: set
            .bases()
            .map(|(name, time)| (name.to_owned(), time_name(time)))
            .collect(),
        without_base: set.without_base.iter().cloned().collect(),
        volumes: set
            .items
            .keys()
            .filter_map(Item::volume)
            .map(str::to_owned)
            .collect(),
        bytes: set.items.values().sum(),
    }
}
