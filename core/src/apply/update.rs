//! Changes the specification of services, and records the progress of the update: its current state, and the version
//! for a rollback.

use std::collections::BTreeSet;
use std::mem::discriminant;

use super::service::{PortCheck, check_ports, fill_ports, find};
use super::{
    Change, NothingBefore, Outcome, Rejection, file, gate, job_run, network, rebalance, release,
    task,
};
use crate::changed::Changed;
use crate::model::{
    Service, ServiceId, ServiceSpec, Task, TaskId, TaskState, UpdateState, UpdateStatus, Version,
};
use crate::rules::{self, format_1};
use crate::state::State;

/// Gives a service another specification.
pub(super) fn set_spec(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    expected: Version,
    spec: &ServiceSpec,
    ports: PortCheck,
) -> Outcome {
    let service = find(state, id)?;
    if service.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    if service.spec.name != spec.name {
        return Err(Rejection::Rename);
    }
    if discriminant(&service.spec.mode) != discriminant(&spec.mode) {
        return Err(Rejection::ModeChange);
    }
    let mut spec = spec.clone();
    rules::slot_mounts::keep(state, &service.spec, &mut spec);
    // During a handover, two services have the same port, and both can still be changed.
    let has_same_ports =
        spec.ports == service.spec.ports && rules::is_in_force(state, rules::GATES);
    if ports == PortCheck::Now && !has_same_ports {
        check_ports(state, id, &spec.ports)?;
    }
    fill_ports(state, id, &mut spec, &service.spec.ports)?;
    file::resolve(state, &mut spec)?;
    let unprepared = unprepared_version(state, service);
    let (version, is_run) = (service.spec_version, asks_for_run(service, &spec));
    let is_update = !is_scaling(&service.spec, &spec);
    let mut changed = change_spec(state, change, id, spec)?;
    if is_update && !changed.is_empty() {
        // The change of the specification already names the service.
        super::service::begin_default_backups(state, id);
    }
    changed.extend(withdraw(state, change, id, unprepared)?);
    if find(state, id)?.spec_version != version && !is_run {
        changed.extend(gate::lift(state, change, id));
    }
    Ok(changed)
}

/// Gives a service the specification of a deployment. The caller checks its ports.
pub(super) fn deploy(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    spec: &ServiceSpec,
) -> Outcome {
    let set = |state: &mut State| {
        let version = find(state, id)?.version;
        set_spec(state, change, id, version, spec, PortCheck::Afterwards)
    };
    let mut changed = set(state)?;
    // A change of the replicas alone leaves an update paused, but a deployment asks for all of it.
    let status = find(state, id)?.update_status.as_ref();
    if status.is_some_and(UpdateStatus::is_paused) {
        changed.extend(set(state)?);
    }
    Ok(changed)
}

/// Skips the waits of an update that this entry has begun. A rollback of a stack repairs something, and must not wait for a
/// migration that has failed.
pub(super) fn hasten(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    let changed = stop_waiting(state, change, id)?;
    release::skip(state, change, id);
    if find(state, id)?.spec_version == change.index
        && rules::is_in_force(state, rules::SERVICE_HISTORY)
        && let Some(service) = state.service_mut(id)
    {
        service.stack_rollback_version = Some(change.index);
    }
    let service = find(state, id)?;
    if service.version == change.index && !rules::kept_ports::undoes_success(state, service) {
        let kept_ports = rules::kept_ports::unopened(state, service, &service.spec.ports);
        set_kept_ports(state, id, kept_ports);
    }
    Ok(changed)
}

fn set_kept_ports(state: &mut State, id: &ServiceId, kept_ports: Vec<u16>) {
    let service = state.service_mut(id);
    if let Some(status) = service.and_then(|service| service.update_status.as_mut()) {
        status.kept_ports = kept_ports;
    }
}

/// Whether a change only asks a job with triggers for a run.
fn asks_for_run(service: &Service, spec: &ServiceSpec) -> bool {
    let mut task = spec.task.clone();
    spec.is_triggered() && !service.waiting && {
        task.force_update = service.spec.task.force_update;
        service.spec.makes(&task, &spec.ports)
    }
}

/// The current version, if it still waits.
fn unprepared_version(state: &State, service: &Service) -> Option<Version> {
    let counts = !service.spec.pre_start.is_empty() || rules::is_in_force(state, rules::GATES);
    (service.waiting && counts).then_some(service.spec_version)
}

