//! Decides when the leader makes a backup set, and of which volumes.
//!
//! ```text
//! due ─▶ begin ─▶ marker ─▶ each planned volume ─▶ the cluster ─▶ list, remove old sets ─▶ succeed
//!        (log)      └──────────────┴── failure ────────┴─▶ fail (log) ─▶ pause ─▶ continue the same set      (log)
//! ```
//!
//! The state says which set is open, and the destination says which of its objects exist. An attempt stores only the
//! missing ones. [`backup_sets`](crate::backup_sets) has the names, and `manager/src/scheduled` carries attempts out.
//!
//! A volume is in the set by its mark, or else by default: see `defaults.rs`. Between two sets, the leader stores
//! [first backups](crate::first_backups), and makes [test restores](crate::test_restores).
//!
//! # Invariants
//!
//! - [`due`] reads only the state and the time. A new leader therefore neither skips nor repeats a set.
//! - A volume's tasks stop for one successful copy per set, however often other parts of the set fail.
//! - The cluster's backup is written last. If a marked volume is missing, the set is first marked as incomplete. The attempt
//!   that completes the set writes the cluster's backup again: see [`renews_cluster`].
//! - Sets are removed only after the destination has listed newer ones: see [`removals`](crate::backup_sets::removals).
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader dies or is replaced | the next leader discards unfinished uploads, and continues the set |
//! | the destination fails, or a permission is missing | the attempt fails before a task stops |
//! | the destination has lost a set, or its mount | see `destination` |
//! | a volume's node is down, or its dump fails | the other volumes and the cluster are stored; the set stays incomplete |
//! | attempts keep failing | pauses double up to the interval; each volume keeps its last backup; `doctor` and a notification say so |
//! | a set takes longer than the interval | the next one waits for half an interval, or for its time of day, so that tasks run in between |
//! | `swarmlet reboot` works on a host | the next set waits for at most an hour, unless a user asks for it |
//! | all managers were off for several intervals | one set is made |
//! | the destination is changed or removed | the attempt ends; the old destination is not touched again |
//! | the cluster is restored on a new host | nothing is due until its volumes have returned, for at most an hour |

mod defaults;
mod destination;
mod marks;
#[cfg(test)]
mod tests;
mod time_of_day;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarmlet_primitives::Backoff;

use crate::command::Command;
use crate::model::{
    BackupFailure, BackupMethod, BackupSchedule, GoodBackup, InvalidSpec, LastBackup, Location,
    Mount, MountKind, Node, Part, Placeholder, Service, Timestamp, Version, cut, template,
};
use crate::rules::members::{MemberVolumes, backup_name, backup_record};
use crate::rules::{DEFAULT_BACKUPS, is_in_force};
use crate::state::State;
#[cfg(test)]
pub(crate) use defaults::tests::{postgres, running};
pub use defaults::{Unprotected, default_advice, unprotected};
pub use destination::{Mounts, Observation, last_backup};
pub(crate) use marks::{UNCHECKED_REMEDY, unchecked_dumps};
pub use marks::{dump_mark, is_skipped, mark_advice, mark_of, mark_warnings, misplaced_marks};

/// The settings of a user who names only the destination: the days of one week.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(24 * 3600);
const DEFAULT_KEEP: u32 = 7;

/// Each set may stop tasks for some seconds.
const MIN_INTERVAL: Duration = Duration::from_secs(60);

/// A longer interval is probably a typing error.
const MAX_INTERVAL: Duration = Duration::from_secs(365 * 24 * 3600);

/// Each attempt lists all sets.
const MAX_KEEP: u32 = 1000;

/// The pause after the first failure. A host reboots in less time.
const FIRST_PAUSE: Duration = Duration::from_secs(300);

/// How long sets wait for the volumes of a restored cluster. One that cannot return must not end all backups.
const RETURN_WITHIN: Duration = Duration::from_secs(3600);

/// How long a set waits for the reboot of a host. An abandoned reboot must not end all backups.
const REBOOT_WITHIN: Duration = Duration::from_secs(3600);

