//! Chooses the holders of a blob.

use std::cmp::Reverse;

use crate::model::{Availability, Blob, Digest, Node, NodeId, NodeState, NoticeKind};
use crate::state::State;

/// The number of copies. Two holders can then be lost before a repair has finished.
pub const COPIES: usize = 3;

/// Space that blobs leave free, so that Raft and the tasks of a node can still write.
pub const RESERVE_BYTES: u64 = 256 << 20;

/// The first schema whose nodes have a store of blobs.
const SCHEMA: u32 = 2;

/// How well a node is suited to hold blobs, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Staying,
    Drained,
    Leaving,
}

fn standing(node: &Node) -> Standing {
    match (node.noticed(), node.spec.availability) {
        (Some(NoticeKind::Stop | NoticeKind::Termination), _) => Standing::Leaving,
        (_, Availability::Drain) => Standing::Drained,
        _ => Standing::Staying,
    }
}

/// Whether a disk with this free space takes blobs of this size.
#[must_use]
pub fn has_room(free_bytes: u64, bytes: u64) -> bool {
    free_bytes >= bytes.saturating_add(RESERVE_BYTES)
}

/// The nodes that can take a blob now, the best first.
#[must_use]
pub fn candidates(state: &State) -> Vec<&Node> {
    let mut nodes: Vec<&Node> = state.nodes().filter(|node| can_take(node)).collect();
    nodes.sort_by_key(|node| (standing(node), node.manager.is_none()));
    nodes
}

fn can_take(node: &Node) -> bool {
    node.is_ready() && node.description.schema >= SCHEMA
}

/// Whether the copy of a holder counts. A node is unknown while its daemon restarts, which must not move its blobs.
pub(super) fn counts(node: &Node) -> bool {
    node.status.state != NodeState::Down && node.description.schema >= SCHEMA
}

/// The nodes that should hold a blob, without those that have `failed` to take it.
///
/// Holders come before equally suited nodes, so that blobs move only for a reason. Further copies go to other zones, and to
/// managers: all images then share few nodes, and the loss of three workers costs none.
pub(super) fn wanted<'a>(state: &'a State, holders: &[NodeId], failed: &[NodeId]) -> Vec<&'a Node> {
    let holds = |node: &Node| holders.contains(&node.id);
    let is_possible = |node: &&Node| match holds(node) {
        true => counts(node),
        false => can_take(node) && !failed.contains(&node.id),
    };
    let mut rest: Vec<&Node> = state.nodes().filter(is_possible).collect();
    let mut chosen: Vec<&Node> = Vec::new();
    while chosen.len() < COPIES {
        let rank = |node: &Node| {
            let zone = node.spec.labels.get(Node::ZONE);
            let is_near = |other: &&Node| other.spec.labels.get(Node::ZONE) == zone;
            let shares_zone = chosen.iter().any(is_near);
            let is_worker = node.manager.is_none();
            (standing(node), !holds(node), shares_zone, is_worker)
        };
        let Some(best) = (0..rest.len()).min_by_key(|&position| rank(rest[position])) else {
            break;
        };
        chosen.push(rest.remove(best));
    }
    chosen
}

/// The nodes that should get a copy of a blob with these holders, the best first.
#[must_use]
pub fn targets(state: &State, holders: &[NodeId], failed: &[NodeId]) -> Vec<NodeId> {
    // The leader asks this for each blob in each round, and must not rank all nodes every time.
    let nodes = holders.iter().filter_map(|id| state.node(id));
    let settled = nodes.filter(|node| counts(node) && standing(node) == Standing::Staying);
    if settled.count() >= COPIES {
        return Vec::new();
    }
    let wanted = wanted(state, holders, failed).into_iter();
    let wanted = wanted.map(|node| node.id.clone());
    wanted.filter(|node| !holders.contains(node)).collect()
}

/// The holders that may answer, the best first. `near` is the manager that relays the data.
#[must_use]
pub fn sources(state: &State, holders: &[NodeId], near: &NodeId) -> Vec<NodeId> {
    let nodes = holders.iter().filter_map(|id| state.node(id));
    let mut nodes: Vec<&Node> = nodes.filter(|node| counts(node)).collect();
    nodes.sort_by_key(|node| Reverse((node.is_ready(), node.id == *near)));
    nodes.into_iter().map(|node| node.id.clone()).collect()
}

/// The number of copies on nodes that are not down.
pub(super) fn counted(state: &State, blob: &Blob) -> usize {
    let nodes = blob.holders.iter().filter_map(|id| state.node(id));
    nodes.filter(|node| counts(node)).count()
}

/// The blobs that need a copy and can get one. Those with the fewest copies come first.
#[must_use]
pub fn lacking(state: &State) -> Vec<Digest> {
    let blobs = state
        .blobs()
        .filter(|blob| counted(state, blob) > 0 && !targets(state, &blob.holders, &[]).is_empty());
    let mut blobs: Vec<&Blob> = blobs.collect();
    blobs.sort_by_key(|blob| counted(state, blob));
    blobs.into_iter().map(|blob| blob.digest).collect()
}

/// The blobs that a node holds, and no other ready node that stays.
pub fn only_on<'a>(state: &'a State, node: &'a NodeId) -> impl Iterator<Item = &'a Blob> {
    state.blobs().filter(move |blob| {
        let others = blob.holders.iter().filter(|id| *id != node);
        let mut others = others.filter_map(|id| state.node(id));
        blob.holders.contains(node)
            && !others.any(|other| can_take(other) && standing(other) != Standing::Leaving)
    })
}

/// Whether a host must not be terminated yet: it has the last copy of a blob, or a copy that is being replaced.
#[must_use]
pub fn is_awaited(state: &State, node: &Node) -> bool {
    let mut held = state.blobs().filter(|blob| blob.holders.contains(&node.id));
    only_on(state, &node.id).next().is_some()
        || held.any(|blob| !targets(state, &blob.holders, &[]).is_empty())
}

/// The blobs that the tasks of a node need. Without managers, a node restarts members that have ended.
pub(super) fn of_tasks<'a>(state: &'a State, node: &'a NodeId) -> impl Iterator<Item = Digest> {
    let tasks = state.tasks_on(node);
    let tasks = tasks.filter(|task| task.is_live() || task.is_member());
    tasks.flat_map(|task| task.spec.blobs())
}

/// Whether a node may ask for a blob: only for its own tasks. Copies come without a request.
#[must_use]
pub fn may_fetch(state: &State, node: &NodeId, digest: &Digest) -> bool {
    of_tasks(state, node).any(|needed| needed == *digest)
}
