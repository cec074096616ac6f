//! Reads verdicts: on services, on a deployment that runs, and on those in a stack's history.

use std::collections::BTreeMap;
use std::time::Instant;

use tonic::Status;

use swarmlet_core::model::{Deployment, Service, ServiceId, ServiceSpec, Timestamp, is_of};
use swarmlet_core::state::State;
use swarmlet_core::verdict::{self, Goal};
use swarmlet_core::{deployment, difference};
use swarmlet_proto::v1;

use super::deployments::deployment_id;
use super::required;
use crate::leader::volatile::VolatileState;

pub(super) fn judge(
    state: &State,
    volatile: &VolatileState,
    request: v1::JudgeRequest,
    now: Timestamp,
) -> Result<v1::JudgeResponse, Status> {
    let mut answer = v1::JudgeResponse {
        now_ms: now.0,
        ..v1::JudgeResponse::default()
    };
    for service in request.services {
        let id = ServiceId::parse(&service.id);
        let id = id.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut goal: Goal = required(service.goal, "goal")?.try_into()?;
        if goal.since == Timestamp(0) {
            goal.since = now;
        }
        let report = verdict::judge(state, &id, &goal, now);
        answer.reports.push((&report).into());
    }
    if let Some(id) = request.deployment {
        let removed = || Status::not_found("the stack was removed in the meantime");
        let found = state.deployment(&deployment_id(&id)?).ok_or_else(removed)?;
        let reports = deployment::reports(state, found, now);
        answer.reports.extend(reports.iter().map(Into::into));
        answer.deployment = Some(shown(found));
        let mut history = state.history(&found.stack).into_iter();
        answer.next = history.find(|one| one.number > found.number).map(shown);
    }
    if let Some(v1::GuardScope { service_id, stack }) = request.guards {
        let is_chosen = |service: &Service| {
            service_id
                .as_ref()
                .is_none_or(|id| id == service.id.as_str())
                && stack
                    .as_ref()
                    .is_none_or(|stack| is_of(&service.spec.labels, stack))
        };
        let now = Instant::now();
        let heard = volatile.heard(state, volatile.ages(state, now), now);
        let guards = volatile.guards(state);
        let delivery = guards.delivery(state, &volatile.acks(now), &heard, is_chosen);
        (answer.lacking_guards, answer.guard_warnings) = (delivery.lacking, delivery.off);
    }
    Ok(answer)
}

/// The deployments of a stack, or the latest one of each stack.
pub(super) fn list(state: &State, stack: Option<&str>) -> Vec<v1::DeploymentView> {
    let view = |one, fields| v1::DeploymentView {
        deployment: Some(shown(one)),
        fields,
    };
    let Some(stack) = stack else {
        let latest = deployment::latest(state).into_iter();
        return latest.map(|one| view(one, BTreeMap::new())).collect();
    };
    let history = state.history(stack);
    let views = history.iter().map(|&one| {
        let before = history.iter().rfind(|before| before.number < one.number);
        let fields = before.map(|before| fields(before, one));
        view(one, fields.unwrap_or_default())
    });
    views.collect()
}

/// The names of the fields that differ between two deployments, by service.
fn fields(before: &Deployment, after: &Deployment) -> BTreeMap<String, String> {
    let of = |new: &ServiceSpec| {
        let old = before.spec_of(&new.name)?;
        let differences = difference::between(old, new).into_iter();
        let mut names: Vec<String> = differences.map(|one| one.field).collect();
        names.dedup();
        (!names.is_empty()).then(|| (new.name.clone(), names.join(", ")))
    };
    after.services.iter().filter_map(of).collect()
}

/// A deployment without its specifications, which contain registry credentials and may be large.
fn shown(deployment: &Deployment) -> v1::Deployment {
    let shown = Deployment {
        services: Vec::new(),
        others: Vec::new(),
        ..deployment.clone()
    };
    (&shown).into()
}
