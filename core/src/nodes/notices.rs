//! Decides what follows when a host announces that it will go away.
//!
//! On EC2, the daemon reads these *notices* from the metadata service every 2 s, and repeats them to the leader
//! (`daemon/src/ec2.rs`).
//!
//! ```text
//! notice ─┬▶ leader: availability drain, tasks and seat move ───────────────────────────┬▶ complete the hook `swarmlet`
//!         └▶ host: deregister from the group's target groups, wait until they are unused ┘
//! ```
//!
//! # Invariants
//!
//! - The node stays a member, and forwards connections until its host is off. The leader removes it when EC2 confirms
//!   the termination. Silence is no proof: a node that was removed cannot move its volumes or complete the hook.
//! - The health page of a terminating host stays at 200, because a Network Load Balancer resets the connections of an
//!   unhealthy target. It changes to 503 only if the host cannot deregister.
//! - The hook also waits for the volumes of the host: see [`evacuation`](crate::evacuation).
//! - A node announces only its own notices. When a notice ends, the node returns to its previous availability.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the daemon or the leader restarts | the next announcement continues; every step can be repeated |
//! | the metadata service fails | the last notice stays |
//! | the APIs of AWS fail, or a permission is missing | the node still drains, and the hook ends by its timeout |
//! | a drain would outlast a spot notice | the task stops early enough for its grace period |
//! | many hosts get a rebalance recommendation | it pauses a node only while at most a third of the nodes have notices |
//! | EC2 cannot be asked about a terminating host that is down | its node is removed after 10 minutes |
//! | a host is terminated without notice | the leader asks EC2 about nodes that are down, and replaces a terminated manager at once |

use std::time::Duration;

use crate::command::Command;
use crate::decision::{Decision, Effect};
use crate::model::{Availability, Node, NodeState, Notice, NoticeKind, Task, Timestamp, cut};
use crate::state::State;

/// A node writes the reason, and every manager stores it.
const MAX_REASON_BYTES: usize = 200;

/// The reason for stopping a task at its last call.
pub(crate) const LAST_CALL: &str = "its host is about to stop";

/// Time for balancers to drop a task, for the order to stop to reach it, and for clocks that differ.
const MARGIN: Duration = Duration::from_secs(10);

/// How long a terminating host must be down to count as terminated without a word from EC2.
const GONE_AFTER: Duration = Duration::from_secs(600);

/// The command that records a node's present notice, or its end; `None` if the state has it already.
#[must_use]
pub fn announced(state: &State, node: &Node, notice: Option<Notice>) -> Option<Command> {
    let notice = notice.map(|notice| Notice {
        imposes: availability(state, node, notice.kind),
        reason: cut(
            notice.reason.replace(char::is_control, " "),
            MAX_REASON_BYTES,
        ),
        ..notice
    });
    (notice != node.lifecycle.notice).then(|| Command::SetNotice {
        id: node.id.clone(),
        notice,
    })
}

fn availability(state: &State, node: &Node, kind: NoticeKind) -> Availability {
    let others = || {
        state
            .nodes()
            .filter(|other| other.is_ready() && other.id != node.id)
    };
    let warned = 1 + others().filter(|other| other.noticed().is_some()).count();
    let has_data = state.volumes().any(|volume| volume.node == node.id)
        || crate::host_paths::on_node(state, node).next().is_some();
    let has_refuge = others().any(|other| other.spec.availability == Availability::Active);
    match kind {
        // Spot instances of one pool are warned together, and most of them stay. Tasks must still have a place to start.
        NoticeKind::Risk if has_data || warned * 3 > 1 + others().count() => Availability::Active,
        NoticeKind::Risk => Availability::Pause,
        NoticeKind::Reboot if !has_refuge => Availability::Active,
        _ => Availability::Drain,
    }
}

/// Whether the cluster no longer needs a node: it has neither a task nor a vote.
#[must_use]
pub fn is_vacant(state: &State, node: &Node) -> bool {
    node.manager.is_none() && !state.tasks_on(&node.id).any(Task::is_live)
}

/// Whether a task must be told to stop now, so that it gets its grace period before its host stops.
pub(crate) fn is_last_call(state: &State, task: &Task, now: Timestamp) -> bool {
    last_call(state, task).is_some_and(|at| at <= now)
}

