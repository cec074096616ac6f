//! Changes of a service specification, as data.
//!
//! A client names the settings that it wants to change, not the resulting specification. The manager applies the edit to
//! the current specification. If the service is changed at the same moment, the manager applies the edit again to the
//! result, so neither change is lost.

mod autoscale;
mod engine;
mod files;
mod origins;
mod parts;
mod ports;
#[cfg(test)]
mod tests;
mod triggers;

use std::collections::BTreeMap;
use std::fmt::Display;

use crate::model::settings::Group;
use crate::model::{
    Attachment, Autoscale, Check, CheckTiming, Constraint, ContainerSettings, ContainerSpec,
    FileKind, FileReference, HealthCheck, HealthTest, HealthTiming, InvalidSpec, LbConfig,
    LogDriver, Mount, Platform, PortSpec, Preference, PrimaryCheck, RegistryAuth, ReleaseConfig,
    Resources, RestartPolicy, Section, ServiceMode, ServiceSpec, Strategy, TaskSpec, Triggers,
    UpdateConfig,
};

pub use autoscale::keep_autoscaling;
pub use engine::{EngineEdit, EngineKeys};
pub use origins::{Direction, Undone, note_changes_by_hand, origins_of_file, undone, undone_by};
pub use parts::compose_key;

/// A change of a service. Removals come first, so that one edit can replace an entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceEdit {
    /// Entries to remove.
    pub remove: EntryKeys,
    /// Entries to add. An entry with the same key is replaced.
    pub add: Entries,
    /// Settings to replace.
    pub set: ServiceSettings,
    /// Replaces all tasks, even if nothing else changes.
    pub force: bool,
    /// Changes of options that only container engines have.
    pub engine: EngineEdit,
}

/// What identifies the entries of a specification.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the fields are named as in the specification")]
pub struct EntryKeys {
    pub labels: Vec<String>,
    pub container_labels: Vec<String>,
    /// Names of variables.
    pub env: Vec<String>,
    /// Paths in the container.
    pub mounts: Vec<String>,
    /// Ports as `service ls` shows them. If only `target` is given, it is either of the two numbers.
    pub ports: Vec<PortSpec>,
    pub constraints: Vec<Constraint>,
    pub preferences: Vec<Preference>,
    pub platforms: Vec<Platform>,
    pub generic: Vec<String>,
    /// Names of networks.
    pub networks: Vec<String>,
    /// Names of secrets.
    pub secrets: Vec<String>,
    /// Names of configs.
    pub configs: Vec<String>,
}

/// Entries of a specification.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the fields are named as in the specification")]
pub struct Entries {
    pub labels: BTreeMap<String, String>,
    pub container_labels: BTreeMap<String, String>,
    /// `NAME=value` pairs.
    pub env: Vec<String>,
    pub mounts: Vec<Mount>,
    pub ports: Vec<PortSpec>,
    pub constraints: Vec<Constraint>,
    pub preferences: Vec<Preference>,
    pub platforms: Vec<Platform>,
    pub generic: BTreeMap<String, u64>,
    pub networks: Vec<Attachment>,
    pub secrets: Vec<FileReference>,
    pub configs: Vec<FileReference>,
}

/// Settings with a single value. Absent ones stay as they are. An empty text or zero removes a setting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the fields are named as in the specification")]
pub struct ServiceSettings {
    pub image: Option<String>,
    pub entrypoint: Option<Vec<String>>,
    pub args: Option<Vec<String>>,
    pub registry_auth: Option<RegistryAuth>,
    pub replicas: Option<u32>,
    pub max_concurrent: Option<u32>,
    /// Only its range counts.
    pub autoscale: Option<Autoscale>,
    pub autoscale_cpu: Option<u32>,
    pub no_autoscale: bool,
    pub triggers: Triggers,
    /// The check that finds the primary.
    pub primary: PrimaryCheck,
    pub limits: ResourceSettings,
    pub reservations: ResourceSettings,
    pub restart: RestartPolicy,
    pub max_replicas: Option<u32>,
    pub strategy: Option<Strategy>,
    pub log_driver: Option<String>,
    /// New options replace all existing ones.
    pub log_options: BTreeMap<String, String>,
    pub container: ContainerSettings,
    /// A command for the container's shell; an empty one means the image's own.
    pub health_command: Option<String>,
    pub health: HealthTiming,
    /// Disables the health check, including the image's own.
    pub no_health: bool,
    /// A new probe keeps the intervals and thresholds of the previous one.
    pub check: Option<Check>,
    pub check_timing: CheckTiming,
    pub no_check: bool,
    pub lb: LbConfig,
    pub update: UpdateConfig,
    pub release: ReleaseConfig,
    pub rollback: UpdateConfig,
}

