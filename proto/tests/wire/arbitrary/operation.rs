//! Operations on volumes.

use std::time::Duration;

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use swarmlet_core::model::{
    BackupNote, LastBackup, Operation, OperationAction as Action, OperationId,
    OperationKind as Kind, OperationPhase as Phase, OperationStep,
};

use super::{node_id, text, timestamp, version};

pub(super) fn operation() -> impl Strategy<Value = Operation> {
    let kind = select(vec![
        Kind::Backup,
        Kind::Restore,
        Kind::Move,
        Kind::Load,
        Kind::Verify,
    ]);
    let phase = select(vec![
        Phase::Preparing,
        Phase::Stopping,
        Phase::Stopped,
        Phase::Installing,
        Phase::Succeeded,
        Phase::Failed,
    ]);
    let what = (any::<u128>(), version(), kind, vec(text(), 0..3), phase);
    let nodes = (option::of(node_id()), option::of(node_id()));
    let times = (timestamp(), timestamp(), timestamp(), any::<u64>());
    (what, nodes, times, text(), any::<(bool, bool)>()).prop_map(
        |(what, nodes, times, error, flags)| Operation {
            id: OperationId::from_random(what.0),
            version: what.1,
            kind: what.2,
            volumes: what.3,
            source: nodes.0,
            target: nodes.1,
            phase: what.4,
            since: times.0,
            renewed_at: times.1,
            bars_work: flags.0 != flags.1,
            held_at: times.2,
            max_stop: Duration::from_nanos(times.3),
            data: flags.0.then_some(times.1),
            kept_as: flags.1.then(|| error.clone()),
            error,
            is_tidy: flags.0,
            is_copied: flags.1,
        },
    )
}

pub(super) fn step() -> impl Strategy<Value = OperationStep> {
    let action = select(vec![
        Action::Renew,
        Action::BarWork,
        Action::Hold,
        Action::Confirm,
        Action::Install,
        Action::Succeed,
        Action::Abort,
        Action::Abandon,
        Action::Tidy,
        Action::Forget,
    ]);
    let identities = btree_map(text(), text(), 0..3);
    (any::<u128>(), action, text(), identities).prop_map(|(id, action, error, identities)| {
        OperationStep {
            id: OperationId::from_random(id),
            action,
            error,
            identities,
        }
    })
}

pub(super) fn backup_note() -> impl Strategy<Value = BackupNote> {
    let sizes = any::<(u64, bool, Option<u64>)>();
    (text(), text(), timestamp(), timestamp(), sizes).prop_map(
        |(volume, location, data, at, (bytes, is_dump, shrunk_from))| BackupNote {
            volume,
            data,
            backup: LastBackup {
                warnings: vec![location.clone()],
                restored_bytes: shrunk_from,
                database_files: Some(location.clone()),
                rewritten_files: is_dump.then(|| location.clone()),
                at,
                location,
                bytes,
                is_dump,
                shrunk_from,
            },
        },
    )
}
