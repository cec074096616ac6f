//! Keeps a task from writing to data that a container of Docker Swarm on this host still writes to.
//!
//! During a move, both systems use the same volumes. The task waits, so the database pauses only for its own restart.
//!
//! Docker Swarm has no container for a moment when it restarts a writer. After a crash, the ended container therefore
//! counts for some seconds; not for ever, because a service that is scaled to zero keeps its history. A restart of the
//! engine removes the containers, so a file marks the data that a task has waited for.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use bollard::models::{ContainerSummary, ContainerSummaryStateEnum as Phase, LocalNodeState};
use bollard::query_parameters::{InspectContainerOptions, InspectNetworkOptions};
use ring::digest::{SHA256, digest};
use swarmlet_core::model::{Mount, MountKind, Task};
use swarmlet_core::moment::nanoseconds;
use swarmlet_proto::durable;

use super::volumes::off_thread;
use super::{Answer, CALL_DEADLINE, DockerRuntime, label};
use crate::runtime::placeholder::expand_mount;
use crate::runtime::{RuntimeError, Scope};

/// swarmlet's own containers have this label too.
const SERVICE: &str = "com.docker.swarm.service.name";

/// After a crash, Docker Swarm creates the next container within a second or two. Scaling to zero removes the running
/// container, so a move does not wait this long.
const AFTER_END: Duration = Duration::from_secs(10);

/// After a start of the engine, Docker Swarm may first need an election, and notices a lost node only after 15 s.
const AFTER_ENGINE_START: Duration = Duration::from_secs(60);

impl DockerRuntime {
    pub(super) async fn wait_for_docker_swarm(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<(), RuntimeError> {
        for mount in task.spec.written_data() {
            let Mount { kind, source, .. } = expand_mount(mount, scope, task)?;
            let data = format!(
                "{} {source}",
                if kind == MountKind::Volume {
                    "volume"
                } else {
                    "path"
                }
            );
            let name = String::from_iter(
                digest(&SHA256, source.as_bytes())
                    .as_ref()
                    .iter()
                    .map(|byte| format!("{byte:02x}")),
            );
            let mark = scope.dir.join("docker-swarm-writers").join(name);
            let mut reason = self.current_writer(&source, &data).await?;
            let was_written = has_mark(mark.clone()).await?;
            if reason.is_none() && was_written && self.may_restart_its_tasks().await? {
                reason = Some(format!(
                    "a service of Docker Swarm has written to {data}, and may restart: wait a minute; or, if you no \
                     longer need Docker Swarm, on that node run `docker swarm leave --force`"
                ));
            }
            if reason.is_some() != was_written {
                toggle_mark(mark).await?;
            }
            if let Some(reason) = reason {
                return Err(RuntimeError::Unfinished(reason));
            }
        }
        Ok(())
    }

    /// The reason to wait for a container that writes to `source`, or did so until just now.
    async fn current_writer(
        &self,
        source: &str,
        data: &str,
    ) -> Result<Option<String>, RuntimeError> {
        let mut users = self.containers_with("volume", source).await?;
        users.sort_by_key(has_ended);
        for user in users {
            let id = user.id.as_deref().unwrap_or_default();
            if let Some(service) = writing_service(&user, source)
                && (!has_ended(&user) || self.has_just_ended(id).await?)
            {
                let command = stop_command(service, &user);
                return Ok(Some(format!(
                    "container {id:.12} of Docker Swarm writes to {data}: to let the task start, run `{command}`"
                )));
            }
        }
        Ok(None)
    }

    async fn has_just_ended(&self, id: &str) -> Result<bool, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        Ok(
            match self
                .call(
                    CALL_DEADLINE,
                    client.inspect_container(id, None::<InspectContainerOptions>),
                )
                .await?
            {
                // The next look finds its successor, if there is one.
                Answer::Error(404, _) => true,
                answer => is_within(
                    answer.value()?.state.and_then(|state| state.finished_at),
                    AFTER_END,
                ),
            },
        )
    }

    async fn may_restart_its_tasks(&self) -> Result<bool, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let info = self.call(CALL_DEADLINE, client.info()).await?.value()?;
        match info.swarm.and_then(|swarm| swarm.local_node_state) {
            Some(LocalNodeState::ACTIVE) => {}
            Some(LocalNodeState::PENDING | LocalNodeState::LOCKED | LocalNodeState::ERROR) => {
                return Ok(true);
            }
            _ => return Ok(false),
        }
        // The engine creates this network at each start.
        Ok(
            match self
                .call(
                    CALL_DEADLINE,
                    client.inspect_network("bridge", None::<InspectNetworkOptions>),
                )
                .await?
            {
                Answer::Value(network) => is_within(network.created, AFTER_ENGINE_START),
                Answer::Error(..) => false,
            },
        )
    }
}

async fn has_mark(mark: PathBuf) -> Result<bool, RuntimeError> {
    off_thread(move || mark.exists()).await
}

async fn toggle_mark(mark: PathBuf) -> Result<(), RuntimeError> {
    let result = off_thread(move || match std::fs::remove_file(&mark) {
        Err(error) if error.kind() == ErrorKind::NotFound => mark
            .parent()
            .map_or(Ok(()), durable::private_directory)
            .and_then(|()| durable::replace(&mark, &[])),
        removed => removed,
    });
    result.await?.map_err(|error| {
        RuntimeError::Unfinished(format!(
            "cannot record that a container of Docker Swarm writes to this data: {error}"
        ))
    })
}

