//! A deployment: one change of a whole stack, and its result. [`deployment`](crate::deployment) has the design.

use std::fmt;
use std::time::Duration;

use super::file::{FileKind, FileSpec};
use super::id::{DeploymentId, FileId, NetworkId, ServiceId, TaskId};
use super::network::NetworkSpec;
use super::service::ServiceSpec;
use super::stack::ExpiryChange;
use super::time::Timestamp;

/// A deployment as it is stored in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deployment {
    /// Its identifier. The client chooses it, so that a repeated request starts no second deployment.
    pub id: DeploymentId,
    /// The name of its stack.
    pub stack: String,
    /// Its position in the history of the stack, from 1.
    pub number: u32,
    /// Who started it, by the client's own account. Empty for a record of what ran before another deployment.
    pub user: String,
    /// Its code and its command.
    pub provenance: Provenance,
    /// When the cluster accepted it.
    pub started_at: Timestamp,
    /// The last moment before its first step or task started, by the clock of that node: see [`before`](Self::before).
    pub first_start: Option<Timestamp>,
    /// When it got its verdict.
    pub ended_at: Option<Timestamp>,
    /// Its state.
    pub state: DeploymentState,
    /// Why it failed. The failure stays when the deployment is rolled back.
    pub failure: Option<Failure>,
    /// The number of the deployment that it returns to, if it is a rollback.
    pub restores: Option<u32>,
    /// Whether a rollback follows if it fails.
    pub rolls_back: bool,
    /// How long it waits for a node that can run its tasks.
    pub patience: Duration,
    /// The specifications of its services, with the chosen ports and the versions of secrets and configs.
    pub services: Vec<ServiceSpec>,
    /// The same for the stack's services that it did not name. They have no part in its verdict.
    pub others: Vec<ServiceSpec>,
    /// The stack's current secrets and configs, once the deployment was applied.
    pub files: Vec<FileId>,
    /// The objects that it changed.
    pub applied: Vec<Applied>,
    /// The services whose tasks had all ended with exit code 0 at its end. A rollback does not run them again.
    pub completed: Vec<String>,
}

impl Deployment {
    /// The number of latest deployments that a stack keeps. It also keeps as many that brought a change, and the last
    /// one that succeeded.
    pub const KEPT: usize = 10;

    /// The maximum number of changes in one deployment.
    pub const MAX_CHANGES: u32 = 5_000;

    /// The first schema with [`first_start`](Self::first_start).
    pub(crate) const FIRST_START_SCHEMA: u32 = 7;

    /// The latest time at which none of its steps and tasks is known to have run.
    #[must_use]
    pub fn before(&self) -> Timestamp {
        self.first_start.unwrap_or(self.before_acceptance())
    }

    /// The clock of a database may be behind that of the cluster.
    pub(crate) fn before_acceptance(&self) -> Timestamp {
        self.started_at.before(Duration::from_secs(1))
    }

    /// The specification that a service had once the deployment was applied.
    #[must_use]
    pub fn spec_of(&self, name: &str) -> Option<&ServiceSpec> {
        let mut all = self.services.iter().chain(&self.others);
        all.find(|spec| spec.name == name)
    }

    /// Whether its services have the same specifications in another deployment. Forced restarts, autoscaling and the
    /// fresh registry credentials of a pipeline do not count.
    pub(crate) fn has_specs_of(&self, other: &Self) -> bool {
        self.services.iter().all(|new| {
            other.spec_of(&new.name).is_some_and(|old| {
                let mut old = old.clone();
                old.task.force_update = new.task.force_update;
                for (old, new) in old.task.containers.iter_mut().zip(&new.task.containers) {
                    old.registry_auth.clone_from(&new.registry_auth);
                }
                if new.autoscale.is_some() {
                    old.mode = new.mode;
                }
                old == *new
            })
        })
    }

    /// Whether it created, updated or removed a service.
    #[must_use]
    pub fn has_changed(&self, service: &str) -> bool {
        let mut applied = self.applied.iter();
        applied.any(|one| one.kind == "service" && one.name == service)
    }
}

