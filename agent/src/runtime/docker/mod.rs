//! Runs tasks as containers of a Docker engine (API 1.41, Docker 20.10, and later).
//!
//! All state is in the engine: labels contain the cluster, node, task and ports. So an agent without any stored data
//! finds its containers again, and ignores those of other agents. [`identity`] decides which of several containers
//! with the same labels belongs to the task.

mod attach;
mod cache;
mod calls;
mod cleanup;
mod clients;
mod copy;
mod copy_owner;
mod covering;
mod create;
mod creations;
mod directories;
mod drill;
mod durability;
mod engine_resolver;
mod events;
mod exec;
mod files;
mod firewall;
mod host_mounts;
mod hosts;
mod identity;
mod image;
mod inner_volumes;
mod inspect;
mod interfaces;
mod kills;
mod load;
mod load_archive;
mod local_paths;
mod log;
mod login;
mod mounts;
mod network;
mod observe;
mod older_mounts;
mod options;
mod other_nodes;
mod pulls;
mod read_ahead;
mod recent;
mod record;
#[cfg(test)]
mod release_tests;
mod resolve;
mod rotation;
mod selftest_image;
mod shutdown;
mod slot_data;
mod slot_moves;
mod start_period;
mod steps;
mod storage;
mod swarm_writers;
mod user;
mod user_namespace;
mod volume_files;
mod volume_users;
mod volumes;
mod writable;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use swarmlet_core::cleanup::Unused;
use swarmlet_core::model::{
    ContainerStatus, NetworkId, NodeId, RegistryAuth, ResolvedImage, Resources, RuntimeKind, Task,
    TaskId, TaskPort,
};
use swarmlet_registry as registry;
use tokio::sync::Mutex;

use self::cache::Cache;
use self::calls::{Answer, MOST_REASON, reason, root_cause};
use self::clients::Clients;
use self::creations::Creations;
use self::directories::Directories;
use self::durability::Durability;
use self::firewall::Firewall;
use self::identity::Identities;
use self::inspect::Requests;
use self::kills::Kills;
pub use self::other_nodes::NodeContainer;
use self::pulls::Pulls;
use self::recent::Recent;
use self::rotation::Unlimited;
use self::shutdown::Restarts;
use self::user_namespace::RemappedRoot;
use super::copy::ContainerFiles;
use super::exec::{ExecCommand, Execution};
use super::exits::Exits;
use super::log::{LogLine, LogQuery};
use super::volume::{HostVolume, HostVolumes, WrittenMount};
use super::{
    Container, ContainerProcesses, Engine, FirewallRules, Listed, OpenError, Runtime, RuntimeError,
    RuntimeEvent, Scope, go_arch,
};

/// The engine's default address.
pub const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// Time limit of a call. An engine under load may take seconds for an answer. An engine that takes longer than this
/// hangs.
const CALL_DEADLINE: Duration = Duration::from_secs(30);

/// Time limit of a ping, which is cheap for the engine.
const PING_DEADLINE: Duration = Duration::from_secs(2);

/// Names of the container labels.
mod label {
    pub(super) const CLUSTER: &str = "swarmlet.cluster.id";
    pub(super) const NODE: &str = "swarmlet.node.id";
    /// Tells an earlier node from another node of the same machine; see [`other_nodes`](super::other_nodes).
    pub(super) const DIRECTORY: &str = "swarmlet.node.directory";
    pub(super) const SERVICE: &str = "swarmlet.service.id";
    pub(super) const SERVICE_NAME: &str = "swarmlet.service.name";
    pub(super) const TASK: &str = "swarmlet.task.id";
    pub(super) const TASK_NAME: &str = "swarmlet.task.name";
    pub(super) const PORTS: &str = "swarmlet.task.ports";
    /// The `VOLUME`s of the image at which a mount already had files, one per line.
    pub(super) const FOUND_FILES: &str = "swarmlet.task.found-files";
    /// The network whose address the balancer and the checks use; see [`hosts`](super::hosts).
    pub(super) const MAIN_NETWORK: &str = "swarmlet.task.network";
    pub(super) const NETWORK: &str = "swarmlet.network.id";
    /// The run of the engine that started the container; see [`shutdown`](super::shutdown).
    pub(super) const ENGINE_RUN: &str = "swarmlet.engine.run";
}

