//! An Auto Scaling group: it follows the leader's orders, and its hosts take time to boot and to drain.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::hosts::{self, HostGroup, HostUse, Order};
use swarmlet_core::model::{
    ClusterSpec, Node, NodeId, Notice, NoticeKind, ScaleHosts, Timestamp, VolumeList,
};
use swarmlet_core::{notices, volumes};

use super::Simulation;

/// Longer than the shortest progress deadline of the scenarios.
const BOOT: Duration = Duration::from_secs(25);
/// The leader hears of the group, and calls it, only so often.
const POLL: Duration = Duration::from_secs(5);
const HOOK: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct Group {
    pub(crate) real: HostGroup,
    pub(crate) orders: Vec<Order>,
    pub(super) heard: hosts::Heard,
    polled: Timestamp,
    launched: u8,
    booting: BTreeMap<u8, Timestamp>,
    leaving: BTreeMap<NodeId, Timestamp>,
}

impl Simulation {
    /// Makes the nodes a group with room for further ones. Only those can leave, because scenarios name the others.
    pub(crate) fn scale_hosts(&mut self, further: u32) {
        let mut real = HostGroup {
            has_hook: true,
            ..HostGroup::default()
        };
        for node in self.state.clone().nodes() {
            let (id, instance) = (node.id.clone(), node.description.hostname.clone());
            real.instances.insert(instance.clone());
            real.desired += 1;
            self.user(Command::SetInstance {
                id,
                instance,
                zone: "a".to_owned(),
            })
            .unwrap();
        }
        (real.max, real.protected) = (real.desired + further, real.instances.clone());
        self.group = Some(Group {
            real,
            launched: 10,
            ..Group::default()
        });
        let cluster = self.state.cluster().unwrap();
        let spec = ClusterSpec {
            scale_hosts: Some(ScaleHosts::Both),
            shrink_after: Some(Duration::from_secs(30)),
            ..cluster.spec.clone()
        };
        self.user(Command::UpdateCluster {
            expected: cluster.version,
            spec,
        })
        .unwrap();
    }

    pub(super) fn group_acts(&mut self) {
        let Some(mut group) = self.group.take_if(|it| self.now.since(it.polled) >= POLL) else {
            return;
        };
        let (state, now) = (self.state.clone(), self.time());
        group.polled = self.now;
        group.heard.group = Some(Ok(group.real.clone()));
        group.heard.used = state
            .nodes()
            .map(|it| (it.id.clone(), HostUse::default()))
            .collect();
        let order = hosts::order(&state, &group.real);
        match &order {
            Some(Order::Grow(capacity)) => group.real.desired = *capacity,
            Some(Order::Terminate(instance)) => {
                self.terminate(&mut group, state.node_on(instance).unwrap())
            }
            None => {}
        }
        group.orders.extend(order);
        assert!(
            group.real.desired <= group.real.max,
            "the group exceeds its maximum"
        );
        while group.real.instances.len() < group.real.desired as usize {
            group.launched += 1;
            group.real.instances.insert(format!("n{}", group.launched));
            group.booting.insert(group.launched, now);
        }
        for (number, _) in group
            .booting
            .extract_if(.., |_, since| now.since(*since) >= BOOT)
        {
            let mut node = self.new_node(number);
            node.lifecycle.instance = Some(format!("n{number}"));
            node.spec
                .labels
                .insert(Node::ZONE.to_owned(), "a".to_owned());
            let id = node.id.clone();
            self.join(node);
            self.propose(Vec::from_iter(volumes::report(
                &self.state,
                &id,
                &VolumeList::default(),
            )));
        }
        let is_over = |id: &NodeId, since: &mut Timestamp| {
            now.since(*since) >= HOOK || notices::is_vacant(&state, state.node(id).unwrap())
        };
        for (id, _) in group.leaving.extract_if(.., is_over) {
            assert!(
                state.volumes().all(|it| it.node != id),
                "a host is terminated with a volume"
            );
            self.agents.remove(&id);
            self.user(Command::RemoveNode { id }).unwrap();
        }
        self.group = Some(group);
    }

    fn terminate(&mut self, group: &mut Group, node: &Node) {
        let state = &self.state;
        assert!(group.leaving.is_empty(), "two hosts leave at a time");
        assert!(
            !state.services().any(|it| it.is_updating()),
            "a host leaves during an update"
        );
        let mut services = state
            .tasks_on(&node.id)
            .filter(|it| it.is_live())
            .filter_map(|it| state.service(&it.service));
        assert!(
            !services.any(|it| it.spec.mode.is_job()),
            "a host leaves with a job"
        );
        drop(services);
        let notice = notices::announced(
            state,
            node,
            Some(Notice::new(NoticeKind::Termination, "the group shrinks")),
        );
        self.user(notice.unwrap()).unwrap();
        group.real.desired -= 1;
        group.real.instances.remove(&node.description.hostname);
        group.leaving.insert(node.id.clone(), self.time());
    }
}