/// Where a deployment comes from. No specification contains it, so it updates no service. Empty before schema 3.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The Git commit of its directory; empty if unknown. A rollback has that of the deployment that it returns to.
    pub commit: String,
    /// Whether the files differed from that commit.
    pub is_dirty: bool,
    /// The user's description.
    pub message: String,
    /// When its command began, by the cluster's clock. `None` if the cluster has started it, as an automatic rollback.
    pub began_at: Option<Timestamp>,
}

/// State of a deployment.
///
/// ```text
/// running → succeeded ─┬→ rolled back, once a rollback to an earlier deployment has succeeded
///         ↘ failed ────┘
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeploymentState {
    /// It has no verdict yet.
    Running,
    /// All its services ran as specified.
    Succeeded,
    /// A service did not, or a later deployment replaced it before its verdict.
    Failed,
    /// A rollback has undone it.
    RolledBack,
}

impl fmt::Display for DeploymentState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
        })
    }
}

/// Why a service does not run as specified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The name of the service that caused it; empty if another command did.
    pub service: String,
    /// The cause, as a sentence that names the service.
    pub reason: String,
    /// The task whose log tells more.
    pub task: Option<TaskId>,
}

/// What a deployment did to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// `network`, `secret`, `config` or `service`.
    pub kind: String,
    /// The object's name.
    pub name: String,
    /// What happened to it.
    pub action: AppliedAction,
}

/// What happened to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppliedAction {
    /// It did not exist before.
    Created,
    /// It got another specification or content, or its tasks were started again.
    Updated,
    /// The stack no longer has it.
    Removed,
}

impl fmt::Display for AppliedAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Removed => "removed",
        })
    }
}

/// One part of a deployment. It has no effect before the deployment starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StackChange {
    /// Creates a network, or changes the `forward` of one that is equal otherwise.
    PutNetwork {
        /// Its identifier if it is new.
        id: NetworkId,
        /// Its specification.
        spec: NetworkSpec,
    },
    /// Creates a secret or a config, or replaces the one of this name.
    PutFile {
        /// The identifier of the version if its content is new.
        id: FileId,
        /// Whether it is secret.
        kind: FileKind,
        /// Its specification.
        spec: FileSpec,
    },
    /// Makes an earlier version of a secret or a config the current one.
    RestoreFile(FileId),
    /// Removes a secret or a config once nothing can return to it.
    RetireFile(FileId),
    /// Creates a service, or replaces the specification of the stack's service with this name.
    PutService {
        /// Its identifier if it is new.
        id: ServiceId,
        /// Its specification.
        spec: Box<ServiceSpec>,
    },
    /// Removes a service, unless it is gone.
    RemoveService(ServiceId),
    /// Holds back the change of a service. Only the leader adds it.
    Gate {
        /// The service.
        id: ServiceId,
        /// What must happen first.
        after: Vec<super::Prerequisite>,
    },
}

/// The changes of a deployment that has not started. Together they may be larger than a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Staged {
    /// The deployment.
    pub id: DeploymentId,
    /// When the last change was added.
    pub at: Timestamp,
    /// The changes, in the order in which they apply.
    pub changes: Vec<StackChange>,
}

/// What starts a deployment, apart from its staged changes. [`Deployment`] describes the fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewDeployment {
    /// Its identifier.
    pub id: DeploymentId,
    /// The name of its stack.
    pub stack: String,
    /// Its number. It is refused if another deployment has got this number first.
    pub number: u32,
    /// Who starts it.
    pub user: String,
    /// Its code and its command.
    pub provenance: Provenance,
    /// The number of its staged changes. Without any, it records all services of the stack as they are.
    pub changes: u32,
    /// The deployment that it returns to.
    pub restores: Option<u32>,
    /// Whether a rollback follows if it fails.
    pub rolls_back: bool,
    /// How long it waits for a node.
    pub patience: Duration,
    /// What becomes of the stack's expiry. It needs schema 6.
    pub expiry: ExpiryChange,
}

/// The verdict on a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeploymentEnd {
    /// The deployment.
    pub id: DeploymentId,
    /// `None` if it succeeded.
    pub failure: Option<Failure>,
    /// Whether a rollback follows.
    pub rolls_back: bool,
    /// See [`Deployment::completed`].
    pub completed: Vec<String>,
}