/// Withdraws the waiting tasks of a version that has just been replaced. What they wait for will never happen, and the end
/// of the next wait would let them start.
fn withdraw(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    unprepared: Option<Version>,
) -> Result<Vec<Changed>, Rejection> {
    let current = find(state, id)?.spec_version;
    let Some(version) = unprepared.filter(|version| *version != current) else {
        return Ok(Vec::new());
    };
    shut_down(state, change, id, |task| {
        task.spec_version == version && task.node.is_none() && task.is_live()
    })
}

/// Changes the specification of a service. Changes that affect its tasks start an update. All other changes take
/// effect at once.
///
/// Any change except that of the replica count continues a paused update, even if the specification stays the
/// same: Docker's users continue an update this way. Scaling a service must not continue an update that has just
/// failed. A continued update starts afresh: failures are counted from zero, and tasks do not wait for a back-off.
fn change_spec(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    mut spec: ServiceSpec,
) -> Outcome {
    let service = find(state, id)?;
    let addresses = network::addresses(state, &spec, &service.addresses)?;
    rules::defaults::keep(&mut spec, &service.spec.task, &service.spec.ports);
    if spec.task == service.spec.task {
        // New tasks share the specification of existing ones in memory.
        spec.task = service.spec.task.clone();
    }
    if spec.is_triggered()
        && service.spec.is_triggered()
        && !service.waiting
        && spec.task == service.spec.task
    {
        // They matter only for a new version, and version 0.2 did not store them.
        spec.depends_on.clone_from(&service.spec.depends_on);
    }
    let paused = service.update_status.as_ref().filter(|s| s.is_paused());
    let resumed = paused.filter(|_| !is_scaling(&service.spec, &spec));
    let alike = are_one_version(state, &service.spec, &spec);
    // New credentials alone do not start another run of a job.
    let same_run = alike && service.spec.mode.is_job();
    let remade = !same_run && is_new_version(state, &service.spec, &spec);
    if service.spec == spec && resumed.is_none() {
        return Ok(Vec::new());
    }
    let begun = match resumed.map(|status| status.state) {
        Some(UpdateState::RollbackPaused) if !remade => Some(UpdateState::RollbackStarted),
        Some(_) => Some(UpdateState::Updating),
        None => remade.then_some(UpdateState::Updating),
    };
    // A changed job starts another run. A run that failed is not an update that could be continued.
    let begun = begun.filter(|_| !service.spec.mode.is_job());
    let goes_on = resumed.is_some();
    // The cause of the pause may be a migration that runs again now.
    let waits_again = begun == Some(UpdateState::Updating) && rules::is_in_force(state, 2);
    // If the version stays the same, there is nothing to roll back to.
    let is_settled = remade && rules::release::has_settled(state, service);
    let completed = !alike && (is_settled || is_deployed(state, service));
    let completed = completed.then(|| Box::new(service.spec.clone()));
    let before = (service.spec.is_triggered() || spec.is_triggered()).then(|| service.clone());
    let former_ports = rules::handover::former_ports(state, Some(service), &spec.ports);
    let kept_ports = begun.map(|reached| match reached {
        UpdateState::RollbackStarted => rules::kept_ports::unopened(state, service, &spec.ports),
        _ => rules::kept_ports::for_update(state, service, &spec.ports, change.at),
    });
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    if completed.is_some() {
        service.previous_spec = completed;
    }
    service.spec = spec;
    service.former_ports = former_ports;
    service.version = change.index;
    service.updated_at = change.at;
    if remade || waits_again {
        service.waiting = service.spec.has_prerequisites();
    }
    if remade {
        service.spec_version = change.index;
        rebalance::stop(state, change, id)?;
    }
    if let Some(before) = &before {
        job_run::follow_change(state, change, id, before);
    }
    state.set_addresses(id, addresses);
    let mut changed = vec![Changed::Service(id.clone())];
    changed.extend(empty_slots(state, change, id)?);
    let Some((reached, kept_ports)) = begun.zip(kept_ports) else {
        return Ok(changed);
    };
    let message = match reached {
        UpdateState::RollbackStarted => "rollback in progress",
        _ => "update in progress",
    };
    if goes_on {
        changed.extend(go_on(state, change, id, reached, message)?);
    } else {
        begin(state, change, id, reached, message);
    }
    set_kept_ports(state, id, kept_ports);
    Ok(changed)
}

