//! Turns a client's change of a service into a command, and tells the client what to wait for.

use swarmlet_core::command::Command;
use swarmlet_core::losses::{Request, release_host_paths};
use swarmlet_core::model::UpdateStatus;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use tonic::Status;

use super::images::Images;
use super::{ControlService, expected, losses, ports, specs};

impl ControlService {
    pub(super) async fn update(
        &self,
        mut request: v1::UpdateServiceRequest,
    ) -> Result<v1::UpdateServiceResponse, Status> {
        let images = match request.images {
            Some(_) => {
                let state = self.current().await?;
                self.images(&state, &mut request).await?
            }
            None => Images::default(),
        };
        self.try_roles(&self.raft.state(), &request).await?;
        let make = |state: &State| {
            let (service, spec) = self.changed_service(state, &request, &images)?;
            losses::of_servers(state, &spec, request.allow_data_loss)?;
            ports::check_secrets(state, &spec, &[], self.raft.now())?;
            // A client that repeats a change waits for the same update, and must learn its result.
            let is_repeated = spec == service.spec && service.is_updating();
            let earlier = service.update_status.as_ref().filter(|_| !is_repeated);
            let mut warnings = ports::warnings(state, &spec);
            warnings.extend(ports::opened_routes(state, Some(&spec)));
            warnings.extend(specs::warnings(state, &spec)?);
            if spec
                .labels
                .contains_key(swarmlet_core::model::NAMESPACE_LABEL)
            {
                warnings.extend(swarmlet_core::backup_schedule::mark_warnings(&spec));
            }
            let mut releases = Vec::new();
            if request.allow_data_loss {
                warnings.extend(losses::check(
                    state,
                    Request::ReleaseHostPaths(service, &spec),
                )?);
                releases = release_host_paths(state, service, &spec);
            }
            let told = (
                service.id.to_string(),
                earlier.map(|status| status.started_at.0),
                warnings,
                releases,
            );
            // Nothing is written for an equal specification, because most deployments of a stack change few services.
            // It does continue a paused update.
            let is_paused = earlier.is_some_and(UpdateStatus::is_paused);
            if request.expected == 0 && !is_paused && spec == service.spec {
                return Ok((None, told));
            }
            let command = Command::UpdateService {
                id: service.id.clone(),
                expected: expected(service, request.expected),
                spec: Box::new(spec),
            };
            Ok((Some(command), told))
        };
        let _admitting = self.admitting.lock().await;
        let (mut effect, (id, earlier_update_ms, warnings, releases)) =
            self.change(request.expected, make).await?;
        // Only now, so that a refused update releases nothing.
        for release in releases {
            effect.version = self.propose(release).await?;
        }
        Ok(v1::UpdateServiceResponse {
            version: effect.version.0,
            id,
            changed: effect.changed,
            earlier_update_ms,
            warnings: images.warnings.into_iter().chain(warnings).collect(),
        })
    }
}
