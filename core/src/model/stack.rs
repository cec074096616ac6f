//! One instance of a stack: its expiry, and the volumes that it has created. [`stacks`](crate::stacks) has the design.

use std::time::Duration;

use super::id::{DeploymentId, NodeId, OperationId};
use super::time::{Timestamp, Version};
use super::volume::Volume;

/// A stack from its first deployment to its removal. A later stack of the same name is another instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackInstance {
    /// The identifier of its first deployment.
    pub id: DeploymentId,
    /// The name of the stack.
    pub name: String,
    /// How far its removal is.
    pub phase: StackPhase,
    /// When the command of its first deployment began. Zero if the stack is older than this record.
    pub since: Timestamp,
    /// When its last service was removed.
    pub ended_at: Option<Timestamp>,
    /// The images of commands that began later are not its own: they are on their way to a deployment.
    pub built_until: Timestamp,
    /// Present for a preview, also if a restore of the cluster has removed its services.
    pub expiry: Option<Expiry>,
    /// Whether it began as a preview. Its builds keep their own names when the expiry is lifted.
    pub began_as_preview: bool,
    /// At most [`MAX_VOLUMES`](Self::MAX_VOLUMES).
    pub volumes: Vec<CreatedVolume>,
    /// The backups of these volumes that have not reported their end.
    pub backups: Vec<BackupLease>,
}

impl StackInstance {
    /// Further copies are not recorded, and therefore never deleted.
    pub const MAX_VOLUMES: usize = 1000;

    /// Whether it has expired, or was removed with its volumes.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        matches!(self.phase, StackPhase::Deleting | StackPhase::Deleted)
    }

    /// A backup for which the deletion waits.
    #[must_use]
    pub fn running_backup(&self, now: Timestamp) -> Option<&BackupLease> {
        self.backups.iter().find(|backup| now < backup.until)
    }
}

/// Keeps a stack from being deleted during a backup. The backup's manager renews it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupLease {
    /// Distinguishes it from other backups of the same volume.
    pub id: OperationId,
    /// The volume's name.
    pub volume: String,
    /// When it ends without a renewal.
    pub until: Timestamp,
}

impl BackupLease {
    /// It outlasts several elections. A manager that dies delays the deletion by this much.
    pub const DURATION: Duration = Duration::from_secs(15);
}

/// ```text
/// running ─┬────────────────▶ deleting ─▶ deleted ─▶ forgotten
///          └─▶ removed ─┬───▶
///                       └─ the name is deployed again ─▶ forgotten
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StackPhase {
    /// It has services.
    Running,
    /// Its services were removed. Its volumes and images stay.
    Removed,
    /// The leader removes what it has created. Its name cannot be deployed meanwhile.
    Deleting,
    /// Its name is free. Nodes may still have copies to delete, and other services may still need a network or a secret.
    Deleted,
}

/// When a preview is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// The time that each deployment grants.
    pub lifetime: Duration,
    /// The time that was left at `counted_at`.
    pub remaining: Duration,
    /// Only for people. No decision reads it, because the cluster's clock can jump.
    pub counted_at: Timestamp,
    /// The index of the last renewal.
    pub renewed: Version,
    /// Whether the cluster was restored since then. The state may lack a later renewal.
    pub is_suspended: bool,
}

impl Expiry {
    /// An estimate of the time that is left; `None` while it is suspended.
    #[must_use]
    pub fn left(&self, now: Timestamp) -> Option<Duration> {
        (!self.is_suspended).then(|| self.remaining.saturating_sub(now.since(self.counted_at)))
    }
}

/// What a deployment does to the expiry of its stack.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ExpiryChange {
    /// It renews the expiry, if there is one.
    #[default]
    Renew,
    /// It sets the lifetime, which is not zero. Only a new stack and a preview accept this.
    After(Duration),
    /// The stack no longer expires.
    Lift,
}

/// A copy of a volume that a task of the stack has created, and to which no other service has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatedVolume {
    /// The volume's name.
    pub name: String,
    /// The node on which it was created. A host that joins again has the copy under another node.
    pub node: NodeId,
    /// See [`ReportedVolume::identity`](super::ReportedVolume::identity); `None` until the node has reported the copy.
    pub identity: Option<String>,
}

impl CreatedVolume {
    /// Whether a record names this copy, or named it until its node lost it.
    pub(crate) fn is_recorded_in(&self, record: &Volume) -> bool {
        let is_identified = record.identity.is_some() && !record.is_lost();
        record.name == self.name
            && match is_identified {
                true => record.identity == self.identity,
                false => record.node == self.node,
            }
    }
}

/// A change of a [`StackInstance`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StackStep {
    /// The instance.
    pub id: DeploymentId,
    /// The change.
    pub action: StackAction,
}

/// The kinds of [`StackStep`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StackAction {
    /// Records the time that is left, and begins the deletion if that is zero. It is refused after another renewal.
    CountDown {
        /// [`Expiry::renewed`] as the leader saw it.
        renewed: Version,
        /// The new [`Expiry::remaining`].
        remaining: Duration,
    },
    /// Begins the deletion at a user's request.
    Delete {
        /// Whether its guards end even if the routes of other stacks rely on them.
        opens_routes: bool,
    },
    /// Takes the volume of this name off the list, so that it stays for good.
    Keep(String),
    /// Creates or renews a [`BackupLease`].
    RenewBackup {
        /// The lease.
        id: OperationId,
        /// The volume's name.
        volume: String,
    },
    /// Removes a [`BackupLease`].
    EndBackup(OperationId),
    /// Frees the name.
    Finish,
    /// Removes the record of an instance that has ended.
    Forget,
}
