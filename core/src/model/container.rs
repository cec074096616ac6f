//! What a task runs: its container, resources, health check and restart policy.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::check::Check;
use super::dependency::Dependency;
use super::engine::EngineOptions;
use super::file::{self, FileReference};
use super::image::ImageReference;
use super::local_path::LocalPath;
use super::log::LogDriver;
use super::mount::Mount;
use super::network::{Attachment, Network};
use super::node::Platform;
use super::placement::Placement;
use super::ports::PortSpec;
use super::resources::ResourceRequirements;
use super::settings::{ContainerSettings, HealthTiming, RestartPolicy};

/// The template for the tasks of a service.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct TaskSpec {
    /// The main container, followed by its [sidecars](Sidecar).
    pub containers: Vec<ContainerSpec>,
    /// Resource limits and reservations of the main container.
    pub resources: ResourceRequirements,
    /// When an ended task is replaced.
    #[serde(skip_serializing_if = "RestartPolicy::is_empty")]
    pub restart: RestartPolicy,
    /// Which nodes the tasks may run on.
    pub placement: Placement,
    /// A counter. A new value replaces all tasks, even if nothing else has changed.
    pub force_update: u64,
    /// The schema whose [defaults](crate::defaults) apply; zero for those of version 0.1.0. The leader sets it.
    #[serde(skip)]
    pub defaults: u32,
    /// Where the container's output is stored; `None` means the engine's default.
    pub log_driver: Option<LogDriver>,
    /// The networks of the container. Empty: the network [`Network::DEFAULT`]. An
    /// [`EngineNetwork`](super::EngineNetwork) excludes all others.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<Attachment>,
}

impl TaskSpec {
    /// The value of [`defaults`](Self::defaults) from which containers meet what they meet under Docker Compose.
    pub const COMPOSE_DEFAULTS: u32 = 2;

    /// The value of [`defaults`](Self::defaults) from which the instance metadata service is closed to containers.
    pub const CLOSED_METADATA: u32 = 7;

    /// Whether its containers may connect to the instance metadata service. They share one network.
    #[must_use]
    pub fn may_reach_metadata(&self) -> bool {
        let mut containers = self.containers.iter();
        self.defaults < Self::CLOSED_METADATA
            || self.engine_network() == Some(super::EngineNetwork::Host)
            || containers.any(|container| container.settings.instance_metadata())
    }

    /// Whether the defaults of version 0.2 apply. If not, containers must behave as under version 0.1.0.
    #[must_use]
    pub fn has_compose_defaults(&self) -> bool {
        self.defaults >= Self::COMPOSE_DEFAULTS
    }

    /// The main container; `None` only if the specification was never validated.
    #[must_use]
    pub fn container(&self) -> Option<&ContainerSpec> {
        self.containers.first()
    }

    /// The networks of the cluster that the container is in, each with the service's further names in it.
    pub fn attachments(&self) -> impl Iterator<Item = (&str, &[String])> {
        let unnamed = self
            .networks
            .is_empty()
            .then_some((Network::DEFAULT, &[][..]));
        let named = self.networks.iter().filter(|one| one.is_in_cluster());
        named
            .map(|one| (one.network.as_str(), one.aliases.as_slice()))
            .chain(unnamed)
    }

    /// The same specification with all defaults filled in. `ports` are the published ports of the service.
    #[must_use]
    pub fn in_effect(&self, ports: &[PortSpec]) -> Self {
        let mut spec = self.clone();
        spec.restart = self.restart.in_effect();
        spec.placement = self.placement.in_effect();
        for container in &mut spec.containers {
            container.settings = container.settings.in_effect();
            container.engine = container.engine.in_effect();
            container.check = container.check.as_ref().map(|check| check.in_effect(ports));
        }
        spec
    }
}