/// Amounts of resources to replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the fields are named as in the specification")]
pub struct ResourceSettings {
    pub nano_cpus: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub pids: Option<u64>,
}

/// Why an edit does not apply to a service.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// There is no such entry: its name was mistyped, or it was already removed.
    #[error("the service has no {what} {key}")]
    Missing {
        /// The kind of entry.
        what: &'static str,
        /// What was to be removed.
        key: String,
    },
    /// A number selects one port by its target and another one by its published port.
    #[error(
        "port {number} is ambiguous: the service publishes {one} and {other}: specify one of them"
    )]
    AmbiguousPort {
        /// The number.
        number: u16,
        /// The port with this target.
        one: String,
        /// The port that is published with this number.
        other: String,
    },
    /// The service does not publish this port.
    #[error("port {port} is not published: the service publishes {known}")]
    NotPublished {
        /// The port that was to be removed.
        port: String,
        /// The published ports.
        known: String,
    },
    /// The number of tasks depends on the nodes.
    #[error("replicas can only be used with replicated or replicated-job mode")]
    NotReplicated,
    /// The mode has no limit for tasks that run at the same time.
    #[error("max-concurrent can only be used with replicated-job mode")]
    NotReplicatedJob,
    /// Docker ignores options without a driver. Here they are an error, because otherwise a log could unexpectedly
    /// grow without limit.
    #[error("--log-opt needs --log-driver")]
    NoLogDriver,
    /// There is no check whose timing could be changed.
    #[error(
        "cannot change the check settings, because the service has no HTTP or TCP check: pass --check-http or \
        --check-tcp"
    )]
    NoCheck,
    /// `--force` asks for a run, which the job's triggers forbid.
    #[error(
        "the job runs only by its schedule: remove `manual: false` from its triggers to start it on request"
    )]
    NoManualRun,
    /// `--force` asks for a run without tasks.
    #[error("the job is scaled to zero: add --replicas 1 to start a run")]
    Suspended,
    /// The autoscaler would undo the change.
    #[error(
        "cannot set the number of tasks, because the autoscaler controls it: run `service update` with --autoscale \
         MIN..MAX, or with --no-autoscale"
    )]
    Autoscaled,
    /// There is no range.
    #[error("--autoscale-cpu needs --autoscale MIN..MAX")]
    NoAutoscale,
}

type Result<T = ()> = std::result::Result<T, EditError>;

