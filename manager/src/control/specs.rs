//! Derives a service's specification from a request. Real changes and plans share these steps.

use std::collections::BTreeSet;
use std::time::Duration;

use swarmlet_core::defaults;
use swarmlet_core::losses::Request;
use swarmlet_core::model::{Service, ServiceSpec};
use swarmlet_core::private_ports;
use swarmlet_core::state::State;
use swarmlet_core::{aws_roles, data_warnings, hosts, placeholders, release, secret_variables};
use swarmlet_proto::v1;
use swarmlet_proto::v1::update_service_request::Change;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::images::Images;
use super::{ControlService, losses, ports, required, resolve, services};
use crate::aws;

/// STS answers within tenths of a second, and one request may have many services.
const CONFIRM_WITHIN: Duration = Duration::from_millis(500);

impl ControlService {
    /// Asks the registries about the images of a service that is about to change.
    pub(super) async fn images(
        &self,
        state: &State,
        request: &mut v1::UpdateServiceRequest,
    ) -> Result<Images, Status> {
        let (Some(query), Some(change)) = (request.images.take(), &request.change) else {
            return Ok(Images::default());
        };
        let before = &resolve::service(state, &request.id)?.spec;
        let spec = services::changed(state, self.features, before, change)?;
        Images::resolve(&self.resolve_image, query, &spec, Some(before)).await
    }

    /// Tries the IAM roles of a service that is about to change. The change itself reports other errors.
    pub(super) async fn try_roles(
        &self,
        state: &State,
        request: &v1::UpdateServiceRequest,
    ) -> Result<(), Status> {
        match self.changed_service(state, request, &Images::default()) {
            Ok((service, spec)) => try_roles(state, Some(&service.spec), &spec).await,
            Err(_) => Ok(()),
        }
    }

    /// The specification of a new service, with warnings about its images, volumes and ports.
    pub(super) async fn new_service(
        &self,
        state: &State,
        request: v1::CreateServiceRequest,
    ) -> Result<(ServiceSpec, Vec<String>), Status> {
        let mut spec: ServiceSpec = required(request.spec, "spec")?.try_into()?;
        swarmlet_core::images::pin(state, None, &mut spec);
        let mut spec = services::validated(state, self.features, None, spec)?;
        try_roles(state, None, &spec).await?;
        let images = match request.images {
            Some(query) => Images::resolve(&self.resolve_image, query, &spec, None).await?,
            None => Images::default(),
        };
        images.set(&mut spec);
        defaults::choose(state, None, &mut spec);
        let mut warnings = images.warnings;
        warnings.extend(self::warnings(state, &spec)?);
        warnings.extend(ports::warnings(state, &spec));
        Ok((spec, warnings))
    }

    /// The service that a request names, and its new specification.
    pub(super) fn changed_service<'a>(
        &self,
        state: &'a State,
        request: &v1::UpdateServiceRequest,
        images: &Images,
    ) -> Result<(&'a Service, ServiceSpec), Status> {
        let service = resolve::service(state, &request.id)?;
        let change = request.change.as_ref();
        let change = change.ok_or_else(|| Status::invalid_argument("the request has no change"))?;
        let mut spec = services::changed(state, self.features, &service.spec, change)?;
        images.set(&mut spec);
        private_ports::replace_tasks(state, service, &mut spec);
        let sent = match change {
            Change::Spec(sent) => Some(ServiceSpec::try_from(sent.clone())?),
            Change::Edit(_) | Change::Replicas(_) => None,
        };
        placeholders::fill_kept_texts(state, service, sent.as_ref(), &mut spec);
        defaults::choose(state, Some(service), &mut spec);
        if matches!(change, Change::Edit(_)) {
            losses::check(state, Request::EditService(&spec))?;
        }
        losses::of_spec(state, &spec, &[], request.allow_data_loss)?;
        Ok((service, spec))
    }
}

/// Checks what the rollback of a service does to its data, and returns the warnings.
pub(super) fn check_rollback(
    state: &State,
    service: &Service,
    request: &v1::RollbackServiceRequest,
) -> Result<Vec<String>, Status> {
    let expected = request.expected;
    if ![0, service.version.0].contains(&expected) {
        return Err(Status::aborted(format!(
            "update out of sequence: service {} has changed since version {expected}, so it was not rolled back: \
             check its state with `swarmlet service ls`",
            service.spec.name
        )));
    }
    let Some(previous) = &service.previous_spec else {
        return Ok(Vec::new());
    };
    swarmlet_core::safe_rollback::check(state, service, previous)
        .map_err(|conflict| Status::failed_precondition(conflict.to_string()))?;
    let mut warnings = losses::of_spec(state, previous, &[], request.allow_data_loss)?;
    warnings.extend(swarmlet_core::second_servers::limit_service_rollback(
        state, service,
    ));
    Ok(warnings)
}

/// Refuses to move tasks away from the data of their anonymous volumes.
pub(super) fn check_rebalance(state: &State, service: &Service) -> Result<(), Status> {
    losses::check(state, Request::Rebalance(service)).map(drop)
}

/// What a user should know about any new or changed service.
pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Result<Vec<String>, Status> {
    // A change that may not discard data was refused earlier.
    let mut warnings = losses::of_spec(state, spec, &[], true)?;
    let before = state.service_named(&spec.name).map(|service| &service.spec);
    warnings.extend(data_warnings::one_host(spec, before));
    warnings.extend(release::unseen_statuses(state, spec));
    warnings.extend(secret_variables::warnings(spec));
    warnings.extend(placeholders::warnings(spec));
    warnings.extend(placeholders::stale_label(state, spec));
    warnings.extend(hosts::warning(state, spec));
    // The client reports those of a Compose file, with their positions.
    if !spec
        .labels
        .contains_key(swarmlet_core::model::NAMESPACE_LABEL)
    {
        warnings.extend(swarmlet_core::backup_schedule::mark_warnings(spec));
    }
    Ok(warnings)
}

/// Refuses a deployment with a role that has lost its trust, even if it replaces no task. A slow STS does not delay it.
pub(super) async fn confirm_roles(state: &State, spec: &ServiceSpec) -> Result<(), Status> {
    let session = aws_roles::session(&spec.name, "check");
    let roles = spec.task.aws_roles().filter(|_| !state.is_drill());
    for role in BTreeSet::from_iter(roles.map(|(_, role)| role)) {
        if let Ok(Err(error)) =
            timeout(CONFIRM_WITHIN, aws::roles::assume(state, role, &session)).await
            && error.code() == Code::FailedPrecondition
        {
            return Err(refusal(spec, &error));
        }
    }
    Ok(())
}

/// Refuses a new role that cannot be assumed. Tasks with a known role wait for STS, or are rejected with the same error.
pub(super) async fn try_roles(
    state: &State,
    before: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), Status> {
    let is_new =
        |role: &&str| !before.is_some_and(|it| it.task.aws_roles().any(|(_, old)| old == *role));
    let roles: BTreeSet<&str> = spec
        .task
        .aws_roles()
        .map(|(_, role)| role)
        .filter(|role| is_new(role) && !state.is_drill())
        .collect();
    for role in roles {
        let assumed = aws::in_time(
            "STS",
            aws::roles::assume(state, role, &aws_roles::session(&spec.name, "check")),
        )
        .await;
        assumed.map_err(|error| refusal(spec, &error))?;
    }
    Ok(())
}

fn refusal(spec: &ServiceSpec, error: &Status) -> Status {
    Status::failed_precondition(format!("service {}: {}", spec.name, error.message()))
}
