//! Keeps the [defaults](crate::defaults) of a service through a change that replaces no task.

use crate::model::{PortSpec, ServiceSpec, TaskSpec};

/// Gives `spec` the defaults of existing tasks if it makes equal tasks, and returns whether it does.
pub(crate) fn keep(spec: &mut ServiceSpec, task: &TaskSpec, ports: &[PortSpec]) -> bool {
    keep_paths(spec, task, ports);
    let is_equal = spec.makes(&task.with_sources_of(&spec.task), ports);
    // A change would copy the specification, which all tasks share.
    if is_equal && spec.task.defaults != task.defaults {
        spec.task.defaults = task.defaults;
    }
    is_equal
}

/// Takes the local paths out of `spec` if they are all that distinguishes it from tasks that have none.
fn keep_paths(spec: &mut ServiceSpec, task: &TaskSpec, ports: &[PortSpec]) {
    let has_paths = |task: &TaskSpec| task.containers.iter().any(|it| !it.local.is_empty());
    if has_paths(task) || !has_paths(&spec.task) {
        return;
    }
    let mut earlier = spec.clone();
    for container in &mut earlier.task.containers {
        *container = container.without_local_paths();
    }
    if earlier.makes(&task.with_sources_of(&earlier.task), ports) {
        *spec = earlier;
    }
}