/// Every manager stores the reason. It has room for the errors of a few volumes.
const MAX_REASON_BYTES: usize = 2000;

/// What the leader does now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// Record that a new set is open, with [`BackupSchedule::begin`].
    Begin,
    /// Store what the set of this time lacks.
    Continue(Timestamp),
}

/// The settings that a user gives. The others stay.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// See [`BackupSchedule::destination`].
    pub destination: Option<Location>,
    /// See [`BackupSchedule::interval`].
    pub interval: Option<Duration>,
    /// See [`BackupSchedule::keep`].
    pub keep: Option<u32>,
    /// The time of day as `HH:MM`, or `none`.
    pub at: Option<String>,
    /// The zone of that time.
    pub timezone: Option<String>,
    /// Which backups get a test restore.
    pub verification: Option<Verification>,
}

/// The values of `--backup-verify`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// No backup.
    Never,
    /// Some built-in dumps: see [`test_restores`](crate::test_restores).
    Auto,
    /// Each backup of each set.
    Always,
}

/// What is due, for a leader that is not in the middle of an attempt.
#[must_use]
pub fn due(state: &State, now: Timestamp) -> Option<Due> {
    let schedule = state.writable_schedule()?;
    if is_paused(state, now) {
        return None;
    }
    // A set would lack the volumes of a host that is drained or down.
    let is_rebooting = state
        .nodes()
        .filter_map(Node::rebooting_since)
        .any(|since| now < since.min(schedule.next_set()).after(REBOOT_WITHIN));
    if schedule.requested.is_some() || (now >= schedule.next_set() && !is_rebooting) {
        return Some(Due::Begin);
    }
    let open = schedule.open?;
    let failure = schedule.last_failure.as_ref().filter(|it| it.set == open);
    let pause = Backoff::new(FIRST_PAUSE, Duration::MAX).delay(schedule.failures.saturating_sub(1));
    let is_ready = failure.is_none_or(|failure| now >= failure.at.after(pause));
    is_ready.then_some(Due::Continue(open))
}

/// Whether a restored cluster still waits for its data. An incarnation is the time of its restore.
#[must_use]
pub fn is_paused(state: &State, now: Timestamp) -> bool {
    let cluster = state.cluster().filter(|it| it.returning.is_some());
    cluster.is_some_and(|it| now.since(Timestamp(it.incarnation)) < RETURN_WITHIN)
}

/// Whether the attempt that completes a set replaces the cluster's backup of an earlier attempt, which may have the mistake
/// that made a volume fail. A cluster that was restored from this set must not replace its origin.
#[must_use]
pub fn renews_cluster(state: &State, set: Timestamp) -> bool {
    state
        .cluster()
        .is_some_and(|cluster| set.0 >= cluster.incarnation)
}

/// The volumes with a mark, by name. A local volume without a record has no data yet. If services disagree, a dump
/// wins, and `live` loses. A volume without tasks has no container for a dump, but its files are consistent.
#[must_use]
pub fn marked(state: &State) -> BTreeMap<String, BackupMethod> {
    when_idle(state, &in_use(state), marked_by(state, state.services()))
}

/// The volumes of the next set: the [`marked`] ones outside previews, and those with a default method.
#[must_use]
pub fn scheduled(state: &State) -> BTreeMap<String, BackupMethod> {
    let in_use = in_use(state);
    let mut all = defaults::methods(state, &in_use);
    all.extend(marked_by(state, scheduling(state)));
    when_idle(state, &in_use, all)
}

/// Whether a restore that lacks a volume has failed: sets include it, or it is [`unprotected`].
#[must_use]
pub fn should_have_backup(state: &State, name: &str) -> bool {
    let name = backup_name(state, name);
    let is_unprotected = || unprotected(state).iter().any(|data| data.name == name);
    state.backup_schedule().is_some() && (planned(state).contains_key(&name) || is_unprotected())
}

