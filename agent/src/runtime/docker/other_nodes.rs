//! Finds and stops containers without the files of their node.
//!
//! Containers outlive a node that has lost its data directory. The next node of the host has another ID, so its lists do
//! not contain them. They are stopped but never removed: an anonymous volume may have the only copy of some data.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as Phase};
use bollard::query_parameters::StopContainerOptions;
use swarmlet_core::model::{NodeId, Task};

use super::{Answer, DockerRuntime, label};
use crate::runtime::placeholder::expand_mount;
use crate::runtime::{RuntimeError, Scope, plain_files};

/// Shorter than the time for which `leave` waits. The engine continues a stop that takes longer.
const STOP_DEADLINE: Duration = Duration::from_secs(150);

/// A running container with the labels of any node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeContainer {
    /// The engine's identifier.
    pub id: String,
    /// The name that `docker ps` shows.
    pub name: String,
    /// The node that started it.
    pub node: NodeId,
    /// The [`Scope::dir`] of that node. Versions before 0.5 did not record it.
    pub directory: Option<PathBuf>,
}

impl NodeContainer {
    fn read(found: &ContainerSummary) -> Option<Self> {
        let runs = matches!(
            found.state,
            Some(Phase::RUNNING | Phase::PAUSED | Phase::RESTARTING)
        );
        let labels = found.labels.as_ref().filter(|_| runs)?;
        Some(Self {
            id: found.id.clone()?,
            name: found
                .names
                .as_ref()?
                .first()?
                .trim_start_matches('/')
                .to_owned(),
            node: NodeId::parse(labels.get(label::NODE)?).ok()?,
            directory: labels.get(label::DIRECTORY).map(PathBuf::from),
        })
    }
}

impl DockerRuntime {
    /// Lists the running tasks of all nodes that use this engine, or have used it.
    ///
    /// # Errors
    /// The engine does not answer.
    pub async fn containers_of_all_nodes(&self) -> Result<Vec<NodeContainer>, RuntimeError> {
        let all = self.containers_with("label", label::NODE).await?;
        let of_task = |found: &ContainerSummary| {
            // A user's container inherits the labels from an image of `docker commit`, but has another name.
            let task = found.labels.as_ref()?.get(label::TASK)?;
            NodeContainer::read(found).filter(|container| container.name.ends_with(task))
        };
        Ok(all.iter().filter_map(of_task).collect())
    }

