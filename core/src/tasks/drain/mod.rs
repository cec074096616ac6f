//! Decides when a draining task may stop.
//!
//! A task stops once every balancer uses a table that gives the task no new connections, and the task's
//! connections have ended. Both conditions have a deadline, so that an unreachable node cannot delay the stop for
//! ever: a balancer that still sends connections there finds the port closed and chooses another endpoint.
//! A database may also drain only to hand over its last WAL (`data/wal`); no balancer is awaited for it then.
//! Idle connections between containers are not reported (`network/src/outbound/activity.rs`).
//!
//! | node | its balancer counts as |
//! |---|---|
//! | ready, acknowledged | idle, or busy until the drain timeout |
//! | ready, not acknowledged | awaited for as long as a dead node would stay ready, plus [`ACKNOWLEDGE_WITHIN`]; then busy |
//! | silent since the task began to drain | busy: balancers outlive their node's daemon |
//! | unknown, but its balancer has reported before | busy: it may only be slow |
//! | otherwise silent since before the drain | idle |

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::Command;
use crate::decision::{self, Decision, Effect};
use crate::model::{
    Draining, Node, NodeId, NodeState, OperationKind, Service, ServiceSpec, Task, TaskId,
    TaskState, Timestamp, Version,
};
use crate::state::State;
use crate::{endpoints, liveness, notices};

/// How long a balancer is awaited after a dead node would have become unknown. Any healthy balancer is faster.
pub const ACKNOWLEDGE_WITHIN: Duration = Duration::from_secs(2);

const NO_CONNECTIONS: &str = "no balancer sends connections to it any more";

/// The last report of each node's balancer. Only the leader has them; after a change of leader, nodes report
/// again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Acks {
    /// One report for each node that this leader has heard from.
    pub nodes: BTreeMap<NodeId, NodeAck>,
    /// Time since this leader was elected. Reports that are missing may still arrive.
    pub leader_for: Duration,
}

/// The last report of one node's balancer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeAck {
    /// The table version that every worker of the balancer uses.
    pub version: Version,
    /// Open connections by draining task. A task that is missing has none.
    pub active: BTreeMap<TaskId, u64>,
}

impl Acks {
    /// Records a balancer's report and returns whether it is new. Two reports of one node may arrive in the wrong
    /// order if they pass through two managers; the greater version counts.
    pub fn hear(&mut self, node: &NodeId, ack: NodeAck) -> bool {
        let known = self.nodes.get(node);
        if known.is_some_and(|known| known.version > ack.version || *known == ack) {
            return false;
        }
        self.nodes.insert(node.clone(), ack);
        true
    }
}

/// Tells draining tasks to stop if their drain is complete or has timed out.
#[must_use]
pub fn advance(state: &State, acks: &Acks, now: Timestamp) -> Vec<Decision> {
    let drained = waiting(state).filter_map(|(task, draining)| {
        let (effect, cause) = drained(state, acks, now, task, draining)?;
        let command = Command::SetDesired {
            id: task.id.clone(),
            desired: TaskState::Shutdown,
        };
        Some(Decision::new(command, effect, cause))
    });
    drained.collect()
}

/// When a drain may end only because time passes.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    let silence = liveness::grace(state) + ACKNOWLEDGE_WITHIN;
    waiting(state).flat_map(move |(task, draining)| {
        let timeout = drain_timeout(state.service(&task.service));
        [silence, timeout].map(|wait| draining.since.after(wait))
    })
}

fn waiting(state: &State) -> impl Iterator<Item = (&Task, Draining)> {
    state
        .tasks()
        .filter(|task| task.desired <= TaskState::Running)
        .filter_map(|task| Some((task, task.draining?)))
}

