//! Waits for jobs, steps and runs before a hold. `core/src/data/operations/work/mod.rs` has the design.

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::settings::Value;
use swarmlet_core::model::{Operation, OperationKind};
use swarmlet_core::operations::{AwaitedWork, awaited_work, bar_work, plan_backup};
use tokio::time::{Instant, sleep};

use super::{Result, Volumes};

/// Time between two looks at the work. Further work is delayed by as much.
const LOOK: Duration = Duration::from_millis(200);

/// Time between two notes. After 10 s of silence, a client repeats the last one, with its outdated time.
const NOTE_EVERY: Duration = Duration::from_secs(9);

impl Volumes {
    /// A handle with a client's limit for the wait. Older clients send none.
    pub(super) fn waiting(mut self, max_wait_ms: Option<u64>) -> Self {
        self.max_wait = max_wait_ms.map_or(self.max_wait, Duration::from_millis);
        self
    }

    /// Returns when the work on the volumes has ended, or must be stopped. The result says whether there was any.
    pub(super) async fn await_work(&self, operation: &Operation) -> Result<bool> {
        if let Some(step) = bar_work(&self.raft.state(), operation) {
            // An earlier state may lack work that has just got its node.
            self.commit(Command::StepOperation(step)).await?;
        }
        let (since, subject) = (self.raft.now(), operation.subject());
        let awaited = || awaited_work(&self.raft.state(), operation, since, self.max_wait);
        let mut noted: Option<Instant> = None;
        while let Some(AwaitedWork { tasks, until }) = awaited() {
            let left = until.since(self.raft.now());
            if left.is_zero() {
                self.note(format!(
                    "timed out waiting for {tasks}: stopping the unfinished work"
                ));
                break;
            }
            if noted.is_none_or(|at| at.elapsed() >= NOTE_EVERY) {
                noted = Some(Instant::now());
                let left =
                    Value::Duration(Duration::from_secs(left.saturating_add(LOOK).as_secs()));
                self.note(format!(
                    "waiting for {tasks} to finish with {subject}; tasks still running in {left} will be stopped \
                     (--max-wait)"
                ));
            }
            sleep(LOOK).await;
        }
        if noted.is_some() && operation.kind == OperationKind::Backup {
            // If the node was drained meanwhile, its tasks would not start again.
            plan_backup(&self.raft.state(), &operation.volumes.concat())?;
        }
        Ok(noted.is_some())
    }
}
