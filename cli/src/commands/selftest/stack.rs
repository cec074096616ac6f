//! The temporary stack of a self-test: its lease, its services, and its end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow, bail};
use serde_json::{Value, json};
use swarmlet_compose::{NAMESPACE_LABEL, Source};
use swarmlet_core::model::{
    Content, FileKind, FileSpec, Forward, NetworkSpec, ServiceSpec, Task, TaskState,
};
use swarmlet_core::selftest::{self, LEASE};
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};

use super::protocol::{TASK_VARIABLE, digest, random_bytes};
use crate::client::{Client, ClientError, call, has_seen_stale, repeat};
use crate::waiting::Wait;

/// The network of the servers between which payloads travel. It is first by name, so it has their published ports.
pub(super) const MAIN_NETWORK: &str = "default";
pub(super) const KERNEL_NETWORK: &str = "kernel";
/// The network of all other services. The servers must not reach it.
pub(super) const OTHER_NETWORK: &str = "other";

/// Three renewals fit into a lease, so one may wait for an election.
const RENEW_EVERY: Duration = Duration::from_secs(25);

/// How often a run checks that its services still exist.
const WATCH_EVERY: Duration = Duration::from_secs(5);

pub(super) const REMOVED: &str = "another command has removed the test's stack";

const POLL: Duration = Duration::from_millis(400);

/// One run of the self-test.
pub(super) struct Stack<'a> {
    pub(super) client: &'a Client,
    pub(super) name: String,
    /// The password of its servers.
    pub(super) token: String,
    /// The time for one step, such as the start of a service.
    pub(super) timeout: Duration,
    /// The names of the services that it has created.
    services: RefCell<Vec<String>>,
}

impl<'a> Stack<'a> {
    /// Chooses a name and a token, and changes nothing yet.
    pub(super) fn new(client: &'a Client, timeout: Duration) -> Result<Self> {
        let number = random_bytes(4)?
            .iter()
            .fold(0, |number, byte| number << 8 | u32::from(*byte));
        let token = digest(&random_bytes(32)?)[..32].to_owned();
        Ok(Self {
            client,
            name: selftest::stack_name(number),
            token,
            timeout,
            services: RefCell::default(),
        })
    }

