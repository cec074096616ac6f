//! What happens to services.

use super::{Action, Draft};
use crate::model::{
    ImageReference, PrimaryStatus, ReleasePhase, Service, ServiceMode, UpdateState,
};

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
        )
        .changed(
            ["primary.old", "primary.new"],
            &primary(before),
            &primary(after),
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
    if let Some(reason) = role_change(before, after) {
        return reason;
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

/// Empty while no task is the primary.
fn primary(service: &Service) -> String {
    let status = &service.primary;
    let task = status
        .task
        .as_ref()
        .filter(|_| status.vacant_since.is_none());
    task.map(|_| format!("{}.{}", service.spec.name, status.slot))
        .unwrap_or_default()
}

fn role_change(before: &Service, after: &Service) -> Option<String> {
    let (old, new, name) = (&before.primary, &after.primary, &after.spec.name);
    let has_failed = |status: &PrimaryStatus| status.switchover.iter().any(|wait| wait.has_failed);
    let only_in = |one: &PrimaryStatus, other: &PrimaryStatus| {
        let mut volumes = one.empty_volumes.iter();
        volumes
            .find(|volume| !other.empty_volumes.contains(volume))
            .cloned()
    };
    new.task.as_ref()?;
    Some(if old.task.is_some() && old.slot != new.slot {
        let kind = if old.failover_at == new.failover_at {
            "switchover"
        } else {
            "failover"
        };
        format!("{kind} from {name}.{} to {name}.{}", old.slot, new.slot)
    } else if has_failed(new) && !has_failed(old) {
        after.failed_takeover()
    } else if new.vacant_since.is_some() && old.vacant_since.is_none() {
        "clients wait for a primary".to_owned()
    } else if let Some(volume) = only_in(new, old) {
        format!("volume {volume} starts empty, and its member copies the data from the primary")
    } else {
        format!(
            "the member with volume {} may become the primary",
            only_in(old, new)?
        )
    })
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