/// The recorded volumes that no set includes, although they are neither [`unprotected`] nor have `x-backup: false`. Their
/// services are gone, or were last deployed by an earlier release.
#[must_use]
pub fn left_out(state: &State) -> Vec<&str> {
    let scheduled = scheduled(state);
    let has_default =
        |name: &str| mounts_of(state, name).any(|(service, _)| service.has_default_backups);
    let names = state.volumes().filter(|volume| {
        let name = &volume.name;
        !scheduled.contains_key(name)
            && !is_skipped(state, name)
            && (volume.is_per_node || !has_default(name))
    });
    names.map(|volume| volume.name.as_str()).collect()
}

/// Whether all managers know default backups, and what they record.
#[must_use]
pub fn knows_defaults(state: &State) -> bool {
    is_in_force(state, DEFAULT_BACKUPS)
}

/// The services whose marks schedule backups. Those of a preview only say how a command backs a volume up.
pub(crate) fn scheduling(state: &State) -> impl Iterator<Item = &Service> {
    let services = state.services();
    services.filter(|service| !state.is_in_preview(service))
}

fn marked_by<'a>(
    state: &State,
    services: impl Iterator<Item = &'a Service>,
) -> BTreeMap<String, BackupMethod> {
    let mut marked = BTreeMap::<String, BackupMethod>::new();
    for service in services.filter(|service| !service.removing) {
        for (source, method) in service.spec.backup_marks() {
            let local = state
                .volumes()
                .filter(|volume| is_named(service, source, &volume.name));
            let is_shared = method == BackupMethod::Live && !service.spec.can_mark(source);
            let shared = is_shared.then(|| service.volume_of_slot(source, 1));
            for name in local.map(|volume| volume.name.clone()).chain(shared) {
                let known = marked.entry(name).or_insert(BackupMethod::Live);
                *known = method.clone().max(known.clone());
            }
        }
    }
    marked
}

fn in_use(state: &State) -> BTreeSet<String> {
    let tasks = state
        .tasks()
        .filter(|task| task.is_member() && task.is_live());
    tasks.flat_map(|task| task.volumes()).collect()
}

/// Replaces the dump of each volume without tasks by a copy of its files.
fn when_idle(
    state: &State,
    in_use: &BTreeSet<String>,
    mut marked: BTreeMap<String, BackupMethod>,
) -> BTreeMap<String, BackupMethod> {
    for (name, method) in &mut marked {
        if *method != BackupMethod::Live
            && !in_use.contains(name)
            && MemberVolumes::of(state, name).is_none()
        {
            *method = BackupMethod::Files;
        }
    }
    marked
}

/// The backups of the next set, by name. The members of a service with a primary share one.
#[must_use]
pub fn planned(state: &State) -> BTreeMap<String, BackupMethod> {
    let marked = scheduled(state).into_iter();
    marked
        .map(|(name, method)| (backup_name(state, &name), method))
        .collect()
}

/// Whether a service marks a volume, which need not have a record.
pub(crate) fn is_marked(state: &State, name: &str) -> bool {
    scheduling(state).any(|service| {
        let mut marks = service.spec.backup_marks();
        marks.any(|(source, _)| is_named(service, source, name))
    })
}

/// Where the backups of a volume are, if the user does not say: with the schedule, unless only commands back it up.
#[must_use]
pub fn usual_place(state: &State, name: &str) -> Option<Location> {
    let scheduled = state.backup_schedule().map(|it| it.destination.clone());
    let last = recorded_backup(state, name);
    let last = last
        .filter(|it| !it.location.is_empty())
        .and_then(|it| crate::backup_sets::prefix_of(&it.location).parse().ok());
    match planned(state).contains_key(&backup_name(state, name)) {
        true => scheduled.or(last),
        false => last.or(scheduled),
    }
}

/// The last backup of a volume's present data, whether the volume is local or on shared storage.
#[must_use]
pub fn recorded_backup<'a>(state: &'a State, name: &str) -> Option<&'a LastBackup> {
    if let Some(volume) = backup_record(state, name) {
        return volume.last_backup.as_ref();
    }
    let mut shared = state.backup_schedule()?.shared_volumes.iter();
    Some(&shared.find(|note| note.volume == name)?.backup)
}

