//! Which host the cluster can do without. Each error is a reason for users.

use std::collections::BTreeMap;

use super::{HostGroup, HostUse, demand, mode};
use crate::command::Command;
use crate::model::{
    Availability, DeploymentState, MountKind, Node, NodeId, Operation, RestartCondition, Role,
    RuntimeKind, ScaleHosts, Service, Task, TaskSpec, Timestamp,
};
use crate::rules::work::is_work;
use crate::state::State;
use crate::{autoscale, images, scheduler, volumes};

/// How much of their processors and memory the remaining hosts may use. Tasks do not spread evenly.
const MAX_CPU_PERCENT: u128 = 70;
const MAX_MEMORY_PERCENT: u128 = 80;
/// About so many measurements form the average of the CPU use. The start of one container fills a single one.
const SAMPLES: u128 = 30;

/// The label of a node whose host must stay.
const KEEP: &str = "swarmlet.keep";

/// What each host uses, in billionths of a processor and in bytes.
#[derive(Debug, Default)]
pub(super) struct Meter(BTreeMap<NodeId, [u128; 2]>);

impl Meter {
    pub(super) fn add(&mut self, state: &State, used: &BTreeMap<NodeId, HostUse>) {
        let measure = |node: &Node| {
            let host = used.get(&node.id)?;
            let cpu = u128::from(node.description.resources.nano_cpus)
                * u128::from(host.cpu_permille)
                / 1000;
            let average = self
                .0
                .get(&node.id)
                .map_or(cpu, |[before, _]| (before * (SAMPLES - 1) + cpu) / SAMPLES);
            Some((node.id.clone(), [average, host.memory_bytes.into()]))
        };
        self.0 = state.nodes().filter_map(measure).collect();
    }

    /// Checks the group, and for each task the hosts that could take it. Idle managers do not help a service of workers.
    fn allows(&self, state: &State, group: &HostGroup, leaving: &Node) -> Result<(), String> {
        let rest = || active(state).filter(|it| it.id != leaving.id);
        self.suffice(leaving, rest().filter(|it| group.has(it)))?;
        servers(state, leaving)
            .filter(|task| task.home.is_none())
            .try_for_each(|task| {
                self.suffice(
                    leaving,
                    rest().filter(|it| scheduler::suits(it, &task.spec)),
                )
            })
    }

    fn suffice<'a>(
        &self,
        leaving: &Node,
        rest: impl Iterator<Item = &'a Node>,
    ) -> Result<(), String> {
        let used_by = |node: &Node| {
            self.0
                .get(&node.id)
                .ok_or("a host has not reported its load")
        };
        let ([mut cpu, mut memory], mut all) = (*used_by(leaving)?, [0, 0]);
        for node in rest {
            let (used, own) = (used_by(node)?, &node.description.resources);
            (cpu, memory) = (cpu + used[0], memory + used[1]);
            all = [
                all[0] + u128::from(own.nano_cpus),
                all[1] + u128::from(own.memory_bytes),
            ];
        }
        let limits = [
            ("CPU", cpu, all[0], MAX_CPU_PERCENT),
            ("memory", memory, all[1], MAX_MEMORY_PERCENT),
        ];
        match limits
            .into_iter()
            .find(|(_, used, all, percent)| used * 100 > all * percent)
        {
            Some((what, _, _, percent)) => Err(format!(
                "fewer hosts would use more than {percent} % of their {what}"
            )),
            None => Ok(()),
        }
    }
}

/// Labels the nodes on which tasks write to paths of the host. The data outlives the records of these tasks.
pub(crate) fn mark(state: &State) -> impl Iterator<Item = Command> {
    let nodes = mode(state).into_iter().flat_map(|_| state.nodes());
    nodes
        .filter(|node| !node.spec.labels.contains_key(KEEP))
        .filter_map(|node| {
            let path = state
                .tasks_on(&node.id)
                .find_map(|it| written_path(&it.spec))?;
            let mut spec = node.spec.clone();
            spec.labels.insert(KEEP.to_owned(), path.clone());
            Some(Command::UpdateNode {
                id: node.id.clone(),
                expected: node.version,
                spec,
            })
        })
}

/// Checks that nothing goes on that keeps all hosts.
pub(super) fn calm(state: &State, group: &HostGroup) -> Result<(), String> {
    let members = state
        .nodes()
        .filter(|node| group.has(node) && node.is_ready())
        .count();
    let is_whole = members == group.instances.len() && members == group.desired as usize;
    let deploys = state
        .deployments()
        .any(|it| it.state == DeploymentState::Running);
    first([
        (mode(state) != Some(ScaleHosts::Both), "it only grows"),
        (group.desired <= group.min, "this is its minimum size"),
        (
            !group.has_hook,
            "it has no termination hook `swarmlet`, so a host could not drain",
        ),
        (group.is_refreshing, "an instance refresh is in progress"),
        (
            !is_whole || state.nodes().any(|it| it.noticed().is_some()),
            "a host is joining, leaving or down",
        ),
        (
            deploys || state.services().any(autoscale::is_suspended),
            "an update is in progress or paused",
        ),
        (demand::exists(state), "tasks are waiting for capacity"),
    ])
    .map_err(str::to_owned)
}

