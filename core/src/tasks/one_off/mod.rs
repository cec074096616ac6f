//! One-off commands: the `pre_start` steps of a service, and `swarmlet run`.
//!
//! Each command is a job with one task, whose specification is derived from that of its *parent* service (`inherit.rs`).
//! The job has its own name, no port, no alias and no address, so it gets no traffic. Placement, volumes, secrets and logs
//! are those of any job. Lists of services, stacks, plans and restores leave such jobs out.
//!
//! ```text
//! pre_start:  new version waits ─▶ dependencies are ready ─▶ step 1 ─▶ … ─▶ step N ─▶ the wait ends, tasks are replaced
//!                                                               └─ fails ─▶ the update is paused or rolled back
//!
//! run:        client creates the job ─▶ task is placed ─▶ client attaches ─▶ container starts ─▶ ends ─▶ job is removed
//! ```
//!
//! Steps use the wait of `scheduler/dependencies.rs`, and store no progress: `steps.rs` reads it from the jobs.
//!
//! A run needs no lease, because its node knows whether the client is there. The node starts the container only for an
//! attached client, and stops it when the client is gone (`agent/src/executor.rs`). The leader then removes the job.
//!
//! # Invariants
//!
//! - A service has at most one step with a live task, and step N starts only after step N-1 has completed.
//! - No task of a new version starts before all its steps have completed. A rollback runs no step. Tasks that still
//!   wait when their version is replaced are withdrawn (`apply/update.rs`).
//! - The command of a run starts at most once: a second task of its job finds no client.
//! - A run without a command is the only writer of its data, but for runs with a command (`rules/sole_writer.rs`).
//! - A canary or blue-green update starts its new tasks after the steps, and keeps the old ones meanwhile.
//! - A job is removed together with its parent.
//!
//! # Failures
//!
//! | event | step | run |
//! |---|---|---|
//! | the command fails or cannot start | old tasks keep serving; the next deployment runs all steps again | the client gets the code or the reason |
//! | the command hangs | the deployment fails at the progress deadline; the step continues | the user ends the client |
//! | the client ends | no effect | the node stops the container, or does not start it |
//! | the client's manager stops | no effect | the same |
//! | the node's daemon restarts | no effect | the new daemon stops the container |
//! | the leader changes, or there is none | the next leader continues | the command continues |
//! | the node is drained | the command finishes there | the same |
//! | the node is lost or reboots | the step fails (`rules/work.rs`) | the same |
//! | an operation on its volume can wait no longer | the step fails | the same |
//! | no node can run the task | the deployment fails, and the step is withdrawn | the job is removed after [`PLACE_WITHIN`] |
//! | a rollback or another version comes | a running step may finish; the new steps wait for it | no effect |
//! | a user removes the job | the step stops, and fails the update that waits for it | the task is stopped |

pub(crate) mod inherit;
mod run;
pub(crate) mod steps;
#[cfg(test)]
mod tests;

use crate::command::Command;
use crate::model::{OperationPhase, Service, Timestamp};
use crate::state::State;

pub use run::{NoRun, PLACE_WITHIN, Streams, run};

/// Removes a one-off job that is no longer needed. `None` for other services.
pub(crate) fn clean_up(state: &State, job: &Service, now: Timestamp) -> Option<Command> {
    let one_off = job.spec.one_off.as_ref()?;
    let is_over = match state.service(&one_off.parent).filter(|it| !it.removing) {
        None => true,
        Some(_) if job.spec.task.is_loader() => is_load_over(state, job),
        Some(parent) if one_off.step.is_some() => {
            steps::kept_until(state, parent, job).is_some_and(|end| end <= now)
        }
        Some(_) => run::kept_until(state, job).is_some_and(|end| end <= now),
    };
    is_over.then(|| Command::RemoveService { id: job.id.clone() })
}

/// When a step becomes overdue, or [`clean_up`] may decide otherwise only because time passes.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    state.services().filter_map(|job| {
        let Some(one_off) = &job.spec.one_off else {
            return steps::due(state, job).map(|(_, at)| at);
        };
        match one_off.step {
            Some(_) => steps::kept_until(state, state.service(&one_off.parent)?, job),
            None => run::kept_until(state, job),
        }
    })
}

/// Whether the operation of a loader's job no longer needs it.
pub(crate) fn is_load_over(state: &State, job: &Service) -> bool {
    let mut operations = state.operations();
    !operations.any(|it| it.id.as_str() == job.id.as_str() && it.phase < OperationPhase::Installing)
}