/// The last calls of the tasks on hosts that are about to stop, and the removals of [`clean_up`].
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    let warned = state.nodes().filter(|node| node.noticed().is_some());
    let tasks = warned.flat_map(|node| state.tasks_on(&node.id));
    let last_calls = tasks.filter_map(|task| last_call(state, task));
    last_calls.chain(state.nodes().filter_map(gone_at))
}

fn last_call(state: &State, task: &Task) -> Option<Timestamp> {
    let notice = state.node(task.node.as_ref()?)?.lifecycle.notice.as_ref()?;
    let needed = task.spec.stop_grace_period() + MARGIN;
    Some(notice.deadline?.before(needed))
}

/// The next step for a node that is down, if EC2 says that its host was terminated. A manager loses its vote before
/// it is removed.
#[must_use]
pub fn terminated(state: &State, node: &Node) -> Option<Decision> {
    if node.status.state != NodeState::Down {
        return None;
    }
    if node.noticed() == Some(NoticeKind::Termination) {
        return node.manager.is_none().then(|| removal(node));
    }
    let notice = Notice::new(NoticeKind::Termination, "EC2 has terminated the instance");
    announced(state, node, Some(notice)).map(Into::into)
}

/// Removes the nodes of terminating hosts that have been down for long.
pub fn clean_up(state: &State, now: Timestamp) -> impl Iterator<Item = Decision> {
    let is_gone = move |node: &&Node| gone_at(node).is_some_and(|at| at <= now);
    state.nodes().filter(is_gone).map(removal)
}

fn gone_at(node: &Node) -> Option<Timestamp> {
    let is_leaving = node.noticed() == Some(NoticeKind::Termination) && node.manager.is_none();
    (is_leaving && node.status.state == NodeState::Down)
        .then(|| node.status.since.after(GONE_AFTER))
}

fn removal(node: &Node) -> Decision {
    let id = node.id.clone();
    Decision::new(
        Command::RemoveNode { id },
        Effect::Removed,
        "its host was terminated",
    )
}

#[cfg(test)]
mod tests {
    use Availability::{Active, Drain, Pause};
    use NoticeKind::{Reboot, Risk, Stop, Termination};

    use super::*;
    use crate::drain::{self, Acks, NodeAck};
    use crate::model::{NodeId, ServiceMode, TaskState};
    use crate::testing::{World, ingress, node_id, service_id, spec, volume};

    #[test]
    fn the_end_of_a_notice_restores_what_the_user_chose() {
        let mut world = World::new(2);
        world.availability(1, Pause);
        assert_eq!(
            [Some(Reboot), Some(Stop), None].map(|kind| world.notice(1, kind)),
            [Drain, Drain, Pause]
        );
        world.notice(1, Some(Reboot));
        world.availability(1, Active);
        assert_eq!(
            [Some(Reboot), None].map(|kind| world.notice(1, kind)),
            [Active, Active]
        );
        world.availability(1, Drain);
        assert_eq!(
            [Some(Risk), None].map(|kind| world.notice(1, kind)),
            [Drain, Drain]
        );
        assert_eq!(
            world.notice(2, Some(Reboot)),
            Active,
            "no other node takes tasks"
        );
    }

    #[test]
    fn a_risk_leaves_tasks_a_place_to_start() {
        let mut world = World::new(3);
        assert_eq!(
            [1, 2, 1].map(|node| world.notice(node, Some(Risk))),
            [Pause, Active, Active]
        );

        let mut world = World::new(3);
        let mut database = spec("db", 1);
        database.task.containers[0].mounts.push(volume("data"));
        world.create(1, database);
        world.settle();
        let home = (1..=3).find(|&node| world.members()[0].node == Some(node_id(node)));
        assert_eq!(world.notice(home.unwrap(), Some(Risk)), Active);
    }

