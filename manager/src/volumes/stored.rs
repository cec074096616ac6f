//! The backups of volumes in buckets and directories: stores them, and finds the one that a user means.

use std::collections::BTreeMap;

use swarmlet_aws::store::{Store, StoreError};
use swarmlet_core::backup_schedule::recorded_backup;
use swarmlet_core::backup_sets::{self, BackupSet, BackupSize, Content, History, Item, Saved};
use swarmlet_core::command::Command;
use swarmlet_core::losses::Request;
use swarmlet_core::model::{BackupNote, LastBackup, Location, Operation};
use swarmlet_core::operations::members::{MemberVolumes, backup_name, backup_record};
use swarmlet_core::operations::plan_question;
use swarmlet_core::schema;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_progress::Kind;

use super::backup::ScheduledSet;
use super::driver::{new_operation, short};
use super::{Result, VolumeBackup, VolumeDone, VolumeError, Volumes, failed, losses, size};

/// The state has room for those about a pipe, the error output and the size.
const MAX_WARNINGS: usize = 3;

impl Volumes {
    /// Backs a volume up into a set, or into the object `….backup`.
    pub(crate) async fn store(
        &self,
        request: &VolumeBackup,
        store: &Store,
        place: &Location,
        scheduled: Option<&ScheduledSet<'_>>,
    ) -> Result<VolumeDone> {
        let (name, key) = (&request.name, (self.key)(&self.raft.state())?);
        let set = Some(place).filter(|it| !backup_sets::names_object(it));
        if set.is_some()
            && request.dump.is_none()
            && MemberVolumes::of(&self.raft.state(), name).is_some()
        {
            // They would count as the newest backup of the service.
            return Err(failed(format_args!(
                "volume {name} belongs to a service with a primary, which cannot be restored from files: make a dump, \
                 with --dump or x-backup"
            )));
        }
        let item = Item::Volume(name.clone()).name();
        let location = set.map_or(place.clone(), |set| set.join(&item));
        let upload = store.put(&location).await?.blocking();
        let (upload, mut note, mut done) =
            self.back_up_in(request, &key, scheduled, upload).await?;
        if let Some(set) = set {
            let (data, is_dump) = (note.data, note.backup.is_dump);
            let item = Item::Data(name.clone(), Content { data, is_dump });
            let stored = note.backup.bytes;
            let size = note
                .backup
                .restored_bytes
                .map(|restored| Item::Size(name.clone(), BackupSize { stored, restored }));
            for item in [item].into_iter().chain(size) {
                store.put(&set.join(&item.name())).await?.finish().await?;
            }
        }
        upload.into_inner().finish().await?;
        note.backup.location = location.to_string();
        done.location = location.to_string();
        note.backup.shrunk_from = self.still_shrunk(store, name, &location).await;
        self.record(note, &mut done).await;
        Ok(done)
    }

    /// The size of a larger backup that is still kept. A second small backup does not mean that the data is back.
    async fn still_shrunk(&self, store: &Store, name: &str, new: &Location) -> Option<u64> {
        let state = self.raft.state();
        recorded_backup(&state, name)?.shrunk_from?;
        let prefix = &state.backup_schedule()?.destination;
        let history = self.history(store, prefix, name).await.ok()?;
        let saved = history.all().find(|it| it.location == *new)?;
        Some(history.larger_than(saved)?.compared_bytes)
    }

    /// Tells the cluster about a backup that is stored, and the user if it has shrunk.
    pub(super) async fn record(&self, mut note: BackupNote, done: &mut VolumeDone) {
        let state = self.raft.state();
        if !note.backup.is_dump && MemberVolumes::of(&state, &note.volume).is_some() {
            let warning =
                "the files of one member are no backup of its service: make one with --dump";
            return done.warnings.push(warning.to_owned());
        }
        let is_same =
            backup_record(&state, &note.volume).is_none_or(|volume| volume.data() == note.data);
        note.backup = note
            .backup
            .following(recorded_backup(&state, &note.volume).filter(|_| is_same));
        done.warnings.extend(note.backup.shrunk_from.map(|earlier| {
            let (now, earlier) = (size(note.backup.compared_bytes()), size(earlier));
            format!("this backup has only {now}, and an earlier one had {earlier}: check that no data is missing \
                 from the volume")
        }));
        note.backup.warnings = done
            .warnings
            .iter()
            .take(MAX_WARNINGS)
            .map(|it| short(it))
            .collect();
        if schema::tracks_data(&state)
            && let Err(error) = self.commit(Command::NoteBackup(Box::new(note))).await
        {
            tracing::warn!(%error, "cannot record the time of a backup");
        }
    }

