//! Keeps the instances of stacks: their phases, their expiries, and the volumes that they create.

use std::sync::Arc;
use std::time::Duration;

use super::{Change, Outcome, Rejection, deployment, service};
use crate::changed::Changed;
use crate::model::{
    BackupLease, CreatedVolume, Expiry, ExpiryChange, NewDeployment, NodeId, Operation,
    ReportedVolume, StackAction, StackInstance, StackPhase, StackStep, Task, Timestamp,
};
use crate::rules::{STACK_INSTANCES, is_in_force};
use crate::state::State;

/// The least time that a preview has while its deployment runs. A manual canary may never end, so there is a limit.
const DEPLOYING: Duration = Duration::from_secs(3600);

/// Begins or renews the instance of a stack, before the changes of its deployment are applied.
pub(super) fn deploy(
    state: &mut State,
    change: Change,
    new: &NewDeployment,
) -> Result<(), Rejection> {
    if !is_in_force(state, STACK_INSTANCES) {
        return Ok(());
    }
    note_ends(state, change);
    check_deployment(state, &new.stack, new.expiry)?;
    let began_at = new.provenance.began_at;
    let is_preview = matches!(new.expiry, ExpiryChange::After(_));
    let suspended = state.stack_named(&new.stack, StackPhase::Removed);
    let suspended = suspended.filter(|stack| is_preview && stack.expiry.is_some());
    let known = state.stack_named(&new.stack, StackPhase::Running);
    let mut stack = known
        .or(suspended)
        .cloned()
        .unwrap_or_else(|| StackInstance {
            id: new.id.clone(),
            name: new.stack.clone(),
            phase: StackPhase::Running,
            since: match state.services_of(&new.stack).next() {
                Some(_) => Timestamp(0),
                None => began_at.unwrap_or(change.at),
            },
            ended_at: None,
            built_until: Timestamp(0),
            expiry: None,
            began_as_preview: is_preview,
            volumes: Vec::new(),
            backups: Vec::new(),
        });
    (stack.phase, stack.ended_at) = (StackPhase::Running, None);
    stack.built_until = stack.built_until.max(began_at.unwrap_or_default());
    let lifetime = match new.expiry {
        ExpiryChange::Renew => stack.expiry.map(|expiry| expiry.lifetime),
        ExpiryChange::After(lifetime) => Some(lifetime),
        ExpiryChange::Lift => None,
    };
    stack.expiry = lifetime.map(|lifetime| Expiry {
        lifetime,
        remaining: lifetime.max(DEPLOYING),
        counted_at: change.at,
        renewed: change.index,
        is_suspended: false,
    });
    put(state, stack);
    Ok(())
}

/// Refuses a deployment of a stack that is being deleted, and an expiry for a stack that exists without one.
pub(crate) fn check_deployment(
    state: &State,
    name: &str,
    expiry: ExpiryChange,
) -> Result<(), Rejection> {
    if state.stack_named(name, StackPhase::Deleting).is_some() {
        return Err(Rejection::StackBeingDeleted(name.to_owned()));
    }
    let running = state.stack_named(name, StackPhase::Running);
    let is_permanent = state.services_of(name).next().is_some()
        && running.is_none_or(|stack| stack.expiry.is_none());
    if is_permanent && matches!(expiry, ExpiryChange::After(_)) {
        return Err(Rejection::PermanentStack(name.to_owned()));
    }
    Ok(())
}

/// Replaces every instance of the same name that is not being deleted. The volumes of that one then belong to none.
fn put(state: &mut State, stack: StackInstance) {
    state
        .stacks
        .retain(|_, other| other.name != stack.name || other.is_deleted());
    state.stacks.insert(stack.id.clone(), Arc::new(stack));
}

/// Starts the lifetime of a preview again, because its deployment has got a verdict.
pub(super) fn renew(state: &mut State, change: Change, name: &str) {
    for stack in state.stacks.values_mut() {
        if stack.name == name
            && stack.phase == StackPhase::Running
            && let Some(expiry) = &mut Arc::make_mut(stack).expiry
        {
            (expiry.remaining, expiry.counted_at) = (expiry.lifetime, change.at);
            expiry.renewed = change.index;
        }
    }
}

/// Ends the instances that have no service any more. Their volumes were promised to stay, so they no longer expire.
pub(super) fn note_ends(state: &mut State, change: Change) {
    end_empty(state, change, |_| None);
}

fn end_empty(state: &mut State, change: Change, expiry: fn(&StackInstance) -> Option<Expiry>) {
    let ended = state.stacks().filter(|stack| {
        stack.phase == StackPhase::Running && state.services_of(&stack.name).next().is_none()
    });
    for mut stack in Vec::from_iter(ended.cloned()) {
        (stack.phase, stack.ended_at) = (StackPhase::Removed, Some(change.at));
        stack.expiry = expiry(&stack);
        stack.built_until = change.at;
        state.stacks.insert(stack.id.clone(), Arc::new(stack));
    }
}

