//! Converts the roles of a service whose traffic follows a primary.

use swarmlet_core::model::{PrimaryClaim, PrimaryNote, PrimaryStatus, Switchover};
use swarmlet_core::primary::PrimaryRoute;

use super::field::{Field, Result, mirrored, nested, record, settings};
use crate::v1;

mirrored!(PrimaryClaim {
    Passes,
    Fails,
    Unanswered
});
record!(PrimaryStatus {
    version, slot, switchover, empty_volumes, awaits_restore, awaits_dump, deposed_slots;
    task = task_id, since = since_ms, failover_at = failover_at_ms, vacant_since = vacant_since_ms,
    contested_since = contested_since_ms
});
record!(Switchover { has_failed; since = since_ms, drained_node = drained_node_id });
record!(PrimaryNote { status, lost_volumes; service = service_id });
nested!(Switchover);
settings!(PrimaryStatus);

impl Field<v1::PrimaryRoute> for PrimaryRoute {
    fn encode(&self) -> v1::PrimaryRoute {
        v1::PrimaryRoute {
            task_id: self.task().map(ToString::to_string),
            is_serving: matches!(self, Self::Serving(_)),
        }
    }

    fn decode(field: &str, value: v1::PrimaryRoute) -> Result<Self> {
        Ok(match Field::decode(field, value.task_id)? {
            None => Self::Vacant,
            Some(task) if value.is_serving => Self::Serving(task),
            Some(task) => Self::Unconfirmed(task),
        })
    }
}
