//! Finds a backup of a cluster, and reads it to its end.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::Path;
use std::time::SystemTime;

use swarmlet_archive::sealed::{Error, Key, Kind, Reader};
use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_sets::{self, BackupSet, History};
use swarmlet_core::latest_state::{self, StoredState};
use swarmlet_core::model::{Location, Timestamp};
use swarmlet_core::operations::members::{MemberVolumes, backup_name, backup_record};
use swarmlet_core::state::State;
use swarmlet_core::volumes::is_mounted;
use swarmlet_core::wal;
use tonic::Status;
use zeroize::Zeroizing;

use crate::status::chain;
use crate::volumes::lacks_load;

/// Where a backup is.
pub enum BackupSource {
    /// The client has sent it.
    Sealed(Vec<u8>),
    /// One backup, a backup set, or a prefix whose newest state is meant.
    Stored(Location),
}

/// A backup of a cluster that was found intact.
#[derive(Debug)]
pub struct Backup {
    /// The cluster's state.
    pub state: State,
    /// When the backup was made.
    pub time: Timestamp,
    /// The set or the folder of a latest state, if the backup was found below a prefix.
    pub set: Option<Location>,
    /// Its file or object, unless the client has sent it.
    pub(crate) object: Option<Location>,
    /// The location that the user gave, if it is a set or a prefix.
    pub(crate) prefix: Option<Location>,
    /// The time of the newest backup of each volume below the prefix.
    pub(crate) volumes: BTreeMap<String, Timestamp>,
    /// By volume: a backup that only a user can restore or choose, with the command.
    pub manual: BTreeMap<String, String>,
    /// Whether a new host restores it as a [drill](swarmlet_core::drill). The backup of a drill gives nothing else.
    pub is_drill: bool,
}

/// Why a backup cannot be opened.
enum Unopened {
    WrongKey,
    Other(String),
}

impl Backup {
    /// Reads a backup with the key of a cluster that is unknown so far.
    ///
    /// # Errors
    /// The key is invalid, or the backup is missing, damaged, or for another key.
    pub async fn open(source: BackupSource, key: &str) -> Result<Self, Status> {
        let key = key.parse::<Key>();
        let key = key.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut backup = Self::find(source, &key, None).await.map_err(|error| {
            Status::failed_precondition(match error {
                Unopened::WrongKey => Error::WrongKey.to_string(),
                Unopened::Other(text) => text,
            })
        })?;
        latest_state::note_origin(&mut backup.state, backup.object.as_ref());
        Ok(backup)
    }

    /// Reads a backup of the running cluster.
    pub(crate) async fn open_own(source: BackupSource, state: &State) -> Result<Self, Status> {
        let key = super::sealed::key(state)?;
        let found = Self::find(source, &key, Some(state)).await;
        found.map_err(|error| match error {
            Unopened::WrongKey => Status::failed_precondition(
                "this cluster's backup key does not decrypt the backup, which is damaged or belongs to another \
                 cluster: to restore another cluster's backup, pass --key-file on a host that is not in a cluster",
            ),
            Unopened::Other(text) => Status::failed_precondition(text),
        })
    }