/// Whether the last backup of a volume began before that of a marked database. Rows of that dump may lack their uploads.
#[must_use]
pub fn precedes_dump(state: &State, name: &str) -> bool {
    let began = |name: &str| recorded_backup(state, name).map(|backup| backup.at);
    let mut dumps = planned(state).into_iter();
    dumps.any(|(other, method)| {
        matches!(method, BackupMethod::Dump(_)) && began(&other) > began(name)
    })
}

/// All mounts of a volume in the specifications of services.
pub(crate) fn mounts_of<'a>(
    state: &'a State,
    name: &'a str,
) -> impl Iterator<Item = (&'a Service, &'a Mount)> {
    let mounts = state.services().flat_map(|service| {
        let mounts = service
            .spec
            .task
            .containers
            .iter()
            .flat_map(|container| &container.mounts);
        mounts.map(move |mount| (service, mount))
    });
    mounts.filter(move |(service, mount)| {
        mount.kind == MountKind::Volume && is_named(service, &mount.source, name)
    })
}

/// Whether a mount's source gives this name in some slot.
pub(crate) fn is_named(service: &Service, source: &str, name: &str) -> bool {
    let Ok(parts) = template(source) else {
        return false;
    };
    let mut rest = Some(name);
    for part in parts {
        rest = rest.and_then(|rest| match part {
            Part::Text(text) => rest.strip_prefix(&*text),
            Part::Placeholder(Placeholder::ServiceId) => rest.strip_prefix(service.id.as_str()),
            Part::Placeholder(Placeholder::ServiceName) => {
                rest.strip_prefix(service.spec.name.as_str())
            }
            Part::Placeholder(Placeholder::TaskSlot) => {
                let after = rest.trim_start_matches(|c: char| c.is_ascii_digit());
                (after.len() < rest.len()).then_some(after)
            }
            Part::Placeholder(_) | Part::Property(_) => None,
        });
    }
    rest == Some("")
}

/// The number of sets to keep for a schedule that is turned on again without one. The default could remove most of them.
/// It has room for the set that is due at once.
#[must_use]
pub fn keep_for(complete_sets: usize) -> u32 {
    u32::try_from(complete_sets + 1)
        .unwrap_or(MAX_KEEP)
        .clamp(DEFAULT_KEEP, MAX_KEEP)
}

/// The command that replaces the schedule of `state`.
#[must_use]
pub fn command(state: &State, schedule: Option<BackupSchedule>) -> Command {
    Command::SetBackupSchedule {
        expected: state.backup_schedule().map_or(Version(0), |it| it.version),
        schedule: schedule.map(Box::new),
    }
}

/// The schedule with a user's settings. Another destination starts without a history, so that a set is due at once.
///
/// # Errors
/// A value is out of range, or there is no destination.
pub fn configured(
    known: Option<&BackupSchedule>,
    given: &Settings,
    now: Timestamp,
) -> Result<BackupSchedule, InvalidSpec> {
    let invalid = |text: String| Err(InvalidSpec(text));
    let Some(destination) = given
        .destination
        .as_ref()
        .or(known.map(|it| &it.destination))
    else {
        return invalid(
            "backups have no destination yet: add --backup-to s3://BUCKET/PREFIX".to_owned(),
        );
    };
    if !destination.is_bucket() && !destination.name().starts_with('/') {
        return invalid(format!(
            "invalid destination {destination}: expected s3://BUCKET/PREFIX, or the absolute path of a directory on the managers"
        ));
    }
    if crate::backup_sets::names_object(destination) {
        return invalid(format!(
            "invalid destination {destination}: it is the name of a single backup; specify a prefix"
        ));
    }
    let interval = given
        .interval
        .or(known.map(|it| it.interval))
        .unwrap_or(DEFAULT_INTERVAL);
    if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&interval) {
        return invalid(format!(
            "invalid backup interval {interval:?}: expected 1m to 365d"
        ));
    }
    let keep = given
        .keep
        .or(known.map(|it| it.keep))
        .unwrap_or(DEFAULT_KEEP);
    if !(1..=MAX_KEEP).contains(&keep) {
        return invalid(format!(
            "invalid number of backups to keep {keep}: expected 1 to {MAX_KEEP}"
        ));
    }
    let (verifies, skips_test_restores) = match given.verification {
        Some(given) => (given == Verification::Always, given == Verification::Never),
        None => known.map_or((false, false), |known| {
            (known.verifies, known.skips_test_restores)
        }),
    };
    let mut schedule = match known.filter(|known| known.destination == *destination) {
        Some(known) => BackupSchedule {
            interval,
            keep,
            verifies,
            skips_test_restores,
            ..known.clone()
        },
        None => BackupSchedule {
            version: Version(0),
            destination: destination.clone(),
            interval,
            keep,
            verifies,
            skips_test_restores,
            test_restores: Vec::new(),
            at: None,
            since: now,
            requested: None,
            open: None,
            last_good: None,
            last_failure: None,
            failures: 0,
            observed: None,
            shared_volumes: Vec::new(),
            wal: Vec::new(),
            latest_state: None,
        },
    };
    schedule.test_restores.retain(|_| !skips_test_restores);
    time_of_day::configure(&mut schedule, known, given, now)?;
    Ok(schedule)
}

