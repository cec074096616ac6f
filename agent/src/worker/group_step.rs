//! Runs one step of a task with sidecars, for each of its containers.

use swarmlet_core::model::Task;

use super::run_step::RunStep;
use super::task_state::group::next_to_start;
use super::task_state::{Outcome, Step};
use crate::runtime::{Container, RuntimeError, plain_files};

impl RunStep {
    pub(super) async fn run_group(&self, task: &Task) -> Result<Outcome, RuntimeError> {
        let (runtime, scope) = (&self.runtime, &*self.scope);
        let parts: Vec<Task> = task.parts().collect();
        match self.step {
            Step::Prepare => {
                for part in &parts {
                    let prepared = runtime.prepare(scope, part).await;
                    prepared.map_err(|error| error.of(&part.service_name))?;
                }
                return Ok(Outcome::Prepared);
            }
            Step::Remove => {
                for part in parts.iter().rev() {
                    runtime.remove(scope, &part.id).await?;
                }
                return Ok(Outcome::Removed);
            }
            Step::Start => self.start_all(task, &parts).await?,
            Step::Stop => self.stop_all(&parts).await?,
            Step::Inspect => {}
        }
        Ok(Outcome::FoundAll(self.inspect_all(&parts).await?))
    }

    async fn inspect_all(&self, parts: &[Task]) -> Result<Vec<Container>, RuntimeError> {
        let mut found = Vec::new();
        for part in parts {
            found.extend(self.runtime.inspect(&self.scope, &part.id).await?);
        }
        Ok(found)
    }

    /// Starts each container that does not wait for another one. A later step starts the rest.
    async fn start_all(&self, task: &Task, parts: &[Task]) -> Result<(), RuntimeError> {
        let mut found = self.inspect_all(parts).await?;
        // Each container starts once, even if the runtime then shows it as not started.
        for _ in parts {
            let Some(position) = next_to_start(task, &found) else {
                break;
            };
            let part = &parts[position];
            let main = found.iter().find(|one| position > 0 && one.task == task.id);
            let is_sidecar = main.is_some();
            let error = match self.start_part(part, main).await {
                Ok(container) => {
                    found.retain(|one| one.task != part.id);
                    found.push(container);
                    continue;
                }
                Err(error) => error,
            };
            if is_sidecar && !matches!(error, RuntimeError::Unavailable(_)) {
                // The engine refuses a sidecar if the main container has ended. That end is then the cause.
                let main = self.runtime.inspect(&self.scope, &task.id).await?;
                if !main.is_some_and(|main| main.is_running()) {
                    break;
                }
                if matches!(error, RuntimeError::Rejected(_)) {
                    // The managers may start the next task as soon as this one is rejected.
                    self.stop_all(parts).await?;
                }
            }
            return Err(error.of(&part.service_name));
        }
        Ok(())
    }

    async fn start_part(
        &self,
        part: &Task,
        main: Option<&Container>,
    ) -> Result<Container, RuntimeError> {
        let Some(main) = main else {
            return self.start(part.clone()).await;
        };
        plain_files::write(&self.scope, &part.id, self.files_of(&part.id))?;
        self.runtime.start_sidecar(&self.scope, part, main).await
    }

    /// Stops the containers in the reverse order of their start, so that each keeps those that it needs.
    async fn stop_all(&self, parts: &[Task]) -> Result<(), RuntimeError> {
        for part in parts.iter().rev() {
            let grace = part.spec.stop_grace_period();
            self.runtime.stop(&self.scope, &part.id, grace).await?;
        }
        Ok(())
    }
}
