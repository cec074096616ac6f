//! What goes away with a node.

use std::collections::BTreeSet;

use super::{Loss, LossKind, Refusal, RefusalKind};
use crate::host_paths;
use crate::model::{HostPath, Node, Task, Volume, printable, slot_volume_name};
use crate::state::State;
use crate::{inner_volumes, volumes};

/// What a command does to nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    /// `node update --availability drain`.
    Drain,
    /// `node demote`.
    Demote,
    /// `node rm`.
    Remove,
    /// `down` asks whether the nodes should leave.
    Leave,
    /// They leave without a question, so it is too late to move their volumes.
    LeaveAtOnce,
    /// No node remains.
    EndCluster,
}

pub(super) fn assess(
    state: &State,
    names: &[String],
    action: NodeAction,
) -> Result<Vec<Loss>, Refusal> {
    let mut nodes = Vec::new();
    for name in names {
        nodes.extend(find(state, name)?);
    }
    let replicated = match action {
        NodeAction::Demote => return Ok(Vec::new()),
        NodeAction::EndCluster => BTreeSet::new(),
        _ => replicated_volumes(state, &nodes),
    };
    let mut losses = Vec::new();
    for node in nodes {
        losses.extend(host_paths::on_node(state, node).map(|record| tied_path(record, action)));
        if action == NodeAction::Remove {
            let held = state
                .volumes()
                .filter(|volume| volume.node == node.id && !volume.is_per_node);
            losses.extend(held.map(|volume| removed(state, volume, node, &replicated)));
            continue;
        }
        let held =
            volumes::held_by(state, node).filter(|volume| !replicated.contains(&volume.name));
        losses.extend(held.map(|volume| left_behind(volume, node, action)));
        losses.extend(
            state
                .tasks_on(&node.id)
                .flat_map(|task| unnamed_data(task, node)),
        );
        losses.extend(drain_question(state, node).filter(|_| action == NodeAction::Drain));
    }
    Ok(losses)
}

/// Other commands take the node that is not down. But whoever removes a replaced host means the other one.
fn find<'a>(state: &'a State, name: &str) -> Result<Option<&'a Node>, Refusal> {
    let by_id = state.nodes().find(|node| node.id.as_str() == name);
    let named = Vec::from_iter(
        state
            .nodes()
            .filter(|node| node.description.hostname == name),
    );
    if by_id.is_some() || named.len() == 1 {
        return Ok(by_id.or(named.first().copied()));
    }
    let describe = |node: &&Node| {
        format!(
            "{} ({}, {}, joined at {})",
            node.id, node.status.state, node.spec.role, node.created_at
        )
    };
    RefusalKind::AmbiguousNode.refuse((!named.is_empty()).then(|| {
        format!(
            "{} nodes have the name {name}, so nothing has changed: instead of the name, specify the ID {}",
            named.len(),
            Vec::from_iter(named.iter().map(describe)).join(" or ")
        )
    }))?;
    let mut prefixed = state
        .nodes()
        .filter(|node| node.id.as_str().starts_with(name));
    Ok(prefixed.next().filter(|_| prefixed.next().is_none()))
}

/// The volumes of members whose service has a task on a node that stays, and so another copy of the data.
fn replicated_volumes(state: &State, leaving: &[&Node]) -> BTreeSet<String> {
    let mut replicated = BTreeSet::new();
    for service in state
        .services()
        .filter(|service| service.spec.has_standbys())
    {
        let has_copy = |task: &Task| {
            let stays = task
                .node
                .as_ref()
                .is_some_and(|id| leaving.iter().all(|node| node.id != *id));
            task.is_live() && stays && !service.primary.is_copying(task)
        };
        if state.tasks_of(&service.id).any(has_copy) {
            let own = |name: &String| {
                crate::rules::members::MemberVolumes::of_service(state, service)
                    .any(|members| members.contains(name))
            };
            replicated.extend(
                state
                    .tasks_of(&service.id)
                    .flat_map(Task::volumes)
                    .filter(own),
            );
        }
    }
    replicated
}

