//! Leader-local state that is not replicated: heartbeats, balancers' acknowledgements, and what nodes observe.
//!
//! This data changes too often for the log. After a change of leader, every session reports it again. Until every
//! node has had time to report, missing data counts as unknown, not as a negative answer. For this the decision
//! functions are told how long this manager has led.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use swarmlet_core::autoscale::{self, CpuUse};
use swarmlet_core::diagnosis::Heard;
use swarmlet_core::drain::{Acks, NodeAck};
use swarmlet_core::failed_requests::OutlierReports;
use swarmlet_core::guard_delivery::GuardChanges;
use swarmlet_core::model::{NodeId, RequestTotals, TaskId, Version};
use swarmlet_core::release::{self, Counted};
use swarmlet_core::usage::{History, Traffic};
use swarmlet_core::{hosts, liveness, state::State};
use swarmlet_proto::v1;

use crate::node_report::{NodeReport, Seen, Speaker};

/// A heartbeat after a longer pause than this may change a decision, and wakes the loop immediately. The loop sees
/// other heartbeats in its next round. Heartbeats arrive about once per second.
const PAUSE: Duration = Duration::from_secs(2);

/// Number of heartbeats by which a clock is judged. Heartbeats arrive every second, so a changed clock is detected
/// within 5 s.
const CLOCK_HEARTBEATS: usize = 3;

/// The leader's volatile state. The control loop reads it, and [`Intake`](super::reports::Intake) writes it.
#[derive(Debug, Default)]
pub(crate) struct VolatileState {
    inner: Mutex<Inner>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    /// Time at which this manager became the leader.
    since: Option<Instant>,
    heartbeats: BTreeMap<NodeId, Instant>,
    /// Nodes that have left the swarm and have not been heard since.
    left: BTreeSet<NodeId>,
    acks: Acks,
    guards: GuardChanges,
    /// What the balancers of each node have counted for releases.
    counted: BTreeMap<NodeId, Vec<Counted>>,
    outliers: OutlierReports,
    observations: BTreeMap<NodeId, Seen>,
    clocks: BTreeMap<NodeId, Clock>,
    /// The last agent heard for each node, and the time.
    speakers: BTreeMap<NodeId, (Speaker, Instant)>,
    /// The Auto Scaling group, without the use of its hosts.
    group: hosts::Heard,
    /// What each host uses.
    hosts: BTreeMap<NodeId, v1::HostUse>,
    /// What each node's tasks use, and when it said so.
    cpu: BTreeMap<NodeId, (v1::CpuReport, Instant)>,
    /// The requests of tasks since the last round.
    requests: BTreeMap<TaskId, RequestTotals>,
    /// The clients since the last tick of `history`.
    traffic: BTreeMap<(NodeId, String), Traffic>,
    history: History,
    /// Managers whose state differs, by their Raft numbers.
    differing: BTreeSet<u64>,
}

/// How far a node's clock was ahead at its last few heartbeats. Transmission time makes a clock look slower, never
/// faster, so the largest value is the most accurate.
#[derive(Debug, Default)]
struct Clock(VecDeque<i64>);

impl Clock {
    fn note(&mut self, ahead_ms: i64) {
        self.0.push_back(ahead_ms);
        if self.0.len() > CLOCK_HEARTBEATS {
            self.0.pop_front();
        }
    }

    fn ahead_ms(&self) -> Option<i64> {
        self.0.iter().max().copied()
    }
}

impl VolatileState {
    /// Called when this manager becomes the leader. Reports that arrived before this call are kept, because sessions
    /// send them only once per leader.
    pub(crate) fn begin(&self, now: Instant) {
        let mut inner = self.lock();
        inner.since = Some(now);
        // A report may be stored just after an earlier leadership has ended. Its age would count as silence.
        inner
            .heartbeats
            .retain(|_, last| now.saturating_duration_since(*last) <= PAUSE);
    }

    /// Called when this manager stops leading. Its data would be outdated when it leads again.
    pub(crate) fn end(&self) {
        *self.lock() = Inner::default();
    }

