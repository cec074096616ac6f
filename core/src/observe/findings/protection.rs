//! Data that a restore may not bring back, although the last set has succeeded.

use std::time::Duration;

use super::FindingLevel::{Problem, Warning};
use super::{Finding, FindingObject};
use crate::backup_schedule::{planned, unprotected};
use crate::backup_sets::time_name;
use crate::model::{BackupSchedule, TestRestore, Timestamp};
use crate::operations::members::backup_record;
use crate::state::State;

const BACKUPS: &str = "backups";

/// The time for a deployment and the first backup of its new volumes.
const FIRST_BACKUP_WITHIN: Duration = Duration::from_secs(1800);

pub(super) fn find(state: &State, now: Timestamp) -> Vec<Finding> {
    let Some(schedule) = state.writable_schedule() else {
        return Vec::new();
    };
    let mut found = Vec::from_iter(unprotected(state).into_iter().map(|data| {
        let object = match backup_record(state, &data.name) {
            Some(_) => FindingObject::Volume(data.name.clone()),
            None => FindingObject::Service(data.service),
        };
        Problem
            .of(BACKUPS, data.text, &data.remedy)
            .posted("backup-unprotected", &data.name, Some(now))
            .about(object)
    }));
    // A cluster that hosts join by their roles has its key in Parameter Store.
    if state
        .cluster()
        .is_some_and(|cluster| !cluster.is_backup_key_shown && cluster.spec.aws.is_none())
    {
        let text = "the backup key has never been shown, and a new host cannot restore a backup without it";
        let remedy = "run `swarmlet cluster backup-key`, and keep the key outside the cluster";
        found.push(
            Warning
                .of(BACKUPS, text, remedy)
                .named("backup-key-unsaved"),
        );
    }
    for name in planned(state).into_keys() {
        let tests = schedule.test_restores.iter();
        let own = tests.filter(|test| test.volume == name).filter_map(of_test);
        let own = Vec::from_iter(own.chain(without_backup(state, schedule, &name, now)));
        found.extend(FindingObject::Volume(name).owning(own));
    }
    found
}

fn of_test(test: &TestRestore) -> Option<Finding> {
    let name = &test.volume;
    let Some(reason) = &test.failure else {
        let text = format!(
            "the test restore of volume {name} is postponed: {}",
            test.postponed.as_ref()?
        );
        let remedy = "give a node room for a second server of the database; to turn test restores off, run `swarmlet cluster update \
                      --backup-verify=false`";
        return Some(Warning.of(BACKUPS, text, remedy).named("backup-untested"));
    };
    let passed = test.passed_set.map_or_else(
        || "no earlier dump has passed".to_owned(),
        |set| {
            format!(
                "the last dump that has passed is in backup set {}",
                time_name(set)
            )
        },
    );
    let text = format!("the test restore of volume {name} has failed: {reason}");
    let remedy = format!(
        "{passed}; fix the cause, then make and test a new dump with `swarmlet cluster backups run`"
    );
    let subject = format!("volume {name}");
    Some(
        Problem
            .of(BACKUPS, text, &remedy)
            .posted("backup-test-failed", &subject, Some(test.at)),
    )
}

/// An open set reports its own failures.
fn without_backup(
    state: &State,
    schedule: &BackupSchedule,
    name: &str,
    now: Timestamp,
) -> Option<Finding> {
    let volume = backup_record(state, name).filter(|volume| volume.last_backup.is_none())?;
    let good = schedule
        .last_good
        .as_ref()
        .filter(|_| schedule.open.is_none())?;
    (volume.data() > good.set && now.since(volume.data()) > FIRST_BACKUP_WITHIN).then(|| {
        let text = format!("volume {name} has no backup yet");
        let remedy = "wait for the next backup set, or run `swarmlet cluster backups run`";
        Warning.of(BACKUPS, text, remedy).named("backup-pending")
    })
}
