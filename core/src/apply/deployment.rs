//! Commands about deployments. A deployment applies all its changes or none.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::service::PortCheck;
use super::{
    Change, Outcome, Rejection, file, gate, history, image, network, service, stack, update,
};
use crate::changed::Changed;
use crate::model::{
    Applied, AppliedAction, Deployment, DeploymentEnd, DeploymentId, DeploymentState, Failure,
    FileId, NewDeployment, Provenance, Service, ServiceId, ServiceSpec, StackChange, Staged, is_of,
};
use crate::state::State;

/// The number of deployments that may be staged at the same time. One more displaces the oldest, which has probably lost
/// its client.
const MAX_STAGED: usize = 32;

/// Adds a change to a deployment that has not started. A change that is repeated has no effect.
pub(super) fn stage(
    state: &mut State,
    change: Change,
    id: &DeploymentId,
    position: u32,
    part: &StackChange,
) -> Outcome {
    let known = state.staged(id).map_or(0, |staged| staged.changes.len());
    if (position as usize) < known || state.deployment(id).is_some() {
        return Ok(Vec::new());
    }
    if position >= Deployment::MAX_CHANGES {
        return Err(Rejection::TooManyChanges(Deployment::MAX_CHANGES));
    }
    if position as usize > known {
        return Err(Rejection::NotStaged);
    }
    if known == 0 && state.staged.len() >= MAX_STAGED {
        let oldest = state.all_staged().min_by_key(|staged| staged.at);
        if let Some(oldest) = oldest.map(|staged| staged.id.clone()) {
            state.staged.remove(&oldest);
        }
    }
    let staged = state.staged.entry(id.clone()).or_insert_with(|| {
        Arc::new(Staged {
            id: id.clone(),
            at: change.at,
            changes: Vec::new(),
        })
    });
    let staged = Arc::make_mut(staged);
    staged.at = change.at;
    staged.changes.push(part.clone());
    Ok(Vec::new())
}

pub(super) fn discard(state: &mut State, id: &DeploymentId) -> Outcome {
    state.staged.remove(id);
    Ok(Vec::new())
}

/// Applies the staged changes to a copy of the state, and keeps the copy if its final form is valid.
pub(super) fn start(state: &mut State, change: Change, new: &NewDeployment) -> Outcome {
    if state.deployment(&new.id).is_some() {
        return Ok(Vec::new());
    }
    if new.number != state.next_deployment(&new.stack) {
        return Err(Rejection::OutOfSequence);
    }
    if let Some(began_at) = new.provenance.began_at {
        history::check_order(state, &new.stack, began_at)?;
    }
    let mut next = state.clone();
    let staged = next.staged.remove(&new.id);
    let parts = staged.as_ref().map_or(&[][..], |staged| &staged.changes);
    if parts.len() != new.changes as usize {
        return Err(Rejection::NotStaged);
    }
    stack::deploy(&mut next, change, new)?;
    let latest = state.history(&new.stack).pop();
    let replaced = latest.filter(|one| one.state == DeploymentState::Running);
    let mut changed = replaced.map_or(Vec::new(), |one| gate::close(&mut next, change, one));
    let mut whole = next.clone();
    let mut applying = Applying::new(&mut whole, change, new);
    parts.iter().try_for_each(|part| applying.one(part))?;
    let (deployment, all) = applying.finish()?;
    if parts
        .iter()
        .any(|part| matches!(part, StackChange::Gate { .. }))
    {
        changed.extend(Applying::new(&mut next, change, new).up_to_gates(
            state,
            parts,
            &deployment,
        )?);
        // A service behind a gate still uses its files, which would keep them from being retired.
        next.files = whole.files;
        let retired = all
            .into_iter()
            .filter(|one| matches!(one, Changed::File(_)) && !changed.contains(one));
        changed.extend(retired.collect::<Vec<_>>());
    } else {
        next = whole;
        changed.extend(all);
    }
    changed.extend(lift_earlier_gates(&mut next, change, &deployment));
    changed.extend(image::take_names(&mut next, change.at, &deployment));
    changed.extend(replace_running(&mut next, change, new));
    next.deployments
        .insert(new.id.clone(), Arc::new(deployment));
    changed.push(Changed::Deployment(new.id.clone()));
    changed.extend(forget_old(&mut next, &new.stack));
    *state = next;
    Ok(changed)
}

