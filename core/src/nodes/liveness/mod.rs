//! Decides which nodes are ready, unknown or down.
//!
//! ```text
//! ready ──silent for node_unknown_after──▶ unknown ──for node_replace_delay more──▶ down
//!   ◀────────────────────────── a heartbeat ──────────────────────────────────────┘
//! any state ──the node reports that it leaves the swarm──▶ down, at once
//! ```
//!
//! A node that has just joined is `unknown` until its first heartbeat. It goes down if no heartbeat arrives within
//! the time that any other node may be silent.
//!
//! `unknown` removes a node's endpoints from every balancer. This costs nothing if the node is alive after all.
//! `down` replaces the node's tasks, so it comes later. If much of the cluster falls silent at once, the leader
//! was probably cut off. Nodes then go down slowly, because starting all tasks again on the few remaining nodes
//! would overload those, too.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Command;
use crate::model::released_texts::HAS_LEFT;
use crate::model::{ClusterSpec, Node, NodeId, NodeState, Timestamp};
use crate::state::State;

/// The length of one step while replacement is paced. Two of three nodes are still replaced within ten seconds,
/// and with a hundred silent nodes an operator has time to react.
const PACE: Duration = Duration::from_secs(5);

/// While replacement is paced, one node in this many (but at least one) goes down in each step.
const PACED_SHARE: usize = 20;

/// A node that has been down for longer than this does not belong to the same incident.
const INCIDENT: Duration = Duration::from_secs(60);

/// The age reported for a node that is leaving the swarm, so that it goes down without a wait. The value is more
/// than a century, yet small enough that ages can be added without overflow.
pub const LEFT: Duration = Duration::from_secs(u32::MAX as u64);

/// The heartbeat ages to pass to [`judge`]. Nodes that this leader has heard from have their real age. All others have
/// the time since the leader's election, once every live node must have been heard.
///
/// A new leader starts without any ages. A node that it has not heard in its first seconds has no age and is not
/// judged at all, so that a change of leader marks no node down.
#[must_use]
pub fn ages(
    state: &State,
    heard: &BTreeMap<NodeId, Duration>,
    leader_for: Duration,
) -> BTreeMap<NodeId, Duration> {
    let grace = grace(state);
    state
        .nodes()
        .filter_map(|node| {
            let age = heard.get(&node.id).copied();
            let age = age.or_else(|| (leader_for >= grace).then_some(leader_for))?;
            Some((node.id.clone(), age))
        })
        .collect()
}

/// How long after its election a leader has heard every live node. Nodes that it has not heard by then are no
/// longer ready.
pub(crate) fn grace(state: &State) -> Duration {
    spec(state).node_unknown_after
}

/// Whether a node has been unknown for so long that this round may mark it as down.
pub(crate) fn is_overdue(state: &State, node: &Node, now: Timestamp) -> bool {
    node.status.state == NodeState::Unknown
        && now.since(node.status.since) >= spec(state).node_replace_delay
}

/// When a node that is not ready became unknown. It was earlier if the node went down late.
pub(crate) fn absent_since(state: &State, node: &Node) -> Timestamp {
    let since = node.status.since;
    if node.status.state != NodeState::Down {
        return since;
    }
    let delay_ms = u64::try_from(spec(state).node_replace_delay.as_millis()).unwrap_or(u64::MAX);
    Timestamp(since.0.saturating_sub(delay_ms))
}

