//! Predicts the effect of a change without carrying it out.
//!
//! The change is applied to a copy of the state. The leader's [rounds](crate::round) then work on the copy as they
//! do on the original. Simulated agents carry out every task at once: images exist, and containers start and stay
//! healthy. The prediction therefore comes from the real deciders, and only lacks the failures of the real world.
//! If several nodes are equally suitable, chance decides, in the plan as well as in reality.
//!
//! Operations in progress are completed first, so that the plan shows only the effect of the change.

mod compare;
mod projection;
#[cfg(test)]
mod tests;

use crate::apply::Rejection;
use crate::command::Command;
use crate::difference::Difference;
use crate::model::{
    Content, DeploymentId, FileId, FileKind, FileSpec, NetworkId, NetworkSpec, NewDeployment,
    NodeId, NodeSpec, Provenance, ServiceId, ServiceSpec, StackChange, Timestamp, Version,
};
use crate::random::Random;
use crate::state::State;
use crate::{deployment, primary, rebalance, verdict};

use projection::Projection;

/// A change that a user considers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Create a network. In a deployment, this also changes the `forward` of an existing one.
    CreateNetwork(NetworkSpec),
    /// Create a secret or a config, or replace the one of this name with another content.
    CreateFile {
        /// Whether it is secret.
        kind: FileKind,
        /// Its specification. The content is left out, because tasks are replaced for any other one.
        spec: FileSpec,
        /// The size of the content.
        bytes: usize,
    },
    /// Remove a secret or a config once no service can return to it.
    RetireFile(FileId),
    /// Create a service.
    CreateService(Box<ServiceSpec>),
    /// Change a service's specification.
    UpdateService {
        /// The service.
        id: ServiceId,
        /// The version that the user has read.
        expected: Version,
        /// The complete new specification.
        spec: Box<ServiceSpec>,
    },
    /// Remove a service.
    RemoveService(ServiceId),
    /// Roll a service back to the last specification whose deployment completed.
    RollbackService {
        /// The service.
        id: ServiceId,
        /// The version that the user has read.
        expected: Version,
    },
    /// Move tasks of a service to nodes that have fewer of them.
    Rebalance(ServiceId),
    /// Make changes of services, networks, secrets and configs as one deployment. Only their final state must be valid.
    Deployment {
        /// The stack's name.
        stack: String,
        /// The changes.
        changes: Vec<Change>,
    },
    /// Return a stack to an earlier deployment.
    StackRollback {
        /// The stack's name.
        stack: String,
        /// The number of that deployment.
        to: u32,
        /// The result of [`deployment::rollback()`].
        parts: Vec<StackChange>,
    },
    /// Change a node's specification.
    UpdateNode {
        /// The node.
        id: NodeId,
        /// The version that the user has read.
        expected: Version,
        /// The new specification.
        spec: NodeSpec,
    },
}

/// The effect of changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The changes themselves, followed by the tasks, ordered by service and slot. Empty if the cluster already
    /// matches the changes.
    pub steps: Vec<Step>,
    /// Whether the prediction reached its end. If not, further steps would follow.
    pub is_complete: bool,
}

/// A single effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The kind of effect.
    pub action: Action,
    /// The affected object.
    pub object: Object,
    /// The task's node before the change.
    pub from: Option<NodeId>,
    /// The task's node after the change.
    pub to: Option<NodeId>,
    /// Why the task would be pending, or why a service changes although no field does.
    pub reason: Option<String>,
    /// The fields that an [`Action::Update`] changes.
    pub differences: Vec<Difference>,
}

/// The kind of effect on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The object is created.
    Create,
    /// The object gets another specification.
    Update,
    /// The object is removed.
    Remove,
    /// A task is replaced by one of another version in its slot.
    Replace,
    /// A task is replaced by an equal one on another node.
    Move,
    /// A task stops and is not replaced.
    Stop,
    /// No node can run the task.
    Wait,
}

impl std::fmt::Display for Action {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Remove => "remove",
            Self::Replace => "replace",
            Self::Move => "move",
            Self::Stop => "stop",
            Self::Wait => "wait",
        })
    }
}

/// The object that is affected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// A network, by name.
    Network(String),
    /// A secret or a config, by name.
    File(FileKind, String),
    /// A service, by name.
    Service(String),
    /// A node.
    Node(NodeId),
    /// A task, by the name that tables show: `service.slot`.
    Task(String),
}

/// Checks whether the current state accepts changes that are made one after the other.
///
/// # Errors
/// The reason why one of the changes would be refused.
pub fn check(
    state: &State,
    changes: &[Change],
    now: Timestamp,
    seed: u64,
) -> Result<(), Rejection> {
    let mut random = Random::for_version(seed, state.version().0);
    let mut asked = Projection::new(state, now, seed);
    for change in changes {
        for command in commands(&asked.state, change, &mut random) {
            asked.submit(command)?;
        }
    }
    Ok(())
}