/// Whether only the number of tasks changes.
fn is_scaling(before: &ServiceSpec, after: &ServiceSpec) -> bool {
    let scaled = ServiceSpec {
        mode: after.mode,
        autoscale: after.autoscale,
        docker_form: after.docker_form.clone(),
        origins: after.origins.clone(),
        ..before.clone()
    };
    (after.mode, after.autoscale) != (before.mode, before.autoscale) && scaled == *after
}

/// Retires ended tasks when a service is scaled to zero. The leader would do this as well, but the service may be
/// scaled up before the leader's next pass, and must then run again.
fn empty_slots(
    state: &mut State,
    change: Change,
    id: &ServiceId,
) -> Result<Vec<Changed>, Rejection> {
    let service = find(state, id)?;
    let mode = service.spec.mode;
    if mode.is_job() || mode.replicas() != Some(0) || state.is_format_1() {
        return Ok(Vec::new());
    }
    shut_down(state, change, id, |task| {
        task.is_member() && !task.is_live()
    })
}

/// Sets the desired state of the service's tasks that `which` selects to `Shutdown`.
pub(super) fn shut_down(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    which: impl Fn(&Task) -> bool,
) -> Result<Vec<Changed>, Rejection> {
    let tasks = state.tasks_of(id).filter(|task| which(task));
    let tasks: Vec<TaskId> = tasks.map(|task| task.id.clone()).collect();
    let mut changed = Vec::new();
    for task in tasks {
        changed.extend(task::set_desired(
            state,
            change,
            &task,
            TaskState::Shutdown,
        )?);
    }
    Ok(changed)
}

/// Whether a rollback between the two specifications would change nothing: they differ at most in the number of
/// tasks and in their image sources.
fn are_one_version(state: &State, one: &ServiceSpec, other: &ServiceSpec) -> bool {
    if state.is_format_1() {
        return format_1::are_one_version(one, other);
    }
    let alike = ServiceSpec {
        mode: one.mode,
        autoscale: one.autoscale,
        task: other.task.with_sources_of(&one.task).into_owned().into(),
        ..other.clone()
    };
    one.in_effect() == alike.in_effect()
}

/// Other `pre_start` steps make a version too, so that they run. Tasks that are equal to it stay.
fn is_new_version(state: &State, before: &ServiceSpec, after: &ServiceSpec) -> bool {
    let has_other_steps = !after.pre_start.is_empty() && after.pre_start != before.pre_start;
    has_other_steps || remakes(state, before, after)
}

/// Whether tasks of the first specification must be replaced if the second one takes its place.
fn remakes(state: &State, before: &ServiceSpec, after: &ServiceSpec) -> bool {
    if state.is_format_1() {
        return !format_1::makes(after, &before.task, &before.ports);
    }
    !after.makes(&before.task, &before.ports)
}

/// Continues a paused update. Its tasks count as a new version, although they may be equal to the old one. The
/// user has probably removed the cause of the failure, and wants to know at once whether that helped.
fn go_on(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    reached: UpdateState,
    message: &str,
) -> Outcome {
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    service.spec_version = change.index;
    service.version = change.index;
    service.updated_at = change.at;
    begin(state, change, id, reached, message);
    let mut changed = vec![Changed::Service(id.clone())];
    changed.extend(shut_down(state, change, id, |task| {
        let backs_off = task.restart.failures > 0 && task.desired == TaskState::Ready;
        backs_off && task.is_member() && task.is_live()
    })?);
    Ok(changed)
}

