//! Volumes, their backups, and stored images.

use std::collections::BTreeSet;
use std::time::Duration;

use super::FindingLevel::{self, Problem, Warning};
use super::{BACKUP, Finding, FindingObject, counted};
use crate::model::{BackupMethod, BackupSchedule, LastBackup, Operation, Task, Timestamp, Volume};
use crate::moment::ago;
use crate::operations::members::{
    MemberVolumes, backup_name, backup_record, incomplete_data, restore_advice,
};
use crate::state::State;
use crate::volumes::{self, Presence, presence};
use crate::{backup_schedule, backup_sets, images};

const BACKUPS: &str = "backups";
const MISSING: &str = "volume-missing";
const IN_DOUBT: &str = "volume-in-doubt";

/// The time for a node to report a volume that a restore or a move has given it.
const REPORTING: Duration = Duration::from_secs(60);

/// The time for a set that makes up for missed ones, as after a restore of the cluster, unless the interval is shorter.
const CATCHING_UP: Duration = Duration::from_secs(1800);

pub(super) fn find(state: &State, now: Timestamp) -> Vec<Finding> {
    let members = state.tasks().filter(|task| task.is_member());
    let in_use: BTreeSet<String> = members.flat_map(Task::plain_volumes).collect();
    let mut found = Vec::new();
    for volume in state.volumes().filter(|it| !it.is_per_node) {
        let object = FindingObject::Volume(volume.name.clone());
        found.extend(object.owning(absent(state, volume, &in_use, now)));
    }
    found.extend(last_backups(state));
    found.extend(MemberVolumes::all(state).filter_map(|members| incomplete(members, now)));
    if let Some(schedule) = state.writable_schedule() {
        let is_true =
            |age: &Finding| age.level != FindingLevel::Ok || schedule.missing_set().is_none();
        found.extend(Some(age(state, schedule, now)).filter(is_true));
        found.extend(lost(schedule, now));
        found.extend(without_base(schedule, now));
        found.extend(other_writer(schedule, now));
        found.extend(failing(schedule));
        found.extend(latest_changes(schedule, now));
        found.extend(unmarked(state, &in_use));
    }
    for (owner, problem) in images::problems_by_owner(state) {
        let object = match owner {
            images::ProblemOwner::Image(name) => FindingObject::Image(name.to_owned()),
            images::ProblemOwner::Service(name) => FindingObject::Service(name.to_owned()),
        };
        let (text, remedy) = problem.split_once(": ").unwrap_or((&problem, ""));
        found.push(
            Problem
                .of("images", text, remedy)
                .named("image-copies")
                .about(object),
        );
    }
    found
}

/// The node of a volume does not have the data that the record names.
fn absent(
    state: &State,
    volume: &Volume,
    in_use: &BTreeSet<String>,
    now: Timestamp,
) -> Vec<Finding> {
    let (name, host) = (&volume.name, &volume.hostname);
    let unclear = || {
        [MISSING, IN_DOUBT]
            .map(|kind| Finding::unclear(kind, name))
            .to_vec()
    };
    let restore = || volumes::remedy(state, name, None);
    let is_exchanged = |it: &Operation| {
        let is_recent = it.is_active() || now.since(it.since) < REPORTING;
        is_recent && it.kind.stops_tasks() && it.target.is_some() && it.volumes.contains(name)
    };
    let (kind, what, remedy) = match presence(state, volume) {
        Presence::Present => return Vec::new(),
        _ if state.operations().any(is_exchanged) => return unclear(),
        _ if volumes::is_in_doubt(state, volume) => (
            IN_DOUBT,
            "is in doubt: it may be outdated",
            volumes::choices(state, volume),
        ),
        Presence::Unknown => return unclear(),
        // Users delete the volumes of removed services with the engine's commands.
        _ if !in_use.contains(name) => return unclear(),
        Presence::Missing => (MISSING, "no longer exists", restore()),
        Presence::Replaced => (MISSING, "was removed and created again", restore()),
    };
    let found = Warning.of(
        "volumes",
        format!("volume {name} on {host} {what}"),
        &remedy,
    );
    vec![found.posted(kind, name, Some(now))]
}

pub(super) fn second_servers(state: &State) -> impl Iterator<Item = Finding> {
    let problems = crate::second_servers::problems(state).into_iter();
    problems.map(|problem| {
        Problem
            .of("volumes", problem.text, &problem.remedy)
            .named("second-server")
            .about(FindingObject::Service(problem.service.to_owned()))
    })
}

