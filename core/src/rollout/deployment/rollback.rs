//! Returns a stack to an earlier deployment.
//!
//! Services, secrets and configs go back together, and services that were added since are removed. Some things stay:
//!
//! | what stays | why |
//! |---|---|
//! | jobs and migrations | any change would run them again. One that has yet to start, or to be tried again, is removed. |
//! | volumes, their marks for backups, and networks | a rollback loses no data |
//! | registry credentials, certificates and the passwords of guards | the earlier ones may have expired or leaked |
//! | guards, private ports, and TLS that has had a certificate | a rollback must not open a port (`rules/protection.rs`) |
//! | the number of tasks that autoscaling chose | the load has not changed |
//! | one server for the directory of a database | a second one destroys it |
//! | whether a user has paused a job | an incident often begins with that |

use std::mem::discriminant;

use super::continue_service;
use crate::apply::Rejection;
use crate::edit::{keep_autoscaling, note_changes_by_hand};
use crate::model::{
    Deployment, DeploymentState, FileId, NewDeployment, RestartCondition, Service, ServiceId,
    ServiceSpec, StackChange, Task, TaskState, is_of,
};
use crate::random::Random;
use crate::restart_policy::is_over;
use crate::rules::protection::{self, OtherPorts};
use crate::safe_rollback::{self, DataConflict};
use crate::second_servers;
use crate::state::State;
use crate::verdict::is_one_time;

/// Why a stack cannot be rolled back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoRollback {
    /// The stack does not exist, or was never deployed as a whole.
    #[error(
        "stack {0} has no deployments: check the name with `swarmlet stack ls`; if it was deployed with `docker \
         stack deploy`, run `swarmlet service rollback SERVICE`"
    )]
    NoHistory(String),
    /// No deployment has succeeded.
    #[error("no earlier deployment of stack {0} has succeeded: correct the files, and deploy them")]
    NoSuccess(String),
    /// All earlier successes are what runs now, or were rolled back.
    #[error(
        "stack {0} has no earlier successful deployment that differs from the current one: pass --to with a number \
         from `swarmlet stack history {0}`"
    )]
    NothingElse(String),
    /// Skipping that change could return to a deployment without the guard.
    #[error(
        "stack {0} differs from deployment {1} only in basic-auth passwords, which a rollback keeps: correct the \
         secret's file and deploy; to roll back further, pass --to with a number from `swarmlet stack history {0}`"
    )]
    OnlyPasswords(String, u32),
    /// Skipping that change would return to code that the user did not mean.
    #[error(
        "stack {0} differs from deployment {1} only in guards, private ports or TLS, which a rollback keeps: to change \
         them, edit the files and deploy; to roll back further, pass --to with a number from `swarmlet stack history {0}`"
    )]
    OnlyProtection(String, u32),
    /// The number is wrong, or too old.
    #[error(
        "stack {0} has no deployment {1}: to list the available deployments, run `swarmlet stack history {0}`"
    )]
    NotFound(String, u32),
    /// The chosen deployment failed or still runs.
    #[error(
        "deployment {1} of stack {0} did not succeed: choose another one from `swarmlet stack history {0}`"
    )]
    NotGood(String, u32),
    /// An earlier image may not read the data of a volume.
    #[error(transparent)]
    Data(#[from] DataConflict),
    /// The cluster has changed so that the earlier specifications are no longer valid.
    #[error(transparent)]
    Refused(#[from] Rejection),
}

/// The deployment to return to: the chosen one, else the last success if a later deployment has failed or still runs,
/// else the success before it. Successes that would change nothing are skipped, because pipelines deploy unchanged files.
/// If other commands have changed services since the last success, the rollback undoes only that.
///
/// # Errors
/// There is no such deployment, or it does not fit the data of a restored volume.
pub fn target<'a>(
    state: &'a State,
    stack: &str,
    chosen: Option<u32>,
) -> Result<&'a Deployment, NoRollback> {
    let target = choose(state, stack, chosen)?;
    for change in rollback(state, target, &mut Random::new(0)) {
        if let StackChange::PutService { spec, .. } = change
            && let Some(service) = state.service_named(&spec.name)
        {
            safe_rollback::check(state, service, &spec)?;
        }
    }
    Ok(target)
}

