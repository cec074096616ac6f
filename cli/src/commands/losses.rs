//! Asks the managers what a command would lose, and prints their answer. `core::losses` decides.

use swarmlet_core::state::State;
use swarmlet_proto::v1::{self, AssessedAction};

use super::copies;
use crate::client::{Client, ClientError, call};

/// The answer about one request.
#[derive(Debug, Default)]
pub(super) struct Losses(Vec<v1::Loss>);

/// Fails if the command must not go on. `names` are as `AssessLossesRequest` has them.
pub(super) async fn assess(
    action: AssessedAction,
    names: &[&str],
    client: &Client,
) -> Result<Losses, ClientError> {
    let mut request = v1::AssessLossesRequest {
        action: action.into(),
        names: Vec::new(),
    };
    for &name in names {
        let own = if name == "self" && action < AssessedAction::RemoveServices {
            client.own_id().await?
        } else {
            None
        };
        request
            .names
            .push(own.map_or_else(|| name.to_owned(), |id| id.to_string()));
    }
    let answer = match call(client.control().assess_losses(request.clone())).await {
        Err(ClientError::Unsupported(_)) => {
            let state = listed_state(client).await?;
            call(async {
                swarmlet_proto::losses::assess(&state, &request).map(tonic::Response::new)
            })
            .await?
        }
        answer => answer?,
    };
    Ok(Losses(answer.losses))
}

impl Losses {
    /// Prints all but the question. `label` begins the line of a warning.
    pub(super) fn print(&self, label: &str) {
        for loss in self.0.iter().filter(|loss| !loss.is_question) {
            eprintln!(
                "{}{}",
                if loss.is_note { "note: " } else { label },
                loss.text
            );
        }
    }

    /// Whether it has more than notes.
    pub(super) fn has_warnings(&self) -> bool {
        self.0.iter().any(|loss| !loss.is_note)
    }

    /// What a user at a terminal should confirm.
    pub(super) fn question(&self) -> Option<&str> {
        self.0
            .iter()
            .find(|loss| loss.is_question)
            .map(|loss| loss.text.as_str())
    }
}

/// As much of the state as a manager of version 0.5 or earlier lists. It lacks the schedule of backups.
async fn listed_state(client: &Client) -> Result<State, ClientError> {
    let nodes = client.nodes_by_id().await?.into_values().collect();
    let (services, tasks) = (client.services().await?, client.tasks("", "").await?);
    let volumes = match copies::state(client).await {
        // The first release has no records.
        Err(ClientError::Unsupported(_)) => State::default(),
        volumes => volumes?,
    };
    let state = State::restore(volumes.version(), None, nodes, Vec::new(), services, tasks);
    Ok(state
        .with_volumes(volumes.volumes().cloned().collect())
        .with_node_volumes(volumes.all_node_volumes().cloned().collect()))
}
