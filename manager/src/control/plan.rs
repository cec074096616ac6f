//! Dry runs: applies changes to a copy of the state and returns what the real decision functions would do.

use std::sync::Arc;

use tonic::Status;

use swarmlet_core::deployment;
use swarmlet_core::difference::Difference;
use swarmlet_core::hosts;
use swarmlet_core::images::foreign_builds;
use swarmlet_core::model::released_texts::NO_SUITABLE_NODE;
use swarmlet_core::model::{Deployment, NAMESPACE_LABEL, NodeId, NodeSpec, Timestamp, Version};
use swarmlet_core::plan::{self, Change, Object, Step};
use swarmlet_core::random::Random;
use swarmlet_core::schema::{self, Asked};
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change as Request;

use super::{
    ControlService, expected, files, losses, networks, nodes, ports, required, resolve, specs,
};
use crate::{random, status};

/// Maximum number of changes in one plan: as many as a deployment may have.
const MOST_CHANGES: usize = Deployment::MAX_CHANGES as usize;

/// Reads the planned changes and checks them with the same rules as real ones. Also returns the warnings about images.
///
/// # Errors
/// One of the changes would be refused.
pub(super) async fn changes(
    state: &State,
    control: &ControlService,
    request: v1::PlanRequest,
) -> Result<(Vec<Change>, Vec<String>), Status> {
    if request.changes.len() > MOST_CHANGES {
        return Err(Status::invalid_argument(format!(
            "{} changes are too many for one plan: at most {MOST_CHANGES}",
            request.changes.len()
        )));
    }
    let (mut changes, mut warnings) = (Vec::new(), Vec::new());
    // A plan does not contain the contents of its new files, so the client checks these secrets.
    let (mut new_files, mut checks_servers) = (Vec::new(), false);
    for change in request.changes {
        let change = required(change.change, "change")?;
        if let Request::CreateFile(file) = &change {
            new_files.extend(file.spec.as_ref().map(|spec| spec.name.clone()));
        }
        let keeps_data = keeps_data(&change);
        checks_servers |= refuses_second_server(&change);
        let change = one(state, control, change, &mut warnings).await?;
        if let Change::CreateService(spec) | Change::UpdateService { spec, .. } = &change {
            ports::check_secrets(state, spec, &new_files, control.raft.now())?;
            if request.is_preview {
                losses::of_preview(state, spec)?;
            }
        }
        if let Change::UpdateService { spec, .. } = &change {
            if keeps_data {
                losses::of_spec(state, spec, &new_files, false)?;
            } else if let Some(service) = state
                .service_named(&spec.name)
                .filter(|_| request.stack.is_none())
            {
                let release = swarmlet_core::losses::Request::ReleaseHostPaths(service, spec);
                warnings.extend(losses::check(state, release)?);
            }
            warnings.extend(losses::of_uploads(state, spec, &new_files)?);
            warnings.extend(ports::access_warnings(state, &**spec));
            if request.stack.is_none() {
                warnings.extend(ports::opened_routes(state, Some(spec)));
            }
        }
        changes.push(change);
    }
    if checks_servers {
        let parts = changes
            .iter()
            .filter_map(|change| plan::stack_change(change.clone(), &mut Random::new(0)));
        losses::of_deployed_servers(state, Vec::from_iter(parts).iter())?;
    }
    // Without deployments, the client sends the changes one by one.
    if let Some(stack) = request.stack.filter(|_| schema::has_deployments(state)) {
        let parts = changes
            .into_iter()
            .map(|change| in_deployment(state, change));
        changes = vec![Change::Deployment {
            stack,
            changes: parts.collect(),
        }];
    }
    Ok((changes, warnings))
}

/// Whether a request updates a service, and must not discard the data of anonymous volumes.
pub(super) fn keeps_data(request: &Request) -> bool {
    matches!(request, Request::UpdateService(update) if !update.allow_data_loss)
}

/// Whether a request creates or updates a service, and must not give a database a second server.
pub(super) fn refuses_second_server(request: &Request) -> bool {
    keeps_data(request)
        || matches!(request, Request::CreateService(create) if !create.allow_data_loss)
}

/// Prepares a change for a deployment, which also runs failed tasks again.
pub(super) fn in_deployment(state: &State, mut change: Change) -> Change {
    if let Change::UpdateService { id, spec, .. } = &mut change
        && let Some(service) = state.service(id)
    {
        deployment::continue_service(state, service, spec);
        swarmlet_core::defaults::choose(state, Some(service), spec);
    }
    change
}

