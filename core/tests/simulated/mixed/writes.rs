//! Knows where each write is. Running containers write, operations copy, and commands that name a loss excuse it.

use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::{
    NAMESPACE_LABEL, NodeId, OperationId, OperationKind, OperationPhase, Task, TaskState,
};

use super::promises::Breach;
use crate::simulation::Simulation;

pub(super) const KEPT: &str = "a write vanishes only if the answer has named its loss";

pub(super) type Content = BTreeSet<u64>;

/// A host, a volume's name, and the identity of the copy there.
type CopyKey = (String, String, String);

/// A restore that is under way.
#[derive(Default)]
struct Restore {
    backup: Content,
    /// Whether its answer has named a loss.
    is_named: bool,
    /// The last write before it found the volume empty. It keeps later ones in another volume.
    empty_at: Option<u64>,
}

#[derive(Default)]
pub(super) struct Writes {
    count: u64,
    copies: BTreeMap<CopyKey, Content>,
    /// By volume: what its next task must find.
    acknowledged: BTreeMap<String, Content>,
    /// The members of the database replicate synchronously, so they have one content.
    pub(super) rows: Content,
    restores: BTreeMap<OperationId, Restore>,
    /// What each move has copied of a volume. The target keeps it if the source is destroyed.
    copied: BTreeMap<(OperationId, String), Content>,
}

impl Writes {
    /// The content of the recorded copy, if its host exists.
    pub(super) fn of_volume(&self, simulation: &Simulation, name: &str) -> Option<Content> {
        self.on_node(simulation, &simulation.state.volume(name)?.node, name)
    }

    pub(super) fn begin_restore(
        &mut self,
        id: OperationId,
        backup: Content,
        is_named: bool,
        files: u64,
    ) {
        let empty_at = (files == 0).then_some(self.count);
        self.restores.insert(
            id,
            Restore {
                backup,
                is_named,
                empty_at,
            },
        );
    }

    /// An answer has named the loss of what the volume's next copy lacks.
    pub(super) fn excuse(&mut self, simulation: &Simulation, name: &str) {
        let content = self.of_volume(simulation, name).unwrap_or_default();
        self.acknowledged.insert(name.to_owned(), content);
    }

    /// An answer has named the deletion of a volume.
    pub(super) fn give_up(&mut self, name: &str) {
        self.acknowledged.remove(name);
    }

    /// A destroyed host takes the writes that no other copy has. A copy whose removal has begun does not count.
    pub(super) fn excuse_fault(&mut self, simulation: &Simulation) {
        for name in Vec::from_iter(self.acknowledged.keys().cloned()) {
            let keeps = |node: &&NodeId| {
                let lists = simulation.state.node_volumes(node).into_iter();
                !lists
                    .flat_map(|list| list.pending_removals())
                    .any(|removal| removal.name == name)
            };
            let nodes = simulation.agents.keys().filter(keeps);
            let copies = nodes.filter_map(|node| self.on_node(simulation, node, &name));
            let anywhere: Content = copies.flatten().collect();
            self.acknowledged
                .entry(name)
                .or_default()
                .retain(|write| anywhere.contains(write));
        }
    }

    pub(super) fn tick(&mut self, simulation: &Simulation) -> Option<Breach> {
        self.count += 1;
        self.follow_moves(simulation);
        self.follow_operations(simulation);
        if simulation.database.primary.is_some() {
            self.rows.insert(self.count);
        }
        let mut lost = None;
        for (key, tasks) in writers(simulation) {
            let name = key.1.clone();
            let stacks = tasks
                .iter()
                .filter_map(|task| simulation.state.service(&task.service));
            let stacks =
                BTreeSet::from_iter(stacks.map(|service| service.spec.labels.get(NAMESPACE_LABEL)));
            let (content, expected) = (
                self.copies.entry(key).or_default(),
                self.acknowledged.entry(name.clone()).or_default(),
            );
            // Two databases on the same files destroy them.
            if stacks.len() > 1 && name == "data" {
                content.clear();
            }
            if !expected.is_subset(content) {
                lost = Some(format!("{} lacks writes of volume {name}", tasks[0].name()));
            }
            content.insert(self.count);
            // An expiry may take the writes of previews, and no others.
            let is_kept = |task: &&Task| {
                let service = simulation.state.service(&task.service);
                service.is_some_and(|service| {
                    !service.removing && !simulation.state.is_in_preview(service)
                })
            };
            if tasks.iter().any(is_kept) {
                expected.insert(self.count);
            }
        }
        let mut all = self.acknowledged.iter();
        let deleted =
            all.find(|(name, expected)| !expected.is_subset(&self.anywhere(simulation, name)));
        let deleted = deleted.map(|(name, _)| format!("no host has all writes of volume {name}"));
        lost.or(deleted).map(|text| Breach::new(KEPT, text))
    }

