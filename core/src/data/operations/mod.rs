//! Backups, restores and moves of volumes: which phase follows which, and when an operation is given up.
//!
//! ```text
//!            Hold           Confirm          Install             Succeed
//! Preparing ─────▶ Stopping ───────▶ Stopped ───────▶ Installing ───────▶ Succeeded    (a backup skips Installing)
//!     │               │                 │                 │ Abandon
//!     └───────────────┴───── Abort ─────┴─────────────────┴─────────────▶ Failed       (both end with Tidy and Forget)
//! ```
//!
//! | phase | backup | restore | move |
//! |---|---|---|---|
//! | Preparing | read into a spool | unpack and verify next to the volume | copy next to the target's volume |
//! | Stopped | read what has changed | for a dump: the [`loader`] | copy what has changed |
//! | Installing | – | rename the directories | rename the directories |
//!
//! The manager that got the request is the *driver*. It passes the data on, proposes `Hold` and `Install`, and renews a
//! lease. The leader does the rest, from the state alone: [`advance`] confirms the stop and gives up, and [`errands`]
//! names the installations and clean-ups that it must ask of nodes. `manager/src/volumes` carries both roles out.
//!
//! From `Stopping` on, the volumes are *held*. Their tasks count as displaced, so they drain and stop, and get
//! replacements without a failure or a pause. The scheduler places no replacement, and records why.
//! Before that, the driver waits for jobs and other work: see `work/mod.rs`.
//! A service with a primary is restored without a stop: see [`members`].
//! Live backups and the restore of a path stop nothing either: see [`live`].
//!
//! # Invariants
//!
//! - A volume has at most one active operation.
//! - In `Stopped` and `Installing`, no task has the volumes. `apply` checks this at `Confirm` and at each placement.
//! - Phases never repeat. So if `Install`, or the `Succeed` of a backup, is accepted, no task ran since `Confirm`, and
//!   what was read in between is consistent.
//! - The owner changes only with `Succeed`, for all volumes in one entry, which also ends the hold.
//! - Replaced data is removed only after `Succeed`. What a dump replaces is kept, because a dump may be partial.
//!
//! # Failures
//!
//! | what | before `Installing` | in `Installing` |
//! |---|---|---|
//! | the client ends | a backup or a restore is aborted; a move continues | no effect |
//! | the driver dies, hangs or is cut off | aborted after [`LEASE`] | no effect |
//! | the leader changes | no effect: the driver repeats its step | the new leader asks again |
//! | the source's daemon dies | the stream breaks, and the driver aborts | no effect |
//! | the target's daemon dies | the same | it continues when asked again; see below |
//! | a task does not stop, or the copy is too slow | aborted after `max_stop` | – |
//! | the cluster is restored from a backup | aborted after [`LEASE`] | the staged data is gone, so it is abandoned |
//!
//! If the target stays silent in `Installing` and is not the owner, the operation is abandoned: the tasks start on the
//! source, and the target undoes the installation when it is back. If the target is the owner, its directories may be
//! half renamed, and the tasks can run nowhere else. The hold then lasts until the node answers or is removed.
//!
//! If the source of an abandoned move is lost before that clean-up, the target has the last copy. It then completes the
//! installation instead. The owner stays, because tasks may have written there since: the user chooses.

pub mod kept;
pub mod live;
#[cfg(test)]
mod live_tests;
pub mod loader;
#[cfg(test)]
mod loader_tests;
pub mod members;
mod plan;
pub mod remains;
mod restart;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod wal_directory;
mod work;

use std::time::Duration;

use crate::command::Command;
use crate::model::{
    Node, NodeId, NodeState, Operation, OperationAction as Action, OperationKind,
    OperationPhase as Phase, OperationStep, Service, Task, Timestamp,
};
use crate::state::State;
use crate::volumes::{Presence, presence};

pub use plan::{
    Plan, Refused, check_fenced, companions, hostname, missing_hosts, plan_backup, plan_empty,
    plan_load, plan_move, plan_question, plan_restore, plan_verify, running_user, unused_name,
};
pub use restart::{restarted, stranded};
pub use wal_directory::data_of_wal;
pub use work::{AwaitedWork, MAX_WAIT, awaited_work, bar_work};