fn choose<'a>(
    state: &'a State,
    stack: &str,
    chosen: Option<u32>,
) -> Result<&'a Deployment, NoRollback> {
    let mut history = state.history(stack);
    let name = stack.to_owned();
    let latest = *history.last().ok_or(NoRollback::NoHistory(name.clone()))?;
    // A rollback that is repeated while it runs keeps its target.
    let repeated = latest
        .restores
        .filter(|_| latest.state == DeploymentState::Running);
    if let Some(number) = chosen.or(repeated) {
        return match history.into_iter().find(|one| one.number == number) {
            Some(one) if one.failure.is_none() && one.ended_at.is_some() => Ok(one),
            Some(_) => Err(NoRollback::NotGood(name, number)),
            None => Err(NoRollback::NotFound(name, number)),
        };
    }
    history.retain(|one| one.state == DeploymentState::Succeeded && one.number != latest.number);
    if latest.state != DeploymentState::Succeeded {
        return history.pop().ok_or(NoRollback::NoSuccess(name));
    }
    let is_changed = |spec: &ServiceSpec| {
        let service = state.service_named(&spec.name);
        service.is_some_and(|service| !service.has_tasks_of(spec) && !has_run(state, latest, spec))
    };
    if latest.services.iter().any(is_changed) {
        return Ok(latest);
    }
    // After `service scale`, these differ from what runs, but they have the same code.
    let is_repeated = |one: &Deployment| {
        latest.has_specs_of(one)
            && one.has_specs_of(latest)
            && one.files == latest.files
            && one.others.len() == latest.others.len()
    };
    for one in history.into_iter().rev().filter(|one| !is_repeated(one)) {
        if differs(state, one) {
            return Ok(one);
        }
        if latest.restores.is_none() && !restored_specs(state, one).1.is_empty() {
            return Err(NoRollback::OnlyProtection(name, one.number));
        }
        let mut secrets = one.services.iter().flat_map(ServiceSpec::password_secrets);
        if latest.restores.is_none()
            && secrets.any(|(_, id)| {
                id.and_then(|id| state.file(id))
                    .is_none_or(|it| it.replaced)
            })
        {
            return Err(NoRollback::OnlyPasswords(name, one.number));
        }
    }
    Err(NoRollback::NothingElse(name))
}

/// The protection that a rollback of the stack would keep.
pub(super) fn kept_protection(state: &State, stack: &str) -> Option<String> {
    let (_, kept) = restored_specs(state, target(state, stack, None).ok()?);
    kept.into_iter().next()
}

/// A note for each service whose protection a [`rollback`] keeps.
#[must_use]
pub fn protected_in_rollback(state: &State, target: &Deployment) -> Vec<String> {
    let (_, kept) = restored_specs(state, target);
    kept.iter()
        .map(|kept| safe_rollback::protection_note(kept))
        .collect()
}

fn differs(state: &State, target: &Deployment) -> bool {
    let changes = rollback(state, target, &mut Random::new(0));
    changes.iter().any(|change| match change {
        StackChange::PutService { spec, .. } => state
            .service_named(&spec.name)
            .is_none_or(|service| service.spec.in_effect() != spec.in_effect()),
        StackChange::RetireFile(_) => false,
        _ => true,
    })
}

/// The changes that return a stack to a deployment.
#[must_use]
pub fn rollback(state: &State, target: &Deployment, random: &mut Random) -> Vec<StackChange> {
    let mut changes = earlier_versions(state, target, random);
    limit_servers(state, &mut changes);
    changes
}

/// Names the databases that a [`rollback`] gives fewer replicas than the deployment had.
#[must_use]
pub fn limited_by_rollback(state: &State, target: &Deployment) -> Vec<String> {
    limit_servers(
        state,
        &mut earlier_versions(state, target, &mut Random::new(0)),
    )
}

fn limit_servers(state: &State, changes: &mut [StackChange]) -> Vec<String> {
    let is_changed = |service: &Service| {
        changes.iter().any(|change| match change {
            StackChange::PutService { spec, .. } => spec.name == service.spec.name,
            StackChange::RemoveService(id) => *id == service.id,
            _ => false,
        })
    };
    let staying = state
        .services()
        .filter(|it| !it.removing && it.spec.one_off.is_none() && !is_changed(it));
    let staying = Vec::from_iter(staying.map(|service| &service.spec));
    let specs = changes.iter_mut().filter_map(|change| match change {
        StackChange::PutService { spec, .. } => Some(&mut **spec),
        _ => None,
    });
    second_servers::limit_all(state, specs.collect(), &staying)
}

