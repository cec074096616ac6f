//! Previews, which are stacks that expire, and the deletion of a stack with all that it has created.
//!
//! ```text
//! deploy ─▶ instance ─ CountDown … to zero ─┬▶ services and history go ─▶ tasks stop ─▶ Keep what others need
//!                      `stack rm --volumes` ┘                 ─▶ teardown ─▶ Finish ─▶ nodes delete copies ─▶ Forget
//! ```
//!
//! Only the leader removes anything, so an expiry and a command take the same path, and a client may vanish at any time.
//! Each step names the [`StackInstance`], so none reaches a later stack of the same name.
//!
//! | object | belongs to an instance if |
//! |---|---|
//! | a copy of a volume | a task of the instance was sent to a node without that volume, or a move or a restore has made the copy from such a one or has kept its files in it; and no other service has got it to write to. `apply` records its identity. |
//! | a network, a secret or a config | it has the stack's label, and was created during the instance |
//! | a stored image | the latest build of it was a command of the instance |
//!
//! # Invariants
//!
//! - Only a stack without services gets an expiry. An expiry ends with the stack's last service.
//! - Nothing is deleted that another service has, has had before its last update, or can get by a rollback. A volume
//!   that is kept for this reason is kept for good.
//! - A preview lives for its lifetime after its last deployment, or longer: `expiry.rs`.
//! - Notifications are those of the state [without](without_previews) previews, and their marks schedule no backup.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | a deployment and the expiry meet | the log decides: the count is stale, or the client waits and begins a new instance |
//! | the leader changes, or all managers are off | the expiry is later |
//! | the cluster is restored, or continues with one manager | each expiry waits for the next deployment |
//! | a node is down | it deletes its copies when it returns, also one that it had not reported yet |
//! | … and the name was deployed again | the new tasks of that node wait for this |
//! | its host was removed, and joins again | the same, for [`AWAITS_HOSTS`] |
//! | a host answers, but its daemon does not | a single writer may still run there, so the deletion waits |
//! | a move or a restore runs | the deletion waits |
//! | a backup runs | it has a [lease](crate::model::BackupLease), so the command is refused, and an expiry waits |
//! | … or begins during the deletion | the volumes stay until it ends |
//! | a backup set with one of the volumes is due or runs | the command is refused, also before that volume's turn |
//! | a restore of a volume succeeds during the deletion | the volume is kept for good |
//! | an engine refuses to delete a volume | the leader asks again |
//! | a route of another stack relies on a guard of the preview | the guard stays, with its secret |

mod expiry;
mod inventory;
pub(crate) mod needs;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::time::Duration;

use crate::apply::{Rejection, check_deployment};
use crate::command::Command;
use crate::model::{
    CreatedVolume, DeploymentId, ExpiryChange, OperationId, Service, StackAction, StackBuild,
    StackInstance, StackPhase, StackStep, Timestamp, is_of,
};
use crate::operations::members::backup_record;
use crate::state::State;
use crate::{backup_schedule, data::teardown, guards, volumes};

pub use expiry::Countdown;
pub use inventory::{ObjectKind, StackObject, remaining};
pub(crate) use inventory::{after_deletion_began, named};

/// How long after a stack's end a removed node may join again, and still gets its copies deleted.
pub const AWAITS_HOSTS: Duration = Duration::from_secs(30 * 24 * 3600);

/// A ready node reports a new volume in less time.
const REPORTED_WITHIN: Duration = Duration::from_secs(60);

/// The instance that a user means by a name or an identifier. A name never means an earlier instance than the one that has
/// services now.
#[must_use]
pub fn find<'a>(state: &'a State, name: &str) -> Option<&'a StackInstance> {
    if state.services_of(name).next().is_some() {
        return state.stack_named(name, StackPhase::Running);
    }
    let named = state.stacks().filter(|stack| stack.name == name);
    named
        .max_by_key(|stack| stack.ended_at)
        .or_else(|| state.stack(&DeploymentId::parse(name).ok()?))
}

/// Checks a deployment's expiry as `apply` will, so that a client need not build first.
///
/// # Errors
/// The stack exists, and does not expire.
pub fn check_expiry(state: &State, name: &str, expiry: ExpiryChange) -> Result<(), Rejection> {
    match check_deployment(state, name, expiry) {
        // The client waits for that.
        Err(Rejection::StackBeingDeleted(_)) => Ok(()),
        result => result,
    }
}

/// Checks that the build of a preview does not take the name of an image that another stack uses.
///
/// # Errors
/// The message names a service of that stack.
pub fn check_build(state: &State, build: &StackBuild, image: &str) -> Result<(), String> {
    match needs::other_user_of_image(state, &build.stack, image).filter(|_| build.is_preview) {
        None => Ok(()),
        Some(service) => Err(format!(
            "preview {} must not replace image {image}, because service {service} uses that name, or can roll back to \
             it: give the preview another name with -p",
            build.stack
        )),
    }
}

/// The command for `stack rm --volumes`.
///
/// # Errors
/// The message names a route of another stack that would become public.
pub fn deletion(
    state: &State,
    stack: &StackInstance,
    routes: crate::removal::ReliantRoutes,
) -> Result<Command, String> {
    let opens_routes = routes == crate::removal::ReliantRoutes::Open;
    let is_removed = |service: &Service| {
        stack.phase == StackPhase::Running && is_of(&service.spec.labels, &stack.name)
    };
    guards::check_removal(state.services(), &[], is_removed, |_| opens_routes)?;
    Ok(step(stack, StackAction::Delete { opens_routes }))
}

