//! Decides how many hosts the leader's Auto Scaling group has.
//!
//! ```text
//! AWS ─▶ Heard ─▶ HostScaler::decide ─▶ HostScaling in the state ─▶ order ─▶ AWS
//!                                         └▶ events, findings, time limits of deployments
//!
//! Shrinking ◀─ a host is spare ── Steady ── tasks lack room ─▶ Growing ─ maximum, refusal, no host joins ─▶ Stuck
//! ```
//!
//! A host that the group terminates leaves like any other: see [`notices`](crate::notices).
//!
//! # Invariants
//!
//! - The group grows only for tasks that an empty copy of its newest host would take. Hosts that boot count.
//! - A decision has an absolute capacity, so any leader can repeat its call.
//! - One host leaves at a time. Its tasks move first, and [`order`] checks it again before the call.
//! - Missing data removes no host.
//! - The time limits of a deployment pause only while a host can be expected.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader changes | the decision stays; the time before the next removal begins again |
//! | the group is at its maximum, or AWS refuses to grow it | a finding; deployments fail by their usual limits |
//! | new hosts do not join | the same after 15 minutes. They still count, so the group does not keep growing. |
//! | an update begins between a decision to shrink and its call | the host stays |
//! | a moved task does not start | the old one keeps running, and after 15 minutes the host stays |
//! | a new host goes down, or cannot run the tasks | a finding, and no further host |
//! | AWS refuses a termination | a finding; the host takes tasks again, and the wait begins again |

mod demand;
mod spare;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::command::Command;
use crate::model::{
    ClusterSpec, HostPhase, HostScaling, Node, NodeId, ScaleHosts, Timestamp, released_texts,
};
use crate::state::State;
use HostPhase::{Growing, Refused, Shrinking, Steady, Stuck};
pub use demand::warning;
pub(crate) use demand::{excused_until, obstacle, outlook};
pub(crate) use spare::mark;

/// How long a host may take to join or to leave.
const PATIENCE: Duration = Duration::from_secs(15 * 60);
/// A node counts as booting for so long after it has joined, unless it can run tasks.
const FIRST_REPORT: Duration = Duration::from_secs(60);
/// A search for spare hosts runs the scheduler for each of them.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// What AWS says about the group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostGroup {
    /// Its name.
    pub name: String,
    /// The least capacity.
    pub min: u32,
    /// The greatest capacity.
    pub max: u32,
    /// The present capacity.
    pub desired: u32,
    /// The instances that boot or are in service.
    pub instances: BTreeSet<String>,
    /// Those that a user has protected from scaling in.
    pub protected: BTreeSet<String>,
    /// Whether an instance refresh runs.
    pub is_refreshing: bool,
    /// Whether it waits for the drain of a host.
    pub has_hook: bool,
}

/// What all programs of a host use.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostUse {
    /// Of all its processors.
    pub cpu_permille: u32,
    /// Without caches.
    pub memory_bytes: u64,
}

/// What the leader knows about hosts besides the state.
#[derive(Debug, Clone, Default)]
pub struct Heard {
    /// The group, or why it cannot be read; `None` before the first answer.
    pub group: Option<Result<HostGroup, String>>,
    /// Why AWS refuses the present [`order`].
    pub refusal: Option<String>,
    /// The last measurement of each node.
    pub used: BTreeMap<NodeId, HostUse>,
}

/// A call to AWS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// Set this capacity.
    Grow(u32),
    /// Terminate this instance, and lower the capacity by one.
    Terminate(String),
}

/// What a leader remembers between decisions. A new leader starts without it.
#[derive(Debug, Default)]
pub struct HostScaler {
    spare_since: Option<Timestamp>,
    looked: Timestamp,
    meter: spare::Meter,
}

/// The last decision; `None` while scaling is off.
#[must_use]
pub fn status(state: &State) -> Option<&HostScaling> {
    mode(state).and(state.cluster()?.host_scaling.as_ref())
}

/// `None` while scaling is off.
#[must_use]
pub fn mode(state: &State) -> Option<ScaleHosts> {
    state.cluster()?.spec.scale_hosts
}