/// Why a task may stop now; `None` if its drain continues.
fn drained(
    state: &State,
    acks: &Acks,
    now: Timestamp,
    task: &Task,
    draining: Draining,
) -> Option<(Effect, String)> {
    if !task.is_live() {
        return Some((Effect::Succeeded, decision::ended(task)));
    }
    let service = state.service(&task.service);
    if service.is_some_and(|service| service.spec.has_primary()) {
        let cause = "a member of a service with a primary does not wait for its connections";
        return Some((Effect::Stopped, cause.to_owned()));
    }
    // It drains only for its last WAL. No table has changed, so no balancer would acknowledge one.
    if service.is_some_and(|service| service.spec.has_continuous_backup())
        && !endpoints::is_routable(state, task)
    {
        return Some((Effect::Stopped, NO_CONNECTIONS.to_owned()));
    }
    let drain = Drain {
        task: &task.id,
        since: draining.since,
        // The listeners of a removed service left the table when it was removed, and later tables do not differ
        // from that one. A task in a network stays in the table until it drains.
        version: match service {
            Some(service) if service.removing && task.networks.is_empty() => {
                service.version.min(draining.version)
            }
            _ => draining.version,
        },
        now,
        leader_for: acks.leader_for,
        grace: liveness::grace(state),
    };
    let balancers: Vec<Balancer> = state
        .nodes()
        .map(|node| drain.balancer(node, acks.nodes.get(&node.id)))
        .collect();
    if balancers.contains(&Balancer::Awaited) {
        return None;
    }
    let cause = if !balancers.contains(&Balancer::Busy) {
        NO_CONNECTIONS
    } else if now.since(draining.since) >= drain_timeout(service) {
        "its connections did not close within the drain timeout"
    } else if goes_back(state, task) {
        "a restore discards what its connections write"
    } else if notices::is_last_call(state, task, now) {
        notices::LAST_CALL
    } else {
        return None;
    };
    Some((Effect::Stopped, cause.to_owned()))
}

/// The pools of a database's clients never close their connections, so the drain would be most of this outage.
fn goes_back(state: &State, task: &Task) -> bool {
    let (service, hold) = (state.service(&task.service), state.hold_of(task));
    service.is_some_and(|service| service.spec.has_continuous_backup())
        && hold.is_some_and(|hold| hold.kind == OperationKind::Restore)
}

/// The state of a node's balancer with respect to a draining task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Balancer {
    /// It has no connection to the task, and makes no new ones.
    Idle,
    /// It has connections to the task, or may have some.
    Busy,
    /// It may still choose the task for new connections.
    Awaited,
}

/// The drain of one task.
struct Drain<'a> {
    task: &'a TaskId,
    since: Timestamp,
    /// Tables of this version or later do not choose the task.
    version: Version,
    now: Timestamp,
    leader_for: Duration,
    /// A node that was silent for this long is no longer ready.
    grace: Duration,
}

impl Drain<'_> {
    fn balancer(&self, node: &Node, ack: Option<&NodeAck>) -> Balancer {
        let status = &node.status;
        if status.state != NodeState::Ready {
            let is_slow = status.state == NodeState::Unknown && ack.is_some();
            let was_gone = !is_slow && status.since < self.since;
            return if was_gone {
                Balancer::Idle
            } else {
                Balancer::Busy
            };
        }
        match ack.filter(|ack| ack.version >= self.version) {
            Some(ack) if ack.active.get(self.task).is_some_and(|&active| active > 0) => {
                Balancer::Busy
            }
            Some(_) => Balancer::Idle,
            None => {
                let silent = self.now.since(self.since.max(status.since));
                match silent.min(self.leader_for) < self.grace + ACKNOWLEDGE_WITHIN {
                    true => Balancer::Awaited,
                    false => Balancer::Busy,
                }
            }
        }
    }
}

fn drain_timeout(service: Option<&Service>) -> Duration {
    service.map_or(ServiceSpec::DEFAULT_DRAIN_TIMEOUT, |service| {
        service.spec.lb.drain_timeout()
    })
}

#[cfg(test)]
mod tests;
