//! Keeps the [defaults](crate::defaults) of a service through a change that replaces no task.

use crate::model::{PortSpec, ServiceSpec, TaskSpec};

/// Gives `spec` the defaults of existing tasks if it makes equal tasks, and returns whether it does.
pub(crate) fn keep(spec: &mut ServiceSpec, task: &TaskSpec, ports: &[PortSpec]) -> bool {
    let is_equal = spec.makes(&task.with_sources_of(&spec.task), ports);
    // A change would copy the specification, which all tasks share.
    if is_equal && spec.task.defaults != task.defaults {
        spec.task.defaults = task.defaults;
    }
    is_equal
}