impl ServiceEdit {
    /// Applies the edit. The result still has to be validated.
    ///
    /// # Errors
    /// [`EditError`] for the first part that does not apply.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result {
        let Self {
            remove,
            add,
            set,
            force,
            engine: _,
        } = self;
        let removed = Vec::from_iter(remove.labels.iter().map(|name| spec.stored_label(name)));
        edit_map("label", &mut spec.labels, &removed, &add.labels)?;
        ports::edit(&mut spec.ports, &remove.ports, &add.ports)?;
        spec.task.force_update = spec.task.force_update.wrapping_add(u64::from(*force));
        self.edit_task(&mut spec.task)?;
        set_numbers(&mut spec.mode, set)?;
        autoscale::edit(&mut spec.autoscale, set)?;
        triggers::edit(spec, self)?;
        spec.lb.set(&set.lb);
        spec.primary.edit(&set.primary);
        set_update(&mut spec.update, &set.update);
        set_release(&mut spec.release, &set.release);
        set_update(&mut spec.rollback, &set.rollback);
        Ok(())
    }

    /// The settings that the edit gives to a section of the specification.
    pub fn section_mut(&mut self, section: Section) -> &mut dyn Group {
        match section {
            Section::Container => &mut self.set.container,
            Section::Engine => &mut self.engine.add.settings,
            Section::Health => &mut self.set.health,
            Section::Check => &mut self.set.check_timing,
            Section::Restart => &mut self.set.restart,
            Section::Triggers => &mut self.set.triggers,
            Section::Lb => &mut self.set.lb,
            Section::Update => &mut self.set.update,
            Section::Release => &mut self.set.release,
            Section::Rollback => &mut self.set.rollback,
            Section::Primary => &mut self.set.primary,
        }
    }

    fn edit_task(&self, task: &mut TaskSpec) -> Result {
        let Self {
            remove, add, set, ..
        } = self;
        let placement = &mut task.placement;
        edit_list(
            "constraint",
            &mut placement.constraints,
            &remove.constraints,
            &add.constraints,
        )?;
        edit_list(
            "placement preference",
            &mut placement.preferences,
            &remove.preferences,
            &add.preferences,
        )?;
        edit_list(
            "platform",
            &mut placement.platforms,
            &remove.platforms,
            &add.platforms,
        )?;
        replace(&mut placement.max_replicas, set.max_replicas);
        placement.strategy = set.strategy.or(placement.strategy);
        task.restart.set(&set.restart);
        let (limits, reservations) = (&mut task.resources.limits, &mut task.resources.reservations);
        edit_map(
            "generic resource",
            &mut reservations.generic,
            &remove.generic,
            &add.generic,
        )?;
        set.limits.apply(limits);
        set.reservations.apply(reservations);
        set_log_driver(&mut task.log_driver, set)?;
        let name = |attachment: &Attachment| attachment.network.clone();
        remove_keys("network", &mut task.networks, &remove.networks, name)?;
        // A network keeps its position, because the order counts for the container.
        let mut added = add.networks.clone();
        for old in &mut task.networks {
            if let Some(index) = added.iter().position(|new| name(new) == name(old)) {
                *old = added.remove(index);
            }
        }
        task.networks.extend(added);
        // Only a Compose file changes sidecars.
        if let Some(container) = task.containers.first_mut() {
            self.edit_container(container)?;
        }
        Ok(())
    }

    fn edit_container(&self, container: &mut ContainerSpec) -> Result {
        let Self {
            remove, add, set, ..
        } = self;
        if let Some(image) = &set.image {
            set_image(container, image);
        }
        replace(&mut container.entrypoint, set.entrypoint.clone());
        replace(&mut container.args, set.args.clone());
        if set.registry_auth.is_some() {
            container.registry_auth.clone_from(&set.registry_auth);
        }
        let variable = |entry: &String| entry.split('=').next().unwrap_or_default().to_owned();
        remove_keys(
            "environment variable",
            &mut container.env,
            &remove.env,
            variable,
        )?;
        // The last value of a variable wins.
        container.env.extend(add.env.iter().cloned());
        edit_map(
            "container label",
            &mut container.labels,
            &remove.container_labels,
            &add.container_labels,
        )?;
        let target = |mount: &Mount| mount.target.clone();
        remove_keys("mount at", &mut container.mounts, &remove.mounts, target)?;
        let is_replaced = |mount: &Mount| add.mounts.iter().any(|new| new.target == mount.target);
        container.mounts.retain(|mount| !is_replaced(mount));
        container.mounts.extend(add.mounts.iter().cloned());
        let (secrets, configs) = (&mut container.secrets, &mut container.configs);
        files::edit(FileKind::Secret, secrets, &remove.secrets, &add.secrets)?;
        files::edit(FileKind::Config, configs, &remove.configs, &add.configs)?;
        container.settings.set(&set.container);
        self.engine.apply(&mut container.engine)?;
        set_health(&mut container.health, set);
        set_check(&mut container.check, set)
    }
}

impl ResourceSettings {
    fn apply(self, resources: &mut Resources) {
        replace(&mut resources.nano_cpus, self.nano_cpus);
        replace(&mut resources.memory_bytes, self.memory_bytes);
        replace(&mut resources.pids, self.pids);
    }
}

/// The specification with another number of tasks.
///
/// # Errors
/// The service cannot have this number of tasks. The text contains the service's name, because users scale several
/// services at once.
pub fn scaled(spec: &ServiceSpec, replicas: u32) -> std::result::Result<ServiceSpec, InvalidSpec> {
    let invalid = |reason: &dyn Display| InvalidSpec(format!("{}: {reason}", spec.name));
    if spec.autoscale.is_some() {
        return Err(invalid(&EditError::Autoscaled));
    }
    // Docker's text.
    let not_scalable = "scale can only be used with replicated or replicated-job mode";
    let mode = spec.mode.scaled(replicas);
    let scaled = ServiceSpec {
        mode: mode.ok_or_else(|| invalid(&not_scalable))?,
        ..spec.clone()
    };
    scaled.validate().map_err(|error| invalid(&error))?;
    Ok(scaled)
}

