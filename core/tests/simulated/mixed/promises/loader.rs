//! Promises about the task that loads a dump.

use swarmlet_core::endpoints;
use swarmlet_core::model::{OneOff, Task};
use swarmlet_core::operations::loader::job_id;

use super::{Breach, Sight, Watch};

/// No client reaches a loader, it never has the real volume, and it ends with its operation.
pub(super) struct LoaderIsApart;

impl Watch for LoaderIsApart {
    fn look(&mut self, sight: &Sight<'_>, breaches: &mut Vec<Breach>) {
        let state = sight.state;
        for task in state.tasks().filter(|it| it.is_live() && is_loader(it)) {
            let own = state.operations().find(|it| job_id(&it.id) == task.service);
            let is_stopping = state.service(&task.service).is_some_and(|it| it.removing);
            let wrong = match own {
                _ if endpoints::is_routable(state, task)
                    || !task.ports.is_empty()
                    || !task.networks.is_empty() =>
                {
                    "can be reached"
                }
                Some(it) if it.touches(&task.volumes()) => "has the real volume",
                Some(it) if it.is_tidy => "outlives the clean-up",
                Some(it) if it.is_active() || is_stopping || !sight.is_long_after(it.since) => {
                    continue;
                }
                _ => "outlives its operation",
            };
            breaches.push(Breach::new(
                "a loader is kept apart",
                format!("{} {wrong}", task.name()),
            ));
        }
    }
}

pub(in crate::mixed) fn is_loader(task: &Task) -> bool {
    let label = task.spec.containers[0].labels.get(OneOff::LABEL);
    label.is_some_and(|it| it == OneOff::LOAD)
}