/// Reads a change, and checks it by the rules of a single request.
pub(super) async fn one(
    state: &State,
    control: &ControlService,
    request: Request,
    warnings: &mut Vec<String>,
) -> Result<Change, Status> {
    Ok(match request {
        Request::CreateNetwork(request) => {
            Change::CreateNetwork(networks::validated(state, control.features, request)?)
        }
        Request::CreateFile(request) => files::planned(request)?,
        Request::RemoveFile(request) => {
            let kind = files::kind(request.kind())?;
            Change::RetireFile(resolve::file(state, kind, &request.id)?.id.clone())
        }
        Request::CreateService(request) => {
            let (spec, about_images) = control.new_service(state, request).await?;
            warnings.extend(about_images);
            Change::CreateService(Box::new(spec))
        }
        Request::UpdateService(mut request) => {
            let images = control.images(state, &mut request).await?;
            let (service, spec) = control.changed_service(state, &request, &images)?;
            warnings.extend(images.warnings);
            specs::try_roles(state, Some(&service.spec), &spec).await?;
            warnings.extend(specs::warnings(state, &spec)?);
            if spec.labels.contains_key(NAMESPACE_LABEL) {
                specs::confirm_roles(state, &spec).await?;
                let builds = foreign_builds(state, &service.spec, &spec).into_iter();
                warnings.extend(builds.map(|text| format!("warning: {text}")));
            }
            Change::UpdateService {
                id: service.id.clone(),
                expected: expected(service, request.expected),
                spec: Box::new(spec),
            }
        }
        Request::RemoveService(request) => {
            Change::RemoveService(resolve::service(state, &request.id)?.id.clone())
        }
        Request::RollbackService(request) => {
            let service = resolve::service(state, &request.id)?;
            warnings.extend(specs::check_rollback(state, service, &request)?);
            warnings.extend(ports::access_warnings(
                state,
                service.previous_spec.as_deref(),
            ));
            warnings.extend(ports::opened_routes(
                state,
                service.previous_spec.as_deref(),
            ));
            Change::RollbackService {
                id: service.id.clone(),
                expected: expected(service, request.expected),
            }
        }
        Request::RebalanceService(request) => {
            let service = resolve::service(state, &request.id)?;
            specs::check_rebalance(state, service)?;
            Change::Rebalance(service.id.clone())
        }
        Request::UpdateNode(request) => {
            let node = resolve::node(state, &request.id)?;
            let spec: NodeSpec = required(request.spec, "spec")?.try_into()?;
            losses::of_node(state, &request.id, node, &spec)?;
            nodes::may_become(state, node, spec.role, &control.raft).await?;
            schema::check(state, control.features, Asked::Node(&spec))
                .map_err(|error| status::of_feature(&error))?;
            Change::UpdateNode {
                id: node.id.clone(),
                expected: Version(request.expected),
                spec,
            }
        }
    })
}

/// Only checks the changes, which takes no time worth a separate thread.
///
/// # Errors
/// One of the changes would be refused.
pub(super) fn check(
    state: &State,
    changes: &[Change],
    now: Timestamp,
) -> Result<v1::PlanResponse, Status> {
    let seed = random::seed().map_err(status::of_randomness)?;
    plan::check(state, changes, now, seed).map_err(|error| status::of_rejection(&error))?;
    Ok(v1::PlanResponse {
        version: state.version().0,
        ..v1::PlanResponse::default()
    })
}

/// Computes the plan on a separate thread, because this takes a while with thousands of tasks.
///
/// # Errors
/// One of the changes would be refused.
pub(super) async fn work_out(
    state: Arc<State>,
    changes: Vec<Change>,
    now: Timestamp,
) -> Result<v1::PlanResponse, Status> {
    let seed = random::seed().map_err(status::of_randomness)?;
    let work = move || {
        let plan = plan::plan(&state, &changes, now, seed)?;
        Ok(v1::PlanResponse {
            version: state.version().0,
            steps: plan.steps.iter().map(|step| shown(&state, step)).collect(),
            cut_short: !plan.is_complete,
            ..v1::PlanResponse::default()
        })
    };
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Status::internal(format!("cannot calculate the plan: {error}")))?
        .map_err(|rejection| status::of_rejection(&rejection))
}

fn shown(state: &State, step: &Step) -> v1::PlanStep {
    let hostname = |id: &NodeId| {
        let node = state.node(id);
        node.map_or_else(|| id.to_string(), |node| node.description.hostname.clone())
    };
    let (kind, name) = match &step.object {
        Object::Network(name) => ("network", name.clone()),
        Object::File(kind, name) => (kind.name(), name.clone()),
        Object::Service(name) => ("service", name.clone()),
        Object::Node(id) => ("node", hostname(id)),
        Object::Task(name) => ("task", name.clone()),
    };
    let differences = step.differences.iter().cloned();
    let differences = differences.map(|Difference { field, old, new }| v1::plan_step::Difference {
        field,
        old,
        new,
    });
    v1::PlanStep {
        action: step.action.to_string(),
        kind: kind.to_owned(),
        name,
        from: step.from.as_ref().map(hostname),
        to: step.to.as_ref().map(hostname),
        reason: step.reason.clone().map(|reason| match hosts::mode(state) {
            Some(_) if reason.starts_with(NO_SUITABLE_NODE) => {
                format!("{reason}; the Auto Scaling group grows if a new host would help")
            }
            _ => reason,
        }),
        differences: differences.collect(),
    }
}
