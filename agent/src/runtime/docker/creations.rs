//! Requests for new containers, which may outlive the step that made them.
//!
//! Before an engine answers, it copies the image's files into each new volume. This can take minutes. A second request
//! would be refused meanwhile, because the first one holds the container's name. If the task were given up then, its
//! successor would start with a part of the files.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use swarmlet_core::model::TaskId;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::runtime::RuntimeError;

/// How long one attempt to start a task waits. The task's status then says what it waits for.
const PATIENCE: Duration = Duration::from_secs(30);

/// A request, which returns the identifier of the new container.
pub(super) type Creation = JoinHandle<Result<String, RuntimeError>>;

/// The requests that have taken longer than one attempt. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Creations(Arc<Mutex<BTreeMap<TaskId, Creation>>>);

impl Creations {
    /// Returns the request of an earlier attempt, answered or not.
    pub(super) fn take(&self, task: &TaskId) -> Option<Creation> {
        self.lock().remove(task)
    }

    /// Keeps a request for the next attempt.
    pub(super) fn keep(&self, task: &TaskId, creation: Creation) {
        self.lock().insert(task.clone(), creation);
    }

    /// Waits for a request, and keeps it for the next attempt if the engine needs more time.
    ///
    /// # Errors
    /// [`RuntimeError::Unfinished`] if the engine needs more time, otherwise the errors of the request.
    pub(super) async fn wait(
        &self,
        task: &TaskId,
        mut creation: Creation,
    ) -> Result<String, RuntimeError> {
        match timeout(PATIENCE, &mut creation).await {
            Ok(Ok(created)) => created,
            Ok(Err(error)) => Err(RuntimeError::Refused(format!(
                "the request for the container failed: {error}"
            ))),
            Err(_) => {
                self.keep(task, creation);
                Err(RuntimeError::Unfinished(
                    "Docker is still creating the container: it is copying the image's files into new volumes, or \
                     waiting for a volume's storage"
                        .to_owned(),
                ))
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Creation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_engine_that_needs_longer_gets_no_second_request() {
        let (creations, task) = (Creations::default(), TaskId::from_random(1));
        let begun = Instant::now();
        let request = tokio::spawn(async {
            sleep(PATIENCE + Duration::from_secs(10)).await;
            Ok("5e1f".to_owned())
        });
        let waits = creations.wait(&task, request).await;
        assert!(
            matches!(&waits, Err(RuntimeError::Unfinished(_))),
            "{waits:?}"
        );
        assert!(creations.take(&TaskId::from_random(2)).is_none());
        let same = creations.take(&task).unwrap();
        assert_eq!(creations.wait(&task, same).await, Ok("5e1f".to_owned()));
        assert_eq!(begun.elapsed(), PATIENCE + Duration::from_secs(10));
        assert!(creations.take(&task).is_none());
    }
}