/// A deployment whose changes are being applied.
struct Applying<'a> {
    state: &'a mut State,
    change: Change,
    new: &'a NewDeployment,
    changed: Vec<Changed>,
    applied: Vec<Applied>,
    services: Vec<ServiceId>,
}

impl<'a> Applying<'a> {
    fn new(state: &'a mut State, change: Change, new: &'a NewDeployment) -> Self {
        Self {
            state,
            change,
            new,
            changed: Vec::new(),
            applied: Vec::new(),
            services: Vec::new(),
        }
    }

    /// Makes only the changes that no gate holds back. `whole` is the result of all, and has the chosen ports.
    fn up_to_gates(mut self, before: &State, parts: &[StackChange], whole: &Deployment) -> Outcome {
        let gates = parts.iter().filter_map(|part| match part {
            StackChange::Gate { id, after } => Some((id, after.as_slice())),
            _ => None,
        });
        let gates: BTreeMap<_, _> = gates.collect();
        for part in parts {
            match part {
                StackChange::RemoveService(id) if gates.contains_key(id) => {}
                StackChange::PutService { id, spec } => {
                    let known = self.state.service_named(&spec.name);
                    if !known.is_some_and(|known| gates.contains_key(&known.id)) {
                        self.put_service(id, whole.spec_of(&spec.name).unwrap_or(spec))?;
                    }
                }
                part => self.one(part)?,
            }
        }
        for (id, after) in gates {
            let changed = gate::set(self.state, self.change, id, (whole.number, after), before);
            self.changed.extend(changed);
        }
        Ok(self.changed)
    }

    fn one(&mut self, part: &StackChange) -> Result<(), Rejection> {
        let (state, change) = (&mut *self.state, self.change);
        match part {
            StackChange::PutNetwork { id, spec } => {
                let action = put(state.network_named(&spec.name).is_some());
                let changed = network::put(state, change, id, spec)?;
                self.note(changed, "network", &spec.name, action);
            }
            StackChange::PutFile { id, kind, spec } => {
                let action = put(state.file_named(*kind, &spec.name).is_some());
                // A content that comes back keeps its version, so that the tasks which still have it stay.
                let earlier = state
                    .files()
                    .filter(|file| file.kind == *kind && file.spec.name == spec.name);
                let earlier = earlier
                    .filter(|file| file.spec.has_content_of(spec))
                    .min_by_key(|file| file.replaced);
                let mut changed = match earlier.map(|file| file.id.clone()) {
                    Some(earlier) => file::restore(state, change, &earlier)?,
                    None => Vec::new(),
                };
                changed.extend(file::create(state, change, id, *kind, spec, true)?);
                self.note(changed, kind.name(), &spec.name, action);
            }
            StackChange::RestoreFile(id) => {
                let changed = file::restore(state, change, id)?;
                self.note_file(changed, id, AppliedAction::Updated);
            }
            StackChange::RetireFile(id) if state.file(id).is_some() => {
                let changed = file::retire(state, change, id)?;
                self.note_file(changed, id, AppliedAction::Removed);
            }
            StackChange::RetireFile(_) | StackChange::Gate { .. } => {}
            StackChange::PutService { id, spec } => {
                self.put_service(id, spec)
                    .map_err(|cause| cause.of_service(&spec.name))?;
            }
            StackChange::RemoveService(id) => {
                if let Some(name) = state.service(id).map(|one| one.spec.name.clone()) {
                    let changed = service::remove(state, change, id)?;
                    self.note(changed, "service", &name, AppliedAction::Removed);
                }
            }
        }
        Ok(())
    }