/// Returns a service to the specification of its last completed deployment. A rollback that was paused continues.
pub(super) fn roll_back(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    expected: Version,
    message: &str,
) -> Outcome {
    let service = find(state, id)?;
    if service.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    let paused = UpdateState::RollbackPaused;
    let status = service.update_status.as_ref().map(|status| status.state);
    if service.previous_spec.is_none() && status == Some(paused) {
        return go_on(state, change, id, UpdateState::RollbackStarted, message);
    }
    // The latest change has not reached this service, so its version is the one to return to.
    if service.gate.is_some() && !service.waiting && is_deployed(state, service) {
        let message = format!(
            "{message}: the service keeps its version, because the deployment had not reached it"
        );
        begin(state, change, id, UpdateState::RollbackStarted, &message);
        return Ok(gate::lift(state, change, id));
    }
    let (mut spec, kept) = rollback_spec(state, service)?;
    // If the user has scaled the service since, the reason was its load, which has not changed.
    if !state.is_format_1() {
        spec.mode = service.spec.mode;
    }
    spec.autoscale = service.spec.autoscale;
    spec.task.renew_credentials(&service.spec.task);
    spec.renew_port_secrets(&service.spec);
    if rules::is_in_force(state, rules::CHECKED_BACKUPS) {
        spec.keep_marks(&service.spec);
    } else if rules::is_in_force(state, rules::RECOVERY) {
        spec.keep_backup_methods(&service.spec);
    }
    let lost = rules::guards::lost(&service.spec, &spec);
    let message = &match kept {
        Some(_) => rules::guards::with_kept(message, kept),
        None => rules::guards::with_warning(message, lost),
    };
    // A version that failed is not kept for a later rollback.
    let previous = is_deployed(state, service).then(|| Box::new(service.spec.clone()));
    let remade = remakes(state, &service.spec, &spec);
    let unprepared = unprepared_version(state, service);
    let former_ports = rules::handover::former_ports(state, Some(service), &spec.ports);
    let addresses = network::addresses(state, &spec, &service.addresses)?;
    let kept_ports = if previous.is_some() {
        rules::kept_ports::for_update(state, service, &spec.ports, change.at)
    } else {
        rules::kept_ports::unopened(state, service, &spec.ports)
    };
    let service = state
        .service_mut(id)
        .ok_or_else(|| Rejection::ServiceNotFound(id.clone()))?;
    service.previous_spec = previous;
    service.spec = spec;
    service.former_ports = former_ports;
    service.version = change.index;
    service.updated_at = change.at;
    if remade {
        service.spec_version = change.index;
    }
    // A rollback repairs something, and must not wait for others.
    service.waiting = false;
    service.gate.take_if(|gate| gate.is_closed);
    state.set_addresses(id, addresses);
    rebalance::stop(state, change, id)?;
    begin(state, change, id, UpdateState::RollbackStarted, message);
    set_kept_ports(state, id, kept_ports);
    let mut changed = vec![Changed::Service(id.clone())];
    changed.extend(withdraw(state, change, id, unprepared)?);
    Ok(changed)
}

/// The specification that a rollback would restore, and the protection that it keeps.
///
/// # Errors
/// There is no previous specification, or another service now uses one of its ports, or something that it needs was
/// removed.
pub(crate) fn rollback_spec(
    state: &State,
    service: &Service,
) -> Result<(ServiceSpec, Option<String>), Rejection> {
    let mut spec = service.previous_spec.as_deref().cloned().ok_or_else(|| {
        Rejection::NoPreviousSpec(service.spec.name.clone(), nothing_before(service))
    })?;
    let kept = rules::protection::keep_alone(state, &service.spec, &mut spec);
    check_ports(state, &service.id, &spec.ports)?;
    network::check(state, &spec)?;
    file::check(state, &spec)?;
    Ok((spec, kept))
}

/// Whether tasks of the previous specification can still start. Unlike a rollback, they claim no published port.
pub(crate) fn can_run_previous(state: &State, service: &Service) -> bool {
    let spec = service.previous_spec.as_deref();
    spec.is_some_and(|it| super::is_usable(state, it))
}

/// Why a service has no previous specification. As in Docker, a second rollback undoes the first one if the
/// version in between had completed. Otherwise the first rollback leaves no previous specification.
fn nothing_before(service: &Service) -> NothingBefore {
    let reached = service.update_status.as_ref().map(|status| status.state);
    match reached {
        _ if service.spec.mode.is_job() => NothingBefore::Job,
        Some(UpdateState::RollbackStarted) => NothingBefore::RollingBack,
        Some(UpdateState::RollbackCompleted | UpdateState::RollbackPaused) => {
            NothingBefore::RolledBack
        }
        Some(UpdateState::Updating | UpdateState::Paused | UpdateState::Completed) | None => {
            NothingBefore::Nothing
        }
    }
}