/// Decides which nodes are ready, unknown and down. `heartbeats` has the age of each node's last heartbeat; nodes
/// that are missing keep their state (see [`ages`]).
#[must_use]
pub fn judge(
    state: &State,
    heartbeats: &BTreeMap<NodeId, Duration>,
    now: Timestamp,
) -> Vec<Command> {
    let spec = spec(state);
    let mut allowed = allowance(state, heartbeats, &spec, now);
    let mut commands = Vec::new();
    for node in state.nodes() {
        let Some(&age) = heartbeats.get(&node.id) else {
            continue;
        };
        let verdict = verdict(node, age, &spec, now);
        if verdict == node.status.state {
            continue;
        }
        if verdict == NodeState::Down && age != LEFT {
            if allowed == 0 {
                continue;
            }
            allowed -= 1;
        }
        commands.push(Command::ReportNode {
            id: node.id.clone(),
            state: verdict,
            message: match verdict {
                NodeState::Ready => String::new(),
                // The recovery has left its advice there.
                _ if node.superseded => node.status.message.clone(),
                _ if age == LEFT => HAS_LEFT.to_owned(),
                NodeState::Unknown | NodeState::Down => {
                    let silent = silence(node, age, now);
                    format!("no heartbeat for {} s", silent.as_secs())
                }
            },
        });
    }
    commands
}

/// When an unknown node may go down only because time passes. When a ready node becomes unknown depends on
/// heartbeats, which are not in the state; the shell has a timer for that.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    let spec = spec(state);
    let (grace, delay) = (spec.node_unknown_after, spec.node_replace_delay);
    let paced_until = state
        .nodes()
        .filter(|node| node.status.state == NodeState::Down)
        .map(|node| node.status.since.after(PACE))
        .max()
        .unwrap_or_default();
    state
        .nodes()
        .filter(|node| node.status.state == NodeState::Unknown)
        .flat_map(move |node| {
            let joined = node.created_at.after(grace + delay);
            [node.status.since.after(delay), joined, paced_until]
        })
}

/// How long a node has been silent. A node that was never heard cannot have been silent for longer than since it
/// joined, however long the leader has been in office.
fn silence(node: &Node, age: Duration, now: Timestamp) -> Duration {
    age.min(now.since(node.created_at))
}

fn verdict(node: &Node, age: Duration, spec: &ClusterSpec, now: Timestamp) -> NodeState {
    if age == LEFT {
        return NodeState::Down;
    }
    if age < spec.node_unknown_after {
        return NodeState::Ready;
    }
    match node.status.state {
        NodeState::Ready => NodeState::Unknown,
        NodeState::Unknown => {
            let silent_long =
                silence(node, age, now) >= spec.node_unknown_after + spec.node_replace_delay;
            let unknown_long = now.since(node.status.since) >= spec.node_replace_delay;
            if silent_long && unknown_long {
                NodeState::Down
            } else {
                NodeState::Unknown
            }
        }
        NodeState::Down => NodeState::Down,
    }
}

/// How many nodes may go down now: any number while at most a third of the cluster is silent, otherwise a few at a
/// time. Nodes that left, or have been down for long, do not count.
fn allowance(
    state: &State,
    heartbeats: &BTreeMap<NodeId, Duration>,
    spec: &ClusterSpec,
    now: Timestamp,
) -> usize {
    let (mut total, mut silent, mut stepped) = (0, 0, 0);
    for node in state.nodes() {
        let down_for = match node.status.state {
            NodeState::Down => Some(now.since(node.status.since)),
            NodeState::Ready | NodeState::Unknown => None,
        };
        let left = heartbeats.get(&node.id) == Some(&LEFT);
        if left || down_for.is_some_and(|time| time >= INCIDENT) {
            continue;
        }
        total += 1;
        let quiet = match heartbeats.get(&node.id) {
            Some(&age) => age >= spec.node_unknown_after,
            None => node.status.state != NodeState::Ready,
        };
        silent += usize::from(quiet);
        stepped += usize::from(down_for.is_some_and(|time| time < PACE));
    }
    if silent * 3 <= total {
        return usize::MAX;
    }
    (total / PACED_SHARE).max(1).saturating_sub(stepped)
}

fn spec(state: &State) -> ClusterSpec {
    state
        .cluster()
        .map_or_else(ClusterSpec::default, |cluster| cluster.spec.clone())
}

#[cfg(test)]
mod tests;