/// How long an operation outlives the last sign of its driver. That is several elections, and all that a dead driver adds
/// to the stop of a service.
pub const LEASE: Duration = Duration::from_secs(15);

/// How long a target that is not the owner may take to install. It only renames directories, but its daemon may have to
/// start again first.
pub const INSTALL_WITHIN: Duration = Duration::from_secs(30);

/// The end of a hold that has not ended.
pub(crate) const STILL_HELD: Timestamp = Timestamp(u64::MAX);

/// When an operation last held a volume of the service's tasks. The time limits of its update begin no earlier.
pub(crate) fn held_until(state: &State, service: &Service) -> Option<Timestamp> {
    let ends = state.operations().filter_map(|one| {
        // After a change of a constraint, the new task waits for the whole move.
        let is_unplaced = |task: &Task| task.is_live() && task.node.is_none();
        let has_held = one.held_at != Timestamp::default()
            || one.source.is_none()
            || (one.bars_work && crate::rules::work::is_one_time(state, service))
            || (one.kind == OperationKind::Move && state.tasks_of(&service.id).any(is_unplaced));
        let mut tasks = state.tasks_of(&service.id);
        let end = if one.is_active() {
            STILL_HELD
        } else {
            one.since
        };
        (has_held && tasks.any(|task| one.touches(&task.volumes()))).then_some(end)
    });
    ends.max()
}

/// What the leader must ask of the target of an operation. Each request can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Errand {
    /// Put the staged data in the place of the volumes.
    Install,
    /// Remove the staged or the replaced data.
    Tidy,
    /// Put replaced data back first.
    Undo,
    /// Install the staged data as a copy that tasks do not use, and then tidy.
    Keep,
}

/// The steps that follow from the state and the time.
#[must_use]
pub fn advance(state: &State, now: Timestamp) -> Vec<Command> {
    let steps = state.operations().filter_map(|one| next(state, one, now));
    steps.map(Command::StepOperation).collect()
}

/// The operations whose target has something to do, and can be reached.
pub fn errands(state: &State) -> impl Iterator<Item = (&Operation, &NodeId, Errand)> {
    state.operations().filter_map(|operation| {
        let target = operation.target.as_ref()?;
        // A user may have chosen the copy that a failed operation left.
        let is_chosen = |name: &String| state.volume(name).is_some_and(|it| it.node == *target);
        let job = state.service(&loader::job_id(&operation.id));
        let errand = match operation.phase {
            _ if operation.is_tidy || is_down(state, target) => return None,
            Phase::Preparing | Phase::Stopping | Phase::Stopped => return None,
            Phase::Installing => Errand::Install,
            _ if job.is_some_and(|it| it.spec.task.is_loader()) => return None,
            Phase::Succeeded => Errand::Tidy,
            Phase::Failed if is_elsewhere(operation) && operation.volumes.iter().any(is_chosen) => {
                Errand::Tidy
            }
            Phase::Failed if has_last_copy(state, operation) => Errand::Keep,
            Phase::Failed => Errand::Undo,
        };
        Some((operation, target, errand))
    })
}

/// When a step may follow only because time passes.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    state.operations().flat_map(|one| {
        [
            one.renewed_at.after(LEASE),
            one.held_at.after(one.max_stop),
            one.since.after(match one.is_active() {
                true => INSTALL_WITHIN,
                false => Operation::KEPT_FOR,
            }),
        ]
        .into_iter()
        .chain(one.loads_primary().then(|| members::held_from(state, one)))
    })
}

