//! An operation on volumes: a backup, a restore or a move. [`operations`](crate::operations) has the design.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::id::{NodeId, OperationId};
use super::time::{Timestamp, Version};

/// A backup, a restore or a move, while it runs and for some minutes after its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// Its identifier.
    pub id: OperationId,
    /// Index of the last change.
    pub version: Version,
    /// What it does.
    pub kind: OperationKind,
    /// The names of its volumes. The first one is the one that the user named.
    pub volumes: Vec<String>,
    /// The node that had the volumes at the start. `None` for the restore of a volume without a record.
    pub source: Option<NodeId>,
    /// The node that gets the data. `None` for a backup.
    pub target: Option<NodeId>,
    /// How far it has come.
    pub phase: OperationPhase,
    /// When the phase began.
    pub since: Timestamp,
    /// When the manager that copies the data last showed that it is alive.
    pub renewed_at: Timestamp,
    /// Whether no further job, step or `run` may begin on its volumes.
    pub bars_work: bool,
    /// When the tasks were told to stop; zero before that.
    pub held_at: Timestamp,
    /// How long the tasks may be held before the operation is given up.
    pub max_stop: Duration,
    /// Why it failed.
    pub error: String,
    /// Whether the target has removed what the operation left there. Always true without a target.
    pub is_tidy: bool,
    /// Whether the target has got a complete copy.
    pub is_copied: bool,
    /// For a restore: the [data](super::Volume::data) of the backup. `None` if other data begins.
    pub data: Option<Timestamp>,
    /// For a restore: the volume in which the target keeps the files that are replaced. `None` if it deletes them.
    /// For a load into a primary: the place of the safety dump.
    pub kept_as: Option<String>,
}

/// What an operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationKind {
    /// Reads a volume.
    Backup,
    /// Replaces the data of a volume.
    Restore,
    /// Copies volumes to another node, which then owns them.
    Move,
    /// Passes a dump to a running task. It stops no task, and only keeps other operations away.
    Load,
    /// Restores into a scratch volume, and removes that.
    Verify,
}

/// The phases of an operation, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationPhase {
    /// The tasks run during all work that does not need their stop.
    Preparing,
    /// The tasks drain and stop.
    Stopping,
    /// No task has the volumes.
    Stopped,
    /// The target has a complete copy, and puts it in the place of the volumes.
    Installing,
    /// It has had its effect.
    Succeeded,
    /// It has had no effect.
    Failed,
}

/// One change of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationStep {
    /// The operation.
    pub id: OperationId,
    /// The change.
    pub action: OperationAction,
    /// The reason of a failure.
    pub error: String,
    /// For the success of a restore or a move: the identity of each volume on the target, by name.
    pub identities: BTreeMap<String, String>,
}

/// The changes of an operation. Each is accepted only in certain phases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationAction {
    /// The manager that copies the data is alive.
    Renew,
    /// Lets no further work begin on the volumes.
    BarWork,
    /// Stops the tasks.
    Hold,
    /// Records that all tasks have stopped.
    Confirm,
    /// The copy on the target is complete.
    Install,
    /// Ends a backup whose tasks are still stopped, or an installation. The latter makes the target the owner.
    Succeed,
    /// Gives up before the installation.
    Abort,
    /// Gives up an installation.
    Abandon,
    /// The target has removed what the operation left there.
    Tidy,
    /// Removes the record of an operation that has ended.
    Forget,
}

impl Operation {
    /// Ends the name that a default [test restore](crate::test_restores) has in place of a volume's. A user's verification has
    /// another one, so that it need not wait.
    pub const DEFAULT_TEST: &str = "-test-restore";

    /// Whether it is such a test.
    #[must_use]
    pub fn is_default_test(&self) -> bool {
        self.kind == OperationKind::Verify
            && self
                .volumes
                .iter()
                .any(|name| name.ends_with(Self::DEFAULT_TEST))
    }

    /// The beginning of the names of the volumes that a loader uses, and that go with it.
    pub(crate) const SCRATCH: &str = "swarmlet-scratch-";

    /// The default of [`max_stop`](Self::max_stop). An hour copies 360 GB at 100 MB/s.
    pub const MAX_STOP: Duration = Duration::from_secs(3600);

    /// How long the record of an ended operation stays, so that a driver that was cut off can still read the result.
    pub(crate) const KEPT_FOR: Duration = Duration::from_secs(600);

    /// Whether it has not ended.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.phase < OperationPhase::Succeeded
    }

    /// Whether no task may have its volumes. A volume without a record is held from the start, because its first task
    /// would make an empty one on any node.
    #[must_use]
    pub fn is_holding(&self) -> bool {
        self.is_active()
            && !self.loads_primary()
            && (self.phase > OperationPhase::Preparing || self.source.is_none())
    }

    /// Whether it restores a service through its primary. It then holds the clients instead of the tasks.
    #[must_use]
    pub fn loads_primary(&self) -> bool {
        self.kind == OperationKind::Load && self.target.is_some()
    }

    /// Whether it concerns one of these volumes.
    #[must_use]
    pub fn touches(&self, volumes: &[String]) -> bool {
        self.volumes.iter().any(|name| volumes.contains(name))
    }

    /// Its volumes, for messages: `volume data`, or `volumes data and logs`.
    #[must_use]
    pub fn subject(&self) -> String {
        match self.volumes.split_last() {
            Some((last, others)) if !others.is_empty() => {
                format!("volumes {} and {last}", others.join(", "))
            }
            _ => format!("volume {}", self.volumes.concat()),
        }
    }

    /// A step without further data.
    #[must_use]
    pub fn step(&self, action: OperationAction) -> OperationStep {
        OperationStep {
            id: self.id.clone(),
            action,
            error: String::new(),
            identities: BTreeMap::new(),
        }
    }
}

impl OperationKind {
    /// Whether it stops the tasks of its volumes.
    #[must_use]
    pub fn stops_tasks(self) -> bool {
        !matches!(self, Self::Load | Self::Verify)
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Move => "move",
            Self::Load => "load",
            Self::Verify => "verification",
        })
    }
}