    /// Stops a container with its own signal and grace period. Succeeds if it does not run.
    ///
    /// # Errors
    /// The container may still run.
    pub async fn stop_container(&self, id: &str) -> Result<(), RuntimeError> {
        let client = self.client(STOP_DEADLINE)?;
        let call = client.stop_container(id, None::<StopContainerOptions>);
        match self.call(STOP_DEADLINE, call).await? {
            Answer::Value(()) | Answer::Error(304 | 404, _) => Ok(()),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    /// Removes the plain secrets and the networks of a node whose containers have stopped.
    ///
    /// # Errors
    /// The engine does not answer.
    pub async fn clean_up_after(&self, node: &NodeId) -> Result<(), RuntimeError> {
        plain_files::remove_of_node(node);
        let networks = self
            .networks_with(vec![format!("{}={node}", label::NODE)])
            .await?;
        for name in networks.into_iter().filter_map(|network| network.name) {
            match self.remove_network(&name).await {
                // Another container uses the network.
                Ok(()) | Err(RuntimeError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Keeps a task from starting while a container of an earlier node writes to its data.
    pub(super) async fn wait_for_earlier_nodes(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<(), RuntimeError> {
        if task.spec.written_data().next().is_none() {
            return Ok(());
        }
        for found in self.containers_with("label", label::NODE).await? {
            let Some(old) = NodeContainer::read(&found).filter(|old| is_earlier(old, scope)) else {
                continue;
            };
            for mount in task.spec.written_data() {
                let (id, source) = (&old.id, expand_mount(mount, scope, task)?.source);
                if writes_to(&found, &source) {
                    return Err(RuntimeError::Unfinished(format!(
                        "a container of an earlier node on this host still writes to {source}: to let the task start, on \
                         that node run `docker stop {id:.12}`"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The value of [`label::DIRECTORY`].
pub(super) fn directory(scope: &Scope) -> PathBuf {
    std::path::absolute(&scope.dir).unwrap_or_else(|_| scope.dir.clone())
}

/// Nodes on loopback addresses share their engine and its volumes on purpose.
fn is_earlier(container: &NodeContainer, scope: &Scope) -> bool {
    container.node != scope.node
        && (!scope.advertise.is_loopback() || container.directory == Some(directory(scope)))
}

/// `source` is the name of a volume, or a path of the host.
fn writes_to(container: &ContainerSummary, source: &str) -> bool {
    let overlaps = |path: &str| {
        path.starts_with('/')
            && (Path::new(path).starts_with(source) || Path::new(source).starts_with(path))
    };
    container.mounts.iter().flatten().any(|mount| {
        mount.rw != Some(false)
            && (mount.name.as_deref() == Some(source)
                || mount.source.as_deref().is_some_and(overlaps))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarmlet_core::model::{Mount, MountKind, MountOptions};

    use super::super::fake_engine::{self, http};
    use super::*;
    use crate::worker::fake;

    /// Whether a task that writes to `source` waits. `edit` changes a running container of another node, and this node.
    async fn waits(source: &str, edit: impl FnOnce(&mut Value, &mut Scope)) -> bool {
        let directory = tempfile::tempdir().unwrap();
        let mut scope = fake::scope(directory.path());
        scope.advertise = [192, 0, 2, 1].into();
        let mut old = json!({
            "Id": "c0ffee", "Names": ["/db.1.x"], "State": "running", "Labels": {label::NODE: NodeId::from_random(99)},
            "Mounts": [{"Name": "data", "RW": true}, {"Source": "/srv/db", "RW": true}, {"Source": "", "RW": true}],
        });
        edit(&mut old, &mut scope);
        let (runtime, _, _socket) =
            fake_engine::runtime(move |_| http(("200 OK", &format!("[{old}]"))));
        let task = fake::task(1, |task| {
            task.spec.containers[0].mounts = vec![Mount {
                kind: if source.starts_with('/') {
                    MountKind::Bind
                } else {
                    MountKind::Volume
                },
                source: source.to_owned(),
                target: "/data".to_owned(),
                read_only: false,
                options: MountOptions::default(),
            }];
        });
        match runtime.wait_for_earlier_nodes(&scope, &task).await {
            Ok(()) => false,
            Err(RuntimeError::Unfinished(text)) if text.ends_with("`docker stop c0ffee`") => true,
            Err(error) => panic!("{error}"),
        }
    }

    #[tokio::test]
    async fn a_task_waits_only_for_a_running_writer_of_its_data() {
        for source in ["data", "/srv/db", "/srv/db/wal", "/srv"] {
            assert!(waits(source, |_, _| {}).await, "{source}");
        }
        for source in ["data2", "/srv/db2"] {
            assert!(!waits(source, |_, _| {}).await, "{source}");
        }
        assert!(waits("data", |old, _| old["State"] = json!("paused")).await);
        assert!(!waits("data", |old, _| old["State"] = json!("exited")).await);
        assert!(!waits("data", |old, _| old["Mounts"][0]["RW"] = json!(false)).await);
        assert!(
            !waits("data", |old, own| old["Labels"][label::NODE] =
                json!(own.node))
            .await
        );
    }

    #[tokio::test]
    async fn a_node_on_loopback_waits_only_for_a_node_of_its_own_directory() {
        for (suffix, expected) in [("", true), ("2", false)] {
            let edit = |old: &mut Value, own: &mut Scope| {
                own.advertise = [127, 0, 0, 2].into();
                old["Labels"][label::DIRECTORY] = json!(format!("{}{suffix}", own.dir.display()));
            };
            assert_eq!(waits("data", edit).await, expected);
        }
    }
}