/// Runs tasks as containers.
#[derive(Debug, Clone)]
pub struct DockerRuntime {
    host: String,
    exits: Exits,
    identities: Identities,
    kills: Kills,
    cache: Cache,
    recent: Recent,
    restarts: Restarts,
    /// The inspections that lists have requested.
    inspections: Requests,
    starts: Requests,
    creations: Creations,
    clients: Clients,
    pulls: Pulls,
    durability: Durability,
    firewall: Firewall,
    directories: Directories,
    unlimited_logs: Unlimited,
    volume_searches: volume_files::VolumeSearches,
    /// Whether no container has data to carry over: see [`inner_volumes`].
    has_no_coverings: Arc<AtomicBool>,
    /// Held while [`slot_data`] moves.
    slot_moves: Arc<Mutex<()>>,
    /// Set by [`Runtime::keep_volumes`].
    keeps_volumes: Arc<AtomicBool>,
    /// The networks that the engine has had since the last failed start. Held while networks are changed.
    networks: Arc<Mutex<BTreeSet<NetworkId>>>,
    /// Number of the engine's CPUs in billionths, as last reported; zero before the first report.
    nano_cpus: Arc<AtomicU64>,
    /// As last reported; `None` without `userns-remap`.
    remapped_root: Arc<std::sync::Mutex<Option<RemappedRoot>>>,
    /// The engine's `data-root`, as last reported.
    data_root: Arc<std::sync::Mutex<Option<PathBuf>>>,
    /// The directory of the Docker configuration with this node's own registry credentials.
    docker_config: Option<PathBuf>,
    ecr: Arc<swarmlet_aws::ecr::Passwords>,
}

impl DockerRuntime {
    /// Creates a runtime for the engine at `host` (`unix://PATH` or `tcp://HOST:PORT`), or for the local engine if
    /// `host` is `None`. The engine need not be running yet.
    ///
    /// # Errors
    /// [`OpenError::InvalidHost`] for any other form.
    pub fn new(host: Option<&str>) -> Result<Self, OpenError> {
        let host = host.filter(|host| !host.is_empty()).unwrap_or(DEFAULT_HOST);
        let known = ["unix://", "tcp://", "http://"].iter().any(|scheme| {
            host.strip_prefix(scheme)
                .is_some_and(|rest| !rest.is_empty())
        });
        if !known {
            return Err(OpenError::InvalidHost(host.to_owned()));
        }
        Ok(Self {
            host: host.to_owned(),
            exits: Exits::default(),
            identities: Identities::default(),
            kills: Kills::default(),
            cache: Cache::default(),
            recent: Recent::default(),
            restarts: Restarts::default(),
            inspections: Requests::default(),
            starts: Requests::default(),
            creations: Creations::default(),
            clients: Clients::default(),
            pulls: Pulls::default(),
            durability: Durability::default(),
            firewall: Firewall::default(),
            directories: Directories::default(),
            unlimited_logs: Unlimited::default(),
            volume_searches: volume_files::VolumeSearches::default(),
            has_no_coverings: Arc::default(),
            slot_moves: Arc::default(),
            keeps_volumes: Arc::default(),
            networks: Arc::default(),
            nano_cpus: Arc::default(),
            remapped_root: Arc::default(),
            data_root: Arc::default(),
            docker_config: registry::config_dir(),
            ecr: Arc::default(),
        })
    }

    async fn describe_engine(&self) -> Result<Engine, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let info = self.call(CALL_DEADLINE, client.info()).await?.value()?;
        let storage = storage::directories(&info);
        *self
            .data_root
            .lock()
            .unwrap_or_else(PoisonError::into_inner) =
            info.docker_root_dir.as_ref().map(PathBuf::from);
        *self
            .remapped_root
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = RemappedRoot::of(&info);
        let labels = info
            .labels
            .unwrap_or_default()
            .iter()
            .map(|label| match label.split_once('=') {
                Some((name, value)) => (name.to_owned(), value.to_owned()),
                None => (label.clone(), String::new()),
            })
            .collect::<BTreeMap<_, _>>();
        let number = |value: Option<i64>| value.and_then(|n| u64::try_from(n).ok());
        let (Some(version), Some(cpus), Some(memory_bytes)) = (
            info.server_version.filter(|version| !version.is_empty()),
            number(info.ncpu),
            number(info.mem_total),
        ) else {
            return Err(self.strange("the version, CPUs or memory are missing"));
        };
        let nano_cpus = cpus.saturating_mul(1_000_000_000);
        self.nano_cpus.store(nano_cpus, Ordering::Relaxed);
        Ok(Engine {
            version,
            labels,
            resources: Resources {
                nano_cpus,
                memory_bytes,
                ..Resources::default()
            },
            arch: go_arch(&info.architecture.unwrap_or_default()).to_owned(),
            storage,
        })
    }
}

