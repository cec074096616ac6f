//! A `swarmlet run` without a command starts the service's own program, so it must be the only writer of its data.
//!
//! The refusal of such a run (`one_off/run.rs`) sees only the tasks that exist at that time. This rule covers the others.
//!
//! | task to place | waits for |
//! |---|---|
//! | a run without a command | every live writer of its data, but for later runs of this kind that have no node |
//! | a run with a command | nothing: the user has asked for it |
//! | any other task | a run without a command that has a node |
//!
//! Of two tasks without a node, only one can wait for the other. A container that outlives its task is waited for by the
//! agent (`agent/src/worker/predecessor.rs`).

use crate::model::Task;
use crate::state::State;

/// Why a task must not get a node yet.
pub(crate) fn obstacle(state: &State, task: &Task) -> Option<String> {
    task.spec.written_data().next()?;
    if task.spec.is_sole_writer() {
        let is_later = |other: &Task| {
            other.spec.is_sole_writer()
                && other.node.is_none()
                && (other.created_at, &other.id) >= (task.created_at, &task.id)
        };
        let live = state.tasks().filter(|other| other.is_live());
        return live.filter(|other| !is_later(other)).find_map(|other| {
            let (data, name) = (task.data_written_with(other)?, other.name());
            Some(format!(
                "task {name} writes to {data}, and a run without a command must be the only writer"
            ))
        });
    }
    if task.spec.needs_client() {
        return None;
    }
    let jobs = state.services().filter(|job| job.spec.one_off.is_some());
    let runs = jobs.flat_map(|job| state.tasks_of(&job.id));
    let mut runs =
        runs.filter(|run| run.is_live() && run.node.is_some() && run.spec.is_sole_writer());
    runs.find_map(|run| {
        let (data, job) = (task.data_written_with(run)?, &run.service_name);
        Some(format!(
            "`swarmlet run` writes to {data}: wait for its end, or stop it with `swarmlet service rm {job}`"
        ))
    })
}
