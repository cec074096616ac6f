//! Commands about nodes.

use std::sync::Arc;

use super::cluster::claim_raft_id;
use super::{Change, Outcome, Rejection, task, volume, volume_report};
use crate::changed::Changed;
use crate::model::{
    ManagerInfo, Node, NodeDescription, NodeId, NodeSpec, NodeState, Notice, PortProblem, Problem,
    Role, TaskId, Version,
};
use crate::state::State;

pub(super) fn add(state: &mut State, change: Change, node: &Node) -> Outcome {
    if state.nodes.contains_key(&node.id) {
        return Err(Rejection::NodeExists(node.id.clone()));
    }
    if let Some(instance) = &node.lifecycle.instance {
        check_instance(state, &node.id, instance)?;
    }
    let mut changed = vec![Changed::Node(node.id.clone())];
    if let Some(manager) = &node.manager {
        may_manage(state, node)?;
        claim_raft_id(state, change, manager.raft_id)?;
        changed.push(Changed::Cluster);
    }
    let mut node = node.clone();
    node.version = change.index;
    node.created_at = change.at;
    node.status.since = change.at;
    state.nodes.insert(node.id.clone(), Arc::new(node));
    Ok(changed)
}

pub(super) fn update(
    state: &mut State,
    change: Change,
    id: &NodeId,
    expected: Version,
    spec: &NodeSpec,
) -> Outcome {
    check_role(state, id, expected, spec.role)?;
    let has_lifecycle = !state.is_format_1();
    edit(state, change, id, |node| {
        if has_lifecycle && node.spec.role != spec.role {
            node.lifecycle.eligible = Some(spec.role == Role::Manager);
            node.lifecycle.role_changed_at = Some(change.at);
        }
        if node.spec.availability != spec.availability {
            node.lifecycle.availability_before = None;
        }
        node.spec = spec.clone();
    })
}

pub(super) fn set_role(
    state: &mut State,
    change: Change,
    id: &NodeId,
    expected: Version,
    role: Role,
) -> Outcome {
    check_role(state, id, expected, role)?;
    edit(state, change, id, |node| {
        node.spec.role = role;
        node.lifecycle.role_changed_at = Some(change.at);
    })
}

fn check_role(state: &State, id: &NodeId, expected: Version, role: Role) -> Result<(), Rejection> {
    let node = find(state, id)?;
    match (node.spec.role, role) {
        _ if node.version != expected => Err(Rejection::OutOfSequence),
        (Role::Manager, Role::Worker) if !state.has_other_manager(id) => {
            Err(Rejection::LastManager)
        }
        (Role::Worker, Role::Manager) => may_manage(state, node),
        _ => Ok(()),
    }
}

pub(super) fn set_notice(
    state: &mut State,
    change: Change,
    id: &NodeId,
    notice: Option<&Notice>,
) -> Outcome {
    edit(
        state,
        change,
        id,
        |Node {
             spec, lifecycle, ..
         }| {
            let chosen = lifecycle.availability_before.unwrap_or(spec.availability);
            spec.availability = notice.map_or(chosen, |notice| notice.imposes.max(chosen));
            lifecycle.availability_before = (spec.availability != chosen).then_some(chosen);
            lifecycle.notice = notice.cloned();
        },
    )
}

pub(super) fn set_instance(
    state: &mut State,
    change: Change,
    id: &NodeId,
    instance: &str,
    zone: &str,
) -> Outcome {
    check_instance(state, id, instance)?;
    edit(state, change, id, |node| {
        node.lifecycle.instance = Some(instance.to_owned());
        node.spec
            .labels
            .insert(Node::ZONE.to_owned(), zone.to_owned());
    })
}

fn check_instance(state: &State, id: &NodeId, instance: &str) -> Result<(), Rejection> {
    match state.node_on(instance).filter(|node| node.id != *id) {
        Some(node) => Err(Rejection::InstanceTaken {
            instance: instance.to_owned(),
            node: node.id.clone(),
            hostname: node.description.hostname.clone(),
        }),
        None => Ok(()),
    }
}

