//! What commands know and say about the copies of volumes: `volume use`, `volume rm --node`, and external volumes of a
//! stack.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use swarmlet_compose::{Stack, is_of};
use swarmlet_core::model::{MountKind, Node, Task, Version};
use swarmlet_core::state::State;
use swarmlet_proto::v1::{self, AssessedAction};
use tokio::time::{Instant, sleep};

use super::losses::{self, Losses};
use crate::client::{Client, ClientError, call, read};
use crate::waiting::Wait;

/// Time limit for a node to remove a volume. An engine deletes the files before it answers.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(200);

/// A state with the nodes, the records of volumes, their active operations, and the nodes' reports.
pub(crate) async fn state(client: &Client) -> Result<State, ClientError> {
    let request = v1::ListVolumesRequest { name: None };
    let answer = call(client.control().list_volumes(request)).await?;
    let records = answer
        .volumes
        .into_iter()
        .map(read)
        .collect::<Result<_, _>>()?;
    let lists = answer
        .node_volumes
        .into_iter()
        .map(read)
        .collect::<Result<_, _>>()?;
    let operations = answer
        .operations
        .into_iter()
        .chain(answer.loads)
        .map(read)
        .collect::<Result<_, _>>()?;
    let nodes = client.nodes_by_id().await?.into_values().collect();
    let version = Version(answer.version);
    let state = State::restore(version, None, nodes, Vec::new(), Vec::new(), Vec::new());
    Ok(state
        .with_volumes(records)
        .with_node_volumes(lists)
        .with_operations(operations))
}

/// How to restore a volume; `None` if it has no backup, or the manager does not say.
pub(super) async fn backup_advice(name: &str, client: &Client) -> Option<String> {
    let name = Some(name.to_owned());
    let answer = call(
        client
            .control()
            .list_volumes(v1::ListVolumesRequest { name }),
    )
    .await;
    answer.ok()?.backup_advice
}

async fn assess_copy(
    action: AssessedAction,
    name: &str,
    node: &str,
    client: &Client,
) -> Result<Losses, ClientError> {
    let (node, _) = client.node(node).await?;
    losses::assess(action, &[name, node.id.as_str()], client).await
}

fn request(name: &str, node: &str) -> v1::VolumeCopyRequest {
    v1::VolumeCopyRequest {
        name: name.to_owned(),
        node: node.to_owned(),
    }
}

/// Waits for tasks with a volume that were told to stop: `service scale NAME=0` and `service rm` end before they have.
pub(super) async fn await_stopping(name: &str, client: &Client) -> Result<(), ClientError> {
    let end = Instant::now() + REMOVAL_DEADLINE;
    let _wait = Wait::at_most(
        REMOVAL_DEADLINE,
        format!("the tasks with volume {name} to stop"),
    );
    let is_stopping = |task: &Task| {
        let has_it = task.node.is_some() && task.volumes().iter().any(|one| one == name);
        has_it && task.is_live() && !task.is_member()
    };
    loop {
        let (tasks, nodes) = (client.tasks("", "").await?, client.nodes_by_id().await?);
        let stopping = tasks.iter().filter(|task| is_stopping(task));
        let mut hosts = stopping.filter_map(|task| nodes.get(task.node.as_ref()?));
        if !hosts.any(Node::is_ready) || Instant::now() >= end {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

/// `volume use`.
pub(super) async fn choose(name: &str, node: &str, client: &Client) -> Result<()> {
    await_stopping(name, client).await?;
    let losses = assess_copy(AssessedAction::UseCopy, name, node, client).await?;
    let chosen = call(client.control().use_volume(request(name, node))).await?;
    super::warn(&chosen.warnings);
    losses.print("warning: ");
    Ok(())
}

/// Removes a copy, and waits until its node no longer has it.
pub(super) async fn remove(name: &str, node: &str, client: &Client) -> Result<()> {
    let losses = assess_copy(AssessedAction::RemoveCopy, name, node, client).await?;
    let asked = call(client.control().remove_volume_copy(request(name, node))).await?;
    let end = Instant::now() + REMOVAL_DEADLINE;
    let _wait = Wait::at_most(REMOVAL_DEADLINE, format!("{node} to remove volume {name}"));
    while Instant::now() < end {
        sleep(POLL).await;
        let state = state(client).await?;
        let Some(list) = state
            .all_node_volumes()
            .find(|it| it.node.as_str() == asked.node_id)
        else {
            bail!("node {node} has left the cluster, and may still have volume {name}");
        };
        match list.removals.iter().find(|it| it.name == name) {
            // A manager without a leader may answer from before the request.
            _ if state.version().0 < asked.version => {}
            None => {
                losses.print("warning: ");
                return Ok(());
            }
            Some(it) if it.error.is_empty() => {}
            Some(it) => bail!("cannot remove volume {name} on {node}: {}", it.error),
        }
    }
    bail!(
        "{node} did not remove volume {name} within {} s, and will remove it later: to check, run `swarmlet volume ls \
         --copies`",
        REMOVAL_DEADLINE.as_secs()
    )
}

/// Whether a check also records what it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Plan,
    Deployment,
}

/// Checks that the cluster knows where the external volumes of a stack are.
pub(super) async fn require_external(
    stack: &Stack,
    purpose: Purpose,
    client: &Client,
) -> Result<()> {
    let names = external(stack);
    if names.is_empty() {
        return Ok(());
    }
    let request = v1::RequireVolumesRequest {
        names: names.into_iter().collect(),
        dry_run: purpose == Purpose::Plan,
    };
    match call(client.control().require_volumes(request)).await {
        Ok(_) => {}
        Err(ClientError::Unsupported(_)) => eprintln!(
            "warning: the cluster's version is too old to locate external volumes, so a task may start with an empty \
             volume"
        ),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// The volumes that tie tasks to a node and are not the stack's: all that it creates have its label.
fn external(stack: &Stack) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for service in &stack.services {
        let shared = service.spec.shared_volumes(None);
        let mounts = service
            .spec
            .task
            .containers
            .iter()
            .flat_map(|it| &it.mounts);
        let foreign = mounts.filter(|mount| {
            mount.kind == MountKind::Volume
                && shared.contains(&mount.source)
                && !is_of(&mount.options.volume.labels, &stack.name)
        });
        names.extend(foreign.map(|mount| mount.source.clone()));
    }
    names
}
