//! Keeps the [defaults](crate::defaults) of a service through a change that replaces no task.

use crate::model::{PortSpec, ServiceSpec, TaskSpec};

/// Gives `spec` the defaults of existing tasks if it makes equal tasks, and returns whether it does.
pub(crate) fn keep(spec: &mut ServiceSpec, task: &TaskSpec, ports: &[PortSpec]) -> bool {
    keep_reading(spec, task, ports);
    let is_equal = spec.makes(&task.with_sources_of(&spec.task), ports);
    // A change would copy the specification, which all tasks share.
    if is_equal && spec.task.defaults != task.defaults {
        spec.task.defaults = task.defaults;
    }
    is_equal
}

/// Takes out of `spec` what version 0.1.0 did not read from a Compose file, if nothing else distinguishes it from tasks
/// that lack it: local paths, and variables without a value.
fn keep_reading(spec: &mut ServiceSpec, task: &TaskSpec, ports: &[PortSpec]) {
    let has_paths = |task: &TaskSpec| task.containers.iter().any(|it| !it.local.is_empty());
    let removes_variables = |task: &TaskSpec| {
        let mut entries = task.containers.iter().flat_map(|it| &it.env);
        entries.any(|entry| !entry.contains('='))
    };
    let adds_paths = has_paths(&spec.task) && !has_paths(task);
    let adds_removals =
        !task.has_compose_defaults() && removes_variables(&spec.task) && !removes_variables(task);
    if !adds_paths && !adds_removals {
        return;
    }
    let mut earlier = spec.clone();
    for container in &mut earlier.task.containers {
        if adds_paths {
            *container = container.without_local_paths();
        }
        if adds_removals {
            container.env.retain(|entry| entry.contains('='));
        }
    }
    if earlier.makes(&task.with_sources_of(&earlier.task), ports) {
        *spec = earlier;
    }
}
