//! Promises that the cluster keeps working, and keeps its tasks, where a fault leaves it a way.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::model::{Availability, Node, NodeId, Task, TaskId, TaskState, Timestamp};
use swarmlet_core::volumes;

use super::{Breach, Sight, Watch};

/// Longer than an election and a hand-over.
const LEADS_WITHIN: Duration = Duration::from_secs(10);

/// If a manager and a majority around it have room, then the cluster writes.
#[derive(Default)]
pub(super) struct LeaderWrites {
    stuck_since: Option<Timestamp>,
}

impl Watch for LeaderWrites {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let simulation = sight.simulation;
        let is_stuck = simulation.has_leader() && !simulation.can_write();
        let managers = simulation.managers();
        let leader = managers
            .iter()
            .find(|it| is_stuck && simulation.leads(&it.id));
        // A leader cannot tell a dead manager from one that only the others reach.
        let is_able = |heir: &&&Node| {
            let mut reached = managers
                .iter()
                .filter(|it| simulation.can_call(&heir.id, &it.id));
            leader.is_some_and(|leader| reached.all(|it| simulation.can_call(&leader.id, &it.id)))
                && simulation.could_write(&heir.id)
        };
        let Some(heir) = managers.iter().find(is_able) else {
            self.stuck_since = None;
            return;
        };
        if simulation
            .now
            .since(*self.stuck_since.get_or_insert(simulation.now))
            > LEADS_WITHIN
        {
            let text = format!("{} could write", heir.description.hostname);
            breaches.push(Breach::new("a leader that cannot write hands over", text));
        }
    }
}

/// A task that can run anywhere does not go to a host whose disk is known to be full.
#[derive(Default)]
pub(super) struct FullDisksAvoided {
    /// When each node with a session last had room, and when it last had none.
    seen: BTreeMap<(NodeId, bool), Timestamp>,
}

impl Watch for FullDisksAvoided {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        for (id, agent) in &sight.simulation.agents {
            let is_full = agent.host.is_disk_full;
            self.seen.insert((id.clone(), is_full), sight.now);
            if !agent.connected || agent.host.is_engine_stopped {
                self.seen.insert((id.clone(), !is_full), sight.now);
            }
        }
        let was_not = |id: &NodeId, is_full| {
            let seen = self.seen.get(&(id.clone(), is_full));
            seen.is_some_and(|at| sight.is_long_after(*at)) || (is_full && seen.is_none())
        };
        let has_room = |node: &Node| {
            node.is_ready()
                && node.spec.availability == Availability::Active
                && was_not(&node.id, true)
        };
        let is_placed_now = |task: &&Task| {
            task.node.iter().any(|id| was_not(id, false))
                && sight
                    .before
                    .task(&task.id)
                    .is_none_or(|it| it.node.is_none())
        };
        for task in sight.state.tasks().filter(is_placed_now) {
            // A path of the host may have its data only there, and slot data is only there.
            let mut slot = sight.before.tasks_in(&task.service, task.slot);
            let has_data = slot.any(|old| {
                old.node == task.node && (task.spec.writes_shared_data() || old.has_slot_data())
            });
            // A service that keeps failing tries every node.
            let mut earlier = sight.before.tasks_of(&task.service);
            let has_failed = earlier
                .any(|old| matches!(old.status.state, TaskState::Failed | TaskState::Rejected));
            let is_free = task.home.is_none()
                && !has_data
                && !has_failed
                && task.volumes().is_empty()
                && task.spec.placement.constraints.is_empty()
                && sight.simulation.group.is_none();
            if is_free && sight.before.nodes().any(has_room) {
                let text = format!("{} is placed on a full disk", task.name());
                breaches.push(Breach::new("tasks avoid a full disk", text));
            }
        }
    }
}

/// A volume is not in doubt if the stamps of all hosts name the recorded host and its copy.
#[derive(Default)]
pub(super) struct DoubtEnds(BTreeMap<String, Timestamp>);

impl Watch for DoubtEnds {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let before = std::mem::take(&mut self.0);
        let state = sight.state;
        for volume in state.volumes().filter(|it| volumes::is_in_doubt(state, it)) {
            let agents = sight.simulation.agents.values();
            let copies = agents.filter_map(|it| it.host.volumes.as_ref()?.get(&volume.name));
            let recorded = state.reported_volume(&volume.node, &volume.name);
            let Some(recorded) = recorded.filter(|_| sight.simulation.is_connected(&volume.node))
            else {
                continue;
            };
            let mut stamps = copies.map(|copy| copy.stamp.as_ref());
            if stamps.all(|stamp| stamp.is_some_and(|it| it.identity == recorded.identity)) {
                let since = before.get(&volume.name).copied().unwrap_or(sight.now);
                self.0.insert(volume.name.clone(), since);
                if sight.is_long_after(since) {
                    let text = format!("volume {} is in doubt", volume.name);
                    breaches.push(Breach::new("stamps that agree end a doubt", text));
                }
            }
        }
    }
}

/// An update stops no healthy task for a successor that was refused a node before, and still is for the same reason after.
#[derive(Default)]
pub(super) struct UpdatesSpareTasks {
    /// By successor: the stopped task, the reason, and when that task was last seen alive.
    stopped: BTreeMap<TaskId, (TaskId, String, Timestamp)>,
}

impl Watch for UpdatesSpareTasks {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let (state, before) = (sight.state, sight.before);
        let refusal = |task: &Task| {
            let is_waiting = task.status.state == TaskState::Pending && task.is_member();
            task.status.error.clone().filter(|_| is_waiting)
        };
        for (next, reason) in state.tasks().filter_map(|it| Some((it, refusal(it)?))) {
            let is_sacrificed = |old: &&Task| {
                let node = old.node.as_ref().and_then(|id| state.node(id));
                old.spec_version != next.spec_version
                    && old.is_healthy()
                    && !old.is_member()
                    && before.task(&old.id).is_some_and(Task::is_member)
                    && node.is_some_and(|it| {
                        it.is_ready() && it.spec.availability == Availability::Active
                    })
                    && !state
                        .operations()
                        .chain(before.operations())
                        .any(|it| it.is_active() && it.touches(&old.volumes()))
                    && !state
                        .service(&old.service)
                        .is_some_and(|it| it.spec.mode.is_job())
            };
            let mut slot = state.tasks_in(&next.service, next.slot);
            let is_served = |it: &Task| it.is_member() && it.is_healthy();
            if !slot.any(is_served)
                && let Some(old) = state.tasks_in(&next.service, next.slot).find(is_sacrificed)
            {
                self.stopped
                    .insert(next.id.clone(), (old.id.clone(), reason, sight.now));
            }
        }
        self.stopped.retain(|next, (old, reason, alive_at)| {
            if state.task(old).is_some_and(Task::is_live) {
                *alive_at = sight.now;
            }
            let next = state
                .task(next)
                .filter(|it| refusal(it).as_ref() == Some(reason));
            if let Some(next) = next.filter(|_| sight.is_long_after(*alive_at)) {
                let text = format!("{} has no successor: {reason}", next.name());
                breaches.push(Breach::new(
                    "an update spares a task without a successor",
                    text,
                ));
            }
            next.is_some()
        });
    }

    fn rewind(&mut self) {
        self.stopped.clear();
    }
}