/// The spare host with the fewest tasks. It may run a job, if all spare hosts do.
pub(super) fn choose<'a>(
    state: &'a State,
    group: &HostGroup,
    meter: &Meter,
    now: Timestamp,
) -> Result<&'a Node, String> {
    let mut workers: Vec<&Node> = state
        .nodes()
        .filter(|node| group.has(node) && !is_manager(node))
        .collect();
    workers.sort_by_cached_key(|node| (runs_job(state, node), state.load(&node.id).members()));
    let mut reasons = Vec::new();
    for node in workers {
        let fits = |()| match scheduler::fit_elsewhere(
            state,
            node,
            &Vec::from_iter(servers(state, node)),
            now,
        ) {
            true => Ok(()),
            false => Err(format!(
                "{} has tasks that fit nowhere else",
                node.description.hostname
            )),
        };
        match is_free(state, group, node)
            .and_then(fits)
            .and_then(|()| meter.allows(state, group, node))
        {
            Ok(()) => return Ok(node),
            Err(reason) => reasons.push(reason),
        }
    }
    reasons.sort();
    reasons.dedup();
    // An event has room for a few.
    reasons.truncate(5);
    Err(if reasons.is_empty() {
        "all are managers".to_owned()
    } else {
        reasons.join("; ")
    })
}

/// Checks that a host can leave at this moment.
pub(super) fn confirm(state: &State, group: &HostGroup, node: &Node) -> Result<(), String> {
    calm(state, group)?;
    let returns = state.cluster().is_some_and(|it| it.returning.is_some());
    first([
        (
            returns || state.operations().any(Operation::is_active),
            "a volume is being copied",
        ),
        (runs_job(state, node), "the spare host runs a job"),
    ])?;
    is_free(state, group, node)
}

fn is_free(state: &State, group: &HostGroup, node: &Node) -> Result<(), String> {
    let tasks = || state.tasks_on(&node.id);
    let members = || state.nodes().filter(|it| group.has(it));
    let in_zone = |of: &Node| {
        members()
            .filter(|it| it.spec.labels.get(Node::ZONE) == of.spec.labels.get(Node::ZONE))
            .count()
    };
    let own_zone = in_zone(node);
    let is_protected = node
        .lifecycle
        .instance
        .iter()
        .any(|id| group.protected.contains(id));
    let has_volume = state.volumes().any(|it| it.node == node.id)
        || state
            .node_volumes(&node.id)
            .is_some_and(|it| it.is_partial || it.volumes.iter().any(|copy| copy.left.is_none()))
        || tasks().any(|it| it.is_live() && mounts_volume(it));
    // A service may have stopped before its node could be marked.
    let is_marked = |path: &String| {
        state
            .nodes()
            .any(|it| it.spec.labels.get(KEEP) == Some(path))
    };
    let may_have_written = |it: &Service| {
        written_path(&it.spec.task).is_some_and(|path| !is_marked(path))
            && state.tasks_of(&it.id).next().is_none()
            && scheduler::suits(node, &it.spec.task)
    };
    let has_path = tasks().any(|it| written_path(&it.spec).is_some())
        || state.services().any(may_have_written)
        || crate::host_paths::on_node(state, node).next().is_some();
    let is_unknown = node.description.runtime == RuntimeKind::Docker
        && volumes::current(state, &node.id).is_none();
    let kept = first([
        (!group.has(node), "is not in the group"),
        (is_manager(node), "is a manager"),
        (
            node.spec.availability != Availability::Active,
            "is paused or drained",
        ),
        (is_protected, "is protected from scaling in"),
        (has_volume, "has a volume"),
        (is_unknown, "has not reported its volumes"),
        (has_path, "may have a bind mount that tasks write to"),
        (
            node.spec.labels.contains_key(KEEP),
            "has the label swarmlet.keep",
        ),
        (
            images::only_on(state, &node.id).next().is_some(),
            "has the last copy of an image",
        ),
        (
            servers(state, node).any(|it| is_irreplaceable(state, it)),
            "has a task that would not be replaced",
        ),
        // The group would restore the balance by terminating any host of the larger zone.
        (
            members().any(|other| in_zone(other) > own_zone),
            "is in a zone with fewer hosts",
        ),
    ]);
    kept.map_err(|reason| format!("{} {reason}", node.description.hostname))
}

fn first<const N: usize>(reasons: [(bool, &'static str); N]) -> Result<(), &'static str> {
    reasons
        .into_iter()
        .find(|(holds, _)| *holds)
        .map_or(Ok(()), |(_, reason)| Err(reason))
}

fn active(state: &State) -> impl Iterator<Item = &Node> {
    state
        .nodes()
        .filter(|it| it.is_ready() && it.spec.availability == Availability::Active)
}

/// The tasks of a node that do not end by themselves.
fn servers<'a>(state: &'a State, node: &'a Node) -> impl Iterator<Item = &'a Task> {
    state
        .tasks_on(&node.id)
        .filter(|it| it.is_live() && it.is_member() && !is_work(state, it))
}

fn written_path(spec: &TaskSpec) -> Option<&String> {
    spec.written_data()
        .find(|it| it.kind == MountKind::Bind)
        .map(|it| &it.source)
}

fn is_manager(node: &Node) -> bool {
    node.manager.is_some() || node.spec.role == Role::Manager
}

fn runs_job(state: &State, node: &Node) -> bool {
    state
        .tasks_on(&node.id)
        .any(|it| it.is_live() && is_work(state, it))
}

fn mounts_volume(task: &Task) -> bool {
    let mut mounts = task.spec.containers.iter().flat_map(|it| &it.mounts);
    mounts.any(|it| it.kind == MountKind::Volume && !it.source.is_empty())
}

fn is_irreplaceable(state: &State, task: &Task) -> bool {
    match task.home {
        Some(_) => state
            .service(&task.service)
            .is_some_and(|it| scheduler::wanted(state, it) <= 1),
        None => task.spec.restart.condition() == RestartCondition::None,
    }
}