/// Gives restored services the instances that they had in the backup, so that no expiry passes to another stack.
pub(super) fn restore(state: &mut State, change: Change, saved: &[StackInstance]) {
    // A preview that is newer than the backup continues with its next deployment.
    end_empty(state, change, |stack| stack.expiry);
    let before = state.clone();
    state.stacks.retain(|id, stack| {
        stack.phase != StackPhase::Running || saved.iter().any(|other| other.id == *id)
    });
    for mut stack in saved.iter().cloned() {
        let present = before.stack(&stack.id);
        if present.is_some_and(|present| present.phase == StackPhase::Running) {
            continue;
        }
        // What a user has chosen to keep since the backup stays.
        let mut named = before.stacks().filter(|other| other.name == stack.name);
        if named.any(|other| other.expiry.is_none() && !other.is_deleted()) {
            stack.expiry = None;
        }
        if let Some(present) = present {
            stack.volumes.clone_from(&present.volumes);
        }
        put(state, stack);
    }
    note_ends(state, change);
    state.suspend_expiries();
}

pub(super) fn step(state: &mut State, change: Change, step: &StackStep) -> Outcome {
    let mut stack = state
        .stack(&step.id)
        .ok_or(Rejection::OutOfSequence)?
        .clone();
    let mut changed = vec![Changed::Cluster];
    stack.backups.retain(|backup| change.at < backup.until);
    match (&step.action, stack.phase) {
        (StackAction::CountDown { renewed, remaining }, StackPhase::Running) => {
            let expiry = stack.expiry.as_mut();
            let expiry = expiry.filter(|expiry| expiry.renewed == *renewed && !expiry.is_suspended);
            let expiry = expiry.ok_or(Rejection::OutOfSequence)?;
            (expiry.remaining, expiry.counted_at) = (expiry.remaining.min(*remaining), change.at);
            if remaining.is_zero() {
                changed.extend(delete(
                    state,
                    change,
                    &mut stack,
                    service::remove_and_retain,
                )?);
            }
        }
        (StackAction::Delete { opens_routes }, StackPhase::Running) => {
            // A preview's build may be on its way to the next instance. Otherwise it goes after a day.
            if stack.expiry.is_none() {
                stack.built_until = change.at;
            }
            let remove = if *opens_routes {
                service::remove
            } else {
                service::remove_and_retain
            };
            changed.extend(delete(state, change, &mut stack, remove)?);
        }
        (StackAction::Delete { .. }, StackPhase::Removed) => {
            check_no_backup(&stack, change.at)?;
            stack.phase = StackPhase::Deleting;
        }
        (StackAction::Delete { .. }, _) => return Ok(Vec::new()),
        (StackAction::Keep(name), _) => stack.volumes.retain(|volume| volume.name != *name),
        (StackAction::RenewBackup { id, volume }, _) => {
            stack.backups.retain(|backup| backup.id != *id);
            stack.backups.push(BackupLease {
                id: id.clone(),
                volume: volume.clone(),
                until: change.at.after(BackupLease::DURATION),
            });
        }
        (StackAction::EndBackup(id), _) => stack.backups.retain(|backup| backup.id != *id),
        (StackAction::Finish, StackPhase::Deleting) => stack.phase = StackPhase::Deleted,
        (StackAction::Forget, StackPhase::Removed | StackPhase::Deleted) => {
            state.stacks.remove(&step.id);
            return Ok(changed);
        }
        _ => return Err(Rejection::OutOfSequence),
    }
    state.stacks.insert(step.id.clone(), Arc::new(stack));
    Ok(changed)
}

/// A dump needs its task, so not even the services may go.
fn check_no_backup(stack: &StackInstance, now: Timestamp) -> Result<(), Rejection> {
    stack.running_backup(now).map_or(Ok(()), |backup| {
        Err(Rejection::BackupRunning {
            stack: stack.name.clone(),
            volume: backup.volume.clone(),
        })
    })
}

/// Removes the services and the history in one entry, so that no deployment or rollback comes in between.
fn delete(
    state: &mut State,
    change: Change,
    stack: &mut StackInstance,
    remove: fn(&mut State, Change, &crate::model::ServiceId) -> Outcome,
) -> Outcome {
    check_no_backup(stack, change.at)?;
    (stack.phase, stack.ended_at) = (StackPhase::Deleting, Some(change.at));
    let services = state.services_of(&stack.name);
    let mut changed = Vec::new();
    for id in Vec::from_iter(services.map(|service| service.id.clone())) {
        changed.extend(remove(state, change, &id)?);
    }
    changed.extend(deployment::forget_stack(state, &stack.name)?);
    Ok(changed)
}

