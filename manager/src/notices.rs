//! The service `Notices`, answered by the leader.

use swarmlet_core::command::Command;
use swarmlet_core::model::Notice;
use swarmlet_core::{evacuation, notices};
use swarmlet_proto::v1;
use swarmlet_proto::v1::notices_server::Notices;
use tonic::{Request, Response, Status};

use crate::raft::Raft;
use crate::{forward, propose, status};

pub(crate) struct NoticesService(pub(crate) Raft);

#[tonic::async_trait]
impl Notices for NoticesService {
    async fn announce(
        &self,
        request: Request<v1::AnnounceRequest>,
    ) -> Result<Response<v1::AnnounceResponse>, Status> {
        let state = self
            .0
            .linearizable()
            .await
            .map_err(|error| status::of_proposal(&error))?;
        let node = forward::caller(&request).and_then(|peer| state.node(&peer.node));
        let node = node.ok_or_else(|| {
            Status::permission_denied("only a node of the cluster can announce a notice")
        })?;
        let v1::AnnounceRequest {
            notice,
            instance,
            zone,
        } = request.into_inner();
        let command = notices::announced(&state, node, notice.map(Notice::try_from).transpose()?);
        // Until the notice is in the state, the node can still get tasks.
        let vacant = command.is_none() && evacuation::is_complete(&state, node);
        let copying = evacuation::is_copying(&state, node);
        if let Some(command) = command {
            propose::one(&self.0, command).await?;
        }
        let is_on_aws = state
            .cluster()
            .is_some_and(|cluster| cluster.spec.aws.is_some());
        if is_on_aws && node.manager.is_some() && state.node_on(&instance).is_none() {
            let id = node.id.clone();
            propose::one(&self.0, Command::SetInstance { id, instance, zone }).await?;
        }
        Ok(Response::new(v1::AnnounceResponse { vacant, copying }))
    }
}
