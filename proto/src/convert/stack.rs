//! Converts the instances of stacks.

use std::time::Duration;

use swarmlet_core::model::{
    BackupLease, CreatedVolume, Expiry, ExpiryChange, StackAction, StackInstance, StackPhase,
    StackStep,
};

use super::Malformed;
use super::field::{Field, Result, malformed, mirrored, nested, record};
use crate::v1;
use crate::v1::stack_step::Action;

mirrored!(StackPhase {
    Running,
    Removed,
    Deleting,
    Deleted
});

record!(StackInstance {
    id, name, phase, expiry, began_as_preview, volumes, backups;
    since = since_ms, ended_at = ended_at_ms, built_until = built_until_ms
});
record!(Expiry {
    renewed, is_suspended;
    lifetime = lifetime_ns, remaining = remaining_ns, counted_at = counted_at_ms
});
record!(CreatedVolume { name, identity; node = node_id });
record!(BackupLease { id, volume; until = until_ms });
nested!(BackupLease, CreatedVolume, Expiry, StackInstance);

impl Field<Option<u64>> for ExpiryChange {
    fn encode(&self) -> Option<u64> {
        match self {
            Self::Renew => None,
            Self::After(lifetime) => Some(lifetime.encode()),
            Self::Lift => Some(0),
        }
    }

    fn decode(_: &str, lifetime_ns: Option<u64>) -> Result<Self> {
        Ok(expiry_change(lifetime_ns))
    }
}

/// Reads the field `lifetime_ns` of a deployment.
#[must_use]
pub fn expiry_change(lifetime_ns: Option<u64>) -> ExpiryChange {
    match lifetime_ns {
        None => ExpiryChange::Renew,
        Some(0) => ExpiryChange::Lift,
        Some(nanoseconds) => ExpiryChange::After(Duration::from_nanos(nanoseconds)),
    }
}

impl From<&StackStep> for v1::StackStep {
    fn from(step: &StackStep) -> Self {
        let action = match &step.action {
            StackAction::CountDown { renewed, remaining } => {
                Action::CountDown(v1::StackCountDown {
                    renewed: renewed.encode(),
                    remaining_ns: remaining.encode(),
                })
            }
            StackAction::Delete { opens_routes } => Action::Delete(*opens_routes),
            StackAction::Keep(name) => Action::Keep(name.clone()),
            StackAction::RenewBackup { id, volume } => Action::RenewBackup(v1::StackRenewBackup {
                id: id.encode(),
                volume: volume.clone(),
            }),
            StackAction::EndBackup(id) => Action::EndBackup(id.encode()),
            StackAction::Finish => Action::Finish(true),
            StackAction::Forget => Action::Forget(true),
        };
        Self {
            id: step.id.encode(),
            action: Some(action),
        }
    }
}

impl TryFrom<v1::StackStep> for StackStep {
    type Error = Malformed;

    fn try_from(message: v1::StackStep) -> Result<Self> {
        let unknown = || malformed("action", "missing, or unknown");
        let action = match message.action.ok_or_else(unknown)? {
            Action::CountDown(count) => StackAction::CountDown {
                renewed: Field::decode("renewed", count.renewed)?,
                remaining: Field::decode("remaining_ns", count.remaining_ns)?,
            },
            Action::Delete(opens_routes) => StackAction::Delete { opens_routes },
            Action::Keep(name) => StackAction::Keep(name),
            Action::RenewBackup(renewal) => StackAction::RenewBackup {
                id: Field::decode("id", renewal.id)?,
                volume: renewal.volume,
            },
            Action::EndBackup(id) => StackAction::EndBackup(Field::decode("end_backup", id)?),
            Action::Finish(_) => StackAction::Finish,
            Action::Forget(_) => StackAction::Forget,
        };
        let id = Field::decode("id", message.id)?;
        Ok(Self { id, action })
    }
}
