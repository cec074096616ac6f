//! Decides which features may be used while nodes run different versions.
//!
//! Two rules hold back newer features:
//!
//! - A manager must stop if it reads a log entry that it does not know. Nothing of a newer schema therefore enters
//!   the log while any manager runs an older program: see [`advance`].
//! - Every node carries out what users ask for: its balancer has the whole routing table, and its agent may get
//!   any task. A [`Feature`] of a newer schema is therefore refused until every node understands it: see
//!   [`check`].
//!
//! A row of the table of settings is a feature of the schema that it names, without an entry in [`FEATURES`].
//!
//! A node that comes back with an older version gets no tasks while such a feature is in use: see [`lacking`].

mod features;
mod gate;

use std::fmt;

use crate::command::Command;
use crate::model::{
    BackupMethod, Cluster, ExpiryChange, NetworkSpec, Node, NodeDescription, NodeSpec, NodeState,
    Origins, ProblemKind, ServiceSpec, TaskStatus,
};
use crate::state::State;
pub use features::FEATURES;
use gate::Gate;

/// Nodes with this schema keep logs and requests, forward ports, and know viewers. None of this is in the state, so it is
/// no [`Feature`].
pub const OBSERVATION: u32 = 3;

/// Raises the schema to the newest version that this program and every manager support.
#[must_use]
pub fn advance(state: &State) -> Option<Command> {
    let in_use = state.cluster()?.schema;
    let known = state
        .nodes()
        .filter(|node| node.manager.is_some())
        .map(|node| node.description.schema)
        .min()?;
    let schema = known.min(Cluster::SCHEMA);
    (schema > in_use).then_some(Command::RaiseSchema { schema })
}