    async fn find(
        source: BackupSource,
        key: &Key,
        running: Option<&State>,
    ) -> Result<Self, Unopened> {
        let given = match source {
            BackupSource::Sealed(bytes) => {
                return Self::read(std::io::Cursor::new(bytes), key).await;
            }
            BackupSource::Stored(location) => location,
        };
        let store = Store::from_environment();
        let is_one = match &given {
            Location::Path(path) => !Path::new(path).is_dir(),
            Location::Bucket { .. } => backup_sets::names_object(&given),
        };
        let above = latest_state::prefix_of(&given);
        if is_one && above.is_none() {
            let mut backup = Self::read(store.get(&given).await?.blocking(), key).await?;
            backup.object = Some(given);
            return Ok(backup);
        }
        let prefix = above.as_ref().unwrap_or(&given);
        let (mut sets, mut stored) = store.sets_and_states(prefix).await?;
        if let Some(state) = running {
            swarmlet_core::backup_writers::hide_foreign(state, &mut sets, &given);
            let is_own = |place: &Location| sets.iter().any(|set| set.location == *place);
            stored.retain(|found| found.set.as_ref().is_none_or(is_own));
        }
        let candidates = if above.is_some() {
            let name = given.to_string();
            let is_named = |state: &&StoredState| {
                state.object == given || state.folder() == name.trim_end_matches('/')
            };
            Vec::from_iter(stored.iter().find(is_named))
        } else {
            latest_state::candidates(&stored, running)
        };
        let mut failure = Unopened::Other(format!(
            "there is no backup of a cluster in {given}: check the name and the prefix"
        ));
        // A prefix may have backups of several clusters. The key says which one is meant.
        for newest in candidates {
            let mut backup = match Self::read_stored(&store, newest, &stored, key).await {
                Err(Unopened::WrongKey) => {
                    failure = Unopened::WrongKey;
                    continue;
                }
                read => read?,
            };
            let is_unnamed = running.is_none() && above.is_none();
            let rivals = latest_state::rivals(&stored, &newest.cluster);
            if let Some([original, restored]) = rivals.filter(|_| is_unnamed) {
                return Err(Unopened::Other(format!(
                    "this cluster was restored once before, and the original went on running: specify {} for the \
                     original (last changed at {}), or {} for the restored one ({})",
                    original.folder(),
                    original.time,
                    restored.folder(),
                    restored.time
                )));
            }
            backup.set = newest.folder().parse().ok();
            backup.object = Some(newest.object.clone());
            backup.prefix = Some(prefix.clone());
            // A running cluster keeps the data of its volumes.
            if running.is_none() {
                let mut sets = sets.clone();
                swarmlet_core::backup_writers::hide_foreign(&backup.state, &mut sets, &given);
                backup
                    .add_volumes(&sets, &newest.cluster, &store, key)
                    .await?;
            }
            return Ok(backup);
        }
        Err(failure)
    }

    /// The newest state at the cluster's destination, unless it is this one.
    pub(super) async fn newest(&self) -> Option<Self> {
        let (schedule, cluster) = self.state.backup_schedule().zip(self.state.cluster())?;
        let (store, key) = (
            Store::from_environment().impatient(),
            super::key(&self.state).ok()?,
        );
        let (_, stored) = store
            .sets_and_states(&schedule.destination.join(cluster.id.as_str()))
            .await
            .ok()?;
        let newest = stored
            .first()
            .filter(|newest| Some(&newest.object) != self.object.as_ref())?;
        Self::read_stored(&store, newest, &[], &key).await.ok()
    }

    /// Never falls back to an older state, but names the last set.
    async fn read_stored(
        store: &Store,
        newest: &StoredState,
        stored: &[StoredState],
        key: &Key,
    ) -> Result<Self, Unopened> {
        let read = async |state: &StoredState| {
            Self::read(store.get(&state.object).await?.blocking(), key).await
        };
        let mut sets = stored.iter().filter(|state| state.set.is_some());
        let last_set = sets.find(|state| newest.set.is_none() && state.cluster == newest.cluster);
        let reason = match (read(newest).await, last_set) {
            (Err(Unopened::Other(text)), _) => format!("{}: {text}", newest.folder()),
            (Err(Unopened::WrongKey), Some(set)) if read(set).await.is_ok() => {
                "the backup key was replaced after the last set: pass the newest key".to_owned()
            }
            (result, _) => return result,
        };
        let older = last_set.map(|set| {
            format!(
                "; to restore the older state of the last set, specify {}",
                set.folder()
            )
        });
        Err(Unopened::Other(reason + &older.unwrap_or_default()))
    }