/// One container of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerSpec {
    /// Image reference (`docker` runtime) or path of an executable (`process` runtime).
    pub image: String,
    /// Replaces the image's entrypoint, unless empty. One empty word removes the image's entrypoint.
    #[serde(rename = "Command")]
    pub entrypoint: Vec<String>,
    /// Replaces the image's arguments, unless empty.
    pub args: Vec<String>,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    /// Labels of the container, not of the service.
    pub labels: BTreeMap<String, String>,
    /// Files and volumes that are mounted.
    pub mounts: Vec<Mount>,
    /// Secrets as files.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        serialize_with = "file::secrets"
    )]
    pub secrets: Vec<FileReference>,
    /// Configs as files.
    #[serde(
        skip_serializing_if = "Vec::is_empty",
        serialize_with = "file::configs"
    )]
    pub configs: Vec<FileReference>,
    /// What the relative paths of a Compose file add to the mounts and configs, sorted by target.
    #[serde(rename = "LocalPaths", skip_serializing_if = "Vec::is_empty")]
    pub local: Vec<LocalPath>,
    /// Replaces the image's health check.
    #[serde(rename = "Healthcheck")]
    pub health: Option<HealthCheck>,
    /// A check that the node's agent runs from outside the container, in addition to `health`.
    pub check: Option<Check>,
    /// Present for each container of a task but the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<Sidecar>,
    /// Settings with a single value.
    #[serde(flatten)]
    pub settings: ContainerSettings,
    /// Options that only a container engine has.
    #[serde(flatten)]
    pub engine: EngineOptions,
    /// The platforms that the image supports, according to its registry; a node must match one of them. Empty if
    /// the registry was not queried, or did not know.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<Platform>,
    /// The blobs of `image` if the cluster stores it; nodes then never ask a registry. The leader sets this, and `image`
    /// is then the [reference](super::StoredImage::reference) of that version.
    #[serde(skip)]
    pub stored_image: Option<super::ImageContent>,
    /// Registry credentials for `image`, used by every node that pulls it.
    #[serde(skip)]
    pub registry_auth: Option<RegistryAuth>,
}

impl ContainerSpec {
    /// Grace period of a container that specifies none.
    pub const DEFAULT_STOP_GRACE_PERIOD: Duration = super::settings::STOP_GRACE_PERIOD;

    /// Whether the registry credentials of one container also apply to the other. This is the case if both images
    /// are in the same registry, however their names are written, or if neither is in one.
    #[must_use]
    pub fn shares_registry(&self, other: &Self) -> bool {
        let registry = |image: &str| {
            let reference = image.parse::<ImageReference>().ok()?;
            Some(reference.registry().to_owned())
        };
        registry(&self.image) == registry(&other.image)
    }
}

/// What a container needs to run next to the main container of a task, in its network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Sidecar {
    /// Its name for logs and commands, in the form of a service's name.
    pub name: String,
    /// Its limits, and what it adds to the reservations of the task.
    pub resources: ResourceRequirements,
    /// Where its output is stored; `None` means the engine's default.
    pub log_driver: Option<LogDriver>,
    /// The earlier containers of the task that it waits for. The main one has the name of the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<Dependency>,
    /// Whether the task continues after this container has ended with exit code 0.
    pub may_complete: bool,
}

impl Sidecar {
    /// The maximum number in one task. Each step of a task asks the engine about all of its containers.
    pub const MAX_PER_TASK: usize = 15;
}

/// Registry credentials in the form of Docker's `X-Registry-Auth` header (base64 of a JSON object). They are never
/// printed.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct RegistryAuth(pub String);

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryAuth(…)")
    }
}

/// A health check: a command that the engine runs inside the container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthCheck {
    /// The command.
    pub test: HealthTest,
    /// Intervals and thresholds.
    #[serde(flatten)]
    pub timing: HealthTiming,
}

impl HealthCheck {
    /// The start period if neither the service nor its image has one. It is half of the default progress deadline, so
    /// that an update fails with the output of the check.
    pub const DEFAULT_START_PERIOD: Duration = Duration::from_secs(5 * 60);
}

/// The command of a health check.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub enum HealthTest {
    /// The image's own command, with different timing.
    #[default]
    Inherit,
    /// A command for the container's shell.
    Shell(String),
    /// A program with its arguments, for images without a shell.
    Exec(Vec<String>),
    /// No check, not even the image's own.
    Disabled,
}