/// Ends the wait for other services. The time limits of an update begin now.
pub(super) fn end_wait(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    expected: Version,
) -> Outcome {
    let service = find(state, id)?;
    if service.spec_version != expected || service.gate.is_some() {
        return Err(Rejection::OutOfSequence);
    }
    stop_waiting(state, change, id)
}

fn stop_waiting(state: &mut State, change: Change, id: &ServiceId) -> Outcome {
    if !find(state, id)?.waiting {
        return Ok(Vec::new());
    }
    let Some(service) = state.service_mut(id) else {
        return Err(Rejection::ServiceNotFound(id.clone()));
    };
    service.waiting = false;
    service.version = change.index;
    if service.spec.is_triggered() {
        service.runs.handled = service.runs.handled.max(change.at);
    }
    if let Some(status) = service
        .update_status
        .as_mut()
        .filter(|status| status.is_active())
    {
        status.started_at = change.at;
    }
    Ok(vec![Changed::Service(id.clone())])
}

/// Ends an update.
pub(super) fn end(
    state: &mut State,
    change: Change,
    id: &ServiceId,
    expected: Version,
    reached: UpdateState,
    message: &str,
) -> Outcome {
    let service = find(state, id)?;
    if service.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    let from = service.update_status.as_ref().map(|status| status.state);
    let follows = matches!(
        (from, reached),
        (
            Some(UpdateState::Updating),
            UpdateState::Paused | UpdateState::Completed
        ) | (
            Some(UpdateState::RollbackStarted),
            UpdateState::RollbackPaused | UpdateState::RollbackCompleted
        )
    );
    let refused = || Rejection::NotUpdating(service.spec.name.clone(), reached);
    if !follows {
        return Err(refused());
    }
    let unopened = rules::kept_ports::unopened(state, service, &service.spec.ports);
    let Some(service) = state.service_mut(id) else {
        return Err(Rejection::ServiceNotFound(id.clone()));
    };
    if let Some(status) = &mut service.update_status {
        if matches!(
            reached,
            UpdateState::Completed | UpdateState::RollbackCompleted
        ) {
            status.kept_ports = unopened;
        }
        status.state = reached;
        status.completed_at = Some(change.at);
        message.clone_into(&mut status.message);
    }
    service.version = change.index;
    Ok(vec![Changed::Service(id.clone())])
}

fn begin(state: &mut State, change: Change, id: &ServiceId, reached: UpdateState, message: &str) {
    let Some(service) = state.service(id) else {
        return;
    };
    // Slots that changed before the pause, and failed, must still show that they can run.
    let serves = |task: &Task| task.status.state == TaskState::Running;
    let is_outdated = match state.is_format_1() {
        true => format_1::is_outdated,
        false => Service::is_outdated,
    };
    let unchanged: BTreeSet<u32> = state
        .tasks_of(id)
        .filter(|task| task.is_member() && (is_outdated(service, task) || !serves(task)))
        .map(|task| task.slot)
        .collect();
    // Keep the task that caused the rollback, until another one fails.
    let failed_task = service
        .update_status
        .as_ref()
        .filter(|status| {
            reached == UpdateState::RollbackStarted && status.state == UpdateState::Updating
        })
        .and_then(|status| status.failed_task.clone());
    let status = UpdateStatus {
        state: reached,
        started_at: change.at,
        completed_at: None,
        message: message.to_owned(),
        slots: u32::try_from(unchanged.len()).unwrap_or(u32::MAX),
        failures: 0,
        failed_task,
        release: release::begin(state, change, service, reached, message),
        kept_ports: service
            .update_status
            .as_ref()
            .map_or_else(Vec::new, |status| status.kept_ports.clone()),
    };
    if let Some(service) = state.service_mut(id) {
        service.update_status = Some(status);
    }
}

/// Whether the deployment of the current specification has completed. A service without any update counts as
/// deployed once one of its tasks runs. Jobs are run and not deployed, so they cannot be rolled back.
fn is_deployed(state: &State, service: &Service) -> bool {
    if service.spec.mode.is_job() {
        return false;
    }
    match service.update_status.as_ref().map(|status| status.state) {
        Some(reached) => matches!(
            reached,
            UpdateState::Completed | UpdateState::RollbackCompleted
        ),
        None => {
            service.spec.mode.replicas() == Some(0)
                || state
                    .tasks_of(&service.id)
                    .any(|task| task.status.state == TaskState::Running)
        }
    }
}

#[cfg(test)]
mod tests;
