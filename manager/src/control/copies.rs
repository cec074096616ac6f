//! Requests about the copies of volumes that nodes have reported.

use swarmlet_core::command::Command;
use swarmlet_core::losses::Request;
use swarmlet_core::model::{Version, VolumeCopy};
use swarmlet_core::state::State;
use swarmlet_core::{untied_writers, volumes};
use swarmlet_proto::v1;
use tonic::Status;

use super::{ControlService, losses, resolve};

impl ControlService {
    /// Proposes a command about the copy that a request names. There are reports only once the schema allows these
    /// commands.
    pub(super) async fn change_copy(
        &self,
        request: &v1::VolumeCopyRequest,
        command: fn(Box<VolumeCopy>) -> Command,
    ) -> Result<v1::VolumeCopyResponse, Status> {
        let state = self.current().await?;
        let copy = find(&state, request)?;
        let node_id = copy.node.to_string();
        let command = command(Box::new(copy));
        if let Command::UseVolume(copy) = &command {
            losses::check(&state, Request::UseCopy(&copy.name, &copy.node))?;
        } else if let Command::RemoveVolumeCopy(copy) = &command {
            losses::check(&state, Request::RemoveCopy(&copy.name, &copy.node))?;
        }
        let Version(version) = self.propose(command).await?;
        let warnings = untied_writers::between(&state, &self.raft.state());
        Ok(v1::VolumeCopyResponse {
            version,
            node_id,
            warnings,
        })
    }

    /// Checks that external volumes exist. Then records their nodes, so that a volume which disappears before the
    /// first task is placed counts as missing.
    pub(super) async fn require(&self, request: &v1::RequireVolumesRequest) -> Result<(), Status> {
        let state = self.current().await?;
        let found = request
            .names
            .iter()
            .map(|name| volumes::external(&state, name));
        let found: Result<Vec<_>, String> = found.collect();
        let mut copies = found.map_err(Status::failed_precondition)?;
        if request.dry_run {
            copies.clear();
        }
        for copy in copies.into_iter().flatten() {
            self.propose(Command::UseVolume(Box::new(copy))).await?;
        }
        Ok(())
    }
}

fn find(state: &State, request: &v1::VolumeCopyRequest) -> Result<VolumeCopy, Status> {
    let (name, node) = (&request.name, resolve::node(state, &request.node)?);
    let hostname = &node.description.hostname;
    if !node.is_ready() {
        return Err(Status::failed_precondition(format!(
            "node {hostname} is not ready, so its volumes are unknown: try again when the node is ready"
        )));
    }
    match state.reported_volume(&node.id, name) {
        Some(copy) => Ok(VolumeCopy {
            name: name.clone(),
            node: node.id.clone(),
            identity: copy.identity.clone(),
        }),
        None => Err(Status::not_found(format!(
            "node {hostname} reports no volume {name}: to list the volumes of all nodes, run `swarmlet volume ls \
             --copies`"
        ))),
    }
}
