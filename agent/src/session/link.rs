//! The messages to a manager, and the end of a session.

use std::time::Duration;

use swarmlet_proto::v1;
use tokio::sync::mpsc;
use tonic::Streaming;

/// Time limit for the manager to accept a message. The node would count as unknown soon after, so another manager is
/// tried.
const SEND_DEADLINE: Duration = Duration::from_secs(2);

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("{}", .0.message())]
    Status(#[from] tonic::Status),
    /// The manager was left behind by a disaster recovery and does not know it.
    #[error(
        "the manager's state is outdated: the swarm was recovered without this manager (`swarmlet init \
         --force-new-cluster`); only if it was restored from a backup and all newer managers are permanently lost, \
         on that manager run `swarmlet init --force-new-cluster --advertise-addr ADDRESS`"
    )]
    Past,
    #[error("the manager does not respond")]
    Silent,
    #[error("the manager does not accept more messages")]
    Stuck,
    #[error("the manager ended the session")]
    Ended,
    #[error("the node is leaving its swarm")]
    Left,
    #[error("malformed message from the manager: {0}")]
    Message(&'static str),
}

/// The channel to the manager.
pub(super) struct Link(pub(super) mpsc::Sender<v1::AgentMessage>);

impl Link {
    pub(super) async fn send(&self, kind: v1::agent_message::Kind) -> Result<(), SessionError> {
        let message = v1::AgentMessage { kind: Some(kind) };
        match self.0.send_timeout(message, SEND_DEADLINE).await {
            Ok(()) => Ok(()),
            Err(mpsc::error::SendTimeoutError::Timeout(_)) => Err(SessionError::Stuck),
            Err(mpsc::error::SendTimeoutError::Closed(_)) => Err(SessionError::Ended),
        }
    }
}

/// Tells the manager that the node leaves, and waits until the manager ends the session.
pub(super) async fn part(link: &Link, inbound: &mut Streaming<v1::ManagerMessage>) -> SessionError {
    let leaving = v1::agent_message::Kind::Leaving(v1::Leaving {});
    if let Err(error) = link.send(leaving).await {
        return error;
    }
    loop {
        match inbound.message().await {
            // This message was already on its way.
            Ok(Some(_)) => {}
            Ok(None) => return SessionError::Left,
            Err(status) => return status.into(),
        }
    }
}
