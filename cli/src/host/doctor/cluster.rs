//! Fetches the [findings](swarmlet_core::findings) of the cluster.

use std::time::Duration;

use swarmlet_core::findings;
use swarmlet_core::model::{Node, Service, Task, Version};
use swarmlet_core::state::State;
use swarmlet_proto::{clock, v1};
use tokio::time::timeout;

use super::Finding;
use crate::client::{Client, ClientError, call, read};
use crate::commands::backup_schedule;

/// The managers have just answered another request.
const DEADLINE: Duration = Duration::from_secs(5);

/// The findings of the leader, with a warning if some are missing.
pub(super) async fn ask(
    client: &Client,
    nodes: &[(Node, String)],
) -> (Vec<findings::Finding>, Option<Finding>) {
    backup_schedule::check_destination(client).await;
    let reason = match timeout(DEADLINE, list(client, nodes)).await {
        Ok(Ok(answer)) => return answer,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the managers do not respond".to_owned(),
    };
    let found = format!("cannot check services, volumes and backups: {reason}");
    let warning = Finding::warning("cluster", found, "try again in a moment");
    (of_nodes(nodes), Some(warning))
}

/// The findings that need no further request.
pub(super) fn of_nodes(nodes: &[(Node, String)]) -> Vec<findings::Finding> {
    findings::all(&state(nodes, Vec::new(), Vec::new()), clock::now())
}

async fn list(
    client: &Client,
    nodes: &[(Node, String)],
) -> Result<(Vec<findings::Finding>, Option<Finding>), ClientError> {
    // A manager of an earlier version refuses the call, as unknown or as forbidden.
    let error = match call(client.notifications().list_findings(v1::NotifierRequest {})).await {
        Ok(answer) => {
            let found = answer.findings.into_iter().map(read);
            return Ok((found.collect::<Result<_, _>>()?, None));
        }
        Err(error) => error,
    };
    let schedule = backup_schedule::inspect(client).await?.map(|it| it.0);
    let state = state(nodes, client.services().await?, client.tasks("", "").await?);
    let mut found = findings::all(&state.with_backup_schedule(schedule), clock::now());
    // This state has no blobs, so all stored images look lost.
    found.retain(|it| it.check != "images");
    let text = format!("cannot check volumes, images, certificates and notifications: {error}");
    let warning = Finding::warning("cluster", text, "upgrade all managers, or try again");
    Ok((found, Some(warning)))
}

fn state(nodes: &[(Node, String)], services: Vec<Service>, tasks: Vec<Task>) -> State {
    let nodes = nodes.iter().map(|(node, _)| node.clone()).collect();
    State::restore(Version(0), None, nodes, Vec::new(), services, tasks)
}
