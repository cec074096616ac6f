//! The service `Releases`, answered by the leader.

use std::time::Instant;

use swarmlet_core::release;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::releases_server::Releases;
use tonic::{Request, Response, Status};

use super::{Answer, ControlService, resolve};

#[tonic::async_trait]
impl Releases for ControlService {
    async fn promote_service(
        &self,
        request: Request<v1::PromoteServiceRequest>,
    ) -> Answer<v1::PromoteServiceResponse> {
        let request = request.into_inner();
        let make = |state: &State| {
            let service = resolve::service(state, &request.id)?;
            let heard = self.volatile.counted(Instant::now());
            let command = release::promote(state, service, &heard, self.raft.now())
                .map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
            Ok((command, service.id.to_string()))
        };
        let (_, id) = self.change(0, make).await?;
        Ok(Response::new(v1::PromoteServiceResponse { id }))
    }
}
