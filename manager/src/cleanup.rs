//! The service `Cleanup`, answered by the leader.

use swarmlet_core::cleanup;
use swarmlet_proto::v1;
use swarmlet_proto::v1::cleanup_server::Cleanup;
use tonic::{Request, Response, Status};

use crate::raft::Raft;
use crate::{forward, status};

pub(crate) struct CleanupService(pub(crate) Raft);

#[tonic::async_trait]
impl Cleanup for CleanupService {
    async fn find_needs(
        &self,
        request: Request<v1::FindNeedsRequest>,
    ) -> Result<Response<v1::FindNeedsResponse>, Status> {
        // A leader that was replaced may not know the latest deployment.
        let state = self.0.linearizable().await;
        let state = state.map_err(|error| status::of_proposal(&error))?;
        let node = forward::caller(&request).and_then(|peer| state.node(&peer.node));
        let node = node.ok_or_else(|| {
            Status::permission_denied("only a node of the cluster can ask what it needs")
        })?;
        let asked = request.into_inner().references.into_iter().collect();
        let needs = cleanup::needs(&state, &node.id, &asked);
        Ok(Response::new(v1::FindNeedsResponse {
            here: needs.here.into_iter().collect(),
            later: needs.later.into_iter().collect(),
        }))
    }
}
