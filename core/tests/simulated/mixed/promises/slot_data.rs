//! Promises about data outside named volumes.

use swarmlet_core::model::{Task, TaskState, UpdateOrder};

use super::{Breach, Sight, Watch};

/// Unless the user asks for an overlap, an update starts no task next to the predecessor that has its data.
pub(super) struct DataPassesOn;

impl Watch for DataPassesOn {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state = sight.state;
        let started = sight
            .changes
            .iter()
            .filter(|(_, _, now)| *now == TaskState::Starting);
        for &(task, ..) in started {
            let Some(service) = state.service(&task.service) else {
                continue;
            };
            let may_overlap = service.update_order() == UpdateOrder::StartFirst
                || service.spec.release.percent().is_some()
                || !service.is_updating();
            let is_predecessor = |(old, run): &(&Task, TaskState)| {
                *run == TaskState::Running
                    && (&old.service, old.slot, &old.node) == (&task.service, task.slot, &task.node)
                    && old.spec_version != task.spec_version
                    && state.task(&old.id).is_some_and(Task::has_slot_data)
            };
            if !may_overlap
                && sight
                    .simulation
                    .containers()
                    .any(|old| is_predecessor(&old))
            {
                breaches.push(Breach::new(
                    "slot data passes on",
                    format!("{} starts while its predecessor has the data", task.name()),
                ));
            }
        }
    }
}
