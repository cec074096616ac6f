//! Derives a service's specification from a request. Real changes and plans share these steps.

use swarmlet_core::data_warnings;
use swarmlet_core::defaults;
use swarmlet_core::model::{Service, ServiceSpec};
use swarmlet_core::private_ports;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::update_service_request::Change;
use tonic::Status;

use super::images::Images;
use super::{ControlService, ports, required, resolve, services, volumes};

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
        let replaced = matches!(change, Change::Spec(_)).then_some(before);
        Ok(Images::resolve(&self.resolve_image, query, &spec, replaced).await)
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
        let images = match request.images {
            Some(query) => Images::resolve(&self.resolve_image, query, &spec, None).await,
            None => Images::default(),
        };
        images.set(&mut spec);
        defaults::choose(state, None, &mut spec);
        let mut warnings = images.warnings;
        warnings.extend(volumes::warning(state, &spec));
        warnings.extend(data_warnings::two_writers(&spec));
        warnings.extend(swarmlet_core::release::unseen_statuses(state, &spec));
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
        defaults::choose(state, Some(service), &mut spec);
        Ok((service, spec))
    }
}
