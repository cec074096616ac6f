//! Brings the commands of a restore from any manager into the log.
//!
//! The backup stays on the manager that the user talks to. Only commands go to the leader, one at a time.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_proto::v1;
use swarmlet_proto::v1::restores_client::RestoresClient;
use swarmlet_proto::v1::restores_server::Restores;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Request, Response, Status};

use crate::dialer::Dialer;
use crate::raft::Raft;
use crate::{propose, status};

/// How long a command is repeated without a leader. An election takes two seconds.
const REPEAT_FOR: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(200);

/// The leader's own proposals time out after two seconds.
const ANSWER_WAIT: Duration = Duration::from_secs(5);

/// The leader's side.
#[derive(Clone)]
pub(crate) struct RestoresService {
    pub(crate) raft: Raft,
    pub(crate) features: &'static [Feature],
}

/// The side of the manager that restores.
pub(crate) struct Relay {
    pub(crate) own: RestoresService,
    /// Not the dialer for reports: secrets and configs may have many megabytes.
    pub(crate) dialer: Dialer,
}

impl Relay {
    /// Proposes a command that may be repeated. Returns whether it changed anything.
    pub(crate) async fn propose(&self, command: &Command) -> Result<bool, Status> {
        let end = Instant::now() + REPEAT_FOR;
        loop {
            match self.once(command).await {
                Err(error) if is_passing(&error) && Instant::now() < end => sleep(PAUSE).await,
                result => return result,
            }
        }
    }

    async fn once(&self, command: &Command) -> Result<bool, Status> {
        let leadership = *self.own.raft.watch_leadership().borrow();
        if leadership.is_self {
            return self.own.propose(command.clone()).await;
        }
        let leader = leadership.leader.ok_or_else(status::not_leader)?;
        let mut client = RestoresClient::new(self.dialer.channel(leader.address));
        let request = v1::ProposeRestoreRequest {
            command: Some(command.into()),
        };
        let answer = timeout(ANSWER_WAIT, client.propose_restore(request)).await;
        let answer = answer.map_err(|_| status::not_leader())?;
        Ok(answer?.into_inner().changed)
    }
}

/// Whether the leader has changed, or the connection to it has broken.
fn is_passing(error: &Status) -> bool {
    matches!(
        error.code(),
        Code::Unavailable | Code::Unknown | Code::Cancelled
    )
}

impl RestoresService {
    async fn propose(&self, command: Command) -> Result<bool, Status> {
        if let Command::ReplaceBackupKey(key) = command {
            return self.replace_key(key).await;
        }
        if schema::is_early(&self.raft.state(), self.features, Asked::Command(&command)) {
            return Err(Status::failed_precondition(
                "cannot restore while a manager runs an older version of swarmlet: finish the upgrade first",
            ));
        }
        Ok(propose::one(&self.raft, command).await?.changed)
    }
}

#[tonic::async_trait]
impl Restores for RestoresService {
    async fn propose_restore(
        &self,
        request: Request<v1::ProposeRestoreRequest>,
    ) -> Result<Response<v1::ProposeRestoreResponse>, Status> {
        let kind = request.into_inner().command.and_then(|it| it.kind);
        let kind = kind.ok_or_else(|| Status::invalid_argument("the command is missing"))?;
        let command = Command::try_from(kind)?;
        let is_expected = matches!(
            command,
            Command::ShowBackupKey
                | Command::ReplaceBackupKey(_)
                | Command::StageChange { .. }
                | Command::DiscardStaged { .. }
                | Command::Restore(_)
        );
        if !is_expected {
            return Err(Status::invalid_argument("no restore needs this command"));
        }
        let changed = self.propose(command).await?;
        Ok(Response::new(v1::ProposeRestoreResponse { changed }))
    }
}
