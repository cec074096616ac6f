//! Starts, stops and removes a task's container.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, NetworkConnectRequest};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, RemoveContainerOptionsBuilder, StartContainerOptions,
    StopContainerOptionsBuilder,
};
use swarmlet_core::model::{Task, TaskId, TaskPort};

use super::creations::Creation;
use super::durability::is_damage;
use super::shutdown::Run;
use super::{
    Answer, CALL_DEADLINE, DockerRuntime, create, firewall, hosts, inner_volumes, label, network,
};
use crate::runtime::{Container, ContainerState, RuntimeError, Scope, socket_relay};

/// Time limit for creating a container, which includes copying the image's files into new volumes. The request ends
/// earlier if the engine does. Only a request that was lost on the way to a remote engine takes this long.
const CREATE_DEADLINE: Duration = Duration::from_secs(3600);

/// The attempt after a timeout begins with a new container, so a host that needs longer for a start never runs the task.
/// An engine that hangs is noticed sooner by the lists and the pings.
const START_DEADLINE: Duration = Duration::from_secs(300);

/// Time that a stop may take in addition to the grace period, for the kill and the engine's clean-up.
const STOP_SLACK: Duration = Duration::from_secs(30);

impl DockerRuntime {
    /// `main` is the container whose network a sidecar joins.
    pub(super) async fn start_task(
        &self,
        scope: &Scope,
        task: &Task,
        ports: &[TaskPort],
        main: Option<&Container>,
    ) -> Result<Container, RuntimeError> {
        let started = self.create_and_start(scope, task, ports, main).await;
        if started.is_err() {
            self.recent.doubt();
            self.doubt_networks().await;
        }
        match (started, task.spec.container()) {
            (Err(error), Some(container)) if is_damage(&error) => {
                self.remove_damaged(scope, container, &error.to_string())
                    .await?;
                Err(RuntimeError::Unprepared(error.to_string()))
            }
            (started, _) => started.map_err(firewall::explain),
        }
    }

    async fn create_and_start(
        &self,
        scope: &Scope,
        task: &Task,
        ports: &[TaskPort],
        main: Option<&Container>,
    ) -> Result<Container, RuntimeError> {
        let creation = match self.creations.take(&task.id) {
            Some(begun) => begun,
            None => {
                if let Some(found) = self.inspect_task(scope, &task.id).await? {
                    if found.state != ContainerState::Created {
                        return Ok(found);
                    }
                    // An earlier attempt created it, maybe with other ports, and did not start it.
                    self.remove_id(&found.id).await?;
                }
                self.begin_creation(scope, task, ports, main).await?
            }
        };
        let id = self.creations.wait(&task.id, creation).await?;
        self.identities.note(&task.id, &id);
        self.fill_hosts(scope, task, &id).await?;
        let opened = match self.inherit_slot_data(task, &id).await {
            Ok(()) => self.open_local_paths(scope, task, &id).await,
            failed => failed,
        };
        let started = match opened.and_then(|()| self.remap_files(scope, task)) {
            Ok(()) => self.connect_and_start(task, &id).await,
            failed => failed,
        };
        if let Err(error) = started {
            if !matches!(error, RuntimeError::Unavailable(_)) {
                // The container is bound to these ports, so another attempt cannot use it.
                self.remove_id(&id).await?;
            }
            return Err(error);
        }
        // The container has an address and a process only after the start.
        self.inspect_id(&id, &Run::default())
            .await?
            .ok_or_else(|| RuntimeError::Refused("the container no longer exists".to_owned()))
    }

    /// Requests a new container. The request continues if this step ends.
    async fn begin_creation(
        &self,
        scope: &Scope,
        task: &Task,
        ports: &[TaskPort],
        main: Option<&Container>,
    ) -> Result<Creation, RuntimeError> {
        let task = &*super::drill::confined(scope, task, main).await?;
        self.wait_for_earlier_nodes(scope, task).await?;
        self.wait_for_docker_swarm(scope, task).await?;
        if self.is_local() {
            super::host_mounts::check(task)?;
        }
        self.provide_data(scope, task).await?;
        self.ensure_networks(scope, task).await?;
        network::write_resolver(scope, task)?;
        if !task.spec.docker_sockets().is_empty() {
            let engine = self.host.strip_prefix("unix://").map(AsRef::as_ref);
            let failed =
                |error| RuntimeError::Refused(format!("cannot provide the Docker socket: {error}"));
            socket_relay::ensure(scope, engine).await.map_err(failed)?;
        }
        let mut body = create::body(scope, task, ports)?;
        if let Some(main) = main {
            // The engine also gives it the host name, `/etc/hosts` and `/etc/resolv.conf` of that container.
            let host = body.host_config.get_or_insert_default();
            host.network_mode = Some(format!("container:{}", main.id));
        } else {
            self.adapt_sysctls(task, &mut body).await?;
        }
        if let Some(container) = task.spec.container() {
            body.image = Some(self.image_name(container).await?);
            self.directories.provide(scope, container).await?;
        }
        let subpaths = self.provide_local_paths(scope, task).await?;
        self.adapt_mounts(&mut body, &subpaths).await?;
        create::cap_cpus(&mut body, self.nano_cpus.load(Ordering::Relaxed));
        hosts::mount(scope, task, &mut body)?;
        self.add_start_period(task, &mut body).await?;
        if let Some(run) = self.identify(&self.recent.run()).await? {
            let labels = body.labels.get_or_insert_default();
            labels.insert(label::ENGINE_RUN.to_owned(), run.to_owned());
        }
        let (runtime, task) = (self.clone(), task.clone());
        Ok(tokio::spawn(
            async move { runtime.create(&task, body).await },
        ))
    }

