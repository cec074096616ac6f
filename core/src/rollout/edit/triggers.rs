//! Edits of the triggers of a job.

use super::{EditError, Result, ServiceEdit};
use crate::model::settings::Group;
use crate::model::{RestartCondition, ServiceSpec};

/// A schedule and a manual trigger replace each other. Without either, the job would run at once, which a user who
/// removes a schedule does not ask for.
pub(super) fn edit(spec: &mut ServiceSpec, edit: &ServiceEdit) -> Result {
    let (given, had_triggers) = (&edit.set.triggers, spec.is_triggered());
    let triggers = &mut spec.triggers;
    triggers.set(given);
    triggers.remove_empty_texts();
    match (given.manual, triggers.schedule.is_some()) {
        (None, true) => triggers.manual = triggers.manual.filter(|manual| !manual),
        (None, false) if had_triggers => triggers.manual = Some(true),
        (Some(true), true) if given.schedule.is_none() => triggers.schedule = None,
        _ => {}
    }
    // Such a job is stored with the condition `none`, which would leave the attempts without effect.
    let restart = edit.set.restart;
    if spec.is_triggered() && restart.condition.is_none() && restart.max_attempts() > 0 {
        spec.task.restart.condition = Some(RestartCondition::OnFailure);
    }
    if edit.force && spec.forbids_manual_runs() {
        return Err(EditError::NoManualRun);
    }
    if edit.force && spec.is_suspended() {
        return Err(EditError::Suspended);
    }
    Ok(())
}