/// The call that the last decision still needs. `group` must have been read just now.
#[must_use]
pub fn order(state: &State, group: &HostGroup) -> Option<Order> {
    let last = status(state)?;
    let Some(node) = last.leaving.as_ref().and_then(|id| state.node(id)) else {
        let capacity = last.capacity.min(group.max);
        // The decision may come from a backup.
        let is_due = matches!(last.phase, Growing | Stuck)
            && capacity > group.desired
            && demand::exists(state);
        return is_due.then_some(Order::Grow(capacity));
    };
    let is_due = group.desired == last.capacity + 1
        && spare::confirm(state, group, node).is_ok()
        && !state
            .tasks_on(&node.id)
            .any(|it| it.is_live() && it.home.is_none());
    node.lifecycle
        .instance
        .clone()
        .filter(|_| is_due)
        .map(Order::Terminate)
}

impl HostScaler {
    /// Call this about once a second, for a state in which the scheduler has nothing to place.
    pub fn decide(&mut self, state: &State, heard: &Heard, now: Timestamp) -> Option<Command> {
        let cluster = state.cluster()?;
        let scaling = match cluster.spec.scale_hosts {
            Some(_) => Some(self.next(state, heard, now)?),
            None => None,
        };
        if scaling.as_ref().is_none_or(|it| it.phase != Steady) {
            self.spare_since = None;
        }
        // The number of waiting tasks changes all the time.
        let key = |it: &HostScaling| {
            (
                it.phase,
                it.capacity,
                (it.phase != Growing).then(|| it.reason.clone()),
            )
        };
        let is_news = scaling.as_ref().map(key) != cluster.host_scaling.as_ref().map(key);
        is_news.then_some(Command::ScaleHosts {
            expected: cluster.version,
            scaling,
        })
    }

    /// `None` if the last decision stands.
    fn next(&mut self, state: &State, heard: &Heard, now: Timestamp) -> Option<HostScaling> {
        let group = match heard.group.as_ref()? {
            Ok(group) => group,
            Err(error) => {
                return Some(decided(
                    Stuck,
                    0,
                    format!("cannot read the Auto Scaling group: {error}"),
                    now,
                ));
            }
        };
        self.meter.add(state, &heard.used);
        let last = status(state);
        if let Some(demand) = demand::lasting(state, group, now) {
            return Some(grow(state, group, &demand, heard.refusal.as_deref(), now));
        }
        match last {
            Some(last) if last.phase == Shrinking => {
                follow(state, group, last, heard.refusal.as_deref(), now)
            }
            Some(last)
                if matches!(last.phase, Steady | Refused) && last.capacity == group.desired =>
            {
                self.shrink(state, group, last, now)
            }
            // Room that is about to become free may not suffice.
            Some(last)
                if matches!(last.phase, Growing | Stuck)
                    && last.capacity > 0
                    && demand::exists(state) =>
            {
                None
            }
            _ => Some(group.steady("no task waits for a new host", now)),
        }
    }

    fn shrink(
        &mut self,
        state: &State,
        group: &HostGroup,
        last: &HostScaling,
        now: Timestamp,
    ) -> Option<HostScaling> {
        let delay = state
            .cluster()?
            .spec
            .shrink_after
            .unwrap_or(ClusterSpec::SHRINK_AFTER);
        let calm = spare::calm(state, group);
        if calm.is_ok() && now.since(self.looked) < LOOK_EVERY {
            return None;
        }
        self.looked = now;
        let is_rested = now.since(last.since) >= delay;
        let keeps = |reason: &str| is_rested.then(|| group.steady(reason, now));
        let node = match calm.and_then(|()| spare::choose(state, group, &self.meter, now)) {
            Ok(node) => node,
            Err(reason) => {
                self.spare_since = None;
                return keeps(&reason);
            }
        };
        if now.since(*self.spare_since.get_or_insert(now)) < delay {
            return None;
        }
        // A job only postpones the removal. If it restarted the wait, a frequent one would keep the host for ever.
        if let Err(reason) = spare::confirm(state, group, node) {
            return keeps(&reason);
        }
        let (name, capacity) = (&node.description.hostname, group.desired - 1);
        let reason = format!(
            "group {} shrinks to {}: the other hosts have capacity for the tasks and the load of {name}",
            group.name,
            hosts(capacity)
        );
        Some(HostScaling {
            leaving: Some(node.id.clone()),
            ..decided(Shrinking, capacity, reason, now)
        })
    }
}