    fn put_service(&mut self, id: &ServiceId, spec: &ServiceSpec) -> Result<(), Rejection> {
        let (state, change, later) = (&mut *self.state, self.change, PortCheck::Afterwards);
        let known = state.service_named(&spec.name);
        let known = known.filter(|known| is_of(&known.spec.labels, &self.new.stack));
        let known = known.map(|known| known.id.clone());
        let action = put(known.is_some());
        let (id, changed) = match known {
            Some(id) => {
                let changed = update::deploy(state, change, &id, spec)?;
                (id, changed)
            }
            None => (id.clone(), service::create(state, change, id, spec, later)?),
        };
        if self.new.restores.is_some() {
            self.changed.extend(update::hasten(state, change, &id)?);
        }
        self.changed
            .extend(service::begin_default_backups(state, &id));
        self.services.push(id);
        self.note(changed, "service", &spec.name, action);
        Ok(())
    }

    fn note_file(&mut self, changed: Vec<Changed>, id: &FileId, action: AppliedAction) {
        if let Some(file) = self.state.file(id) {
            let (kind, name) = (file.kind.name(), file.spec.name.clone());
            self.note(changed, kind, &name, action);
        }
    }

    fn note(&mut self, changed: Vec<Changed>, kind: &str, name: &str, action: AppliedAction) {
        if !changed.is_empty() {
            let (kind, name) = (kind.to_owned(), name.to_owned());
            self.applied.push(Applied { kind, name, action });
            self.changed.extend(changed);
        }
    }

    /// Checks the ports of the final state, so that services may swap ports and names.
    fn finish(self) -> Result<(Deployment, Vec<Changed>), Rejection> {
        let (state, new) = (&*self.state, self.new);
        let put = self.services.iter().filter_map(|id| state.service(id));
        let mut services: Vec<&Service> = put.collect();
        for service in &services {
            service::check_ports(state, &service.id, &service.spec.ports)
                .map_err(|cause| cause.of_service(&service.spec.name))?;
        }
        let others = state.services_of(&new.stack);
        let mut others: Vec<&Service> = others
            .filter(|one| !self.services.contains(&one.id))
            .collect();
        if new.changes == 0 {
            services.append(&mut others);
        }
        let files = state.files().filter(|file| !file.replaced);
        let files = files.filter(|file| is_of(&file.spec.labels, &new.stack));
        let deployment = Deployment {
            id: new.id.clone(),
            stack: new.stack.clone(),
            number: new.number,
            user: new.user.clone(),
            provenance: match crate::rules::is_in_force(state, 3) {
                true => new.provenance.clone(),
                false => Provenance::default(),
            },
            started_at: self.change.at,
            first_start: None,
            ended_at: None,
            state: DeploymentState::Running,
            failure: None,
            restores: new.restores,
            rolls_back: new.rolls_back,
            patience: new.patience,
            services: services.iter().map(|one| one.spec.clone()).collect(),
            others: others.iter().map(|one| one.spec.clone()).collect(),
            files: files.map(|file| file.id.clone()).collect(),
            applied: self.applied,
            completed: Vec::new(),
        };
        Ok((deployment, self.changed))
    }
}

/// Removes the gates of earlier deployments. A service that waits keeps its gate unless this deployment names it.
fn lift_earlier_gates(state: &mut State, change: Change, new: &Deployment) -> Vec<Changed> {
    let is_named = |service: &Service| new.services.iter().any(|it| it.name == service.spec.name);
    let services = state.services_of(&new.stack);
    let lifted = services.filter(|it| it.has_closed_gate() && (!it.waiting || is_named(it)));
    let lifted: Vec<ServiceId> = lifted.map(|service| service.id.clone()).collect();
    lifted
        .iter()
        .flat_map(|id| gate::lift(state, change, id))
        .collect()
}