    /// The backups of a volume below a prefix. Among several clusters, this one is meant.
    pub(crate) async fn history(
        &self,
        store: &Store,
        prefix: &Location,
        name: &str,
    ) -> Result<History> {
        let mut sets = store.sets(prefix).await?;
        swarmlet_core::backup_writers::hide_foreign(&self.raft.state(), &mut sets, prefix);
        self.history_in(&sets, prefix, name)
    }

    fn history_in(&self, sets: &[BackupSet], prefix: &Location, name: &str) -> Result<History> {
        let state = self.raft.state();
        let name = &backup_name(&state, name);
        let own = state.cluster().map(|cluster| &cluster.id);
        let newest = backup_sets::newest(prefix, sets, &Item::Volume(name.to_owned()), own);
        let cluster = &newest.map_err(failed)?.cluster;
        Ok(History::new(
            sets,
            cluster,
            name,
            backup_record(&state, name),
        ))
    }

    /// The backup below a prefix that a request means, with the reasons to doubt it.
    pub(super) async fn choose(
        &self,
        store: &Store,
        prefix: &Location,
        asked: &v1::RestoreVolumeRequest,
    ) -> Result<(Saved, Vec<String>)> {
        let (name, mut sets) = (
            asked.from.as_ref().unwrap_or(&asked.name),
            store.sets(prefix).await?,
        );
        let state = self.raft.state();
        if asked.set.is_none() {
            swarmlet_core::backup_writers::hide_foreign(&state, &mut sets, prefix);
        }
        let has_wal = swarmlet_core::wal::status(&state, name)
            .is_some_and(|status| !status.ranges.is_empty());
        match check_stored(&sets, prefix, &backup_name(&state, name), asked) {
            Err(_) if has_wal => {
                return Err(failed(format_args!(
                    "volume {name} has no dump in {prefix}: to use its continuous backup, pass --at with a time or latest"
                )));
            }
            checked => checked?,
        }
        let history = self.history_in(&sets, prefix, name)?;
        let is_chosen = (asked.set.is_some() && !asked.is_set_implied) || asked.from.is_some();
        if !is_chosen && !asked.is_export && !asked.is_rehearsal && asked.path.is_none() {
            let state = self.current().await;
            // A backup may be much younger than its set.
            let recorded = recorded_backup(&state, name);
            let time = |saved: &Saved| {
                let same = recorded.filter(|last| last.location == saved.location.to_string());
                same.map_or(saved.set, |last| last.at)
            };
            let (volume, backup_at) = (name, history.of_present_data().map(time));
            losses(&state, Request::RestoreLatest { volume, backup_at })?;
            self.latest_backup_at.get_or_init(|| backup_at);
        }
        let mut candidates = history.candidates();
        // A script that names the prefix has always got the newest backup, and now also gets a warning.
        if asked.location.as_deref() == Some("") {
            let larger = candidates.iter().filter_map(|it| history.larger_than(it));
            candidates.extend(Vec::from_iter(larger));
        }
        let saved = match (&asked.set, &candidates[..]) {
            (Some(set), _) => named(&history, set, prefix)?,
            (None, [only]) => *only,
            (None, several) => {
                // These replace no volume, and are about the data in use.
                let is_retrieval = asked.is_export || asked.path.is_some();
                let present = history.of_present_data().filter(|saved| {
                    asked.is_rehearsal || (is_retrieval && history.larger_than(saved).is_none())
                });
                present.ok_or_else(|| undecided(&history, several, asked))?
            }
        };
        self.tell(Kind::Set(saved.set_name()));
        let warning = history.larger_than(saved).map(|larger| {
            format!(
                "This backup has {}, less than half of an earlier one ({}). If data is missing, restore the earlier \
                 backup with --set {}.",
                size(saved.compared_bytes),
                size(larger.compared_bytes),
                larger.set_name()
            )
        });
        let state = self.raft.state();
        let last = recorded_backup(&state, name);
        let is_elsewhere =
            |it: &&LastBackup| !it.location.starts_with(&prefix.join("").to_string());
        let is_listed = |last: &LastBackup| {
            history
                .all()
                .any(|saved| saved.location.to_string() == last.location)
        };
        let newer = last.filter(|it| asked.set.is_none() && it.at > saved.set && !is_listed(it));
        let newer = newer.map(|it| {
            if !is_elsewhere(&it) && it.location.contains("/volumes/") {
                return format!("A newer backup, from {}, is no longer in {prefix}.", it.at);
            }
            let place = Some(&*it.location).filter(|it| !it.is_empty());
            format!(
                "A newer backup, from {}, is in {}.",
                it.at,
                place.unwrap_or("a file")
            )
        });
        Ok((saved.clone(), warning.into_iter().chain(newer).collect()))
    }