/// Predicts the effect of changes that are made one after the other.
///
/// # Errors
/// As [`check`].
pub fn plan(
    state: &State,
    changes: &[Change],
    now: Timestamp,
    seed: u64,
) -> Result<Plan, Rejection> {
    check(state, changes, now, seed)?;
    let mut random = Random::for_version(seed, state.version().0);
    let mut before = Projection::new(state, now, seed);
    let calm = before.settle();
    let mut after = Projection::new(&before.state, before.now, seed);
    for change in changes {
        for mut command in commands(&after.state, change, &mut random) {
            see_latest(&after.state, &mut command);
            after.submit(command)?;
        }
    }
    let mut steps = compare::objects(&before.state, &after.state);
    let is_complete = after.settle() && calm;
    steps.extend(compare::tasks(&before.state, &after));
    note_switchovers(&before.state, &mut steps);
    Ok(Plan { steps, is_complete })
}

/// Steps are listed by slot, so they do not show that a primary is replaced last.
fn note_switchovers(state: &State, steps: &mut [Step]) {
    let services = state
        .services()
        .filter(|service| service.spec.has_standbys());
    for primary in services.filter_map(|service| primary::serving(state, service)) {
        let object = Object::Task(primary.name());
        for step in steps.iter_mut().filter(|step| step.object == object) {
            step.reason = match (step.action, step.reason.take()) {
                (Action::Replace, None) => {
                    Some("the primary: it comes last, with a switchover".to_owned())
                }
                (Action::Wait, Some(reason)) => {
                    Some(format!("the primary switches over; {reason}"))
                }
                (_, reason) => reason,
            };
        }
    }
}

fn commands(state: &State, change: &Change, random: &mut Random) -> Vec<Command> {
    let (stack, parts, restores) = match change {
        Change::Deployment { stack, changes } => {
            let parts = changes
                .iter()
                .filter_map(|change| stack_change(change.clone(), random));
            (stack, parts.collect(), None)
        }
        Change::StackRollback { stack, to, parts } => (stack, parts.clone(), Some(*to)),
        _ => return command(state, change, random).into_iter().collect(),
    };
    let new = NewDeployment {
        id: DeploymentId::from_random(random.next_u128()),
        stack: stack.clone(),
        number: state.next_deployment(stack),
        user: String::new(),
        provenance: Provenance::default(),
        changes: u32::try_from(parts.len()).unwrap_or(u32::MAX),
        restores,
        rolls_back: false,
        patience: verdict::PATIENCE,
        expiry: crate::model::ExpiryChange::Renew,
    };
    let mut commands = deployment::staging(&new.id, 0, parts);
    commands.push(Command::StartDeployment(Box::new(new)));
    commands
}

/// A change as a part of a deployment; `None` if it cannot be one.
#[must_use]
pub fn stack_change(change: Change, random: &mut Random) -> Option<StackChange> {
    let bits = random.next_u128();
    Some(match change {
        Change::CreateNetwork(spec) => StackChange::PutNetwork {
            id: NetworkId::from_random(bits),
            spec,
        },
        Change::CreateFile { kind, spec, bytes } => StackChange::PutFile {
            id: FileId::from_random(bits),
            kind,
            spec: with_other_content(spec, bytes, random),
        },
        Change::RetireFile(id) => StackChange::RetireFile(id),
        Change::RemoveService(id) => StackChange::RemoveService(id),
        Change::CreateService(spec) | Change::UpdateService { spec, .. } => {
            StackChange::PutService {
                id: ServiceId::from_random(bits),
                spec,
            }
        }
        _ => return None,
    })
}

fn with_other_content(spec: FileSpec, bytes: usize, random: &mut Random) -> FileSpec {
    let mut content = random.next_u128().to_be_bytes().to_vec();
    content.resize(bytes.max(content.len()), 0);
    FileSpec {
        content: Content(content),
        ..spec
    }
}

/// The command for a single change; `None` if it would change nothing.
fn command(state: &State, change: &Change, random: &mut Random) -> Option<Command> {
    Some(match change.clone() {
        Change::CreateNetwork(spec) => Command::CreateNetwork {
            id: NetworkId::from_random(random.next_u128()),
            spec,
        },
        Change::CreateFile { kind, spec, bytes } => Command::CreateFile {
            spec: with_other_content(spec, bytes, random),
            id: FileId::from_random(random.next_u128()),
            kind,
            replace: true,
        },
        Change::Deployment { .. } | Change::StackRollback { .. } => return None,
        Change::RetireFile(id) => Command::RetireFile { id },
        Change::CreateService(spec) => Command::CreateService {
            id: ServiceId::from_random(random.next_u128()),
            spec,
        },
        Change::UpdateService { id, expected, spec } => {
            Command::UpdateService { id, expected, spec }
        }
        Change::RemoveService(id) => Command::RemoveService { id },
        Change::RollbackService { id, expected } => Command::RollbackService {
            id,
            expected,
            message: "planned".to_owned(),
        },
        Change::Rebalance(id) => rebalance::start(state, &id)?.0,
        Change::UpdateNode { id, expected, spec } => Command::UpdateNode { id, expected, spec },
    })
}

/// Operations in progress may have changed a service since the user read it. That is no reason to refuse the
/// change.
fn see_latest(state: &State, command: &mut Command) {
    if let Command::UpdateService { id, expected, .. }
    | Command::RollbackService { id, expected, .. } = command
        && let Some(service) = state.service(id)
    {
        *expected = service.version;
    }
}