    /// Stores the reports of nodes.
    pub(crate) fn take<'a>(
        &self,
        batch: impl Iterator<Item = (&'a NodeId, &'a NodeReport)>,
        now: Instant,
    ) {
        let mut wake = false;
        {
            let mut inner = self.lock();
            for (node, report) in batch {
                let before = inner.heartbeats.insert(node.clone(), now);
                wake |= before.is_none_or(|last| now.saturating_duration_since(last) > PAUSE);
                wake |= if report.leaving {
                    inner.left.insert(node.clone())
                } else {
                    inner.left.remove(node)
                };
                if let Some(seen) = &report.observation {
                    inner.observations.insert(node.clone(), seen.clone());
                    wake = true;
                }
                if let Some(host) = report.host {
                    inner.hosts.insert(node.clone(), host);
                }
                if let Some(cpu) = &report.cpu {
                    inner.cpu.insert(node.clone(), (cpu.clone(), now));
                    for (service, clients) in cpu.traffic.clone() {
                        inner
                            .traffic
                            .entry((node.clone(), service))
                            .or_default()
                            .add(&clients.into());
                    }
                }
                for (task, totals) in &report.requests {
                    inner.requests.entry(task.clone()).or_default().add(*totals);
                }
                if let Some(speaker) = report.speaker {
                    inner.speakers.insert(node.clone(), (speaker, now));
                }
                if let Some(ahead) = report.clock_ahead_ms {
                    inner.clocks.entry(node.clone()).or_default().note(ahead);
                }
                if let Some(table) = &report.table {
                    let ack = NodeAck {
                        version: Version(table.version),
                        active: table.draining.clone(),
                    };
                    wake |= inner.acks.hear(node, ack);
                    let before = inner.counted.insert(node.clone(), table.counted.clone());
                    wake |= before.unwrap_or_default() != table.counted;
                    let before = inner.outliers.insert(node.clone(), table.avoided.clone());
                    wake |= before.unwrap_or_default() != table.avoided;
                }
            }
        }
        if wake {
            self.changed.notify_one();
        }
    }

    /// Waits until a report arrives that may change a decision.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns how long ago each node was heard, as input for [`liveness::judge`]. Drops nodes that are not in the
    /// state.
    pub(crate) fn ages(&self, state: &State, now: Instant) -> BTreeMap<NodeId, Duration> {
        let mut inner = self.lock();
        inner
            .heartbeats
            .retain(|node, _| state.node(node).is_some());
        inner.left.retain(|node| state.node(node).is_some());
        inner.speakers.retain(|node, _| state.node(node).is_some());
        inner.hosts.retain(|node, _| state.node(node).is_some());
        inner.counted.retain(|node, _| state.node(node).is_some());
        inner.outliers.retain(|node, _| state.node(node).is_some());
        let acks = &mut inner.acks.nodes;
        acks.retain(|node, _| state.node(node).is_some());
        let since = inner.since.unwrap_or(now);
        let heartbeats = inner.heartbeats.iter();
        let mut heard: BTreeMap<_, _> = heartbeats
            .map(|(node, last)| (node.clone(), now.saturating_duration_since(*last)))
            .collect();
        heard.extend(inner.left.iter().map(|node| (node.clone(), liveness::LEFT)));
        liveness::ages(state, &heard, now.saturating_duration_since(since))
    }

    /// Returns the nodes' observations, as input for [`swarmlet_core::diagnosis::judge`]. `ages` is the result of
    /// [`Self::ages`].
    pub(crate) fn heard(
        &self,
        state: &State,
        ages: BTreeMap<NodeId, Duration>,
        now: Instant,
    ) -> Heard {
        let mut inner = self.lock();
        inner
            .observations
            .retain(|node, _| state.node(node).is_some());
        inner.clocks.retain(|node, _| state.node(node).is_some());
        let managers = state.nodes().filter(|node| {
            let manager = node.manager.as_ref();
            manager.is_some_and(|manager| inner.differing.contains(&manager.raft_id))
        });
        let observations = inner.observations.iter();
        let clocks = inner.clocks.iter();
        Heard {
            observations: observations
                .map(|(node, seen)| (node.clone(), seen.by(now)))
                .collect(),
            clocks: clocks
                .filter_map(|(node, clock)| Some((node.clone(), clock.ahead_ms()?)))
                .collect(),
            ages,
            differing: managers.map(|node| node.id.clone()).collect(),
        }
    }

    /// Records the managers whose state differs.
    pub(crate) fn differ(&self, managers: BTreeSet<u64>) {
        let before = std::mem::replace(&mut self.lock().differing, managers.clone());
        if before != managers {
            self.changed.notify_one();
        }
    }

    /// Returns which agent reports for a node, and how long ago it was heard.
    pub(crate) fn speaker(&self, node: &NodeId, now: Instant) -> Option<(Speaker, Duration)> {
        let inner = self.lock();
        // After a node has left, another agent may take its place.
        let (speaker, at) = inner
            .speakers
            .get(node)
            .filter(|_| !inner.left.contains(node))?;
        Some((*speaker, now.saturating_duration_since(*at)))
    }

    /// Returns what a host uses, as of the node's last heartbeat.
    pub(crate) fn host(&self, node: &NodeId) -> Option<v1::HostUse> {
        self.lock().hosts.get(node).copied()
    }

    /// Records what AWS says about the group, and why it has refused the last order.
    pub(crate) fn set_group(
        &self,
        group: Option<Result<hosts::HostGroup, String>>,
        refusal: Option<String>,
    ) {
        self.lock().group = hosts::Heard {
            group,
            refusal,
            ..hosts::Heard::default()
        };
    }

    /// Returns the group, and what hosts use.
    pub(crate) fn hosts(&self) -> hosts::Heard {
        let inner = self.lock();
        let used = inner.hosts.iter().map(
            |(
                node,
                &v1::HostUse {
                    cpu_permille,
                    memory_bytes,
                    ..
                },
            )| {
                (
                    node.clone(),
                    hosts::HostUse {
                        cpu_permille,
                        memory_bytes,
                    },
                )
            },
        );
        hosts::Heard {
            used: used.collect(),
            ..inner.group.clone()
        }
    }

    /// Returns what each container has used lately.
    pub(crate) fn containers(&self) -> Vec<v1::TaskCpu> {
        self.lock()
            .cpu
            .values()
            .flat_map(|(report, _)| report.tasks.clone())
            .collect()
    }

    /// The reports of the nodes that avoid any task.
    pub(crate) fn outliers(&self) -> OutlierReports {
        let inner = self.lock();
        let reports = inner.outliers.iter().filter(|(_, tasks)| !tasks.is_empty());
        reports
            .map(|(node, tasks)| (node.clone(), tasks.clone()))
            .collect()
    }

    /// Returns the requests of tasks since the last call.
    pub(crate) fn take_requests(&self) -> BTreeMap<TaskId, RequestTotals> {
        std::mem::take(&mut self.lock().requests)
    }

    /// Returns the clients since the last call.
    pub(crate) fn take_traffic(&self) -> BTreeMap<(NodeId, String), Traffic> {
        std::mem::take(&mut self.lock().traffic)
    }

    pub(crate) fn with_history<T>(&self, work: impl FnOnce(&mut History) -> T) -> T {
        work(&mut self.lock().history)
    }

    /// Returns the recent CPU use of autoscaled tasks. A node is believed only about its own tasks.
    pub(crate) fn cpu(&self, state: &State, now: Instant) -> BTreeMap<TaskId, CpuUse> {
        let mut inner = self.lock();
        inner
            .cpu
            .retain(|_, (_, at)| now.saturating_duration_since(*at) < 2 * autoscale::INTERVAL);
        if state.services().all(|it| it.spec.autoscale.is_none()) {
            return BTreeMap::new();
        }
        let read = |(node, one): (&NodeId, &v1::TaskCpu)| {
            let task = state.task(&TaskId::parse(&one.task_id).ok()?)?;
            state.service(&task.service)?.spec.autoscale.as_ref()?;
            let used = CpuUse {
                nano_cpus: one.nano_cpus,
                age: Duration::from_millis(one.age_ms),
            };
            (task.node.as_ref() == Some(node)).then(|| (task.id.clone(), used))
        };
        let reports = inner
            .cpu
            .iter()
            .flat_map(|(node, (report, _))| report.tasks.iter().map(move |one| (node, one)));
        reports.filter_map(read).collect()
    }

    /// Returns what all balancers have counted for releases.
    pub(crate) fn counted(&self, now: Instant) -> release::Heard {
        let inner = self.lock();
        release::Heard {
            counted: inner.counted.values().flatten().cloned().collect(),
            leader_for: now.saturating_duration_since(inner.since.unwrap_or(now)),
        }
    }

    /// Notes which guards have become stricter.
    pub(crate) fn observe_guards(&self, state: &State) {
        self.lock().guards.observe(state);
    }

    /// Returns when the guards of a state last became stricter.
    pub(crate) fn guards(&self, state: &State) -> GuardChanges {
        let mut guards = self.lock().guards.clone();
        guards.observe(state);
        guards
    }

    /// Returns the progress of all balancers.
    pub(crate) fn acks(&self, now: Instant) -> Acks {
        let inner = self.lock();
        let since = inner.since.unwrap_or(now);
        Acks {
            leader_for: now.saturating_duration_since(since),
            ..inner.acks.clone()
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::Role;

    use super::*;
    use crate::access::tests::node;

    fn one_worker() -> (NodeId, State) {
        let node = node(1, Role::Worker);
        let id = node.id.clone();
        let state = State::restore(
            Version(1),
            None,
            vec![node],
            Vec::new(),
            Vec::new(),
            Vec::new(),
        );
        (id, state)
    }

    #[test]
    fn a_farewell_counts_for_one_leadership() {
        let volatile = VolatileState::default();
        let (id, state) = one_worker();
        let begun = Instant::now();
        volatile.begin(begun);
        let leaves = NodeReport {
            leaving: true,
            ..NodeReport::default()
        };
        volatile.take([(&id, &leaves)].into_iter(), begun);
        let ages = volatile.ages(&state, begun);
        assert_eq!(ages.get(&id), Some(&liveness::LEFT));

        // Another manager has led meanwhile.
        volatile.end();
        let again = begun + Duration::from_secs(60);
        volatile.begin(again);
        assert_eq!(volatile.ages(&state, again), BTreeMap::new());
    }

    #[test]
    fn a_heartbeat_from_an_earlier_leadership_does_not_shorten_the_grace() {
        let volatile = VolatileState::default();
        let (id, state) = one_worker();
        let ended = Instant::now();
        volatile.end();
        volatile.take([(&id, &NodeReport::default())].into_iter(), ended);

        let again = ended + Duration::from_secs(60);
        volatile.begin(again);
        assert_eq!(volatile.ages(&state, again), BTreeMap::new());
    }
}
