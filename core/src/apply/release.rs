//! Records the progress of releases.

use super::service::find;
use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{
    Release, ReleaseCounts, ReleasePhase, ReleaseStep, Served, Service, ServiceId, TaskId,
    TaskState, UpdateState,
};
use crate::rules;
use crate::state::State;

/// The release of an update or a rollback that begins now. `service` has the new specification and the old status.
pub(super) fn begin(
    state: &State,
    change: Change,
    service: &Service,
    reached: UpdateState,
    message: &str,
) -> Option<Box<Release>> {
    let rolls_back = reached == UpdateState::RollbackStarted;
    if let Some(release) = service.undecided_release()
        && (rolls_back || rules::release::has_returned(service))
    {
        return Some(Box::new(Release {
            phase: ReleasePhase::Withdrawn,
            since: change.at,
            reason: if rolls_back { message } else { "" }.to_owned(),
            ..release.clone()
        }));
    }
    let percent = service.spec.release.percent().filter(|_| !rolls_back)?;
    Some(Box::new(Release {
        phase: ReleasePhase::Starting,
        since: change.at,
        percent,
        stable: rules::release::stable_version(state, service)?,
        round: change.index,
        is_warm: false,
        counts: ReleaseCounts::default(),
        counted_at: change.at,
        before: Served::default(),
        new_restarts: 0,
        old_restarts: 0,
        reason: String::new(),
    }))
}

/// Lets an update that this entry has begun replace its tasks without a release.
pub(super) fn skip(state: &mut State, change: Change, id: &ServiceId) {
    let release = state.service(id).and_then(Service::undecided_release);
    if release.is_some_and(|release| release.round == change.index)
        && let Some(service) = state.service_mut(id)
        && let Some(status) = &mut service.update_status
    {
        status.release = None;
    }
}

pub(super) fn step(state: &mut State, change: Change, step: &ReleaseStep) -> Outcome {
    let service = find(state, &step.service)?;
    let is_open = service.is_updating() && service.undecided_release().is_some();
    // Only a change of the specification withdraws a release.
    if service.version != step.expected || !is_open || step.phase == ReleasePhase::Withdrawn {
        return Err(Rejection::OutOfSequence);
    }
    let Some(service) = state.service_mut(&step.service) else {
        return Err(Rejection::ServiceNotFound(step.service.clone()));
    };
    if let Some(status) = &mut service.update_status
        && let Some(release) = &mut status.release
    {
        status.message.clone_from(&step.message);
        release.is_warm = step.is_warm;
        release.counts.clone_from(&step.counts);
        release.counted_at = change.at;
        // A record of counts keeps the version. Docker's clients read it before an update, and fail if it has changed.
        if (release.phase, release.percent) != (step.phase, step.percent) {
            enter(release, change, step);
            service.version = change.index;
            // The release has judged them. The updater must not pause for them after the promotion.
            status.failures = 0;
        }
    }
    Ok(vec![Changed::Service(step.service.clone())])
}

fn enter(release: &mut Release, change: Change, step: &ReleaseStep) {
    release.phase = step.phase;
    release.percent = step.percent;
    release.since = change.at;
    release.before = match step.phase {
        ReleasePhase::Starting => Served::default(),
        ReleasePhase::Baking => step.counts.old.clone(),
        ReleasePhase::Checking => step.counts.new.clone(),
        // The shares stay, or the counts have no further use.
        ReleasePhase::Offered | ReleasePhase::Promoted | ReleasePhase::Withdrawn => return,
    };
    release.round = change.index;
    release.counts = ReleaseCounts::default();
    release.is_warm = false;
}

/// Counts the end of a task that was not told to stop. The loss of its node says nothing about its version.
pub(super) fn note_end(state: &mut State, change: Change, id: &TaskId) -> Option<Changed> {
    let task = state.task(id)?;
    let service = state.service(&task.service)?;
    service.undecided_release()?;
    if !matches!(task.status.state, TaskState::Failed | TaskState::Complete) {
        return None;
    }
    let (service_id, is_old) = (service.id.clone(), service.is_outdated(task));
    let service = state.service_mut(&service_id)?;
    service.version = change.index;
    let release = service.update_status.as_mut()?.release.as_mut()?;
    let restarts = match is_old {
        true => &mut release.old_restarts,
        false => &mut release.new_restarts,
    };
    *restarts = restarts.saturating_add(1);
    Some(Changed::Service(service_id))
}