/// Checks that `stack rm --volumes` takes no volume from a backup set. A lease begins only at the volume's turn, which can
/// be hours after the request. The set also needs the stack's services, and stores them last.
///
/// # Errors
/// A set is due or runs, and includes a volume of the stack.
pub fn check_backup_set(
    state: &State,
    stack: &StackInstance,
    now: Timestamp,
) -> Result<(), Rejection> {
    if stack.is_deleted() || backup_schedule::due(state, now).is_none() {
        return Ok(());
    }
    let scheduled = backup_schedule::scheduled(state);
    let mut volumes = stack.volumes.iter();
    let included = volumes.find(|volume| scheduled.contains_key(&volume.name));
    included.map_or(Ok(()), |volume| {
        Err(Rejection::BackupRunning {
            stack: stack.name.clone(),
            volume: volume.name.clone(),
        })
    })
}

/// The commands that renew and end the lease of a backup; `None` if no stack's deletion would take the volume.
#[must_use]
pub fn backup_lease(state: &State, volume: &str, id: OperationId) -> Option<[Command; 2]> {
    let volume = backup_record(state, volume).map_or(volume, |record| &record.name);
    let stack = state.stacks().find(|stack| {
        stack.phase != StackPhase::Deleted && stack.volumes.iter().any(|own| own.name == volume)
    })?;
    let renewal = StackAction::RenewBackup {
        id: id.clone(),
        volume: volume.to_owned(),
    };
    Some([renewal, StackAction::EndBackup(id)].map(|action| step(stack, action)))
}

/// The next steps for the instances that have ended.
#[must_use]
pub fn clean_up(state: &State, now: Timestamp) -> Vec<Command> {
    let next = |stack: &StackInstance| match stack.phase {
        StackPhase::Running => Vec::new(),
        StackPhase::Removed => Vec::from_iter(forget(state, stack, now)),
        StackPhase::Deleting if is_busy(state, stack, now) => Vec::new(),
        StackPhase::Deleting | StackPhase::Deleted => tear_down(state, stack, now),
    };
    state.stacks().flat_map(next).collect()
}

fn tear_down(state: &State, stack: &StackInstance, now: Timestamp) -> Vec<Command> {
    let (unneeded, kept) = needs::split(state, stack);
    let kept = kept
        .iter()
        .filter(|(object, _)| object.kind == ObjectKind::Volume);
    let mut commands =
        Vec::from_iter(kept.map(|(volume, _)| step(stack, StackAction::Keep(volume.name.clone()))));
    commands.extend(unneeded.removals(state, now));
    if commands.is_empty() {
        commands.extend(match stack.phase {
            // Afterwards, a record would count as a user's choice.
            StackPhase::Deleting if !unneeded.records.is_empty() => None,
            StackPhase::Deleting => Some(step(stack, StackAction::Finish)),
            _ => forget(state, stack, now),
        });
    }
    commands
}

/// Whether tasks of a stack that is being deleted may still run, or an operation or a backup has one of its volumes.
fn is_busy(state: &State, stack: &StackInstance, now: Timestamp) -> bool {
    let mut volumes = stack.volumes.iter();
    stopping(state, stack).next().is_some()
        || stack.running_backup(now).is_some()
        || volumes.any(|volume| state.operation_on(&volume.name).is_some())
}

fn stopping<'a>(state: &'a State, stack: &'a StackInstance) -> impl Iterator<Item = &'a Service> {
    state.services().filter(|service| {
        service.removing
            && stack.phase == StackPhase::Deleting
            && is_of(&service.spec.labels, &stack.name)
            && state.tasks_of(&service.id).next().is_some()
    })
}

fn forget(state: &State, stack: &StackInstance, now: Timestamp) -> Option<Command> {
    let ended_at = stack.ended_at?;
    let may_appear = |volume: &CreatedVolume| match state.node(&volume.node) {
        None => stack.is_deleted() && now < ended_at.after(AWAITS_HOSTS),
        Some(node) => {
            let reported_at = ended_at.max(node.status.since).after(REPORTED_WITHIN);
            volumes::current(state, &node.id).is_none()
                || (volume.identity.is_none() && !(node.is_ready() && now >= reported_at))
        }
    };
    (needs::owned(state, stack).is_empty() && !stack.volumes.iter().any(may_appear))
        .then(|| step(stack, StackAction::Forget))
}

fn step(stack: &StackInstance, action: StackAction) -> Command {
    Command::StepStack(StackStep {
        id: stack.id.clone(),
        action,
    })
}

/// The state without the services, deployments and volumes of previews.
#[must_use]
pub fn without_previews(state: &State) -> Cow<'_, State> {
    if state.stacks().all(|stack| stack.expiry.is_none()) {
        return Cow::Borrowed(state);
    }
    let mut rest = teardown::without(
        state,
        |service| state.is_in_preview(service),
        |name| state.is_volume_of_preview(name),
    );
    rest.deployments.retain(|_, deployment| {
        let stack = state.stack_named(&deployment.stack, StackPhase::Running);
        stack.is_none_or(|stack| stack.expiry.is_none())
    });
    Cow::Owned(rest)
}