    async fn create(
        &self,
        task: &Task,
        mut body: ContainerCreateBody,
    ) -> Result<String, RuntimeError> {
        self.carry_over_for(task, &body).await?;
        if !inner_volumes::has_mounts(task) {
            return self.create_once(task, body).await;
        }
        let id = self.create_once(task, body.clone()).await?;
        let added = self.add_inner_mounts(task, &id, &mut body).await;
        if added == Ok(false) {
            return Ok(id);
        }
        self.remove_id(&id).await?;
        added?;
        self.create_once(task, body).await
    }

    async fn create_once(
        &self,
        task: &Task,
        body: ContainerCreateBody,
    ) -> Result<String, RuntimeError> {
        let name = task.container_name();
        let create = |body| self.create_container(&name, body);
        if task.spec.has_compose_defaults() {
            self.create_rotated(body, create).await
        } else {
            create(body).await
        }
    }

    async fn create_container(
        &self,
        name: &str,
        body: ContainerCreateBody,
    ) -> Result<String, RuntimeError> {
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        let client = self.client(CREATE_DEADLINE)?;
        let call = client.create_container(Some(options), body);
        match self.call(CREATE_DEADLINE, call).await? {
            Answer::Value(created) => {
                for warning in created.warnings {
                    tracing::warn!(task = name, warning, "warning from the container engine");
                }
                Ok(created.id)
            }
            Answer::Error(status, message) => Err(refusal(status, message)),
        }
    }

    /// Connects a new container to its networks other than the first, because engines before API 1.44 create
    /// containers with a single one, and starts it.
    async fn connect_and_start(&self, task: &Task, id: &str) -> Result<(), RuntimeError> {
        // The engine replaces a volume that was pruned just before the container was created. Now none can be pruned.
        self.check_volumes(task).await?;
        let client = self.client(START_DEADLINE)?;
        for (name, endpoint) in network::endpoints(task).into_iter().skip(1) {
            let request = NetworkConnectRequest {
                container: id.to_owned(),
                endpoint_config: Some(endpoint),
            };
            let call = client.connect_network(&name, request);
            if let Answer::Error(status, message) = self.call(START_DEADLINE, call).await? {
                return Err(refusal(status, message));
            }
        }
        let attached = self.attach_client(task, id).await?;
        self.recent.expect_start(id);
        let _starting = self.starts.begin(id);
        let call = client.start_container(id, None::<StartContainerOptions>);
        match self.call(START_DEADLINE, call).await? {
            Answer::Value(()) => {
                attached.map_or(Ok(()), |it| self.hand_to_client(&task.id, id, it))
            }
            Answer::Error(status, message) => Err(refusal(status, message)),
        }
    }