    /// Keeps the schedule from removing the sets about which a user is asked.
    pub(super) async fn keep_sets(&self) -> Result<()> {
        if schema::tracks_data(&self.raft.state()) {
            drop(
                self.begin(new_operation(plan_question(), Operation::MAX_STOP)?)
                    .await?,
            );
        }
        Ok(())
    }
}

/// Explains why the sets have no backup of the volume `name` that a request could mean.
fn check_stored(
    sets: &[BackupSet],
    prefix: &Location,
    name: &str,
    asked: &v1::RestoreVolumeRequest,
) -> Result<()> {
    let has_any = sets.iter().any(|set| set.has_volume(name));
    let newest = sets
        .iter()
        .rfind(|set| set.has_volume(name) || set.without_base.contains(name));
    let is_meant = |set: &BackupSet| match &asked.set {
        Some(given) => given.contains(&backup_sets::time_name(set.time)),
        None => newest == Some(set),
    };
    let broken = sets
        .iter()
        .rfind(|set| set.without_base.contains(name) && is_meant(set));
    if let Some((_, base)) = broken.and_then(|set| set.bases().find(|(of, _)| *of == name)) {
        return Err(failed(format_args!(
            "this backup has only the changes since backup set {}, whose full backup is missing from {prefix} or cut off: \
             put that back, or pass --set with a complete set from `swarmlet cluster backups ls`",
            backup_sets::time_name(base)
        )));
    }
    let last = sets
        .iter()
        .rev()
        .map(|set| Vec::from_iter(set.items.keys().filter_map(Item::volume)))
        .find(|names| !names.is_empty());
    let advice = match last.map(|names| names.join(", ")) {
        _ if has_any => return Ok(()),
        None if prefix.is_bucket() => "check the name and the prefix".to_owned(),
        None => "check `swarmlet cluster backups ls`, and that all managers share this directory"
            .to_owned(),
        Some(names) if asked.from.is_some() || asked.is_export || asked.is_rehearsal => {
            format!("the newest backups are of {names}")
        }
        Some(names) => format!(
            "check the name; to restore the backup of another volume ({names}), add --from VOLUME"
        ),
    };
    Err(failed(format_args!(
        "there is no backup of volume {name} in {prefix}: {advice}"
    )))
}

/// `set` is the name of a set, or its location as `cluster backups ls` prints it.
fn named<'a>(history: &'a History, set: &str, prefix: &Location) -> Result<&'a Saved> {
    let name = set.trim_end_matches('/').rsplit('/').next().unwrap_or(set);
    history
        .all()
        .find(|it| it.set_name() == name)
        .ok_or_else(|| {
            let newest: Vec<String> = history.all().take(5).map(Saved::set_name).collect();
            failed(format_args!(
                "{prefix} has no backup set {name:?} with this volume; the newest ones are {}",
                newest.join(", ")
            ))
        })
}

fn undecided(
    history: &History,
    several: &[&Saved],
    asked: &v1::RestoreVolumeRequest,
) -> VolumeError {
    let describe = |saved: &Saved| {
        let whose = match history.is_present(saved) {
            true => format!("the volume's current generation, since {}", saved.data),
            false => "an earlier generation of the volume".to_owned(),
        };
        let shrunk = history
            .larger_than(saved)
            .map_or("", |_| "; it has shrunk to less than half");
        format!(
            "{} from {}, {whose}{shrunk}",
            size(saved.compared_bytes),
            saved.set
        )
    };
    if asked.can_choose {
        let sets = several.iter().map(|it| (it.set_name(), describe(it)));
        return VolumeError::Undecided(sets.collect::<BTreeMap<_, _>>());
    }
    let objects = several
        .iter()
        .map(|it| format!("{} ({})", it.location, describe(it)));
    failed(format_args!(
        "several backups of the volume have different contents, so specify one of them: {}",
        objects.collect::<Vec<_>>().join("; ")
    ))
}

impl From<StoreError> for VolumeError {
    fn from(error: StoreError) -> Self {
        failed(error)
    }
}