fn grow(
    state: &State,
    group: &HostGroup,
    demand: &demand::Demand,
    refusal: Option<&str>,
    now: Timestamp,
) -> HostScaling {
    let (name, cause) = (&group.name, &demand.cause);
    let booting = group.booting(state, now);
    let wanted = group.desired + demand.hosts.saturating_sub(booting);
    let capacity = wanted.min(group.max).max(group.desired);
    let not_joined = released_texts::late_hosts(name);
    let late = format!(
        "{not_joined} within {} minutes: run `aws autoscaling describe-scaling-activities \
         --auto-scaling-group-name {name}`, and read /var/log/cloud-init-output.log on them",
        PATIENCE.as_secs() / 60
    );
    let last = status(state).filter(|last| last.capacity == capacity);
    let is_late = last.is_some_and(|last| {
        last.reason.starts_with(&not_joined)
            || (last.phase == Growing && now.since(last.since) >= PATIENCE)
    });
    let obstacle = match refusal.filter(|_| capacity > group.desired) {
        _ if demand.hosts == 0 && booting == 0 => format!(
            "a new host of group {name} is down or cannot run the waiting tasks: compare the constraints of the \
             tasks with `swarmlet node ls`"
        ),
        Some(error) => format!("cannot grow group {name}: {error}"),
        None if booting == 0 && capacity == group.desired => {
            format!(
                "tasks need more capacity, but group {name} is at its maximum of {}: raise the maximum, or lower \
                 the reservations",
                hosts(group.max)
            )
        }
        None if is_late => late,
        None => {
            return decided(
                Growing,
                capacity,
                format!("group {name} grows to {}: {cause}", hosts(capacity)),
                now,
            );
        }
    };
    decided(Stuck, capacity, obstacle, now)
}

/// The end of a decision to shrink.
fn follow(
    state: &State,
    group: &HostGroup,
    last: &HostScaling,
    refusal: Option<&str>,
    now: Timestamp,
) -> Option<HostScaling> {
    let Some(node) = last.leaving.as_ref().and_then(|id| state.node(id)) else {
        return Some(group.steady("the spare host has left", now));
    };
    let name = &node.description.hostname;
    if now.since(last.since) >= PATIENCE {
        return Some(group.steady(
            &format!("{name} was not drained in time: check whether its tasks can start elsewhere"),
            now,
        ));
    }
    if !group.has(node) || node.noticed().is_some() {
        return None;
    }
    if let Some(error) = refusal {
        return Some(decided(
            Refused,
            group.desired,
            format!("cannot remove {name} from group {}: {error}", group.name),
            now,
        ));
    }
    let reason = spare::confirm(state, group, node).err()?;
    Some(group.steady(&reason, now))
}

impl HostGroup {
    fn has(&self, node: &Node) -> bool {
        node.lifecycle
            .instance
            .as_ref()
            .is_some_and(|id| self.instances.contains(id))
    }

    /// The number of hosts that are on their way. During a refresh, the group has more instances than its capacity.
    fn booting(&self, state: &State, now: Timestamp) -> u32 {
        let booted = state
            .nodes()
            .filter(|node| self.has(node) && has_booted(node, now))
            .count();
        let all = self.instances.len().max(self.desired as usize);
        u32::try_from(all.saturating_sub(booted)).unwrap_or(u32::MAX)
    }

    fn steady(&self, reason: &str, now: Timestamp) -> HostScaling {
        decided(
            Steady,
            self.desired,
            format!(
                "group {} keeps {}: {reason}",
                self.name,
                hosts(self.desired)
            ),
            now,
        )
    }
}

fn has_booted(node: &Node, now: Timestamp) -> bool {
    (node.is_ready() && !node.description.engine_version.is_empty())
        || now.since(node.created_at) >= FIRST_REPORT
}

fn decided(phase: HostPhase, capacity: u32, reason: String, since: Timestamp) -> HostScaling {
    HostScaling {
        phase,
        capacity,
        leaving: None,
        reason,
        since,
    }
}

fn hosts(count: u32) -> String {
    format!("{count} host{}", if count == 1 { "" } else { "s" })
}
