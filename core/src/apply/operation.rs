//! Commands about operations on volumes.

use std::sync::Arc;

use super::{Change, Outcome, Rejection, members, volume, volume_report};
use crate::changed::Changed;
use crate::model::{
    Operation, OperationAction as Action, OperationKind, OperationPhase as Phase, OperationStep,
    Task, Timestamp,
};
use crate::rules::members::{hinders_stop, keeps_primary};
use crate::state::State;

pub(super) fn begin(state: &mut State, change: Change, new: &Operation) -> Outcome {
    if state.operation(&new.id).is_some() {
        // The proposer did not learn the outcome of its first attempt.
        return Ok(Vec::new());
    }
    for name in &new.volumes {
        check_free(state, name)?;
    }
    members::check_free(state, new)?;
    // The clean-up after a failure would undo this operation's installation.
    let is_in_the_way =
        |one: &Operation| !one.is_tidy && one.target == new.target && one.touches(&new.volumes);
    if state.operations().any(is_in_the_way) {
        return Err(Rejection::OperationUntidy(new.subject()));
    }
    if let Some(target) = new.target.as_ref().filter(|id| state.node(id).is_none()) {
        return Err(Rejection::NodeNotFound(target.clone()));
    }
    if !state.keeps_owner(new) {
        return Err(Rejection::OutOfSequence);
    }
    let operation = Operation {
        phase: Phase::Preparing,
        since: change.at,
        renewed_at: change.at,
        held_at: Timestamp::default(),
        error: String::new(),
        is_tidy: new.target.is_none(),
        is_copied: false,
        ..new.clone()
    };
    Ok(vec![put(state, change, operation)])
}

pub(super) fn step(state: &mut State, change: Change, step: &OperationStep) -> Outcome {
    let before = state.operation(&step.id);
    let mut operation = before.ok_or(Rejection::OutOfSequence)?.clone();
    let is_backup = operation.kind == OperationKind::Backup;
    let is_driven = operation.phase < Phase::Installing;
    let is_owned = state.keeps_owner(&operation);
    let mut changed = Vec::new();
    let next = match (step.action, operation.phase) {
        (Action::Renew, phase) if is_driven => {
            operation.renewed_at = change.at;
            phase
        }
        (Action::BarWork, Phase::Preparing) => {
            operation.bars_work = crate::rules::is_in_force(state, crate::rules::RECOVERY);
            Phase::Preparing
        }
        (Action::Hold | Action::Confirm | Action::Install | Action::Succeed, _)
            if operation.loads_primary() =>
        {
            return step_load(state, change, operation, step.action);
        }
        (Action::Hold, Phase::Preparing) if is_owned => {
            if let Some(error) = hinders_stop(state, &operation.volumes) {
                let abort = OperationStep {
                    error,
                    ..operation.step(Action::Abort)
                };
                return self::step(state, change, &abort);
            }
            operation.held_at = change.at;
            changed = super::task::interrupt(state, change, &operation);
            Phase::Stopping
        }
        (Action::Confirm, Phase::Stopping) if state.users_of(&operation).next().is_none() => {
            Phase::Stopped
        }
        (Action::Install, Phase::Stopped) if !is_backup && is_owned => {
            operation.is_copied = true;
            Phase::Installing
        }
        (Action::Succeed, Phase::Preparing) if !operation.kind.stops_tasks() => Phase::Succeeded,
        (Action::Succeed, Phase::Stopped) if is_backup => Phase::Succeeded,
        (Action::Succeed, Phase::Installing) => {
            changed = hand_over(state, change, &operation, step)?;
            Phase::Succeeded
        }
        (Action::Abort, _) if is_driven => Phase::Failed,
        (Action::Abandon, Phase::Installing) => Phase::Failed,
        (Action::Tidy, phase) if !operation.is_active() => {
            operation.is_tidy = true;
            phase
        }
        (Action::Forget, _) if !operation.is_active() && operation.is_tidy => {
            state.operations.remove(&step.id);
            return Ok(vec![Changed::Operation(step.id.clone())]);
        }
        _ => return Err(Rejection::OutOfSequence),
    };
    if next != operation.phase {
        operation.phase = next;
        operation.since = change.at;
        operation.error.clone_from(&step.error);
    }
    changed.push(put(state, change, operation));
    Ok(changed)
}

/// The steps in which a load into a primary differs. It needs its driver to the end, so it never reaches `Installing`.
fn step_load(state: &mut State, change: Change, mut load: Operation, action: Action) -> Outcome {
    let mut changed = Vec::new();
    load.phase = match (action, load.phase) {
        _ if !keeps_primary(state, &load) => return Err(Rejection::OutOfSequence),
        (Action::Hold, Phase::Preparing) => {
            load.held_at = change.at;
            Phase::Stopping
        }
        (Action::Confirm, Phase::Stopping) => Phase::Stopped,
        (Action::Install, Phase::Stopped) => {
            load.is_copied = true;
            changed = members::begin_load(state, change, &load);
            Phase::Stopped
        }
        (Action::Succeed, Phase::Stopped) if load.is_copied => {
            changed = members::end_load(state, change, &load);
            Phase::Succeeded
        }
        _ => return Err(Rejection::OutOfSequence),
    };
    load.since = change.at;
    changed.push(put(state, change, load));
    Ok(changed)
}

/// Makes the target the owner of all volumes. Every other copy is given up, so that no task gets it even if the record
/// is removed later.
fn hand_over(
    state: &mut State,
    change: Change,
    operation: &Operation,
    step: &OperationStep,
) -> Outcome {
    let target = operation.target.as_ref();
    let target = target.filter(|id| state.node(id).is_some());
    let is_known = |name: &String| step.identities.contains_key(name);
    let Some(target) = target.filter(|_| operation.volumes.iter().all(is_known)) else {
        return Err(Rejection::OutOfSequence);
    };
    if operation.kind == OperationKind::Restore {
        super::stack::spare_volumes(state, &operation.volumes);
    }
    let mut changed = Vec::new();
    for name in &operation.volumes {
        let abandoned = volume::abandoned_by_restore(state, name, target);
        changed.extend(volume_report::give_up(state, name));
        let identity = &step.identities[name];
        if let Some(kept_as) = &operation.kept_as {
            super::stack::claim_replaced(state, name, target, kept_as);
        }
        super::stack::follow_volume(state, name, target, identity);
        changed.extend(volume::give(state, change, name, target, identity));
        if operation.kind == OperationKind::Restore {
            volume::set_abandoned_copy(state, name, abandoned);
            volume::set_data(state, name, operation.data.unwrap_or(change.at));
            changed.extend(super::restored_volume::note(state, change, name));
            changed.extend(members::note_restore(state, change, name));
        }
    }
    Ok(changed)
}

/// Refuses to change the record or the copies of a volume during an operation.
pub(super) fn check_free(state: &State, name: &str) -> Result<(), Rejection> {
    match state.operation_on(name) {
        Some(operation) => Err(Rejection::VolumeBusy {
            name: name.to_owned(),
            kind: operation.kind,
        }),
        None => Ok(()),
    }
}

/// Refuses to place a task whose volume is held. The scheduler may have decided before the hold began.
pub(super) fn check_placeable(state: &State, task: &Task) -> Result<(), Rejection> {
    match crate::rules::work::barrier(state, task) {
        Some(_) => Err(Rejection::OutOfSequence),
        None => Ok(()),
    }
}

fn put(state: &mut State, change: Change, mut operation: Operation) -> Changed {
    operation.version = change.index;
    let id = operation.id.clone();
    state.operations.insert(id.clone(), Arc::new(operation));
    Changed::Operation(id)
}
