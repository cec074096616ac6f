//! Finds and inspects the containers of tasks.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::query_parameters::{InspectContainerOptions, ListContainersOptionsBuilder};
use futures_util::stream::{self, StreamExt};
use swarmlet_core::model::TaskId;
use tokio::time::{Instant, timeout};

use super::identity::Labelled;
use super::shutdown::Run;
use super::{Answer, CALL_DEADLINE, DockerRuntime, label, observe, scope_labels};
use crate::runtime::{Container, ContainerState, Listed, RuntimeError, Scope};

/// How long the engine may report a container as running after its process has ended, because it cleans up first.
/// After this time the engine is believed.
const CLEAN_UP: Duration = Duration::from_secs(3);

/// Pause before inspecting such a container again.
const CLEAN_UP_POLL: Duration = Duration::from_millis(20);

/// Maximum number of concurrent inspections.
const CONCURRENT_INSPECTIONS: usize = 8;

/// How long a list waits for one inspection, which normally takes milliseconds. An engine that starts a container does
/// not describe it meanwhile, and the start may wait for a file server that is down.
const LIST_PATIENCE: Duration = Duration::from_secs(1);

/// The containers for which the engine has not answered a request of one kind. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Requests(Arc<Mutex<BTreeSet<String>>>);

/// A request that the engine has not answered yet.
pub(super) struct Request {
    all: Requests,
    container: String,
}

impl Requests {
    /// Begins a request; `None` if the last one for this container is not answered yet.
    pub(super) fn begin(&self, container: &str) -> Option<Request> {
        let container = container.to_owned();
        let is_first = self.lock().insert(container.clone());
        is_first.then(|| Request {
            all: self.clone(),
            container,
        })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        self.all.lock().remove(&self.container);
    }
}

impl DockerRuntime {
    /// Returns the tasks' own containers with these labels, including those that have ended.
    async fn own(&self, labels: Vec<String>) -> Result<Vec<Labelled>, RuntimeError> {
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&HashMap::from([("label", labels)]))
            .build();
        let client = self.client(CALL_DEADLINE)?;
        let found = self
            .call(CALL_DEADLINE, client.list_containers(Some(options)))
            .await?
            .value()?;
        let read = found.into_iter().map(Labelled::read);
        let labelled: Result<Vec<_>, _> = read.filter_map(Result::transpose).collect();
        let labelled = labelled.map_err(|missing| self.strange(missing))?;
        Ok(self.identities.own(labelled))
    }

    /// Returns the identifier of a task's container.
    pub(super) async fn find(
        &self,
        scope: &Scope,
        task: &TaskId,
    ) -> Result<Option<String>, RuntimeError> {
        let mut labels = scope_labels(scope);
        labels.push(format!("{}={task}", label::TASK));
        let found = self.own(labels).await?.into_iter().next();
        Ok(found.map(|found| found.id))
    }

    pub(super) async fn inspect_id(
        &self,
        id: &str,
        run: &Run,
    ) -> Result<Option<Container>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.inspect_container(id, None::<InspectContainerOptions>);
        match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(found) => {
                let container =
                    observe::container(&found).map_err(|missing| self.strange(missing))?;
                let Some(mut container) = container else {
                    return Ok(None);
                };
                container.volume_files = self.volume_searches.files(id, &found).await;
                if let Some(state) = &found.state {
                    self.kills.complete(&mut container, state);
                }
                if let ContainerState::Exited { code, .. } = container.state
                    && self.was_interrupted(&found, run).await?
                {
                    container.state = ContainerState::Interrupted { code };
                }
                if container.is_running() {
                    self.restarts.note_running(&container.id);
                }
                self.exits.observe(&container);
                Ok(Some(container))
            }
            Answer::Error(404, _) => {
                self.exits.forget(id);
                Ok(None)
            }
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    pub(super) async fn inspect_task(
        &self,
        scope: &Scope,
        task: &TaskId,
    ) -> Result<Option<Container>, RuntimeError> {
        if let Some(id) = self.identities.of(task) {
            if let Some(found) = self.inspect_settled(&id).await? {
                return Ok(Some(found));
            }
            self.identities.forget(task);
        }
        match self.find(scope, task).await? {
            Some(id) => self.inspect_settled(&id).await,
            None => Ok(None),
        }
    }

    /// Inspects a container. If its process has just ended, waits until the engine reports that.
    async fn inspect_settled(&self, id: &str) -> Result<Option<Container>, RuntimeError> {
        let deadline = Instant::now() + CLEAN_UP;
        loop {
            let found = self.inspect_id(id, &Run::default()).await?;
            match &found {
                Some(container) if self.exits.contradicts(container) => {}
                _ => return Ok(found),
            }
            if Instant::now() >= deadline {
                // The engine still reports the container as running, so the recorded end was wrong.
                self.exits.forget(id);
                return Ok(found);
            }
            tokio::time::sleep(CLEAN_UP_POLL).await;
        }
    }

    pub(super) async fn list_tasks(&self, scope: &Scope) -> Result<Listed, RuntimeError> {
        let own = self.own(scope_labels(scope)).await?;
        let ids: BTreeSet<&str> = own.iter().map(|found| found.id.as_str()).collect();
        self.cache.retain(&ids);
        self.restarts.retain(&ids);
        let run = &Arc::new(Run::default());
        let looks: Vec<_> = own
            .into_iter()
            .map(|found| async move { (found.task.clone(), self.look(found, run).await) })
            .collect();
        let mut looks = stream::iter(looks).buffer_unordered(CONCURRENT_INSPECTIONS);
        let mut listed = Listed::default();
        while let Some((task, found)) = looks.next().await {
            match found {
                Ok(container) => listed.containers.extend(container),
                Err(error) => listed.unclear.push((task, error)),
            }
        }
        Ok(listed)
    }

    /// Inspects a container of a list, unless it has not changed.
    async fn look(
        &self,
        found: Labelled,
        run: &Arc<Run>,
    ) -> Result<Option<Container>, RuntimeError> {
        if let Some(mut container) = self.cache.get(&found.id, &found.summary) {
            container.volume_files = self
                .volume_searches
                .refresh(&found.id, container.volume_files)
                .await;
            return Ok(Some(container));
        }
        if self.starts.lock().contains(&found.id) {
            // The engine would answer only after the start, which reports the container itself.
            return Ok(None);
        }
        let silent = || {
            RuntimeError::Unavailable(format!(
                "the Docker engine at {} does not respond to docker inspect {}",
                self.host, found.id
            ))
        };
        // Lists are frequent, and the engine would have to keep every request.
        let inspection = self.inspections.begin(&found.id).ok_or_else(silent)?;
        let (runtime, run) = (self.clone(), run.clone());
        let asked = tokio::spawn(async move {
            let answer = runtime.inspect_id(&inspection.container, &run).await;
            drop(inspection);
            answer
        });
        let Ok(Ok(answer)) = timeout(LIST_PATIENCE, asked).await else {
            return Err(silent());
        };
        let container = answer?;
        if let Some(container) = &container {
            self.cache.put(found.summary, container);
        }
        Ok(container)
    }
}