    /// A set that a command made has one object, so the newest backup of a volume may be in another set than the state.
    async fn add_volumes(
        &mut self,
        sets: &[BackupSet],
        cluster: &str,
        store: &Store,
        key: &Key,
    ) -> Result<(), Unopened> {
        let names = BTreeSet::from_iter(
            self.state
                .volumes()
                .map(|volume| backup_name(&self.state, &volume.name)),
        );
        for name in names {
            let history = History::new(sets, cluster, &name, backup_record(&self.state, &name));
            let prefix = self.prefix.as_ref().filter(|it| it.is_bucket());
            let prefix = prefix.map(|it| format!(" {it}")).unwrap_or_default();
            let restore = format!("swarmlet volume restore {name}{prefix}");
            let Some(saved) = history.of_present_data() else {
                // The first base of a continuous backup may be there before the first dump.
                let status = wal::status(&self.state, &name).filter(|_| self.set != self.prefix);
                if let Some(range) = status
                    .filter(|status| status.has_base)
                    .and_then(|status| status.ranges.last())
                {
                    self.volumes.insert(name, range.from);
                    continue;
                }
                let why = format!(
                    "only another generation of this volume has a backup; to restore it, run `{restore}`"
                );
                self.manual
                    .extend(history.all().next().map(|_| (name, why)));
                continue;
            };
            if is_mounted(&self.state, &name) {
                let release = swarmlet_core::volumes::release_advice(&self.state, &name);
                self.manual.insert(
                    name.clone(),
                    format!("it has driver options, so only a running task can take its backup: {release}; once its service runs, run `{restore}`"),
                );
                continue;
            }
            let (input, key) = (store.get(&saved.location).await?.blocking(), key.clone());
            let header = tokio::task::spawn_blocking(move || {
                Reader::open(input, &key).map(|reader| reader.header().clone())
            });
            // Damage is reported when the volume is restored. It must not keep the other services away.
            if matches!(header.await, Ok(Ok(header)) if lacks_load(&self.state, &header)) {
                let why = if MemberVolumes::of(&self.state, &name).is_some() {
                    format!(
                        "its backup cannot be loaded automatically: start its service with empty volumes, then run `{restore}`"
                    )
                } else if !self
                    .state
                    .services()
                    .any(|service| service.needs_volume(&name))
                {
                    format!(
                        "no service mounts it any more: if you need its dump, deploy a service with it, then run `{restore}`"
                    )
                } else {
                    format!(
                        "its backup is a dump without a load command: run `{restore} --load-with COMMAND`"
                    )
                };
                self.manual.insert(name, why);
            } else {
                let other = history
                    .candidates()
                    .into_iter()
                    .find(|it| it.set != saved.set);
                let other = other.map(|it| (it, "another generation of this volume"));
                let larger = history
                    .larger_than(saved)
                    .map(|it| (it, "an earlier backup of more than twice the size"));
                if let Some((other, what)) = larger.or(other) {
                    let remark = format!(
                        "to restore {what}, run `swarmlet volume restore {name} {}`",
                        other.location
                    );
                    self.manual.insert(name.clone(), remark);
                }
                self.volumes.insert(name, saved.set);
            }
        }
        Ok(())
    }

    async fn read(input: impl Read + Send + 'static, key: &Key) -> Result<Self, Unopened> {
        let key = key.clone();
        let read = tokio::task::spawn_blocking(move || Self::decode(input, &key)).await;
        read.map_err(|error| Unopened::Other(format!("cannot read the backup: {error}")))?
    }

    fn decode(input: impl Read + Send, key: &Key) -> Result<Self, Unopened> {
        let mut reader = Reader::open(input, key)?;
        let header = reader.header().clone();
        if header.kind != Kind::Cluster {
            let name = header.name;
            return Err(Unopened::Other(format!(
                "this is a backup of volume {name}, not of a cluster: use `swarmlet volume restore`"
            )));
        }
        let mut snapshot = Zeroizing::new(Vec::new());
        reader.read_to_end(&mut snapshot).map_err(Error::from)?;
        let state = swarmlet_proto::decode_snapshot(&snapshot).map_err(|error| {
            Unopened::Other(format!(
                "this version of swarmlet cannot read the backup ({}): use the version that wrote it",
                chain(&error)
            ))
        })?;
        let age = header.time.duration_since(SystemTime::UNIX_EPOCH);
        let time_ms = age.map_or(0, |age| age.as_millis());
        Ok(Self {
            is_drill: state.is_drill(),
            state: super::sealed::with_newest_key(state, key),
            time: Timestamp(u64::try_from(time_ms).unwrap_or(u64::MAX)),
            set: None,
            object: None,
            prefix: None,
            volumes: BTreeMap::new(),
            manual: BTreeMap::new(),
        })
    }

    /// The volumes whose data a new host fetches, with the times of their backups.
    #[must_use]
    pub fn returning_volumes(&self) -> Vec<(String, Timestamp)> {
        let saved = self.volumes.iter().filter(|(name, _)| {
            backup_record(&self.state, name).is_some_and(|volume| !volume.is_per_node)
        });
        saved.map(|(name, time)| (name.clone(), *time)).collect()
    }
}

impl From<Error> for Unopened {
    fn from(error: Error) -> Self {
        match error {
            Error::WrongKey => Self::WrongKey,
            other => Self::Other(other.to_string()),
        }
    }
}

impl From<StoreError> for Unopened {
    fn from(error: StoreError) -> Self {
        Self::Other(error.to_string())
    }
}
