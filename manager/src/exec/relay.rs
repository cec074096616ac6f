//! Passes messages between the client of a command and the agent that runs it.

use swarmlet_proto::v1;
use swarmlet_proto::v1::{exec_input, exec_output};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

/// An agent's connection. Dropping it tells the agent that the client has disconnected.
pub(crate) struct Inbound {
    pub(super) messages: Streaming<v1::ExecOutput>,
    pub(super) replies: mpsc::Sender<Result<v1::ExecInput, Status>>,
}

/// Both connections of a command.
pub(super) struct Relay {
    pub(super) input: Streaming<v1::ExecInput>,
    pub(super) output: mpsc::Sender<Result<v1::ExecOutput, Status>>,
    pub(super) agent: Inbound,
    /// The host name of the agent's node, for errors.
    pub(super) hostname: String,
}

impl Relay {
    /// Runs until the command has ended or the client has disconnected. Each direction waits for its receiver without
    /// delaying the other one.
    pub(super) async fn run(self, start: v1::ExecInput, place: v1::ExecPlace) {
        let Self {
            mut input,
            output,
            agent: Inbound {
                mut messages,
                replies,
            },
            hostname,
        } = self;
        let consequence = match start.kind {
            Some(exec_input::Kind::Copy(_)) => "the copy is incomplete",
            Some(exec_input::Kind::Attach(_)) => "the command is stopped if it was still running",
            Some(exec_input::Kind::Forward(_)) => "connect again",
            _ => "the command may still run",
        };
        let to_agent = async {
            let mut next = Some(start);
            while let Some(message) = next {
                if replies.send(Ok(message)).await.is_err() {
                    break;
                }
                // The end of the input is a message. If the stream itself ends, the client may still read.
                next = input.message().await.unwrap_or_default();
            }
            std::future::pending::<()>().await;
        };
        let to_client = async {
            let place = exec_output::Kind::Place(place);
            let mut next = Ok(v1::ExecOutput { kind: Some(place) });
            loop {
                let is_last = next.as_ref().map_or(true, is_last);
                if output.send(next).await.is_err() || is_last {
                    return;
                }
                next = match messages.message().await {
                    Ok(Some(message)) => Ok(message),
                    Ok(None) | Err(_) => Err(Status::unavailable(format!(
                        "the connection to node {hostname} broke: {consequence}"
                    ))),
                };
            }
        };
        tokio::select! {
            () = to_agent => {}
            () = to_client => {}
            () = output.closed() => {}
        }
    }
}

fn is_last(message: &v1::ExecOutput) -> bool {
    use exec_output::Kind;
    matches!(message.kind, Some(Kind::End(_) | Kind::Failure(_)))
}