fn set_numbers(mode: &mut ServiceMode, set: &ServiceSettings) -> Result {
    if let Some(replicas) = set.replicas {
        *mode = mode.scaled(replicas).ok_or(EditError::NotReplicated)?;
    }
    if let Some(limit) = set.max_concurrent {
        let ServiceMode::ReplicatedJob { max_concurrent, .. } = mode else {
            return Err(EditError::NotReplicatedJob);
        };
        *max_concurrent = limit;
    }
    Ok(())
}

/// Docker's settings and ECS's percentages exclude each other. An edit with Docker's parallelism or order therefore
/// removes earlier percentages.
fn set_update(config: &mut UpdateConfig, given: &UpdateConfig) {
    if given.parallelism.is_some() || given.order.is_some() {
        config.min_healthy_percent = None;
        config.max_percent = None;
    }
    config.set(given);
}

/// A canary and blue-green exclude each other. An edit that asks for one therefore removes the other.
fn set_release(config: &mut ReleaseConfig, given: &ReleaseConfig) {
    if given.percent().is_some() {
        (config.strategy, config.canary) = (None, None);
    }
    config.set(given);
}

/// Replaces the image. Its platforms belong to the previous image. The credentials stay only if both images are in the
/// same registry: otherwise the owner of the new registry would receive them.
fn set_image(container: &mut ContainerSpec, image: &str) {
    let before = container.clone();
    image.clone_into(&mut container.image);
    container.platforms.clear();
    container.stored_image = None;
    if !container.shares_registry(&before) {
        container.registry_auth = None;
    }
}

fn set_log_driver(driver: &mut Option<LogDriver>, set: &ServiceSettings) -> Result {
    let options = || set.log_options.clone();
    match (&set.log_driver, &mut *driver) {
        (Some(name), _) if name.is_empty() && set.log_options.is_empty() => *driver = None,
        (Some(name), _) if !name.is_empty() => {
            *driver = Some(LogDriver {
                name: name.clone(),
                options: options(),
            });
        }
        (None, _) if set.log_options.is_empty() => {}
        (None, Some(driver)) => driver.options = options(),
        (Some(_), _) | (None, None) => return Err(EditError::NoLogDriver),
    }
    Ok(())
}

fn set_health(health: &mut Option<HealthCheck>, set: &ServiceSettings) {
    if set.no_health {
        *health = Some(HealthCheck {
            test: HealthTest::Disabled,
            ..HealthCheck::default()
        });
    } else if set.health_command.is_some() || !set.health.is_empty() {
        let health = health.get_or_insert_default();
        health.test = match &set.health_command {
            Some(command) if command.is_empty() => HealthTest::Inherit,
            Some(command) => HealthTest::Shell(command.clone()),
            None if health.test == HealthTest::Disabled => HealthTest::Inherit,
            None => health.test.clone(),
        };
        health.timing.set(&set.health);
    }
}

fn set_check(check: &mut Option<Check>, set: &ServiceSettings) -> Result {
    if set.no_check {
        *check = None;
    }
    if let Some(new) = &set.check {
        let timing = check
            .as_ref()
            .map(|old| old.timing.clone())
            .unwrap_or_default();
        let check = check.insert(Check {
            timing,
            ..new.clone()
        });
        check.timing.set(&new.timing);
    }
    match check {
        Some(check) => check.timing.set(&set.check_timing),
        None if set.check_timing.is_empty() => {}
        None => return Err(EditError::NoCheck),
    }
    Ok(())
}

fn replace<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// Existing entries keep their position.
fn edit_list<T: Clone + PartialEq + Display>(
    what: &'static str,
    list: &mut Vec<T>,
    removed: &[T],
    added: &[T],
) -> Result {
    remove_keys(what, list, removed, T::clone)?;
    for item in added {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
    Ok(())
}

fn edit_map<V: Clone>(
    what: &'static str,
    map: &mut BTreeMap<String, V>,
    removed: &[String],
    added: &BTreeMap<String, V>,
) -> Result {
    for key in removed {
        map.remove(key).ok_or_else(|| missing(what, key))?;
    }
    map.extend(added.clone());
    Ok(())
}

fn remove_keys<T, K: PartialEq + Display>(
    what: &'static str,
    list: &mut Vec<T>,
    removed: &[K],
    key: impl Fn(&T) -> K,
) -> Result {
    for removed in removed {
        if !list.iter().any(|item| key(item) == *removed) {
            return Err(missing(what, removed));
        }
    }
    list.retain(|item| !removed.contains(&key(item)));
    Ok(())
}

fn missing(what: &'static str, key: &impl Display) -> EditError {
    let key = key.to_string();
    EditError::Missing { what, key }
}
