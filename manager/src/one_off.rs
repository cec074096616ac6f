//! The service `OneOffs`, answered by the leader. `core::one_off` has the design.

use prost::Message;
use swarmlet_core::command::Command;
use swarmlet_core::model::{MAX_SPEC_BYTES, OneOffCommand, ServiceId};
use swarmlet_core::one_off::{self, NoRun, Streams};
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_proto::v1;
use swarmlet_proto::v1::one_offs_server::OneOffs;
use tonic::{Request, Response, Status};

use crate::control::resolve;
use crate::raft::Raft;
use crate::{propose, random, status};

pub(crate) struct OneOffsService {
    pub(crate) raft: Raft,
    pub(crate) features: &'static [Feature],
}

#[tonic::async_trait]
impl OneOffs for OneOffsService {
    async fn create_one_off(
        &self,
        request: Request<v1::CreateOneOffRequest>,
    ) -> Result<Response<v1::CreateOneOffResponse>, Status> {
        let request = request.into_inner();
        let state = self.raft.linearizable().await;
        let state = state.map_err(|error| status::of_proposal(&error))?;
        let parent = resolve::service(&state, &request.service)?;
        let command = OneOffCommand::try_from(request.command.unwrap_or_default())?;
        let streams = Streams {
            input: request.input,
            terminal: request.terminal,
        };
        let id = ServiceId::from_random(random::bits().map_err(status::of_randomness)?);
        let spec = one_off::run(&state, parent, &id, &command, streams).map_err(of_refusal)?;
        let size = v1::ServiceSpec::from(&spec).encoded_len();
        if size > MAX_SPEC_BYTES {
            return Err(Status::invalid_argument(format!(
                "the command is too large: with its service's specification it has {size} bytes, but the limit is \
                 {MAX_SPEC_BYTES}: pass large data through standard input"
            )));
        }
        schema::check(&state, self.features, Asked::Service(&spec))
            .map_err(|error| status::of_feature(&error))?;
        let answer = v1::CreateOneOffResponse {
            id: id.to_string(),
            name: spec.name.clone(),
        };
        let spec = Box::new(spec);
        propose::one(&self.raft, Command::CreateService { id, spec }).await?;
        Ok(Response::new(answer))
    }
}

fn of_refusal(refusal: NoRun) -> Status {
    match refusal {
        NoRun::Invalid(error) => status::of_spec(&error),
        other => Status::failed_precondition(other.to_string()),
    }
}