fn later_deployments<'a>(state: &'a State, target: &Deployment) -> Vec<&'a Deployment> {
    let mut later = state.history(&target.stack);
    later.retain(|one| one.number > target.number);
    later
}

/// Whether a deployment after the target has created the service.
fn was_added(service: &Service, target: &Deployment, later: &[&Deployment]) -> bool {
    let name = &service.spec.name;
    let has_created =
        |one: &&Deployment| one.started_at == service.created_at && one.has_changed(name);
    target.spec_of(name).is_none() && later.iter().any(has_created)
}

/// The specifications of a rollback, and what they keep of the present protection.
fn restored_specs(state: &State, target: &Deployment) -> (Vec<ServiceSpec>, Vec<String>) {
    let later = later_deployments(state, target);
    let was_changed = |spec: &&ServiceSpec| later.iter().any(|one| one.has_changed(&spec.name));
    let earlier = target
        .services
        .iter()
        .chain(target.others.iter().filter(was_changed));
    let earlier = Vec::from_iter(earlier.filter(|spec| !has_run(state, target, spec)));
    let (mut leaving, mut staying) = (Vec::new(), Vec::new());
    for service in state.services().filter(|service| !service.removing) {
        let ports = service.spec.ports.iter();
        match earlier.iter().find(|spec| spec.name == service.spec.name) {
            Some(spec) => leaving.extend(ports.filter(|port| {
                !spec
                    .ports
                    .iter()
                    .any(|old| protection::is_same_route(port, old))
            })),
            None if was_added(service, target, &later) => leaving.extend(ports),
            None => staying.extend(ports),
        }
    }
    let (leaving, staying) = (&leaving[..], &staying[..]);
    let restore = |spec: &&ServiceSpec| restored(state, spec, OtherPorts { leaving, staying });
    let (mut specs, kept): (Vec<ServiceSpec>, Vec<_>) = earlier.iter().map(restore).unzip();
    inherit_marks(state, target, &mut specs);
    (specs, kept.into_iter().flatten().collect())
}

fn earlier_versions(state: &State, target: &Deployment, random: &mut Random) -> Vec<StackChange> {
    let (later, (specs, _)) = (
        later_deployments(state, target),
        restored_specs(state, target),
    );
    let of_ports = specs.iter().flat_map(ServiceSpec::port_secrets);
    let of_ports = Vec::from_iter(of_ports.filter_map(|(_, id)| id.cloned()));
    let files = target.files.iter();
    let files = files.filter(|id| is_restored(state, target, id));
    let mut changes: Vec<StackChange> = files.cloned().map(StackChange::RestoreFile).collect();
    let gone = state.services_of(&target.stack).filter(|service| {
        match specs.iter().find(|spec| spec.name == service.spec.name) {
            // The mode of a service cannot change.
            Some(spec) => discriminant(&spec.mode) != discriminant(&service.spec.mode),
            None => match target.spec_of(&service.spec.name) {
                Some(spec) => {
                    has_run(state, target, spec)
                        && !service.has_tasks_of(spec)
                        && will_start(state, service)
                }
                None => was_added(service, target, &later),
            },
        }
    });
    changes.extend(gone.map(|service| StackChange::RemoveService(service.id.clone())));
    changes.extend(specs.into_iter().map(|spec| StackChange::PutService {
        id: ServiceId::from_random(random.next_u128()),
        spec: Box::new(spec),
    }));
    let added = state.files().filter(|file| {
        !file.replaced
            && is_of(&file.spec.labels, &target.stack)
            && !target.files.contains(&file.id)
            && !of_ports.contains(&file.id)
    });
    changes.extend(added.map(|file| StackChange::RetireFile(file.id.clone())));
    changes
}