impl Runtime for DockerRuntime {
    fn kind(&self) -> RuntimeKind {
        RuntimeKind::Docker
    }

    fn engine_address(&self) -> Option<&str> {
        Some(&self.host)
    }

    fn describe(&self) -> BoxFuture<'_, Result<Engine, RuntimeError>> {
        self.describe_engine().boxed()
    }

    fn alive(&self) -> BoxFuture<'_, Result<(), RuntimeError>> {
        async move {
            let client = self.client(PING_DEADLINE)?;
            self.call(PING_DEADLINE, client.ping()).await?.value()?;
            Ok(())
        }
        .boxed()
    }

    fn firewall_rules(&self) -> BoxFuture<'_, FirewallRules> {
        self.check_firewall().boxed()
    }

    fn resolve<'a>(
        &'a self,
        image: &'a str,
        auth: Option<&'a RegistryAuth>,
    ) -> BoxFuture<'a, Result<Option<ResolvedImage>, RuntimeError>> {
        self.resolve_image(image, auth).boxed()
    }

    fn prepare<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a Task,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        async move {
            // Checked first, so that an invalid task is refused before anything is pulled.
            create::body(scope, task, &[])?;
            self.check_subpaths(task).await?;
            match task.spec.container() {
                Some(container) => {
                    self.have_image(scope, container).await?;
                    self.directories.provide(scope, container).await?;
                    self.check_chains(scope, task).await
                }
                None => Err(RuntimeError::Rejected(
                    "the task has no container".to_owned(),
                )),
            }
        }
        .boxed()
    }

    fn start<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a Task,
        ports: &'a [TaskPort],
    ) -> BoxFuture<'a, Result<Container, RuntimeError>> {
        self.start_task(scope, task, ports, None).boxed()
    }

    fn start_sidecar<'a>(
        &'a self,
        scope: &'a Scope,
        part: &'a Task,
        main: &'a Container,
    ) -> BoxFuture<'a, Result<Container, RuntimeError>> {
        self.start_task(scope, part, &[], Some(main)).boxed()
    }

    fn recognize(&self, task: &TaskId, container: &str) {
        self.identities.recognize(task, container);
    }

    fn still_runs(&self, task: &TaskId, container: &ContainerStatus) -> bool {
        self.exits.watch(task, &container.id, container.pid)
    }

    fn processes(&self, _scope: &Scope) -> Vec<ContainerProcesses> {
        self.identities.processes()
    }

    fn evict(&self, _scope: &Scope, container: &ContainerProcesses) -> std::io::Result<()> {
        self.kills.evict(container)
    }

    fn inspect<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<Option<Container>, RuntimeError>> {
        async move {
            let found = self.inspect_task(scope, task).await?;
            if let Some(container) = &found {
                self.carry_over_after(container).await;
            }
            // A successor on this node tries again, and reports the error.
            if !found.as_ref().is_some_and(Container::is_running)
                && let Err(error) = self.leave_slot_data(|writer| writer.task == task.as_str()).await
            {
                tracing::warn!(%error, "the data of an ended container is still in its anonymous volume");
            }
            Ok(found)
        }
        .boxed()
    }

    fn list<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Listed, RuntimeError>> {
        self.list_tasks(scope).boxed()
    }

    fn events(&self, scope: &Scope) -> BoxStream<'static, RuntimeEvent> {
        let events = stream::select(self.exits.events(), events::stream(self.clone(), scope));
        // It has no events itself, and runs as long as the others are read.
        let watching = stream::once(self.clone().watch_restarts()).flat_map(|()| stream::empty());
        stream::select(events, watching).boxed()
    }

    fn stop<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
        grace: Duration,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.stop_task(scope, task, grace).boxed()
    }

    fn remove<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.remove_task(scope, task).boxed()
    }

    fn reserve_volumes<'a>(&'a self, task: &'a Task) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.reserve_slot_volumes(task).boxed()
    }

    fn keep_volumes(&self) {
        self.keeps_volumes.store(true, Ordering::Relaxed);
    }

    fn tidy_networks<'a>(
        &'a self,
        scope: &'a Scope,
        used: &'a BTreeSet<NetworkId>,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.remove_unused_networks(scope, used).boxed()
    }

    fn unused<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<Unused>, RuntimeError>> {
        self.find_unused(scope).boxed()
    }

    fn discard<'a>(
        &'a self,
        scope: &'a Scope,
        id: &'a str,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.discard_unused(scope, id).boxed()
    }

    fn volumes(&self) -> BoxFuture<'_, Result<HostVolumes, RuntimeError>> {
        self.list_named().boxed()
    }

    fn volume<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<HostVolume>, RuntimeError>> {
        self.inspect_named(name).boxed()
    }

    fn create_volume<'a>(
        &'a self,
        name: &'a str,
        labels: &'a BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<HostVolume, RuntimeError>> {
        self.create_named(name, labels).boxed()
    }

    fn remove_volume<'a>(
        &'a self,
        name: &'a str,
        identity: &'a str,
    ) -> BoxFuture<'a, Result<(), RuntimeError>> {
        self.remove_named(name, identity).boxed()
    }

    fn pending_data<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<PathBuf>, RuntimeError>> {
        async move { Ok([self.pending_for(name).await?, self.pending_slot_data(name)].concat()) }
            .boxed()
    }

    fn complete_volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let carried = self.carry_over(move |volume, _| volume.is_below(name), None);
        async move {
            carried.await?;
            self.complete_slot_volume(name).await
        }
        .boxed()
    }

    fn volume_users<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<String>, RuntimeError>> {
        self.running_with(name).boxed()
    }

    fn written_mounts<'a>(
        &'a self,
        node: &'a NodeId,
    ) -> BoxFuture<'a, Result<Vec<WrittenMount>, RuntimeError>> {
        self.list_written(node).boxed()
    }

    fn volume_events(&self) -> BoxStream<'static, ()> {
        self.named_events()
    }

    fn logs(
        &self,
        scope: &Scope,
        task: &TaskId,
        query: LogQuery,
    ) -> BoxStream<'static, Result<LogLine, RuntimeError>> {
        let (runtime, scope, task) = (self.clone(), scope.clone(), task.clone());
        super::tail::whole_lines(query, move |query| {
            log::stream(runtime.clone(), &scope, &task, query)
        })
    }

    fn container_files<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
    ) -> BoxFuture<'a, Result<Box<dyn ContainerFiles>, RuntimeError>> {
        self.open_files(scope, task).boxed()
    }

    fn exec<'a>(
        &'a self,
        scope: &'a Scope,
        task: &'a TaskId,
        command: ExecCommand,
    ) -> BoxFuture<'a, Result<Execution, RuntimeError>> {
        self.start_exec(scope, task, command).boxed()
    }

    fn attach<'a>(&'a self, task: &'a TaskId) -> BoxFuture<'a, Result<Execution, RuntimeError>> {
        self.clients.join(task).boxed()
    }
}