    pub(super) async fn stop_task(
        &self,
        scope: &Scope,
        task: &TaskId,
        grace: Duration,
    ) -> Result<(), RuntimeError> {
        let Some(id) = self.find(scope, task).await? else {
            return Ok(());
        };
        let seconds = i32::try_from(grace.as_millis().div_ceil(1000)).unwrap_or(i32::MAX);
        let options = StopContainerOptionsBuilder::new().t(seconds).build();
        let deadline = grace.saturating_add(STOP_SLACK);
        let client = self.client(deadline)?;
        match self
            .call(deadline, client.stop_container(&id, Some(options)))
            .await?
        {
            Answer::Value(()) | Answer::Error(304 | 404, _) => Ok(()),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    pub(super) async fn remove_id(&self, id: &str) -> Result<(), RuntimeError> {
        self.remove_with(id, RemoveContainerOptionsBuilder::new().v(true))
            .await
    }

    pub(super) async fn remove_with(
        &self,
        id: &str,
        options: RemoveContainerOptionsBuilder,
    ) -> Result<(), RuntimeError> {
        self.leave_before_removal(id).await?;
        let options = options.force(true).build();
        let client = self.client(CALL_DEADLINE)?;
        match self
            .call(CALL_DEADLINE, client.remove_container(id, Some(options)))
            .await?
        {
            // 409: another client is already removing it.
            Answer::Value(()) | Answer::Error(404 | 409, _) => {
                self.volume_searches.forget(id);
                Ok(())
            }
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    pub(super) async fn remove_task(
        &self,
        scope: &Scope,
        task: &TaskId,
    ) -> Result<(), RuntimeError> {
        if let Some(creation) = self.creations.take(task) {
            // If the engine creates the container all the same, the next list finds it.
            creation.abort();
        }
        if let Some(id) = self.find(scope, task).await? {
            let has_data = self.carry_over_from(&id).await?;
            let keeps_volumes = has_data || self.keeps_volumes.load(Ordering::Relaxed);
            self.remove_with(&id, RemoveContainerOptionsBuilder::new().v(!keeps_volumes))
                .await?;
        }
        // Someone else may have removed the container, and its files are in the task's directory.
        self.leave_slot_data(|writer| writer.task == task.as_str())
            .await?;
        network::remove_resolver(scope, task);
        self.identities.forget(task);
        Ok(())
    }
}

/// Classifies a refused create or start. The engine has no error codes for these cases, only texts. Newer
/// engines put more context before a text, so no rule may depend on the beginning of the message.
fn refusal(status: u16, message: String) -> RuntimeError {
    let taken = ["port is already allocated", "address already in use"]
        .iter()
        .any(|text| message.contains(text));
    if taken {
        return RuntimeError::PortTaken(message);
    }
    // The names of containers are unique. So an earlier agent requested this one, and the engine still creates it.
    if message.contains("is already in use by container") {
        return RuntimeError::Unfinished(message);
    }
    // The image was removed after the task was prepared, which may be long ago.
    if message.contains("No such image") {
        return RuntimeError::Unprepared(message);
    }
    // The container was removed between its creation and its start, or a network was, or the address still belongs to
    // a container that is being removed. (The error for a port is in lower case.)
    let passing = ["No such container", "Address already in use"];
    let mut causes = message.lines().flat_map(|line| line.split(": "));
    let no_network =
        causes.any(|cause| cause.starts_with("network ") && cause.ends_with(" not found"));
    if no_network || passing.iter().any(|text| message.contains(text)) {
        return RuntimeError::Refused(message);
    }
    match status {
        400 if message.contains("bind source path does not exist") => RuntimeError::Rejected(
            format!("{message}: create that path on the task's node first"),
        ),
        400 | 403 | 404 => RuntimeError::Rejected(message),
        _ => RuntimeError::Refused(message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::docker::fake_engine::{self, http};
    use crate::worker::fake;

    #[test]
    fn refusals_are_told_apart() {
        let text = |text: &str| text.to_owned();
        let allocated = "driver failed programming external connectivity on endpoint ng: Bind for 10.0.0.1:20000 failed: port is already allocated";
        assert_eq!(
            refusal(500, text(allocated)),
            RuntimeError::PortTaken(text(allocated))
        );
        assert_eq!(
            refusal(400, text("invalid mount config")),
            RuntimeError::Rejected(text("invalid mount config"))
        );
        let missing =
            "invalid mount config for type \"bind\": bind source path does not exist: /srv";
        assert_eq!(
            refusal(400, text(missing)),
            RuntimeError::Rejected(format!(
                "{missing}: create that path on the task's node first"
            ))
        );
        // What `docker system prune` removed can be created again.
        assert_eq!(
            refusal(404, text("No such image: x:latest")),
            RuntimeError::Unprepared(text("No such image: x:latest"))
        );
        assert_eq!(
            refusal(404, text("No such container: 5e1f")),
            RuntimeError::Refused(text("No such container: 5e1f"))
        );
        let creates =
            r#"Conflict. The container name "/ng.1.5" is already in use by container "5e1f"."#;
        assert_eq!(
            refusal(409, text(creates)),
            RuntimeError::Unfinished(text(creates))
        );
        for passing in [
            "network swarmlet-default not found",
            "Address already in use",
        ] {
            assert_eq!(
                refusal(404, text(passing)),
                RuntimeError::Refused(text(passing))
            );
        }
        assert_eq!(
            refusal(500, text("no space")),
            RuntimeError::Refused(text("no space"))
        );
    }

    #[tokio::test]
    async fn a_refused_start_is_recognized_in_the_context_of_newer_engines() {
        type Kind = fn(String) -> RuntimeError;
        let cases: [(&str, &str, Kind); 5] = [
            (
                "404 Not Found",
                "network swarmlet-default not found",
                RuntimeError::Refused,
            ),
            (
                "403 Forbidden",
                "Address already in use",
                RuntimeError::Refused,
            ),
            (
                "500 Error",
                "Bind for 10.0.0.1:20000 failed: port is already allocated",
                RuntimeError::PortTaken,
            ),
            (
                "500 Error",
                "failed to bind host port 10.0.0.1:20000/tcp: address already in use",
                RuntimeError::PortTaken,
            ),
            (
                "400 Bad Request",
                "exec: \"network x\": executable file not found",
                RuntimeError::Rejected,
            ),
        ];
        // Docker 28 and later have the second.
        for context in ["", "failed to set up container networking: "] {
            for (status, cause, expected) in cases {
                let message = format!("{context}{cause}");
                let body = serde_json::json!({"message": message}).to_string();
                let (runtime, _, _directory) = fake_engine::runtime(move |_| http((status, &body)));
                let started = runtime
                    .connect_and_start(&fake::task(5, |_| {}), "5e1f")
                    .await;
                assert_eq!(started, Err(expected(message)));
            }
        }
    }
}
