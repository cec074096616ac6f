//! What happens to services.

use super::{Action, Draft};
use crate::model::{ImageReference, ReleasePhase, Service, ServiceMode, UpdateState};

pub(super) fn created(service: &Service) -> Draft {
    let draft = Draft::new(Action::Create).with("image", &image(service));
    match service.spec.mode.replicas() {
        Some(replicas) => draft.with("replicas", &replicas),
        None => draft,
    }
}

/// `None` if only internal values changed, such as the number of failures of an update.
pub(super) fn changed(before: &Service, after: &Service) -> Option<Draft> {
    if after.removing {
        return (!before.removing).then(|| Draft::new(Action::Remove));
    }
    let draft = Draft::new(Action::Update)
        .changed(["image.old", "image.new"], &image(before), &image(after))
        .changed(
            ["replicas.old", "replicas.new"],
            &replicas(before.spec.mode),
            &replicas(after.spec.mode),
        )
        .changed(
            ["updatestate.old", "updatestate.new"],
            &update(before),
            &update(after),
        );
    let reason = reason(before, after);
    let is_news = !draft.details.is_empty() || !reason.is_empty() || before.spec != after.spec;
    is_news.then(|| draft.because(reason))
}

fn reason(before: &Service, after: &Service) -> String {
    if let Some(status) = &after.update_status
        && (update(before) != update(after) || phase(before) != phase(after))
    {
        return status.message.clone();
    }
    if let Some(scaling) = after
        .scaling
        .as_ref()
        .filter(|_| before.scaling != after.scaling)
    {
        return scaling.reason.clone();
    }
    if let Some(run) = after.runs.history.last() {
        let known = before
            .runs
            .history
            .last()
            .filter(|it| it.number == run.number);
        if known.is_none_or(|known| known.outcome != run.outcome) {
            return run.to_string();
        }
        if known.is_some_and(|known| known.skipped != run.skipped) {
            return format!(
                "a scheduled run was skipped: run {} is still active",
                run.number
            );
        }
    }
    let text = match (before.rebalance, after.rebalance) {
        (None, Some(_)) => "rebalance started",
        (Some(_), None) => "rebalance ended",
        _ if before.waiting && !after.waiting && !after.spec.pre_start.is_empty() => {
            "it no longer waits for its pre_start steps"
        }
        _ if before.waiting && !after.waiting => "the services that it depends on are ready",
        _ => "",
    };
    text.to_owned()
}

fn phase(service: &Service) -> Option<ReleasePhase> {
    service.release().map(|release| release.phase)
}

/// Empty if there was no update yet.
fn update(service: &Service) -> String {
    let state: Option<UpdateState> = service.update_status.as_ref().map(|status| status.state);
    state.map(|state| state.to_string()).unwrap_or_default()
}

/// Empty if the number depends on the nodes.
fn replicas(mode: ServiceMode) -> String {
    mode.replicas()
        .map(|replicas| replicas.to_string())
        .unwrap_or_default()
}

/// The image, in full only if it has no tag: a digest is longer than the rest of the event.
fn image(service: &Service) -> String {
    let container = service.spec.task.container();
    let image = container.map(|container| container.image.as_str());
    let image = image.unwrap_or_default();
    match image.parse::<ImageReference>() {
        Ok(reference) if reference.has_digest() => reference.unpinned().to_string(),
        _ => image.to_owned(),
    }
}