pub(super) fn unchecked_dumps(service: &crate::model::Service) -> impl Iterator<Item = Finding> {
    let texts = backup_schedule::unchecked_dumps(&service.spec);
    texts.map(|text| {
        Warning
            .of(BACKUPS, text, backup_schedule::UNCHECKED_REMEDY)
            .named("dump-unchecked")
    })
}

/// Clients wait for a restore that is not running. A restored cluster reports its own failures.
fn incomplete(members: MemberVolumes<'_>, now: Timestamp) -> Option<Finding> {
    let (text, name) = (incomplete_data(members)?, &members.service.spec.name);
    if members.operations().any(Operation::is_active) {
        return Some(Finding::unclear(super::RESTORE_INCOMPLETE, name));
    }
    let object = FindingObject::Service(name.clone());
    if members.awaits_dump() {
        let advice = format!(
            "the leader loads the dump when a healthy primary is listed by `swarmlet service ps {name}`"
        );
        return Some(
            Warning
                .of(BACKUPS, text, &advice)
                .named("restore-waiting")
                .about(object),
        );
    }
    Some(
        Problem
            .of(BACKUPS, text, &restore_advice(members))
            .posted(super::RESTORE_INCOMPLETE, name, Some(now))
            .about(object)
            .outage(),
    )
}

fn last_backups(state: &State) -> Vec<Finding> {
    let is_own = |volume: &&Volume| {
        volume.last_backup.is_some()
            && !volume.is_per_node
            && backup_record(state, &volume.name).is_some_and(|record| record.name == volume.name)
    };
    let local = state.volumes().filter(is_own);
    let local = local.filter_map(|volume| {
        Some((
            backup_name(state, &volume.name),
            volume.last_backup.as_ref()?,
        ))
    });
    let shared = state
        .backup_schedule()
        .into_iter()
        .flat_map(|schedule| &schedule.shared_volumes);
    let all = local.chain(shared.map(|note| (note.volume.clone(), &note.backup)));
    let found = all.flat_map(|(name, backup)| {
        let own = [shrunk(&name, backup), live_database(state, &name, backup)];
        FindingObject::Volume(name).owning(own.into_iter().flatten())
    });
    found.collect()
}

fn live_database(state: &State, name: &str, backup: &LastBackup) -> Option<Finding> {
    let files = backup.database_files.as_ref()?;
    backup_schedule::marked(state)
        .remove(name)
        .filter(|method| *method == BackupMethod::Live)?;
    let remedy = if state.volume(name).is_some() {
        "if a task writes to them, write `x-backup: true`, or move the database to a separate volume with a dump"
    } else {
        "if a task writes to them, move the database to a local volume with a dump"
    };
    let text = format!(
        "the live backup of volume {name} has database files, which may not restore: {files}"
    );
    Some(Warning.of(BACKUPS, text, remedy).posted(
        "backup-database",
        &format!("volume {name}"),
        Some(backup.at),
    ))
}

fn other_writer(schedule: &BackupSchedule, now: Timestamp) -> Option<Finding> {
    let until = schedule
        .observed
        .as_ref()?
        .other_writer_until
        .filter(|until| now < *until)?;
    let found = Problem.of(
        BACKUPS,
        format!(
            "two clusters write backups to {}, because one was restored while the other still runs; a restore on a new host \
             may take the data of either",
            schedule.destination
        ),
        &format!(
            "stop swarmlet on the hosts of the cluster that does not serve your users, then in the other one run `swarmlet \
             cluster backups run`; this problem then ends by {until}"
        ),
    );
    Some(found.posted("backup-two-writers", "cluster", Some(now)))
}

fn without_base(schedule: &BackupSchedule, now: Timestamp) -> Option<Finding> {
    let sets = &schedule.observed.as_ref()?.sets_without_base;
    let (newest, place) = (sets.first()?, &schedule.destination);
    let found = Warning.of(
        BACKUPS,
        format!("{place} has lost the full backup that is the base of these backup sets: {}", sets.join(", ")),
        "make sure that nothing else deletes old backup sets, then run `swarmlet cluster backups run`; this warning ends \
         when the incomplete sets expire",
    );
    Some(
        found
            .posted("backup-base-lost", "cluster", Some(now))
            .numbered(newest),
    )
}

fn shrunk(name: &str, backup: &LastBackup) -> Option<Finding> {
    let (before, bytes) = (backup.shrunk_from?, backup.compared_bytes());
    let found = Warning.of(
        BACKUPS,
        format!("the last backup of volume {name} has shrunk from {before} to {bytes} bytes"),
        &format!(
            "check the data and the dump command; if nothing is missing, remove each \
         larger backup set from before {} with `swarmlet cluster backups rm SET`",
            backup.at
        ),
    );
    let found = found.posted("backup-shrunk", &format!("volume {name}"), Some(backup.at));
    Some(found.numbered(before))
}

