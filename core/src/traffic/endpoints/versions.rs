//! Labels the tasks of a service by what they run, so that balancers compare only tasks that should behave alike.

use std::collections::BTreeMap;

use crate::model::{Service, TaskId};
use crate::state::State;

/// The label of each task: the earliest `spec_version` among the tasks like it. It stays when an update begins.
///
/// During an update, each new task has a unique label, so that none is avoided. A version that breaks only some of
/// its tasks would otherwise hide that from the verdict.
pub(super) fn labels<'a>(state: &'a State, service: &'a Service) -> BTreeMap<&'a TaskId, u64> {
    let is_on_trial = service.is_updating() || service.undecided_release().is_some();
    let (mut kinds, mut tasks): (Vec<(_, u64)>, _) = (Vec::new(), Vec::new());
    for task in state.tasks_of(&service.id) {
        let spec = service.is_outdated(task).then_some(&task.spec);
        let index = kinds
            .iter()
            .position(|(known, _)| *known == spec)
            .unwrap_or_else(|| {
                kinds.push((spec, u64::MAX));
                kinds.len() - 1
            });
        kinds[index].1 = kinds[index].1.min(task.spec_version.0);
        tasks.push((&task.id, index));
    }
    let unique = (0..=u64::MAX).rev();
    let labelled = tasks
        .into_iter()
        .zip(unique)
        .map(|((id, index), own)| match kinds[index] {
            (None, _) if is_on_trial => (id, own),
            (_, earliest) => (id, earliest),
        });
    labelled.collect()
}