/// Records the volumes that a task is about to create on its node, and ends the claims of other stacks on those that it
/// writes to. Call it before the volumes get their records.
pub(super) fn claim_volumes(state: &mut State, task: &Task) {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let Some(node) = node.filter(|_| !state.stacks.is_empty()) else {
        return;
    };
    let service = state.service(&task.service);
    let own = service.and_then(|service| state.stack_of(service));
    let own = own.map(|stack| stack.id.clone());
    let (mut mounts, node) = (task.volume_mounts(node), node.id.clone());
    mounts.retain(|(name, _)| !name.starts_with(Operation::SCRATCH));
    for (name, mount) in mounts {
        let copy = state.reported_volume(&node, &name);
        let identity = copy.map(|copy| copy.identity.clone());
        let list = state.node_volumes(&node);
        let mut is_own = copy.is_none()
            && list.is_some_and(|list| !list.is_partial)
            && state.volume(&name).is_none()
            && mount.options.volume.driver.is_plain();
        let volume = CreatedVolume {
            name,
            node: node.clone(),
            identity,
        };
        let is_same = |other: &CreatedVolume| {
            *other == volume
                || (other.name == volume.name
                    && other.identity.is_some()
                    && other.identity == volume.identity)
        };
        for stack in state.stacks.values_mut() {
            if Some(&stack.id) != own.as_ref() && stack.volumes.iter().any(is_same) {
                // What a deleted stack has left was to be deleted anyway.
                is_own = stack.phase == StackPhase::Deleted;
                if is_own || mount.is_written() {
                    Arc::make_mut(stack).volumes.retain(|other| !is_same(other));
                }
            }
        }
        if let Some(stack) = own.as_ref().and_then(|id| state.stacks.get_mut(id))
            && is_own
        {
            add(stack, volume);
        }
    }
}

fn add(stack: &mut Arc<StackInstance>, volume: CreatedVolume) {
    if stack.volumes.len() < StackInstance::MAX_VOLUMES && !stack.volumes.contains(&volume) {
        Arc::make_mut(stack).volumes.push(volume);
    }
}

/// Gives the claims on a node the identities that it reports. A copy that a user has created first is not the stack's.
pub(super) fn identify_volumes(state: &mut State, node: &NodeId, present: &[ReportedVolume]) {
    let awaited = |volume: &CreatedVolume| {
        let copy = present.iter().find(|copy| copy.name == volume.name);
        copy.filter(|_| volume.node == *node && volume.identity.is_none())
    };
    for stack in state.stacks.values_mut() {
        if stack.volumes.iter().any(|volume| awaited(volume).is_some()) {
            Arc::make_mut(stack).volumes.retain_mut(|volume| {
                let Some(copy) = awaited(volume) else {
                    return true;
                };
                volume.identity = Some(copy.identity.clone());
                copy.is_created_by_swarmlet()
            });
        }
    }
}

/// Gives a stack the copies that its tasks have left behind.
pub(super) fn claim_left_copies(state: &mut State, node: &NodeId, present: &[ReportedVolume]) {
    for copy in present {
        let owner = copy.left.as_ref().and_then(|left| {
            let named = state.stacks().filter(|stack| stack.name == left.stack);
            // The deletion of a stack ends before its name is deployed again.
            let latest = named.max_by_key(|stack| (stack.ended_at.is_none(), stack.ended_at));
            latest.map(|stack| stack.id.clone())
        });
        if let Some(stack) = owner.and_then(|id| state.stacks.get_mut(&id)) {
            let volume = CreatedVolume {
                name: copy.name.clone(),
                node: node.clone(),
                identity: Some(copy.identity.clone()),
            };
            add(stack, volume);
        }
    }
}

/// Exempts restored volumes from the deletions that are in progress.
pub(super) fn spare_volumes(state: &mut State, names: &[String]) {
    let is_named = |volume: &CreatedVolume| names.contains(&volume.name);
    for stack in state.stacks.values_mut() {
        if stack.phase == StackPhase::Deleting && stack.volumes.iter().any(is_named) {
            Arc::make_mut(stack).volumes.retain(|own| !is_named(own));
        }
    }
}

/// Claims the volume in which a restore keeps what it has replaced. Call it before the record changes.
pub(super) fn claim_replaced(state: &mut State, name: &str, node: &NodeId, kept_as: &str) {
    if state
        .volume(name)
        .is_some_and(|record| record.node == *node)
    {
        let copy = CreatedVolume {
            name: kept_as.to_owned(),
            node: node.clone(),
            identity: None,
        };
        add_to_owners(state, name, &copy);
    }
}

/// Passes the claim on a volume to the copy that a move or a restore has made. Call it before the record changes.
pub(super) fn follow_volume(state: &mut State, name: &str, node: &NodeId, identity: &str) {
    if !identity.is_empty() {
        let copy = CreatedVolume {
            name: name.to_owned(),
            node: node.clone(),
            identity: Some(identity.to_owned()),
        };
        add_to_owners(state, name, &copy);
    }
}

/// Gives a copy to each instance that owns the recorded copy of the volume `name`.
fn add_to_owners(state: &mut State, name: &str, copy: &CreatedVolume) {
    let Some(record) = state.volume(name).cloned() else {
        return;
    };
    for stack in state.stacks.values_mut() {
        if stack.volumes.iter().any(|own| own.is_recorded_in(&record)) {
            add(stack, copy.clone());
        }
    }
}