/// Something that users may ask for, introduced after the first release.
#[derive(Debug, Clone, Copy)]
pub struct Feature {
    /// As a user knows it: `--lb-policy fastest`.
    pub name: &'static str,
    /// The schema version that introduced it.
    pub schema: u32,
    /// Whether something uses the feature.
    pub is_used: fn(Asked<'_>) -> bool,
}

/// The places where a feature may be used.
#[derive(Debug, Clone, Copy)]
pub enum Asked<'a> {
    /// A service's specification.
    Service(&'a ServiceSpec),
    /// A node's specification.
    Node(&'a NodeSpec),
    /// A network's specification.
    Network(&'a NetworkSpec),
    /// A problem that the leader found with a node.
    Problem(&'a ProblemKind),
    /// Any other report of a node or decision of the leader, before it enters the log.
    Command(&'a Command),
}

/// Removes the dependencies of a job with triggers while a manager of an older version would let its runs wait for them.
pub fn drop_early_dependencies(state: &State, spec: &mut ServiceSpec) {
    if spec.is_triggered() && !crate::rules::is_in_force(state, crate::rules::GATES) {
        spec.depends_on.clear();
    }
}

/// The origins of a service's settings. Only managers see them, so older workers do not matter. They are never refused,
/// but left out: see [`drop_early_origins`].
const ORIGINS: Feature = Feature {
    name: "the origins of settings",
    schema: 2,
    is_used: |asked| match asked {
        Asked::Command(
            Command::CreateService { spec, .. } | Command::UpdateService { spec, .. },
        ) => spec.origins != Origins::default(),
        _ => false,
    },
};

/// Removes the origins of a specification while a manager of an older version would drop them from its state.
pub fn drop_early_origins(state: &State, spec: &mut ServiceSpec) {
    if state.cluster().map_or(0, |cluster| cluster.schema) < ORIGINS.schema {
        spec.origins = Origins::default();
    }
}

/// What relative paths add to mounts and configs. Most of it is left out instead of refused: see
/// [`drop_early_local_paths`].
const LOCAL_PATHS: Feature = Feature {
    name: "sharing data between nested relative paths",
    schema: 2,
    is_used: |asked| matches!(asked, Asked::Service(spec) if has_local_paths(spec)),
};

fn has_local_paths(spec: &ServiceSpec) -> bool {
    spec.task.containers.iter().any(|it| !it.local.is_empty())
}

/// Mounts relative paths as version 0.1.0 does while a node runs that version, unless the data would then be in another
/// volume. `before` is the specification that `spec` replaces.
pub fn drop_early_local_paths(state: &State, before: Option<&ServiceSpec>, spec: &mut ServiceSpec) {
    if check_gate(state, Gate::Feature(LOCAL_PATHS), Asked::Service(spec)).is_ok()
        || before.is_some_and(has_local_paths)
    {
        return;
    }
    for container in &mut spec.task.containers {
        if !container.has_nested_volume() {
            *container = container.without_local_paths();
        }
    }
}

/// What a node observes about a container besides its state: closed ports, kills for memory, and the volumes of its
/// image. The rest of a status must not wait for them, so they are left out: see [`without_early_facts`].
const FACTS: Feature = Feature {
    name: "reports of closed ports and of kills for memory",
    schema: 2,
    is_used: |asked| match asked {
        Asked::Command(Command::ReportTask { status, .. }) => {
            let mut container = status.container.iter();
            container.any(|it| {
                it.probed.is_some() || it.memory_kill.is_some() || !it.image_volumes.is_empty()
            })
        }
        _ => false,
    },
};

/// Left out under an earlier schema, like [`FACTS`].
const VOLUME_FILES: Feature = Feature {
    name: "reports of the files in the volumes of images",
    schema: 5,
    is_used: |asked| match asked {
        Asked::Command(Command::ReportTask { status, .. }) => status.container.iter().any(|main| {
            main.volume_files.is_some()
                || main
                    .sidecars
                    .iter()
                    .any(|sidecar| sidecar.volume_files.is_some())
        }),
        _ => false,
    },
};

/// Left out under an earlier schema, like [`FACTS`].
const CHANGED_FILES: Feature = Feature {
    name: "reports of changed files",
    schema: crate::rules::SLOT_DATA,
    is_used: |asked| match asked {
        Asked::Command(Command::ReportTask { status, .. }) => status.container.iter().any(|main| {
            let of_sidecars = main
                .sidecars
                .iter()
                .flat_map(|sidecar| &sidecar.volume_files);
            let mut all = main.volume_files.iter().chain(of_sidecars);
            all.any(|files| !files.changed.is_empty())
        }),
        _ => false,
    },
};

/// It is left out in the same way.
const SIDECAR_VOLUMES: Feature = Feature {
    name: "reports of the volumes of sidecars",
    schema: 3,
    is_used: |asked| match asked {
        Asked::Command(Command::ReportTask { status, .. }) => status
            .container
            .iter()
            .flat_map(|it| &it.sidecars)
            .any(|it| it.has_image_volumes),
        _ => false,
    },
};

/// Left out under an earlier schema, like [`FACTS`].
const PORT_HISTORY: Feature = Feature {
    name: "reports of ports that open late or come and go",
    schema: crate::rules::kept_ports::SCHEMA,
    is_used: |asked| match asked {
        Asked::Command(Command::ReportTask { status, .. }) => {
            let mut probed = status
                .container
                .iter()
                .flat_map(|container| &container.probed);
            probed.any(|probed| !probed.intermittent.is_empty() || !probed.first_answer.is_zero())
        }
        _ => false,
    },
};

/// Whether the log may contain closed ports and kills for memory. A manager of an older version would not see them as
/// a change of the task, and its state would differ.
#[must_use]
pub fn records_facts(state: &State) -> bool {
    state.cluster().map_or(0, |cluster| cluster.schema) >= FACTS.schema
}

/// The part of a status that may enter the log: see [`records_facts`].
#[must_use]
pub fn without_early_facts(state: &State, status: &TaskStatus) -> TaskStatus {
    let mut status = status.clone();
    if let Some(container) = status.container.as_mut().filter(|_| !records_facts(state)) {
        container.probed = None;
        container.memory_kill = None;
        container.image_volumes.clear();
    }
    if let Some(main) = &mut status.container
        && !crate::rules::is_in_force(state, VOLUME_FILES.schema)
    {
        main.volume_files = None;
        main.sidecars
            .iter_mut()
            .for_each(|sidecar| sidecar.volume_files = None);
    }
    if let Some(main) = &mut status.container
        && !crate::rules::is_in_force(state, CHANGED_FILES.schema)
    {
        main.volume_files_mut()
            .for_each(|files| files.changed.clear());
    }
    if let Some(container) = &mut status.container
        && !crate::rules::is_in_force(state, crate::rules::SERVICE_HISTORY)
    {
        container.restarts = 0;
    }
    if let Some(container) = &mut status.container
        && !crate::rules::is_in_force(state, crate::model::Deployment::FIRST_START_SCHEMA)
    {
        container.started_after = None;
    }
    if !crate::rules::is_in_force(state, SIDECAR_VOLUMES.schema) {
        let sidecars = status.container.iter_mut().flat_map(|it| &mut it.sidecars);
        sidecars.for_each(|it| it.has_image_volumes = false);
    }
    let probed = status
        .container
        .as_mut()
        .and_then(|container| container.probed.as_mut());
    if let Some(probed) = probed.filter(|_| !crate::rules::is_in_force(state, PORT_HISTORY.schema))
    {
        probed.intermittent.clear();
        probed.first_answer = std::time::Duration::ZERO;
    }
    status
}

/// Only managers see deployments, so older workers do not matter. Until then, clients change services one by one.
const DEPLOYMENTS: Feature = Feature {
    name: "deployments of stacks",
    schema: 2,
    is_used: |asked| {
        matches!(
            asked,
            Asked::Command(
                Command::StageChange { .. }
                    | Command::DiscardStaged { .. }
                    | Command::StartDeployment(_)
                    | Command::EndDeployment(_)
                    | Command::ForgetStack { .. }
            )
        )
    },
};

/// Only managers see the commands about backups of the cluster, so older workers do not matter.
const RESTORES: Feature = Feature {
    name: "restoring a backup",
    schema: 2,
    is_used: |asked| {
        matches!(
            asked,
            Asked::Command(
                Command::ShowBackupKey | Command::Restore(_) | Command::EndReturn { .. }
            )
        )
    },
};

/// Only managers see these commands. A node that is to load a dump is checked by its operation.
const RECOVERY: Feature = Feature {
    name: "restoring a dump or verifying a backup",
    schema: crate::rules::RECOVERY,
    is_used: |asked| match asked {
        Asked::Command(Command::BeginOperation(new)) => {
            !new.kind.stops_tasks() || new.data.is_some() || new.kept_as.is_some()
        }
        _ => matches!(asked, Asked::Command(Command::NoteBackup(_))),
    },
};

/// It also stands for what the schedule records about such backups.
const LIVE_BACKUPS: Feature = Feature {
    name: "`x-backup: live`",
    schema: crate::rules::LIVE_BACKUPS,
    is_used: |asked| match asked {
        Asked::Service(spec) => spec
            .backup_marks()
            .any(|(_, method)| method == BackupMethod::Live),
        _ => {
            matches!(asked, Asked::Command(Command::NoteBackup(note)) if note.backup.restored_bytes.is_some())
        }
    },
};

/// An older node gives some volumes no identity of swarmlet's, so an expiry would leave them behind.
const PREVIEWS: Feature = Feature {
    name: "`stack deploy --expires`",
    schema: crate::rules::STACK_INSTANCES,
    is_used: |asked| match asked {
        Asked::Command(Command::StartDeployment(new)) => {
            matches!(new.expiry, ExpiryChange::After(_))
        }
        _ => false,
    },
};

/// Checks whether stacks can expire.
///
/// # Errors
/// [`NotYet`] names the nodes to upgrade.
pub fn check_previews(state: &State) -> Result<(), NotYet> {
    check_nodes(state, Gate::Feature(PREVIEWS))
}

const PROPERTIES: Feature = Feature {
    name: "a placeholder for a label or a platform",
    schema: crate::model::Property::SCHEMA,
    is_used: |asked| matches!(asked, Asked::Service(spec) if spec.properties().next().is_some()),
};

/// Checks whether every node fills in labels and platforms.
pub(crate) fn check_properties(state: &State) -> Result<(), NotYet> {
    check_nodes(state, Gate::Feature(PROPERTIES))
}

/// Whether the log may say which data and which backup a volume has, and may contain loads and verifications.
#[must_use]
pub fn tracks_data(state: &State) -> bool {
    crate::rules::is_in_force(state, RECOVERY.schema)
}

/// Whether a node and all managers can make files of a dump.
#[must_use]
pub fn can_load(state: &State, node: &Node) -> bool {
    tracks_data(state) && node.description.schema >= RECOVERY.schema
}

/// Whether the log may contain deployments.
#[must_use]
pub fn has_deployments(state: &State) -> bool {
    crate::rules::is_in_force(state, DEPLOYMENTS.schema)
}

/// The error for a feature that cannot be used yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct NotYet {
    feature: String,
    /// Host names of the nodes that do not support it.
    behind: Vec<String>,
}

impl fmt::Display for NotYet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { feature, behind } = self;
        if behind.is_empty() {
            // All nodes are upgraded, and the leader is about to raise the schema.
            return write!(
                f,
                "{feature} cannot be used yet: try again in a few seconds"
            );
        }
        let nodes = if behind.len() == 1 { "node" } else { "nodes" };
        write!(
            f,
            "{feature} needs a newer version of swarmlet on every node: upgrade {nodes} {}",
            behind.join(", ")
        )
    }
}

/// Checks whether every node supports what a user asks for. Nodes that are down do not count, except for managers,
/// because they still have to read the log. A feature that is already in use may be used again: nodes without it
/// get no tasks, and must not prevent users from scaling a service.
///
/// # Errors
/// [`NotYet`] names the first unsupported feature, and the nodes to upgrade.
pub fn check(state: &State, features: &[Feature], asked: Asked<'_>) -> Result<(), NotYet> {
    Gate::all(features).try_for_each(|gate| check_gate(state, gate, asked))
}

fn check_gate(state: &State, gate: Gate, asked: Asked<'_>) -> Result<(), NotYet> {
    if !gate.is_used(asked) || gate.is_in_use(state) {
        return Ok(());
    }
    check_nodes(state, gate)
}

fn check_nodes(state: &State, gate: Gate) -> Result<(), NotYet> {
    let schema = state.cluster().map_or(0, |cluster| cluster.schema);
    let counts = |node: &&Node| node.status.state != NodeState::Down || node.manager.is_some();
    let behind: Vec<String> = state
        .nodes()
        .filter(counts)
        .filter(|node| node.description.schema < gate.schema())
        .map(|node| node.description.hostname.clone())
        .collect();
    if !behind.is_empty() || schema < gate.schema() {
        let feature = gate.name();
        return Err(NotYet { feature, behind });
    }
    Ok(())
}

/// Whether a report or a decision must wait, because a manager would not understand it in the log and would stop.
/// Nothing is lost: nodes and deciders repeat what is still true.
#[must_use]
pub fn is_early(state: &State, features: &[Feature], asked: Asked<'_>) -> bool {
    let schema = state.cluster().map_or(0, |cluster| cluster.schema);
    Gate::all(features).any(|gate| gate.schema() > schema && gate.is_used(asked))
}

/// Records a node's description. If it uses a feature too early, only the node's versions are recorded, and the
/// rest keeps its old values until the node's next session. The versions must be recorded, because the schema
/// rises only once those of all managers are known.
#[must_use]
pub fn describe(
    state: &State,
    features: &[Feature],
    node: &Node,
    description: &NodeDescription,
) -> Command {
    let command = |description| Command::DescribeNode {
        id: node.id.clone(),
        description: Box::new(description),
    };
    let whole = command(description.clone());
    if !is_early(state, features, Asked::Command(&whole)) {
        return whole;
    }
    command(NodeDescription {
        schema: description.schema,
        program_version: description.program_version.clone(),
        ..node.description.clone()
    })
}

/// The features that specifications currently use, and that some node may lack.
pub(crate) fn in_use(state: &State, features: &[Feature]) -> Vec<Gate> {
    let oldest = state.nodes().map(|node| node.description.schema).min();
    let gates = Gate::all(features).filter(|gate| Some(gate.schema()) > oldest);
    gates.filter(|gate| gate.is_in_use(state)).collect()
}

/// The problem of a node that does not support a feature in use; `None` if it supports all of them.
pub(crate) fn lacking(node: &Node, in_use: &[Gate]) -> Option<ProblemKind> {
    let mut unknown = in_use.iter();
    let gate = unknown.find(|gate| node.description.schema < gate.schema())?;
    Some(ProblemKind::Outdated {
        version: node.description.program_version.clone(),
        feature: gate.name(),
    })
}

/// Whether a node is known to lack a feature in use. Such a node gets no tasks.
pub(crate) fn is_outdated(node: &Node) -> bool {
    let mut problems = node.problems.iter();
    problems.any(|problem| matches!(problem.kind, ProblemKind::Outdated { .. }))
}

#[cfg(test)]
mod tests;