    #[test]
    fn a_terminating_host_that_falls_silent_is_removed_only_after_a_long_time() {
        let mut world = World::new(3);
        world.notice(2, Some(Termination));
        world.notice(3, Some(Stop));
        world.node_is(2, NodeState::Down);
        world.node_is(3, NodeState::Down);
        assert_eq!(clean_up(&world.state, world.now).count(), 0);
        let at = deadlines(&world.state).min().unwrap();
        assert_eq!(at, world.now.after(GONE_AFTER));
        let commands: Vec<Command> = clean_up(&world.state, at).map(Into::into).collect();
        assert_eq!(commands, [Command::RemoveNode { id: node_id(2) }]);

        world.node_is(2, NodeState::Ready);
        assert_eq!(clean_up(&world.state, at).count(), 0);
    }

    #[test]
    fn a_host_that_ec2_has_terminated_is_removed_at_once() {
        let mut world = World::new(3);
        let next = |world: &World| {
            let node = world.state.node(&node_id(2)).unwrap();
            terminated(&world.state, node).map(Command::from)
        };
        assert_eq!(next(&world), None);
        world.node_is(2, NodeState::Down);
        world.ok(next(&world).unwrap());
        assert_eq!(next(&world), Some(Command::RemoveNode { id: node_id(2) }));
    }

    #[test]
    fn a_global_service_is_updated_on_a_host_at_risk() {
        let mut world = World::new(3);
        let mut agent = spec("agent", 1);
        agent.mode = ServiceMode::Global {};
        world.create(1, agent);
        world.settle();
        world.run_all();
        assert_eq!(world.notice(1, Some(Risk)), Pause);
        world.availability(2, Pause);
        let takes = |node| {
            let service = world.state.service(&service_id(1)).unwrap();
            crate::scheduler::takes(world.state.node(&node_id(node)).unwrap(), service)
        };
        assert_eq!([1, 2, 3].map(takes), [true, false, true]);

        let mut second = spec("second", 1);
        second.mode = ServiceMode::Global {};
        world.create(2, second);
        world.create(3, spec("web", 2));
        world.settle();
        assert_eq!(world.spread(), [2, 1, 4]);
    }

    /// Announces that the host stops in two minutes.
    fn interrupt(world: &mut World, node: &NodeId) {
        let notice = Notice {
            deadline: Some(world.now.after(Duration::from_secs(120))),
            ..Notice::new(Termination, "")
        };
        let node = world.state.node(node).unwrap();
        world.ok(announced(&world.state, node, Some(notice)).unwrap());
    }

    #[test]
    fn a_task_gets_its_grace_period_although_its_replacement_is_late() {
        let mut world = World::new(2);
        world.create(1, spec("web", 1));
        world.settle();
        world.run_all();
        let old = world.members()[0].clone();
        interrupt(&mut world, old.node.as_ref().unwrap());
        world.settle();
        let wakes = crate::next_deadline(&world.state, world.now).unwrap();
        assert_eq!(wakes.since(world.now), Duration::from_secs(100));
        let mut stays_after = |seconds| {
            world.pass(Duration::from_secs(seconds));
            world.settle();
            world.state.task(&old.id).unwrap().is_member()
        };
        assert_eq!([stays_after(99), stays_after(1)], [true, false]);
        assert_eq!(world.members().len(), 1);
    }

    #[test]
    fn a_long_drain_ends_in_time_for_the_grace_period() {
        let mut world = World::new(1);
        let mut web = spec("web", 1);
        web.ports.push(ingress(80, 80));
        web.lb.drain_timeout = Some(Duration::from_secs(600));
        world.create(1, web);
        world.settle();
        world.run_all();
        let (node, task) = (node_id(1), world.members()[0].id.clone());
        interrupt(&mut world, &node);
        world.ok(Command::DrainTask { id: task.clone() });
        let mut acks = Acks::default();
        acks.hear(
            &node,
            NodeAck {
                version: world.state.version(),
                active: [(task.clone(), 1)].into(),
            },
        );
        let stops = |seconds| {
            drain::advance(
                &world.state,
                &acks,
                world.now.after(Duration::from_secs(seconds)),
            )
            .len()
        };
        assert_eq!([99, 100].map(stops), [0, 1]);
        let vacant = |world: &World| is_vacant(&world.state, world.state.node(&node).unwrap());
        assert!(!vacant(&world));
        world.report(&task, TaskState::Shutdown);
        assert!(vacant(&world));
    }
}
