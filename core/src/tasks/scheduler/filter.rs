//! Filters decide which nodes can run a task. Each filter explains its refusal with Docker's texts.

use std::collections::BTreeMap;
use std::fmt;

use crate::model::released_texts::NO_SUITABLE_NODE;
use crate::model::{Node, Platform, RuntimeKind, Task, TaskSpec};
use crate::rules::placement::{self, Obstacle};
use crate::rules::{constraint, host_paths};
use crate::schema;
use crate::state::State;

/// Why a node cannot run a task, in the order in which the filters run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// The task belongs to another node.
    NotHome,
    /// The node is not ready, or it is paused or drained.
    NotAvailable,
    /// The node's version of swarmlet does not support a feature in use.
    Outdated,
    /// The node's container engine is unavailable: the state of its containers is unknown, and no container can be
    /// started.
    Engine,
    /// The node has no container engine for the image.
    NoEngine,
    /// The node has a container engine, which cannot run executables of the host.
    NoProcesses,
    /// The node does not meet a constraint of the service.
    Constraint,
    /// The image does not support the node's platform.
    Platform,
    /// The task names networks, and the node has no container network.
    NoNetwork,
    /// Another node has the data of a volume.
    Volume,
    /// Another node has the files of a host path.
    HostPath,
    /// A network of the task has no free address.
    NoAddress,
    /// The reservations do not fit.
    Resources,
    /// A port of the task is already in use.
    HostPort,
    /// The node already has as many tasks of the service as the service allows.
    MaxReplicas,
    /// The node's disk is full, and the task can have the place of its predecessor instead.
    FullDisk,
}

impl From<Obstacle> for Refusal {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::NotHome => Self::NotHome,
            Obstacle::NotAvailable => Self::NotAvailable,
            Obstacle::NoNetwork => Self::NoNetwork,
            Obstacle::Volume => Self::Volume,
            Obstacle::HostPath => Self::HostPath,
            Obstacle::Resources => Self::Resources,
            Obstacle::HostPort => Self::HostPort,
            Obstacle::MaxReplicas => Self::MaxReplicas,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotHome => return Obstacle::NotHome.fmt(f),
            Self::NotAvailable => return Obstacle::NotAvailable.fmt(f),
            Self::NoNetwork => return Obstacle::NoNetwork.fmt(f),
            Self::Volume => return Obstacle::Volume.fmt(f),
            Self::HostPath => return Obstacle::HostPath.fmt(f),
            Self::Resources => return Obstacle::Resources.fmt(f),
            Self::HostPort => return Obstacle::HostPort.fmt(f),
            Self::MaxReplicas => return Obstacle::MaxReplicas.fmt(f),
            Self::Outdated => "swarmlet too old for a feature in use",
            Self::Engine => "container engine unavailable",
            Self::NoEngine => "no Docker to run an image",
            Self::NoProcesses => "Docker needs an image, not a path",
            Self::Constraint => "scheduling constraints not satisfied",
            Self::Platform => "unsupported platform",
            Self::NoAddress => "no free network address",
            Self::FullDisk => "full disk",
        })
    }
}

/// Number of refusals by reason. The text is the same as Docker's: `no suitable node (insufficient resources on 2
/// nodes; 1 node not available for new tasks)`.
#[derive(Debug, Clone, Default)]
pub(super) struct Refusals(BTreeMap<Refusal, usize>);

impl Refusals {
    pub(super) fn count(&mut self, refusal: Refusal) {
        *self.0.entry(refusal).or_insert(0) += 1;
    }

    pub(super) fn include(&self, refusal: Refusal) -> bool {
        self.0.contains_key(&refusal)
    }
}

impl fmt::Display for Refusals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(NO_SUITABLE_NODE)?;
        // The most frequent reason comes first, because it is the most useful one.
        let mut reasons: Vec<(&Refusal, &usize)> = self.0.iter().collect();
        reasons.sort_by_key(|&(refusal, &count)| (std::cmp::Reverse(count), *refusal));
        for (position, (refusal, &count)) in reasons.into_iter().enumerate() {
            f.write_str(if position == 0 { " (" } else { "; " })?;
            let nodes = if count == 1 { "node" } else { "nodes" };
            match refusal {
                Refusal::NotAvailable => write!(f, "{count} {nodes} {refusal}")?,
                _ => write!(f, "{refusal} on {count} {nodes}")?,
            }
        }
        if self.0.is_empty() {
            return Ok(());
        }
        f.write_str(")")
    }
}

/// Runs the filters that depend only on the node, not on its tasks.
pub(super) fn lasting(node: &Node, task: &Task) -> Result<(), Refusal> {
    placement::takes(node, task)?;
    by_nature(node, &task.spec)
}

