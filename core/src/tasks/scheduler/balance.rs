//! Finds tasks of a service that should move to another node.
//!
//! A move goes from the fullest group of nodes to the emptiest group with free capacity. The groups are those of
//! the highest placement preference on which the numbers of tasks differ by two or more. If the groups of all
//! preferences are balanced, tasks move from node to node. Each move reduces this difference and increases no
//! other difference on the same level. The moves therefore come to an end, and a balanced service has none. The
//! scheduler decides where the tasks finally go; it uses the same numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::census::census;
use super::displaced::is_displaced;
use super::filter;
use super::path;
use crate::model::{Node, NodeState, Service, ServiceMode, Strategy, Task, TaskState, Timestamp};
use crate::rules::host_paths::ties;
use crate::rules::placement;
use crate::state::{Load, State};

/// At most `most` tasks that should move. A service with the strategy `binpack` has none, because its tasks share
/// nodes on purpose.
pub(crate) fn moves<'a>(state: &'a State, service: &Service, most: usize) -> Vec<&'a Task> {
    let mut moves = Vec::new();
    let placement = &service.spec.task.placement;
    // Tasks of a global service cannot run elsewhere, and tasks of a job would have to start again.
    let counted = matches!(service.spec.mode, ServiceMode::Replicated { .. });
    if placement.strategy() == Strategy::Binpack || most == 0 || !counted {
        return moves;
    }
    let mut leaves = leaves(state, service);
    let Some(like) = leaves.iter().find_map(|leaf| leaf.movable.last().copied()) else {
        return moves;
    };
    if !like.volumes().is_empty() {
        // The data of the volumes does not move with the tasks.
        return moves;
    }
    let mut root = Group::default();
    for (index, leaf) in leaves.iter().enumerate() {
        let mut path = path(placement, leaf.node);
        path.push(leaf.node.id.as_str().into());
        root.add(&path, index);
    }
    while moves.len() < most {
        let mut view = View {
            leaves: &mut leaves,
            like,
        };
        root.count(&mut view);
        let Some((from, to)) = root.gap() else { break };
        let Some(task) = leaves[from].movable.pop() else {
            break;
        };
        leaves[from].stays -= 1;
        leaves[to].stays += 1;
        leaves[to].live += 1;
        leaves[to].load.to_mut().add(task);
        moves.push(task);
    }
    moves
}

/// A node with its tasks of the service.
struct Leaf<'a> {
    node: &'a Node,
    load: Cow<'a, Load>,
    live: usize,
    stays: usize,
    /// The tasks that may move, in ascending order of slots.
    movable: Vec<&'a Task>,
}

struct View<'v, 'a> {
    leaves: &'v mut [Leaf<'a>],
    like: &'a Task,
}

fn leaves<'a>(state: &'a State, service: &Service) -> Vec<Leaf<'a>> {
    let mut movable: BTreeMap<_, Vec<&Task>> = BTreeMap::new();
    let mut like = None;
    for task in state.tasks_of(&service.id) {
        let runs = task.status.state == TaskState::Running && task.is_member();
        if !runs || service.is_outdated(task) || is_displaced(state, task) {
            continue;
        }
        if let Some(node) = task.node.as_ref().filter(|_| ties(state, task).is_empty()) {
            movable.entry(node).or_default().push(task);
            like = Some(task);
        }
    }
    let Some(like) = like else { return Vec::new() };
    // Failures do not matter here, so the time does not matter either.
    let counts = census(state, Timestamp::default(), like);
    let leaf = |node: &'a Node| {
        let count = counts.get(&node.id).copied().unwrap_or_default();
        let answers = node.status.state == NodeState::Ready;
        Leaf {
            node,
            load: state.load(&node.id),
            live: count.live,
            stays: count.stays,
            movable: movable
                .remove(&node.id)
                .filter(|_| answers)
                .unwrap_or_default(),
        }
    };
    state.nodes().map(leaf).collect()
}

/// Nodes grouped by the values of the preferences. The last level contains the nodes themselves.
#[derive(Debug, Default)]
struct Group<'a> {
    leaf: Option<usize>,
    groups: BTreeMap<Cow<'a, str>, Self>,
    tasks: usize,
    /// The fullest node of the fullest group, if one of its tasks may move.
    from: Option<usize>,
    /// The emptiest node of the emptiest group, if a node has free capacity.
    to: Option<usize>,
}

impl<'a> Group<'a> {
    fn add(&mut self, path: &[Cow<'a, str>], leaf: usize) {
        match path.split_first() {
            Some((value, rest)) => self
                .groups
                .entry(value.clone())
                .or_default()
                .add(rest, leaf),
            None => self.leaf = Some(leaf),
        }
    }

    /// Counts the tasks again, from the nodes upwards.
    fn count(&mut self, view: &mut View<'_, '_>) {
        if let Some(index) = self.leaf {
            let leaf = &view.leaves[index];
            let fits = !leaf.node.has_full_disk()
                && filter::lasting(leaf.node, view.like).is_ok()
                && placement::fits(leaf.node, &leaf.load, leaf.live, view.like).is_ok();
            self.tasks = leaf.stays;
            self.from = (!leaf.movable.is_empty()).then_some(index);
            self.to = fits.then_some(index);
            return;
        }
        for group in self.groups.values_mut() {
            group.count(view);
        }
        self.tasks = self.groups.values().map(|group| group.tasks).sum();
        self.from = self.fullest().and_then(|group| group.from);
        self.to = self.emptiest().and_then(|group| group.to);
    }

    fn fullest(&self) -> Option<&Self> {
        let movable = self.groups.values().filter(|group| group.from.is_some());
        movable.max_by_key(|group| group.tasks)
    }

    fn emptiest(&self) -> Option<&Self> {
        let open = self.groups.values().filter(|group| group.to.is_some());
        open.min_by_key(|group| group.tasks)
    }

    /// The nodes between which a task should move.
    fn gap(&self) -> Option<(usize, usize)> {
        if let (Some(from), Some(to)) = (self.fullest(), self.emptiest())
            && from.tasks >= to.tasks + 2
        {
            return from.from.zip(to.to);
        }
        self.groups.values().find_map(Self::gap)
    }
}
