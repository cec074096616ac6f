//! Random schedules of backups.

use proptest::option;
use proptest::prelude::*;
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    BackupFailure, BackupSchedule, BackupTime, DestinationState, GoodBackup, LastBackup, LostSet,
    MissingBackup,
};

use super::{duration, one_of, text, timestamp, version};

pub(crate) fn schedule() -> BoxedStrategy<Option<BackupSchedule>> {
    let good = (timestamp(), timestamp(), any::<u64>(), any::<u32>());
    let good = good.prop_map(|(set, at, bytes, volumes)| GoodBackup {
        set,
        at,
        bytes,
        volumes,
    });
    let failure = (timestamp(), timestamp(), text());
    let failure = failure.prop_map(|(set, at, reason)| BackupFailure { set, at, reason });
    let at = (text(), text(), timestamp());
    let at = at.prop_map(|(time, timezone, next)| BackupTime {
        time,
        timezone,
        next,
    });
    let fields = (
        (option::of(at), any::<bool>(), option::of(observed())),
        (
            version(),
            one_of(&["/mnt/a b", "s3://shop", "s3://shop/a/ü"]),
            duration(),
        ),
        (
            timestamp(),
            option::of(timestamp()),
            option::of(timestamp()),
        ),
        (option::of(good), option::of(failure), any::<(u32, u32)>()),
    );
    let schedule = fields.prop_map(
        |(
            (at, verifies, observed),
            (version, destination, interval),
            (since, requested, open),
            (last_good, last_failure, (keep, failures)),
        )| BackupSchedule {
            version,
            destination: destination.parse().unwrap(),
            interval,
            keep,
            at,
            verifies,
            since,
            requested,
            open,
            last_good,
            last_failure,
            failures,
            observed,
            shared_volumes: Vec::new(),
        },
    );
    let shared = proptest::collection::vec(super::operation::backup_note(), 0..2);
    let schedule = (schedule, shared).prop_map(|(schedule, shared_volumes)| BackupSchedule {
        shared_volumes,
        ..schedule
    });
    option::of(schedule).boxed()
}

fn observed() -> BoxedStrategy<DestinationState> {
    let lost = || {
        let fields = (
            timestamp(),
            any::<(u64, bool)>(),
            option::of(text()),
            option::of(timestamp()),
        );
        option::of(
            fields.prop_map(|(set, (bytes, is_partial), unmounted, ends_at)| LostSet {
                set,
                bytes,
                is_partial,
                unmounted,
                ends_at,
            }),
        )
    };
    let backup = (text(), option::of(timestamp())).prop_map(|(location, at)| MissingBackup {
        location,
        earlier: at.map(|at| LastBackup {
            at,
            ..LastBackup::default()
        }),
    });
    let mounts = proptest::collection::btree_map(text(), text(), 0..3);
    (
        mounts,
        lost(),
        lost(),
        proptest::collection::vec(backup, 0..3),
    )
        .prop_map(
            |(mounts, missing, lost, missing_backups)| DestinationState {
                sets_without_base: mounts.keys().cloned().collect(),
                mounts,
                missing,
                lost,
                missing_backups,
            },
        )
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    (version(), schedule())
        .prop_map(|(expected, schedule)| Command::SetBackupSchedule {
            expected,
            schedule: schedule.map(Box::new),
        })
        .boxed()
}