pub(super) fn describe(
    state: &mut State,
    change: Change,
    id: &NodeId,
    description: &NodeDescription,
) -> Outcome {
    edit(state, change, id, |node| {
        node.description = description.clone();
    })
}

pub(super) fn report(
    state: &mut State,
    change: Change,
    id: &NodeId,
    reported: NodeState,
    message: &str,
) -> Outcome {
    edit(state, change, id, |node| {
        if node.status.state != reported {
            node.status.state = reported;
            node.status.since = change.at;
        }
        message.clone_into(&mut node.status.message);
    })
}

pub(super) fn report_ports(
    state: &mut State,
    change: Change,
    id: &NodeId,
    problems: &[PortProblem],
) -> Outcome {
    edit(state, change, id, |node| {
        node.port_problems = problems.to_vec();
    })
}

pub(super) fn report_problems(
    state: &mut State,
    change: Change,
    id: &NodeId,
    problems: &[Problem],
) -> Outcome {
    edit(state, change, id, |node| {
        node.problems = problems.to_vec();
    })
}

pub(super) fn set_manager(
    state: &mut State,
    change: Change,
    id: &NodeId,
    manager: Option<&ManagerInfo>,
) -> Outcome {
    let node = find(state, id)?;
    let current = node.manager.as_ref().map(|info| info.raft_id);
    let claimed = manager
        .map(|info| info.raft_id)
        .filter(|&raft_id| current != Some(raft_id));
    let mut changed = Vec::new();
    if let Some(raft_id) = claimed {
        may_manage(state, node)?;
        claim_raft_id(state, change, raft_id)?;
        changed.push(Changed::Cluster);
    }
    changed.extend(edit(state, change, id, |node| {
        node.manager = manager.cloned();
    })?);
    Ok(changed)
}

/// Checks that a node's program supports the schema in use. A manager that does not would have to stop at once.
fn may_manage(state: &State, node: &Node) -> Result<(), Rejection> {
    let in_use = state.cluster().map_or(0, |cluster| cluster.schema);
    if node.description.schema < in_use {
        return Err(Rejection::OldManager {
            hostname: node.description.hostname.clone(),
            known: node.description.schema,
            in_use,
        });
    }
    Ok(())
}

pub(super) fn remove(state: &mut State, change: Change, id: &NodeId) -> Outcome {
    let node = find(state, id)?.clone();
    let live: Vec<TaskId> = state
        .tasks_on(id)
        .filter(|task| task.is_live())
        .map(|task| task.id.clone())
        .collect();
    let mut changed = vec![Changed::Node(id.clone())];
    for task_id in live {
        changed.extend(task::orphan(state, change, &task_id));
    }
    changed.extend(volume::keep_hostname(state, change, &node));
    state.nodes.remove(id);
    state.node_volumes.remove(id);
    if let Some(cluster) = state
        .cluster
        .as_mut()
        .filter(|it| it.key_generation().is_some())
    {
        Arc::make_mut(cluster).removals += 1;
    }
    changed.extend(volume_report::adopt(state, change));
    Ok(changed)
}

fn find<'a>(state: &'a State, id: &NodeId) -> Result<&'a Node, Rejection> {
    state
        .node(id)
        .ok_or_else(|| Rejection::NodeNotFound(id.clone()))
}

/// Changes a node. If `edit` changes nothing, the node keeps its version.
fn edit(state: &mut State, change: Change, id: &NodeId, edit: impl FnOnce(&mut Node)) -> Outcome {
    let before = find(state, id)?;
    let mut node = before.clone();
    edit(&mut node);
    if node == *before {
        return Ok(Vec::new());
    }
    node.version = change.index;
    state.nodes.insert(id.clone(), Arc::new(node));
    Ok(vec![Changed::Node(id.clone())])
}