/// Docker Swarm cannot scale a global service. The name of its task has a node in place of a slot.
fn stop_command(service: &str, user: &ContainerSummary) -> String {
    let task = user
        .labels
        .as_ref()
        .and_then(|labels| labels.get("com.docker.swarm.task.name"));
    if task
        .and_then(|name| name.rsplit('.').nth(1))
        .is_some_and(|slot| slot.parse::<u32>().is_err())
    {
        return format!("docker service update --detach --constraint-add node.id==none {service}");
    }
    format!("docker service scale {service}=0")
}

/// A container that is only created waits for the end of its restart delay.
fn has_ended(user: &ContainerSummary) -> bool {
    matches!(user.state, Some(Phase::EXITED | Phase::DEAD))
}

fn is_within(time: Option<String>, span: Duration) -> bool {
    let at_ms = time.and_then(|text| nanoseconds(&text)).unwrap_or(0) / 1_000_000;
    Duration::from_millis(swarmlet_proto::clock::now().0.abs_diff(at_ms)) < span
}

/// The service of a container of Docker Swarm that can write to this volume or path.
fn writing_service<'a>(user: &'a ContainerSummary, source: &str) -> Option<&'a String> {
    let labels = user
        .labels
        .as_ref()
        .filter(|labels| !labels.contains_key(label::TASK))?;
    let mut mounts = user.mounts.iter().flatten();
    let writes = mounts.any(|mount| {
        mount.rw != Some(false)
            && [&mount.name, &mount.source]
                .iter()
                .any(|text| text.as_deref() == Some(source))
    });
    labels.get(SERVICE).filter(|_| writes)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarmlet_core::model::{MountOptions, Timestamp};

    use super::super::fake_engine::{self, http};
    use super::*;
    use crate::worker::fake;

    /// Whether a task with the volume `data` waits. `edit` changes an engine that has run for an hour, with a running writer.
    async fn waits(edit: impl FnOnce(&mut Value)) -> bool {
        waits_in(tempfile::tempdir().unwrap().path(), edit).await
    }

    async fn waits_in(directory: &std::path::Path, edit: impl FnOnce(&mut Value)) -> bool {
        let mut engine = json!({
            "/containers/json": [{"Id": "c0ffee", "State": "running", "Labels": {SERVICE: "shop_db"}, "Mounts": [{"Name": "data", "RW": true}]}],
            "/containers/c0ffee/json": {"State": {"FinishedAt": ago(3600)}},
            "/info": {"Swarm": {"LocalNodeState": "active"}},
            "/networks/bridge": {"Created": ago(3600)},
        });
        edit(&mut engine);
        let (runtime, _, _socket) = fake_engine::runtime(move |request| {
            http((
                "200 OK",
                &engine[request.split(['?', ' ']).nth(1).unwrap()].to_string(),
            ))
        });
        let task = fake::task(1, |task| {
            task.spec.containers[0].mounts = vec![Mount {
                kind: MountKind::Volume,
                source: "data".to_owned(),
                target: "/data".to_owned(),
                read_only: false,
                options: MountOptions::default(),
            }];
        });
        match runtime
            .wait_for_docker_swarm(&fake::scope(directory), &task)
            .await
        {
            Ok(()) => false,
            Err(RuntimeError::Unfinished(text)) => {
                text.contains("Docker Swarm") && text.contains("volume data")
            }
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn a_global_service_is_not_scaled() {
        let command = |task: &str| {
            let labels = [("com.docker.swarm.task.name".to_owned(), task.to_owned())].into();
            stop_command(
                "db",
                &ContainerSummary {
                    labels: Some(labels),
                    ..ContainerSummary::default()
                },
            )
        };
        assert_eq!(command("db.1.x7"), "docker service scale db=0");
        assert!(command("db.n0d3.x7").ends_with("--constraint-add node.id==none db"));
    }

    fn ago(seconds: u64) -> Value {
        json!(Timestamp(swarmlet_proto::clock::now().0 - seconds * 1000))
    }

    #[tokio::test]
    async fn only_a_writer_of_docker_swarm_holds_a_task_up() {
        assert!(waits(|_| {}).await);
        assert!(waits(|engine| engine["/containers/json"][0]["State"] = json!("created")).await);
        assert!(
            !waits(|engine| engine["/containers/json"][0]["Mounts"][0]["RW"] = json!(false)).await
        );
        assert!(
            !waits(|engine| engine["/containers/json"][0]["Labels"][label::TASK] = json!("own"))
                .await
        );
        assert!(!waits(|engine| engine["/containers/json"][0]["Labels"] = json!({})).await);
    }

    #[tokio::test]
    async fn an_ended_writer_counts_for_some_seconds() {
        for (seconds, expected) in [(0, true), (20, false)] {
            let edit = |engine: &mut Value| {
                engine["/containers/json"][0]["State"] = json!("exited");
                engine["/containers/c0ffee/json"]["State"]["FinishedAt"] = ago(seconds);
            };
            assert_eq!(waits(edit).await, expected);
        }
    }

    #[tokio::test]
    async fn a_start_of_the_engine_holds_up_only_a_task_that_has_waited() {
        for (state, seconds, expected) in [
            ("active", 20, true),
            ("pending", 600, true),
            ("active", 600, false),
            ("inactive", 20, false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let restarted = |engine: &mut Value| {
                engine["/containers/json"] = json!([]);
                engine["/info"]["Swarm"]["LocalNodeState"] = json!(state);
                engine["/networks/bridge"]["Created"] = ago(seconds);
            };
            assert!(!waits_in(directory.path(), restarted).await);
            assert!(waits_in(directory.path(), |_| {}).await);
            assert_eq!(
                waits_in(directory.path(), restarted).await,
                expected,
                "{state}"
            );
        }
    }
}