fn next(state: &State, operation: &Operation, now: Timestamp) -> Option<OperationStep> {
    let failure = |action, error| OperationStep {
        error,
        ..operation.step(action)
    };
    match operation.phase {
        Phase::Preparing | Phase::Stopping | Phase::Stopped => {
            if let Some(error) = obstacle(state, operation, now) {
                return Some(failure(Action::Abort, error));
            }
            let has_stopped = operation.phase == Phase::Stopping
                && if operation.loads_primary() {
                    members::are_clients_held(state, operation, now)
                } else {
                    state.users_of(operation).next().is_none()
                };
            has_stopped.then(|| operation.step(Action::Confirm))
        }
        Phase::Installing => {
            let target = operation.target.as_ref()?;
            let is_late = now >= operation.since.after(INSTALL_WITHIN) || is_down(state, target);
            // If the source of a move is lost, the target has the last copy.
            let can_go_back = operation.kind != OperationKind::Move
                || operation.source.iter().all(|id| !is_down(state, id));
            let is_over =
                state.node(target).is_none() || (is_elsewhere(operation) && is_late && can_go_back);
            let error = || {
                format!(
                    "{} did not finish installing the data",
                    hostname(state, target)
                )
            };
            is_over.then(|| failure(Action::Abandon, error()))
        }
        Phase::Succeeded | Phase::Failed if operation.is_tidy => (now
            >= operation.since.after(Operation::KEPT_FOR))
        .then(|| operation.step(Action::Forget)),
        Phase::Succeeded | Phase::Failed => {
            let mut target = operation.target.iter();
            let is_gone = target.all(|id| state.node(id).is_none());
            is_gone.then(|| operation.step(Action::Tidy))
        }
    }
}

/// Why an operation cannot reach its installation.
fn obstacle(state: &State, operation: &Operation, now: Timestamp) -> Option<String> {
    // A restore does not read the source, which is often gone.
    let source = operation.source.iter();
    let source = source.filter(|_| operation.kind != OperationKind::Restore);
    let mut needed = source.chain(&operation.target);
    if let Some(node) = needed.find(|id| is_down(state, id)) {
        return Some(format!("{} is down", hostname(state, node)));
    }
    let source = operation.source.as_ref().and_then(|id| state.node(id));
    if let Some(node) = source.filter(|it| is_down(state, &it.id) && it.host_answers()) {
        let host = &node.description.hostname;
        return Some(format!(
            "a task may still write to the volume on {host}, which is marked down but is still reachable"
        ));
    }
    if !state.keeps_owner(operation) {
        return Some(format!("another node now has {}", operation.subject()));
    }
    if operation.loads_primary()
        && let Some(reason) = members::obstacle(state, operation)
    {
        return Some(reason);
    }
    if now >= operation.renewed_at.after(LEASE) {
        let seconds = LEASE.as_secs();
        return Some(format!(
            "the manager that was copying the data did not respond for {seconds} s"
        ));
    }
    let is_overdue =
        operation.phase > Phase::Preparing && now >= operation.held_at.after(operation.max_stop);
    is_overdue.then(|| {
        let seconds = operation.max_stop.as_secs_f64();
        // `cluster restore` also restores volumes, and has no such flag.
        let flag = match operation.kind {
            OperationKind::Restore => "`swarmlet volume restore --max-stop`",
            _ => "--max-stop",
        };
        let held = if operation.loads_primary() {
            "clients were held"
        } else {
            "tasks were stopped"
        };
        format!("timed out after the {held} for {seconds} s: allow more time with {flag}")
    })
}

/// Whether the target of a failed move has complete data that the source may have lost.
fn has_last_copy(state: &State, operation: &Operation) -> bool {
    let is_at_risk = |name: &String| {
        state.volume(name).is_some_and(|volume| {
            !state.node(&volume.node).is_some_and(Node::is_ready)
                || matches!(
                    presence(state, volume),
                    Presence::Missing | Presence::Replaced
                )
        })
    };
    operation.kind == OperationKind::Move
        && operation.is_copied
        && state.keeps_owner(operation)
        && operation.volumes.iter().any(is_at_risk)
}

/// Whether another node than the target has the volumes until the operation succeeds.
fn is_elsewhere(operation: &Operation) -> bool {
    operation.source.is_some() && operation.source != operation.target
}

fn is_down(state: &State, node: &NodeId) -> bool {
    let node = state.node(node);
    node.is_none_or(|node| node.status.state == NodeState::Down)
}