    /// The name of one of its objects in the cluster.
    pub(super) fn full_name(&self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    /// Creates the lease, or replaces it with a newer one.
    pub(super) async fn renew(&self) -> Result<(), ClientError> {
        let content = format!("renewed at {:?}\n", SystemTime::now());
        self.put_file(FileKind::Config, selftest::lease_name(&self.name), content)
            .await
    }

    /// Whether somebody has removed one of its services. All later failures would have wrong causes.
    pub(super) async fn is_removed(&self) -> bool {
        let created = self.services.borrow().clone();
        let Ok(services) = self.client.services().await else {
            return false;
        };
        !has_seen_stale()
            && created
                .iter()
                .any(|name| services.iter().all(|service| service.spec.name != *name))
    }

    /// Renews the lease until the stack is lost, and returns the reason.
    pub(super) async fn keep_alive(&self) -> anyhow::Error {
        // Unlike the monotonic clock, this one also runs while the computer is suspended.
        let mut renewed = SystemTime::now();
        loop {
            sleep(WATCH_EVERY).await;
            let (now, age) = (SystemTime::now(), renewed.elapsed().unwrap_or(RENEW_EVERY));
            if age >= LEASE - WATCH_EVERY {
                return anyhow!(
                    "this command has not reached the leader for {} s, so the leader removes the test",
                    age.as_secs()
                );
            }
            if self.is_removed().await {
                return anyhow!(REMOVED);
            }
            if age >= RENEW_EVERY && self.renew().await.is_ok() {
                renewed = now;
            }
        }
    }

    /// Creates the secret and the networks.
    pub(super) async fn prepare(&self, networks: &[(&str, Forward)]) -> Result<()> {
        self.put_file(
            FileKind::Secret,
            self.full_name("token"),
            self.token.clone(),
        )
        .await?;
        for (key, forward) in networks {
            let spec = NetworkSpec {
                name: self.full_name(key),
                labels: self.labels(),
                forward: *forward,
                ..NetworkSpec::default()
            };
            let request = v1::CreateNetworkRequest {
                spec: Some((&spec).into()),
            };
            call(self.client.control().create_network(request))
                .await
                .context("cannot create a network")?;
        }
        Ok(())
    }

    async fn put_file(
        &self,
        kind: FileKind,
        name: String,
        content: String,
    ) -> Result<(), ClientError> {
        let spec = FileSpec {
            name,
            labels: self.labels(),
            content: Content(content.into()),
            is_template: false,
        };
        let request = v1::CreateFileRequest {
            kind: v1::FileKind::from(kind).into(),
            spec: Some((&spec).into()),
            replace: true,
            ..v1::CreateFileRequest::default()
        };
        repeat(async || call(self.client.control().create_file(request.clone())).await)
            .await
            .map(drop)
    }

    fn labels(&self) -> BTreeMap<String, String> {
        [(NAMESPACE_LABEL.to_owned(), self.name.clone())].into()
    }

    /// Creates a service with these keys of a Compose file, and waits for its tasks.
    pub(super) async fn start(&self, key: &str, keys: Value) -> Result<Vec<Task>> {
        let spec = service_spec(&self.name, key, keys)?;
        let request = v1::CreateServiceRequest {
            allow_data_loss: false,
            spec: Some((&spec).into()),
            images: None,
        };
        call(self.client.control().create_service(request)).await?;
        self.services.borrow_mut().push(spec.name);
        self.running(key, |_| true).await
    }

    /// Replaces the specification of a service, and waits until the update has ended.
    pub(super) async fn update(&self, key: &str, keys: Value) -> Result<Vec<Task>> {
        let spec = service_spec(&self.name, key, keys)?;
        let request = v1::UpdateServiceRequest {
            id: spec.name.clone(),
            change: Some(v1::update_service_request::Change::Spec((&spec).into())),
            ..v1::UpdateServiceRequest::default()
        };
        repeat(async || call(self.client.control().update_service(request.clone())).await).await?;
        self.running(key, |_| true).await
    }

    /// Waits until a service has only running tasks of its current version, and all of them are `wanted`.
    pub(super) async fn running(
        &self,
        key: &str,
        wanted: impl Fn(&Task) -> bool,
    ) -> Result<Vec<Task>> {
        let (name, end) = (self.full_name(key), Instant::now() + self.timeout);
        let _wait = Wait::at_most(self.timeout, "the test's containers");
        loop {
            let service = repeat(async || self.client.service(&name).await).await?;
            let mut tasks =
                repeat(async || self.client.tasks(service.id.as_str(), "").await).await?;
            let has_failed =
                |task: &&Task| matches!(task.status.state, TaskState::Rejected | TaskState::Failed);
            if let Some(task) = tasks.iter().filter(|task| wanted(task)).find(has_failed) {
                bail!(
                    "a task has {}: {}",
                    if task.status.state == TaskState::Failed {
                        "failed"
                    } else {
                        "been rejected"
                    },
                    reason(task)
                );
            }
            tasks.retain(Task::is_live);
            let is_done = |task: &Task| {
                task.is_healthy()
                    && task.is_member()
                    && task.spec_version == service.spec_version
                    && wanted(task)
            };
            let is_complete = matches!(service.spec.mode, swarmlet_core::model::ServiceMode::Replicated { replicas } if replicas as usize == tasks.len());
            match tasks.iter().find(|task| !is_done(task)) {
                None if is_complete => return Ok(tasks),
                _ if Instant::now() < end => sleep(POLL).await,
                Some(task) => bail!(
                    "a task is still {} after {} s: {}",
                    task.status.state,
                    self.timeout.as_secs(),
                    reason(task)
                ),
                None => bail!("a task is still missing after {} s", self.timeout.as_secs()),
            }
        }
    }

    /// Gives up the lease, and waits until the leader has removed the stack.
    pub(super) async fn remove(&self) -> Result<()> {
        let end = Instant::now() + self.timeout;
        let _wait = Wait::at_most(self.timeout, "the leader to remove the test");
        loop {
            let left = repeat(async || self.end_lease_and_list().await).await?;
            if left.is_empty() {
                return Ok(());
            }
            if Instant::now() >= end {
                bail!(
                    "these still exist after {} s: {}",
                    self.timeout.as_secs(),
                    left.join(", ")
                );
            }
            sleep(POLL).await;
        }
    }

    /// The leader removes the secret after all services and their tasks, so these need no look.
    async fn end_lease_and_list(&self) -> Result<Vec<String>, ClientError> {
        let (client, lease) = (self.client, selftest::lease_name(&self.name));
        let mut names = Vec::new();
        for kind in FileKind::ALL {
            for file in client.files(kind, None).await? {
                if file.spec.name == lease && !file.replaced {
                    // The leader may have removed it meanwhile. Any other failure leaves it in the next list.
                    let _ = client.remove_file(kind, file.id.as_str()).await;
                }
                names.push(file.spec.name);
            }
        }
        names.extend(
            client
                .networks(None)
                .await?
                .into_iter()
                .map(|network| network.spec.name),
        );
        let volumes = call(
            client
                .control()
                .list_volumes(v1::ListVolumesRequest { name: None }),
        )
        .await?;
        names.extend(volumes.volumes.into_iter().map(|volume| volume.name));
        names.extend(
            volumes
                .node_volumes
                .into_iter()
                .flat_map(|list| list.volumes)
                .map(|copy| copy.name),
        );
        names.retain(|name| selftest::run_of(name) == Some(&self.name));
        Ok(names)
    }
}

fn reason(task: &Task) -> &str {
    task.status.error.as_deref().unwrap_or(&task.status.message)
}

/// Translates a service of the stack. Its containers have no privileges, reserve nothing, and have limited memory.
pub(super) fn service_spec(stack: &str, key: &str, keys: Value) -> Result<ServiceSpec> {
    let mut service = json!({
        "image": selftest::image_name(stack), "entrypoint": ["/swarmlet", "selftest-task"], "command": ["server"],
        "environment": {TASK_VARIABLE: "{{.Task.ID}}"}, "secrets": ["token"], "restart": "no",
        "read_only": true, "cap_drop": ["ALL"], "security_opt": ["no-new-privileges:true"],
        "mem_limit": "256m", "stop_grace_period": "2s",
    });
    for (name, value) in keys.as_object().into_iter().flatten() {
        service[name] = value.clone();
    }
    let external = |key: &str| json!({"external": true, "name": format!("{stack}_{key}")});
    let networks = [MAIN_NETWORK, KERNEL_NETWORK, OTHER_NETWORK].map(|key| (key, external(key)));
    let file = json!({
        "name": stack, "services": {key: service}, "networks": BTreeMap::from(networks),
        "secrets": {"token": external("token")}, "volumes": {"data": {}},
    });
    let source = Source {
        directory: "/".into(),
        ..Source::default()
    };
    let translated = swarmlet_compose::stack(&source, &|path| {
        if path.ends_with("compose.yaml") {
            Ok(file.to_string().into_bytes().into())
        } else {
            Err(ErrorKind::NotFound.into())
        }
    })?;
    Ok(translated
        .services
        .into_iter()
        .next()
        .context("the file has no service")?
        .spec)
}