/// Whether a service of the deployment runs to completion. It may have completed only after the deployment's verdict.
fn has_run(state: &State, target: &Deployment, spec: &ServiceSpec) -> bool {
    if spec.is_triggered() {
        // Restoring such a job starts no run.
        return false;
    }
    let may_end = spec.ports.is_empty() && spec.task.restart.condition() != RestartCondition::Any;
    let is_its_end = |task: &Task| {
        task.status.state == TaskState::Complete && spec.makes(&task.spec, &task.ports)
    };
    spec.mode.is_job()
        || target.completed.contains(&spec.name)
        || state.service_named(&spec.name).is_some_and(|service| {
            (service.spec.mode.kind() == spec.mode.kind() && is_one_time(state, service))
                || (may_end && state.tasks_of(&service.id).any(is_its_end))
        })
}

/// Whether a migration would start after the rollback. One that is in its first run may finish, because stopping it halfway
/// could be worse.
fn will_start(state: &State, service: &Service) -> bool {
    let is_settled = |task: &Task| match task.status.state {
        TaskState::Starting | TaskState::Running => task.restart.failures == 0,
        TaskState::Complete => true,
        _ => !task.is_live() && task.is_member() && is_over(task, &service.spec.task.restart),
    };
    let mut tasks = state.tasks_of(&service.id);
    !service.spec.is_triggered()
        && !tasks.any(|task| !service.is_outdated(task) && is_settled(task))
}

fn restored(
    state: &State,
    earlier: &ServiceSpec,
    others: OtherPorts<'_>,
) -> (ServiceSpec, Option<String>) {
    let (mut spec, service) = (earlier.clone(), state.service_named(&earlier.name));
    let current = service.map_or(&[][..], |service| &service.spec.ports);
    let kept = protection::keep(state, current, &mut spec, others);
    if let Some(service) = service {
        keep_autoscaling(&service.spec, &mut spec);
        keep_pause(&service.spec, &mut spec);
        spec.task.renew_credentials(&service.spec.task);
        spec.renew_port_secrets(&service.spec);
        spec.keep_marks(&service.spec);
        continue_service(state, service, &mut spec);
    }
    (spec, kept)
}

/// Keeps the mark of a volume that another service had in the deployment, for example before it was renamed.
fn inherit_marks(state: &State, target: &Deployment, specs: &mut [ServiceSpec]) {
    for Service { spec: later, .. } in state.services_of(&target.stack) {
        let earlier = target.spec_of(&later.name);
        for (source, _) in later.backup_marks() {
            let stays = earlier.is_some_and(|earlier| earlier.can_mark_like(later, source));
            if !stays && !specs.iter().any(|spec| spec.marks(source)) {
                for spec in specs.iter_mut() {
                    spec.keep_mark(later, source);
                }
            }
        }
    }
}

/// Keeps a job paused, and does not bring back a pause that has ended.
fn keep_pause(current: &ServiceSpec, spec: &mut ServiceSpec) {
    let was_paused = spec.is_suspended() && spec.origins.by_hand.contains_key("replicas");
    if spec.is_triggered() && current.is_triggered() && (current.is_suspended() || was_paused) {
        let deployed = spec.clone();
        spec.mode = current.mode;
        // The next deployment warns that it ends the pause.
        note_changes_by_hand(&deployed, spec);
    }
}

/// Gives a rollback the commit of its target, and its message unless the user has written one.
pub(super) fn inherit_code(state: &State, new: &mut NewDeployment) {
    let mut history = state.history(&new.stack).into_iter();
    if let Some(target) = history.find(|one| Some(one.number) == new.restores) {
        let (own, earlier) = (&mut new.provenance, &target.provenance);
        own.commit.clone_from(&earlier.commit);
        own.is_dirty = earlier.is_dirty;
        if own.message.is_empty() {
            own.message.clone_from(&earlier.message);
        }
    }
}

/// Whether an earlier version of a secret or a config becomes the current one again.
fn is_restored(state: &State, target: &Deployment, id: &FileId) -> bool {
    let Some(file) = state.file(id).filter(|file| file.replaced) else {
        return false;
    };
    let Some(current) = state.file_named(file.kind, &file.spec.name) else {
        return true;
    };
    let mut ports = state
        .services()
        .flat_map(|service| service.spec.port_secrets());
    is_of(&current.spec.labels, &target.stack) && !ports.any(|(_, id)| id == Some(&current.id))
}
