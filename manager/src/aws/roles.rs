//! The service `TaskRoles`, answered by every manager. [`swarmlet_core::aws_roles`] has the design.

use swarmlet_aws::RoleCredentials;
use swarmlet_core::aws_roles;
use swarmlet_core::model::TaskId;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::task_roles_server::TaskRoles;
use tonic::{Request, Response, Status};

use crate::forward;
use crate::raft::Raft;

pub(crate) struct TaskRolesService(pub(crate) Raft);

#[tonic::async_trait]
impl TaskRoles for TaskRolesService {
    async fn assume_role(
        &self,
        request: Request<v1::AssumeRoleRequest>,
    ) -> Result<Response<v1::RoleCredentials>, Status> {
        let (state, asked) = (self.0.state(), request.get_ref());
        let named = forward::caller(&request).zip(TaskId::parse(&asked.task_id).ok());
        let granted = named.and_then(|(peer, task)| {
            aws_roles::granted(&state, &peer.node, &task, asked.container as usize)
        });
        // This replica may be behind, so the node asks again.
        let (role, session) = granted
            .ok_or_else(|| Status::not_found("the manager knows no such task on this node"))?;
        let RoleCredentials { document, lifetime } = assume(&state, role, &session).await?;
        let lifetime_ms = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        Ok(Response::new(v1::RoleCredentials {
            document,
            lifetime_ms,
        }))
    }
}

/// The only way to the role of a task.
pub(crate) async fn assume(
    state: &State,
    role: &str,
    session: &str,
) -> Result<RoleCredentials, Status> {
    aws_roles::check(state, role).map_err(|error| Status::failed_precondition(error.0))?;
    let (client, _) = super::client("an IAM role for tasks (--aws-role, x-aws-role)")?;
    client
        .assume_role(role, session)
        .await
        .map_err(|error| super::status(&error))
}
