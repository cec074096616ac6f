//! Commands about the cluster itself.

use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{Cluster, ClusterSpec, HostScaling, JoinSecret, Leader, Node, Role, Version};
use crate::state::State;

pub(super) fn init(state: &mut State, change: Change, cluster: &Cluster, node: &Node) -> Outcome {
    if state.cluster.is_some() {
        return Err(Rejection::ClusterExists);
    }
    let mut cluster = cluster.clone();
    cluster.version = change.index;
    cluster.created_at = change.at;
    if let Some(manager) = &node.manager {
        cluster.next_raft_id = cluster.next_raft_id.max(manager.raft_id.saturating_add(1));
    }
    state.cluster = Some(Arc::new(cluster));
    let mut node = node.clone();
    node.version = change.index;
    node.created_at = change.at;
    node.status.since = change.at;
    let first = Changed::Node(node.id.clone());
    state.nodes.insert(node.id.clone(), Arc::new(node));
    Ok(vec![Changed::Cluster, first])
}

pub(super) fn update(
    state: &mut State,
    change: Change,
    expected: Version,
    spec: &ClusterSpec,
) -> Outcome {
    let cluster = cluster(state)?;
    if cluster.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    if cluster.spec == *spec {
        return Ok(Vec::new());
    }
    cluster.spec = spec.clone();
    cluster.version = change.index;
    Ok(vec![Changed::Cluster])
}

pub(super) fn scale_hosts(
    state: &mut State,
    change: Change,
    expected: Version,
    scaling: Option<&HostScaling>,
) -> Outcome {
    let cluster = cluster(state)?;
    if cluster.version != expected {
        return Err(Rejection::OutOfSequence);
    }
    cluster.host_scaling = scaling.cloned();
    cluster.version = change.index;
    Ok(vec![Changed::Cluster])
}

pub(super) fn rotate_secret(
    state: &mut State,
    change: Change,
    role: Role,
    secret: &JoinSecret,
) -> Outcome {
    let cluster = cluster(state)?;
    let place = match role {
        Role::Worker => &mut cluster.worker_secret,
        Role::Manager => &mut cluster.manager_secret,
    };
    if place == secret {
        return Ok(Vec::new());
    }
    *place = secret.clone();
    cluster.version = change.index;
    Ok(vec![Changed::Cluster])
}

/// Records the leader. The record of an earlier term may arrive late, and a leader may repeat its own.
pub(super) fn lead(state: &mut State, leader: &Leader) -> Outcome {
    let known = state.leader.as_ref();
    if known.is_some_and(|known| known.term >= leader.term) {
        return Ok(Vec::new());
    }
    if state.node(&leader.node).is_none() {
        return Err(Rejection::NodeNotFound(leader.node.clone()));
    }
    state.leader = Some(leader.clone());
    Ok(vec![Changed::Leader])
}

pub(super) fn raise_schema(state: &mut State, change: Change, schema: u32) -> Outcome {
    let behind = state
        .nodes()
        .find(|node| node.manager.is_some() && node.description.schema < schema)
        .map(|node| format!("manager {} does not support it", node.id));
    let cluster = cluster(state)?;
    if schema == cluster.schema {
        return Ok(Vec::new());
    }
    if schema < cluster.schema {
        let reason = format!("schema {} is in use", cluster.schema);
        return Err(Rejection::Schema { schema, reason });
    }
    if let Some(reason) = behind {
        return Err(Rejection::Schema { schema, reason });
    }
    let was_early = cluster.schema < crate::rules::AGREEING_STAMPS;
    cluster.schema = schema;
    cluster.version = change.index;
    let mut changed = vec![Changed::Cluster];
    changed.extend(super::gate::close_earlier(state, change));
    if was_early {
        changed.extend(super::volume_report::end_doubts(state, change));
    }
    Ok(changed)
}

/// Records that a manager's Raft id is in use. Ids are never reused: a voter that lost its log could vote twice
/// under its old id.
pub(super) fn claim_raft_id(
    state: &mut State,
    change: Change,
    raft_id: u64,
) -> Result<(), Rejection> {
    let cluster = cluster(state)?;
    if raft_id < cluster.next_raft_id {
        return Err(Rejection::RaftIdTaken(raft_id));
    }
    cluster.next_raft_id = raft_id.saturating_add(1);
    cluster.version = change.index;
    Ok(())
}

fn cluster(state: &mut State) -> Result<&mut Cluster, Rejection> {
    let cluster = state.cluster.as_mut().ok_or(Rejection::NoCluster)?;
    Ok(Arc::make_mut(cluster))
}