impl BackupSchedule {
    /// When the next set begins, unless a user asks for one earlier.
    #[must_use]
    pub fn next_set(&self) -> Timestamp {
        let fixed = self.at.as_ref().map(|at| at.next);
        match (self.open, &self.last_good) {
            (Some(open), _) => {
                let failure = self.last_failure.as_ref().filter(|it| it.set == open);
                let ended = failure.map_or(open, |failure| failure.at);
                // A late attempt of a set must not delay the next set by much.
                fixed
                    .unwrap_or(open.after(self.interval))
                    .max(ended.after(FIRST_PAUSE.min(self.interval / 2)))
            }
            (None, Some(good)) => {
                let rested = good.at.after(self.interval / 2);
                fixed.unwrap_or(good.set.after(self.interval).max(rested))
            }
            (None, None) => self.since,
        }
    }

    /// Whether a whole set is missing: the newest complete one is older than two intervals.
    #[must_use]
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        self.age(now) > self.interval.saturating_mul(2)
    }

    /// The age of the newest complete set or, without one, of the schedule.
    #[must_use]
    pub fn age(&self, now: Timestamp) -> Duration {
        now.since(self.last_good.as_ref().map_or(self.since, |good| good.set))
    }

    /// Asks for a set now. The set that fulfils the request has the returned time, or a later one.
    pub fn request(&mut self, now: Timestamp) -> Timestamp {
        let unused = self.unused_time(now);
        *self.requested.get_or_insert(unused)
    }

    /// Opens a new set, and gives an open one up.
    pub fn begin(&mut self, now: Timestamp) {
        let requested = self.requested.take().unwrap_or_default();
        self.open = Some(self.unused_time(now).max(requested));
        time_of_day::plan(self, now);
    }

    /// Records that the open set is complete.
    pub fn succeed(&mut self, good: GoodBackup) {
        let now = good.at;
        self.observed
            .iter_mut()
            .for_each(|observed| observed.supersede(now));
        (self.open, self.last_good, self.failures) = (None, Some(good), 0);
        time_of_day::plan(self, now);
    }

    /// Records a failed attempt.
    pub fn fail(&mut self, set: Timestamp, reason: &str, now: Timestamp) {
        self.failures = self.failures.saturating_add(1);
        self.last_failure = Some(BackupFailure {
            set,
            at: now,
            reason: cut(reason.replace(char::is_control, " "), MAX_REASON_BYTES),
        });
    }

    fn latest(&self) -> Option<Timestamp> {
        self.open.or(self.last_good.as_ref().map(|good| good.set))
    }

    /// The names of sets have whole seconds.
    fn unused_time(&self, now: Timestamp) -> Timestamp {
        let after_latest = self.latest().map(|it| it.after(Duration::from_secs(1)));
        Timestamp(now.0 / 1000 * 1000).max(after_latest.unwrap_or_default())
    }
}
