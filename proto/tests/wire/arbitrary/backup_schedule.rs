//! Random schedules of backups.

use proptest::option;
use proptest::prelude::*;
use swarmlet_core::command::Command;
use swarmlet_core::model::{BackupFailure, BackupSchedule, BackupTime, GoodBackup};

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
        (option::of(at), any::<bool>()),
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
            (at, verifies),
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
        },
    );
    option::of(schedule).boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    (version(), schedule())
        .prop_map(|(expected, schedule)| Command::SetBackupSchedule {
            expected,
            schedule: schedule.map(Box::new),
        })
        .boxed()
}
