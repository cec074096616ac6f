//! What the scheduler would do with more hosts, or with one fewer.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::volumes::Homes;
use super::{dependencies, filter, is_homeless, relocation, schedule, takes, tied_volumes};
use crate::command::Command;
use crate::model::{
    Availability, Lifecycle, Node, NodeId, NodeSpec, Role, Task, TaskState, Timestamp,
};
use crate::rules::placement;
use crate::state::{Load, State};

/// The seed breaks ties, and a tie can decide whether the last task fits.
const SEEDS: u64 = 4;

/// A worker that has just joined, with the tasks of global services.
pub(crate) struct NewHost {
    node: Node,
    load: Load,
}

impl NewHost {
    /// The same machine as `model`, without its name and labels. The zone of a new host is unknown, too.
    pub(crate) fn like(state: &State, model: &Node) -> Self {
        let spec = NodeSpec {
            role: Role::Worker,
            availability: Availability::Active,
            labels: [].into(),
        };
        let mut node = Node {
            id: NodeId::from_random(0),
            spec,
            manager: None,
            lifecycle: Lifecycle::default(),
            ..model.clone()
        };
        node.description.hostname.clear();
        node.description.address = Ipv4Addr::UNSPECIFIED.into();
        let mut load = Load::default();
        let global = state
            .services()
            .filter(|it| it.spec.mode.is_global() && !it.spec.mode.is_job() && takes(&node, it));
        for task in global.filter_map(|it| {
            state
                .tasks_of(&it.id)
                .filter(|it| it.is_live())
                .max_by_key(|it| it.spec_version)
        }) {
            load.add(task);
        }
        Self { node, load }
    }

    pub(crate) fn takes(&self, task: &Task) -> bool {
        filter::lasting(&self.node, task).is_ok() && self.fits(&self.load, task)
    }

    /// How many such hosts these tasks fill, up to `most`.
    pub(crate) fn needed_for(&self, mut tasks: Vec<&Task>, most: u32) -> u32 {
        let mut volumes = BTreeSet::new();
        // The other users of a volume must follow the first one.
        tasks.retain(|task| {
            self.takes(task) && task.volumes().into_iter().all(|name| volumes.insert(name))
        });
        tasks.sort_by_cached_key(|task| {
            let wanted = task.spec.reservations();
            Reverse((wanted.memory_bytes, wanted.nano_cpus))
        });
        let mut hosts = 0;
        while !tasks.is_empty() && hosts < most {
            let mut load = self.load.clone();
            tasks.retain(|task| {
                let fits = self.fits(&load, task);
                if fits {
                    load.add(task);
                }
                !fits
            });
            hosts += 1;
        }
        hosts
    }

    fn fits(&self, load: &Load, task: &Task) -> bool {
        placement::fits(&self.node, load, load.of_service(&task.service), task).is_ok()
    }
}

/// Whether a task waits only because no node takes it, and is tied to none.
pub(crate) fn lacks_node(state: &State, task: &Task) -> bool {
    task.status.state == TaskState::Pending
        && task.is_member()
        && task.home.is_none()
        && crate::rules::host_paths::ties(state, task).is_empty()
        && relocation::held(state, task).is_none()
        && !(dependencies::holds_back(state, &task.service).is_some()
            && dependencies::is_first(state, task))
        && matches!(
            Homes::default().find(state, &tied_volumes(state, task), &task.plain_volumes()),
            Ok(None)
        )
        && is_homeless(state, task)
}

/// Whether the scheduler places these tasks of a node on others. Those of global services need no place.
pub(crate) fn fit_elsewhere(state: &State, node: &Node, tasks: &[&Task], now: Timestamp) -> bool {
    let (mut without, mut moved) = (state.clone(), BTreeSet::new());
    for &task in tasks.iter().filter(|task| task.home.is_none()) {
        let mut next = Task {
            node: None,
            networks: Vec::new(),
            created_at: now,
            ..task.clone()
        };
        next.status.state = TaskState::Pending;
        without.remove_task(&task.id);
        without.put_task(Arc::new(next));
        moved.insert(&task.id);
    }
    without.nodes.remove(&node.id);
    (0..SEEDS).all(|seed| {
        let decisions = schedule(&without, now, seed).into_iter();
        let placed = decisions.filter(
            |it| matches!(&it.command, Command::AssignTask { id, .. } if moved.contains(id)),
        );
        placed.count() == moved.len()
    })
}
