//! What commands know and say about the copies of volumes: `volume use`, `volume rm --node`, external volumes of a
//! stack, and the data on nodes that go away.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use swarmlet_compose::{Stack, is_of};
use swarmlet_core::model::{MountKind, Node, Task, Version, printable};
use swarmlet_core::state::State;
use swarmlet_core::{inner_volumes, volumes};
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};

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

/// Names the volumes whose data has left the cluster with a removed node. The removal has succeeded in any case.
pub(super) async fn tell_lost(node: &Node, client: &Client) {
    let volumes = client.volumes(None).await.unwrap_or_default();
    let replicated = volumes_of_members(&[], client).await.unwrap_or_default();
    for volume in volumes
        .iter()
        .filter(|it| it.node == node.id && !it.is_per_node)
    {
        let (name, host) = (&volume.name, &node.description.hostname);
        if replicated.contains(name) {
            eprintln!(
                "note: volume {name} was on {host}: its member starts elsewhere and copies the data once its service has a primary"
            );
            continue;
        }
        let advice = backup_advice(name, client).await.unwrap_or_else(|| {
            format!("restore a backup with `swarmlet volume restore {name} FILE`")
        });
        eprintln!(
            "warning: volume {name} was on {host}: to keep all its data, join that host again; if the host is lost, {advice}"
        );
    }
}

/// The volumes of members whose service has a task on a node that is not `leaving`, and so another copy of the data.
async fn volumes_of_members(
    leaving: &[&str],
    client: &Client,
) -> Result<BTreeSet<String>, ClientError> {
    let mut volumes = BTreeSet::new();
    for service in client
        .services()
        .await?
        .iter()
        .filter(|service| service.spec.has_standbys())
    {
        let tasks = client.tasks(service.id.as_str(), "").await?;
        if tasks.iter().any(|task| {
            task.is_live()
                && task
                    .node
                    .iter()
                    .any(|node| !leaving.contains(&node.as_str()))
        }) {
            volumes.extend(tasks.iter().flat_map(Task::volumes));
        }
    }
    Ok(volumes)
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
    let before = state(client).await?;
    let chosen = call(client.control().use_volume(request(name, node))).await?;
    super::warn(&chosen.warnings);
    let node = before.nodes().find(|it| it.id.as_str() == chosen.node_id);
    if let Some(warning) = node.and_then(|it| volumes::outdated_choice(&before, name, &it.id)) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

/// Removes a copy, and waits until its node no longer has it.
pub(super) async fn remove(name: &str, node: &str, client: &Client) -> Result<()> {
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
            None => return Ok(()),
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

/// What remains of a cluster when nodes go away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rest {
    OtherNodes,
    /// The nodes leave without a question, so it is too late to move their volumes.
    OtherNodesAtOnce,
    Nothing,
}

/// One line for each volume whose data is only on one of these nodes, and for each task there with data in no named
/// volume, with the command that saves it.
pub(super) async fn only_on(nodes: &[&str], rest: Rest, client: &Client) -> Result<Vec<String>> {
    let state = match state(client).await {
        // The first release has no records.
        Err(ClientError::Unsupported(_)) => return Ok(Vec::new()),
        state => state?,
    };
    let leaving = state
        .nodes()
        .filter(|node| nodes.contains(&node.id.as_str()));
    let replicated = match rest {
        Rest::OtherNodes | Rest::OtherNodesAtOnce => volumes_of_members(nodes, client).await?,
        Rest::Nothing => BTreeSet::new(),
    };
    let mut lines = Vec::new();
    for node in leaving {
        lines.extend(warnings(&state, node, rest, &replicated));
        let tasks = client.tasks("", node.id.as_str()).await?;
        lines.extend(tasks.iter().flat_map(|task| unnamed_data(task, node)));
    }
    Ok(lines)
}

pub(super) fn unnamed_data(task: &Task, node: &Node) -> Vec<String> {
    let (name, host) = (task.name(), &node.description.hostname);
    let lost = inner_volumes::unnamed_paths(task, node).into_iter().map(|path| {
        let path = printable(path);
        format!(
            "WARNING: task {name} keeps {path} outside a named volume, so a task on another node starts without that \
             data: mount a named volume there; to save the data while the container exists, run `swarmlet cp \
             {}:{path} DIRECTORY`",
            task.id
        )
    });
    let moves = task.is_member() && task.is_live() && task.home.is_none();
    let left = task.spec.written_paths().filter(|_| moves).map(|path| {
        format!(
            "WARNING: task {name} writes to {}, which stays on {host}: unless that path is on shared storage, copy \
             its contents to the task's next node",
            printable(path)
        )
    });
    lost.chain(left).collect()
}

fn warnings(state: &State, node: &Node, rest: Rest, replicated: &BTreeSet<String>) -> Vec<String> {
    let hostname = &node.description.hostname;
    let held = volumes::held_by(state, node).filter(|volume| !replicated.contains(&volume.name)).map(|volume| {
        let name = &volume.name;
        let advice = match rest {
            _ if volume.is_per_node => "the volume remains in Docker on that host".to_owned(),
            Rest::OtherNodes => format!(
                "tasks that use the volume cannot run without that node; to move the volume, run `swarmlet volume \
                 move {name} NODE`"
            ),
            Rest::OtherNodesAtOnce => {
                "the volume remains in Docker there, but its tasks cannot run without that host".to_owned()
            }
            Rest::Nothing => return format!("note: the data of volume {name} is only on {hostname}, and remains in Docker there"),
        };
        format!("WARNING: the data of volume {name} is only on {hostname}: {advice}")
    });
    held.collect()
}