fn age(state: &State, schedule: &BackupSchedule, now: Timestamp) -> Finding {
    let is_protected = backup_schedule::unprotected(state).is_empty();
    let complete = if is_protected { "complete " } else { "" };
    let place = &schedule.destination;
    let age = |time| ago(now.since(time)).to_lowercase();
    let text = match &schedule.last_good {
        Some(_) if schedule.missing_set().is_some() => {
            format!("{place} is missing its last complete backup set")
        }
        Some(good) => format!(
            "the last {complete}backup set in {place} is {} old",
            age(good.set)
        ),
        None => format!("{place} has no complete backup set yet"),
    };
    if !schedule.is_overdue(now) {
        return FindingLevel::Ok.of(BACKUPS, text, "");
    }
    let patience = CATCHING_UP.min(schedule.interval);
    let from = match schedule.failures {
        0 => schedule.open.map(|open| open.after(patience)),
        _ => Some(now),
    };
    let found = Warning.of(
        BACKUPS,
        format!("backups are overdue: {text}"),
        "to find the overdue volume, run `swarmlet volume ls`; to see the error, run `swarmlet cluster backups run`",
    );
    found.posted("backup-overdue", "cluster", from)
}

fn lost(schedule: &BackupSchedule, now: Timestamp) -> Option<Finding> {
    const ACCEPT: &str = "`swarmlet cluster update --backup-accept-loss`";
    let (place, loss) = (&schedule.destination, schedule.loss(now)?);
    let set = backup_sets::time_name(loss.set);
    let (text, remedy) = if let Some(mount) = &loss.unmounted {
        (
            format!("{mount} is not mounted on the leader, so backup set {set} is missing from {place}, and no new \
                     backups are written"),
            "mount the backup destination again on the leader; to write to the leader's own disk instead, run \
             `swarmlet cluster update --backup-accept-unmounted`".to_owned(),
        )
    } else {
        let part = if loss.is_partial { "a part of " } else { "" };
        let cause = if place.is_bucket() {
            "check the bucket's lifecycle rules, and who can delete its objects"
        } else {
            "check what deletes files in that directory, and that all managers have the same directory"
        };
        let end = match loss.ends_at {
            Some(end) => format!("to clear this warning before {end}, run {ACCEPT}"),
            None => "then create a new backup set with `swarmlet cluster backups run`".to_owned(),
        };
        (
            format!("{place} has lost {part}backup set {set}"),
            format!("{cause}; {end}"),
        )
    };
    let found = Warning.of(BACKUPS, text, &remedy);
    Some(
        found
            .posted("backup-lost", "cluster", Some(now))
            .numbered(set),
    )
}

fn latest_changes(schedule: &BackupSchedule, now: Timestamp) -> Option<Finding> {
    let record = schedule.latest_state.as_ref()?;
    let mut failures = [&record.state_failure, &record.image_failure].into_iter();
    let reason = failures.find(|reason| !reason.is_empty())?;
    let found = Problem.of(
        BACKUPS,
        format!("the latest changes of the cluster have no backup: {reason}"),
        "fix the cause; the leader retries automatically",
    );
    Some(found.posted("backup-state-failed", "cluster", Some(now)))
}

/// The attempt itself reports each part that has failed. Those incidents last as long as this finding.
fn failing(schedule: &BackupSchedule) -> Option<Finding> {
    let failure = schedule
        .last_failure
        .as_ref()
        .filter(|_| schedule.failures > 0)?;
    let attempts = counted(schedule.failures, "attempt");
    let found = Warning.of(
        BACKUPS,
        format!(
            "{attempts} failed, last at {}: {}",
            failure.at, failure.reason
        ),
        "fix the cause, then run `swarmlet cluster backups run`",
    );
    Some(found.posted(BACKUP, "cluster", None))
}

fn unmarked(state: &State, in_use: &BTreeSet<String>) -> Option<Finding> {
    let mut names = backup_schedule::left_out(state);
    names.retain(|name| in_use.contains(*name));
    (!names.is_empty()).then(|| {
        Warning
            .of(
                BACKUPS,
                format!(
                    "these volumes are in use, but not backed up: {}",
                    names.join(", ")
                ),
                &format!(
                    "deploy their services again, which gives them the default backup; or {}",
                    backup_schedule::mark_advice(state, &names)
                ),
            )
            .named("backup-unmarked")
    })
}