fn scope_labels(scope: &Scope) -> Vec<String> {
    vec![
        format!("{}={}", label::CLUSTER, scope.cluster),
        format!("{}={}", label::NODE, scope.node),
    ]
}

#[cfg(test)]
mod fake_engine;
#[cfg(test)]
mod identity_tests;
#[cfg(test)]
mod start_tests;
#[cfg(test)]
mod strange_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engines_have_addresses_of_known_form() {
        for host in [
            None,
            Some(""),
            Some("unix:///x"),
            Some("tcp://127.0.0.1:2375"),
        ] {
            assert!(DockerRuntime::new(host).is_ok(), "{host:?}");
        }
        for host in ["/var/run/docker.sock", "unix://", "ssh://host", "docker"] {
            let error = DockerRuntime::new(Some(host)).unwrap_err().to_string();
            assert!(error.contains(&format!("{host:?}")), "{error}");
        }
    }

    #[tokio::test]
    async fn an_engine_that_is_away_is_unavailable() {
        let runtime = DockerRuntime::new(Some("unix:///nonexistent/docker.sock")).unwrap();
        let error = runtime.describe().await.unwrap_err();
        assert!(
            matches!(&error, RuntimeError::Unavailable(text) if text.contains("/nonexistent/docker.sock")),
            "{error}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn an_engine_that_hangs_is_unavailable() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let _listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let runtime = DockerRuntime::new(Some(&format!("unix://{}", socket.display()))).unwrap();
        let error = runtime.describe().await.unwrap_err();
        assert!(
            matches!(&error, RuntimeError::Unavailable(text) if text.ends_with("does not respond")),
            "{error}"
        );
    }
}