    fn follow_moves(&mut self, simulation: &Simulation) {
        let operations = simulation.state.operations();
        for operation in operations.filter(|it| it.kind == OperationKind::Move && it.is_active()) {
            for name in &operation.volumes {
                let source = operation.source.as_ref();
                if let Some(content) = source.and_then(|it| self.on_node(simulation, it, name)) {
                    self.copied
                        .insert((operation.id.clone(), name.clone()), content);
                }
            }
        }
    }

    /// A copy that an operation has installed has the operation's identifier as its identity.
    fn follow_operations(&mut self, simulation: &Simulation) {
        for operation in simulation
            .state
            .operations()
            .filter(|operation| operation.phase >= OperationPhase::Installing)
        {
            for name in &operation.volumes {
                let key = operation
                    .target
                    .as_ref()
                    .and_then(|target| key_of(simulation, target, name));
                let Some(key) = key.filter(|key| {
                    key.2 == operation.id.to_string() && !self.copies.contains_key(key)
                }) else {
                    continue;
                };
                let content = if operation.kind == OperationKind::Move {
                    let copied = self.copied.remove(&(operation.id.clone(), name.clone()));
                    copied.unwrap_or_default()
                } else {
                    let restore = self.restores.remove(&operation.id).unwrap_or_default();
                    let expected = self.acknowledged.entry(name.clone()).or_default();
                    if restore.is_named && simulation.state.is_volume_of_preview(name) {
                        // Its expiry may take what the restore has brought.
                        expected.retain(|write| restore.backup.contains(write));
                    } else if restore.is_named {
                        expected.clone_from(&restore.backup);
                    } else if let Some(last) = restore.empty_at {
                        expected.retain(|write| *write <= last);
                    }
                    restore.backup
                };
                self.copies.insert(key, content);
            }
        }
    }

    fn on_node(&self, simulation: &Simulation, node: &NodeId, name: &str) -> Option<Content> {
        Some(
            self.copies
                .get(&key_of(simulation, node, name)?)
                .cloned()
                .unwrap_or_default(),
        )
    }

    fn anywhere(&self, simulation: &Simulation, name: &str) -> Content {
        let copies = simulation
            .agents
            .keys()
            .filter_map(|node| self.on_node(simulation, node, name));
        copies.flatten().collect()
    }
}

fn key_of(simulation: &Simulation, node: &NodeId, name: &str) -> Option<CopyKey> {
    let host = simulation.host(node)?;
    let copy = host.volumes.as_ref()?.get(name)?;
    Some((host.name.clone(), name.to_owned(), copy.identity.clone()))
}

/// The running containers that clients reach, by the copies to which they write.
fn writers(simulation: &Simulation) -> BTreeMap<CopyKey, Vec<&Task>> {
    let mut writers = BTreeMap::<_, Vec<_>>::new();
    for (node, agent) in simulation
        .agents
        .iter()
        .filter(|(node, _)| simulation.state.node(node).is_some())
    {
        let running = agent
            .containers()
            .filter(|(task, state)| *state == TaskState::Running && task.primary_check.is_none());
        for (task, _) in running {
            for key in task
                .volumes()
                .iter()
                .filter_map(|name| key_of(simulation, node, name))
            {
                writers.entry(key).or_default().push(task);
            }
        }
    }
    writers
}