/// The same, and refuses a host that the leader is about to terminate, or that lacks the files of a host path.
pub(super) fn staying(state: &State, node: &Node, task: &Task) -> Result<(), Refusal> {
    if task.home.is_none() && state.cluster().is_some_and(|it| it.is_spare(&node.id)) {
        return Err(Refusal::NotAvailable);
    }
    if host_paths::elsewhere(state, &node.id, task).is_some() {
        return Err(Refusal::HostPath);
    }
    // A primary without a successor returns to its drained node.
    let exemption = || {
        state.node(
            state
                .service(&task.service)?
                .primary
                .drain_exemption(task.slot)?,
        )
    };
    match exemption().filter(|drained| drained.is_ready()) {
        Some(drained) if drained.id != node.id => Err(Refusal::NotHome),
        Some(_) if placement::is_exempt_from_drain(state, node, task) => {
            by_nature(node, &task.spec)
        }
        None if restarts_before_reboot(state, node, task) => by_nature(node, &task.spec),
        Some(_) | None => lasting(node, task),
    }
}

/// Whether a slot that has no other task is down for as long as this node is drained for its reboot.
pub(super) fn restarts_before_reboot(state: &State, node: &Node, task: &Task) -> bool {
    let can_run = |other: &Node| {
        let load = state.load(&other.id);
        lasting(other, task).is_ok()
            && crate::rules::volume::may_run_on(state, &other.id, task)
            && host_paths::elsewhere(state, &other.id, task).is_none()
            && placement::fits(other, &load, load.of_service(&task.service), task).is_ok()
    };
    node.is_ready()
        && placement::may_restart_before_reboot(state, node, task)
        && state
            .tasks_in(&task.service, task.slot)
            .all(|other| other.id == task.id || !other.is_live())
        && !state.nodes().any(can_run)
}

/// Why a node can run no new task of a global service.
pub(super) fn refuses(node: &Node, spec: &TaskSpec) -> Result<(), Refusal> {
    if !node.is_ready() || !node.admits_global_tasks() {
        return Err(Refusal::NotAvailable);
    }
    by_nature(node, spec)
}

pub(super) fn by_nature(node: &Node, spec: &TaskSpec) -> Result<(), Refusal> {
    if schema::is_outdated(node) {
        return Err(Refusal::Outdated);
    }
    if !engine_answers(node) {
        return Err(Refusal::Engine);
    }
    runs(node.description.runtime, spec)?;
    if !meets_constraints(node, spec) {
        return Err(Refusal::Constraint);
    }
    if !has_platform(node, spec) {
        return Err(Refusal::Platform);
    }
    Ok(())
}

/// Whether a node could run a task by its nature, independently of its current state. Global services ignore nodes that
/// never can.
#[must_use]
pub fn suits(node: &Node, spec: &TaskSpec) -> bool {
    runs(node.description.runtime, spec).is_ok()
        && meets_constraints(node, spec)
        && has_platform(node, spec)
}

/// Whether a node meets every constraint.
pub(crate) fn meets_constraints(node: &Node, spec: &TaskSpec) -> bool {
    constraint::all_hold(node, spec)
}

/// Whether the node's platform is one that the user allows and that the image supports. If neither is specified,
/// every platform matches.
fn has_platform(node: &Node, spec: &TaskSpec) -> bool {
    let own = &node.description.platform;
    let named = &spec.placement.platforms;
    let runs = |made_for: &[Platform]| {
        made_for.is_empty() || made_for.iter().any(|platform| platform.runs_on(own))
    };
    (named.is_empty() || named.iter().any(|platform| platform.includes(own)))
        && spec
            .containers
            .iter()
            .all(|container| runs(&container.platforms))
}

/// Whether the node's engine is available. Nodes without an engine always pass.
pub(crate) fn engine_answers(node: &Node) -> bool {
    node.description.runtime == RuntimeKind::Process || !node.description.engine_version.is_empty()
}

/// Whether a runtime can run the task's image. A path is never a valid image reference and vice versa, so in a
/// mixed cluster each task runs on a suitable node. `whoami` is built into both runtimes.
fn runs(runtime: RuntimeKind, spec: &TaskSpec) -> Result<(), Refusal> {
    let Some(container) = spec.container() else {
        return Err(Refusal::NoEngine);
    };
    let image = &container.image;
    let path = image.starts_with(['/', '.']);
    match runtime {
        RuntimeKind::Docker if path => Err(Refusal::NoProcesses),
        RuntimeKind::Process if !path && image != "whoami" => Err(Refusal::NoEngine),
        RuntimeKind::Process if spec.has_sidecars() => Err(Refusal::NoEngine),
        RuntimeKind::Docker | RuntimeKind::Process => Ok(()),
    }
}