fn removed(state: &State, volume: &Volume, node: &Node, replicated: &BTreeSet<String>) -> Loss {
    let (name, host) = (&volume.name, &node.description.hostname);
    if replicated.contains(name) {
        let text = format!(
            "volume {name} was on {host}: its member starts elsewhere and copies the data once its service has a primary"
        );
        return LossKind::Note.of(name, text);
    }
    let advice = volumes::advice_without_host(state, name)
        .unwrap_or_else(|| format!("restore a backup with `swarmlet volume restore {name} FILE`"));
    let text = format!(
        "volume {name} was on {host}: to keep all its data, join that host again; if the host is lost, {advice}"
    );
    LossKind::Unavailable.of(name, text)
}

fn tied_path(record: &HostPath, action: NodeAction) -> Loss {
    let (place, advice) = (host_paths::place(record), host_paths::advice(record));
    if action == NodeAction::EndCluster {
        return LossKind::Note.unnamed(format!("{place}, where they remain"));
    }
    LossKind::Unavailable.unnamed(format!(
        "{place}, so it cannot run without that node: {advice}"
    ))
}

fn left_behind(volume: &Volume, node: &Node, action: NodeAction) -> Loss {
    let (name, host) = (&volume.name, &node.description.hostname);
    let advice = match action {
        _ if volume.is_per_node => "the volume remains in Docker on that host".to_owned(),
        NodeAction::EndCluster => {
            let text =
                format!("the data of volume {name} is only on {host}, and remains in Docker there");
            return LossKind::Note.of(name, text);
        }
        NodeAction::LeaveAtOnce => {
            "the volume remains in Docker there, but its tasks cannot run without that host"
                .to_owned()
        }
        _ => format!(
            "tasks that use the volume cannot run without that node; to move the volume, run `swarmlet volume move {name} NODE`"
        ),
    };
    LossKind::Unavailable.of(
        name,
        format!("the data of volume {name} is only on {host}: {advice}"),
    )
}

/// The data outside named volumes that a task leaves behind when it moves to another node.
#[must_use]
pub fn unnamed_data(task: &Task, node: &Node) -> Vec<Loss> {
    let host = &node.description.hostname;
    // The task of a global service has no successor on another node.
    let moves = task.is_member() && task.is_live() && task.home.is_none();
    let left = task.slot_data().filter(|_| moves).map(|(container, path)| {
        let volume = slot_volume_name(&task.name_of(container.owner(&task.service_name)), path);
        (
            path,
            format!("it stays on {host} for a week; to keep it, mount volume {volume} there"),
        )
    });
    let apart = inner_volumes::paths_apart(task, node).into_iter().map(|path| {
        let command = format!("swarmlet cp {}:{} DIRECTORY", task.id, printable(path));
        (path, format!("mount a named volume there; to save the data while the container exists, run `{command}`"))
    });
    let lost = left.chain(apart).map(|(path, advice)| {
        LossKind::Data.unnamed(format!(
            "task {} keeps {} outside a named volume, so a task on another node starts without that data: {advice}",
            task.name(),
            printable(path)
        ))
    });
    lost.collect()
}

fn drain_question(state: &State, node: &Node) -> Option<Loss> {
    let has_data = |task: &&Task| {
        if host_paths::node_of(state, task).is_some() {
            return true;
        }
        if task.volumes().is_empty() {
            return !unnamed_data(task, node).is_empty();
        }
        !state
            .service(&task.service)
            .is_some_and(|service| service.spec.has_standbys())
    };
    let tasks = state
        .tasks_on(&node.id)
        .filter(|task| task.is_member() && task.is_live());
    let names = Vec::from_iter(tasks.filter(has_data).map(Task::name));
    (!names.is_empty()).then(|| {
        LossKind::Question.unnamed(format!(
            "Draining does not move volumes, so these tasks may lose data or be unable to start on another node: {}.",
            names.join(", ")
        ))
    })
}