fn put(exists: bool) -> AppliedAction {
    match exists {
        true => AppliedAction::Updated,
        false => AppliedAction::Created,
    }
}

/// Ends the stack's latest deployment if it has no verdict yet: it can no longer get one.
fn replace_running(state: &mut State, change: Change, new: &NewDeployment) -> Option<Changed> {
    let latest = state.history(&new.stack).pop()?;
    if latest.state != DeploymentState::Running {
        return None;
    }
    let id = latest.id.clone();
    let latest = Arc::make_mut(state.deployments.get_mut(&id)?);
    latest.state = DeploymentState::Failed;
    latest.ended_at = Some(change.at);
    latest.rolls_back = false;
    latest.failure = Some(Failure {
        service: String::new(),
        reason: format!("deployment {} replaced it before it had ended", new.number),
        task: None,
    });
    Some(Changed::Deployment(id))
}

fn forget_old(state: &mut State, stack: &str) -> Vec<Changed> {
    let old = history::surplus(state, stack);
    remove(state, old)
}

fn remove(state: &mut State, ids: Vec<DeploymentId>) -> Vec<Changed> {
    for id in &ids {
        state.deployments.remove(id);
    }
    ids.into_iter().map(Changed::Deployment).collect()
}

/// Records a verdict. A failure may be recorded a second time, to give up the rollback that was to follow.
pub(super) fn end(state: &mut State, change: Change, end: &DeploymentEnd) -> Outcome {
    let is_open = |one: &&mut Arc<Deployment>| match one.state {
        DeploymentState::Running => true,
        DeploymentState::Failed => one.rolls_back && !end.rolls_back && end.failure.is_some(),
        DeploymentState::Succeeded | DeploymentState::RolledBack => false,
    };
    let found = state.deployments.get_mut(&end.id).filter(is_open);
    let deployment = Arc::make_mut(found.ok_or(Rejection::OutOfSequence)?);
    deployment.ended_at = Some(change.at);
    deployment.rolls_back = end.rolls_back;
    deployment.failure.clone_from(&end.failure);
    deployment.completed.clone_from(&end.completed);
    let mut changed = vec![Changed::Deployment(end.id.clone())];
    if end.failure.is_some() {
        deployment.state = DeploymentState::Failed;
        let failed = deployment.clone();
        stack::renew(state, change, &failed.stack);
        if state.next_deployment(&failed.stack) == failed.number + 1 {
            changed.extend(gate::close(state, change, &failed));
        }
        return Ok(changed);
    }
    deployment.state = DeploymentState::Succeeded;
    let (stack, number) = (deployment.stack.clone(), deployment.number);
    let restores = deployment.restores;
    stack::renew(state, change, &stack);
    if let Some(target) = restores {
        changed.extend(mark_undone(state, &stack, target, number));
    }
    changed.extend(forget_old(state, &stack));
    Ok(changed)
}

/// Marks what a rollback has undone: the deployment before it, and the successes since its target. A further rollback
/// does not return to them.
fn mark_undone(state: &mut State, stack: &str, target: u32, rollback: u32) -> Vec<Changed> {
    let undone = state.deployments.values_mut().filter(|one| {
        let counts = one.state == DeploymentState::Succeeded || one.number + 1 == rollback;
        one.stack == stack && target < one.number && one.number < rollback && counts
    });
    undone
        .map(|one| {
            Arc::make_mut(one).state = DeploymentState::RolledBack;
            Changed::Deployment(one.id.clone())
        })
        .collect()
}

/// Removes the history of a stack that has no service any more.
pub(super) fn forget_stack(state: &mut State, stack: &str) -> Outcome {
    if state.services_of(stack).next().is_some() {
        return Err(Rejection::OutOfSequence);
    }
    let history = state.history(stack).into_iter();
    let ids = history.map(|one| one.id.clone()).collect();
    Ok(remove(state, ids))
}
