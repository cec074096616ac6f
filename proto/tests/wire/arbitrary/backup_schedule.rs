//! Random schedules of backups.

use proptest::option;
use proptest::prelude::*;
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    BackupFailure, BackupSchedule, BackupTime, DestinationState, GoodBackup, LastBackup, LostSet,
    MissingBackup, RestorableRange, WalCursor, WalProblem, WalStatus,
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
            skips_test_restores: !verifies,
            test_restores: Vec::from_iter(open.map(|set| swarmlet_core::model::TestRestore {
                volume: "data".to_owned(),
                at: since,
                images: "postgres".to_owned(),
                data: set,
                failure: Some("refused".to_owned()),
                passed_set: requested,
                pending_set: open,
                postponed: verifies.then(|| "full".to_owned()),
            })),
            since,
            requested,
            open,
            last_good,
            last_failure,
            failures,
            observed,
            shared_volumes: Vec::new(),
            wal: Vec::new(),
            latest_state: verifies.then(|| swarmlet_core::model::LatestState {
                saved_at: Some(since),
                state_failure: "state".to_owned(),
                image_failure: "image".to_owned(),
                origin: "origin".to_owned(),
            }),
        },
    );
    let shared = proptest::collection::vec(super::operation::backup_note(), 0..2);
    let schedule =
        (schedule, shared, option::of(wal())).prop_map(|(schedule, shared_volumes, wal)| {
            BackupSchedule {
                shared_volumes,
                wal: Vec::from_iter(wal),
                ..schedule
            }
        });
    option::of(schedule).boxed()
}

fn wal() -> BoxedStrategy<WalStatus> {
    let problem = (timestamp(), text()).prop_map(|(at, reason)| WalProblem { at, reason });
    let cursor = (text(), any::<(u32, [u64; 5])>(), timestamp()).prop_map(
        |(archive, (timeline, numbers), time)| {
            let [system, position, anchor_start, anchor_bytes, anchor_sum] = numbers;
            WalCursor {
                archive,
                system,
                timeline,
                position,
                time,
                anchor_start,
                anchor_bytes,
                anchor_sum,
            }
        },
    );
    let fields = (
        (text(), option::of(cursor), any::<bool>()),
        proptest::collection::vec(timestamp(), 4),
        proptest::collection::vec(option::of(problem), 4),
        option::of(super::spec::task_spec()),
    );
    let status =
        fields.prop_map(
            |((volume, cursor, has_base), times, problems, image)| WalStatus {
                volume,
                cursor,
                has_base,
                ranges: vec![RestorableRange {
                    from: times[0],
                    to: times[1],
                }],
                caught_up_at: times[2],
                failure: problems[0].clone(),
                base_failure: problems[1].clone(),
                gap: problems[2].clone(),
                gap_after: times[3],
                shortfall: problems[3].clone(),
                images: Vec::from_iter(image),
            },
        );
    status.boxed()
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
                other_writer_until: lost.as_ref().map(|lost| lost.set),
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
