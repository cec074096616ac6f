//! One service: every key of Compose, and what becomes of it.

use swarmlet_core::edit::origins_of_file;
use swarmlet_core::model::{
    ContainerSpec, FileKind, LogDriver, NAMESPACE_LABEL, Platform, ServiceSpec,
};

use crate::item::Item;
use crate::message::Position;
use crate::project::{Project, Service};
use crate::spelling::advice;
use crate::values::{nano_cpus, size, words};
use crate::{
    blame, build, deploy, environment, extensions, files, health, jobs, mounts, networks, options,
    order, ports, pre_start, settings, sidecars, unsupported,
};

/// The label of a service with its image, as in Docker.
const IMAGE_LABEL: &str = "com.docker.stack.image";

/// The keys that a service may have besides those of the table of settings, for the advice about a misspelt one.
const KEYS: [&str; 47] = [
    "cap_add",
    "cap_drop",
    "command",
    "configs",
    "container_name",
    "cpus",
    "depends_on",
    "deploy",
    "devices",
    "dns",
    "dns_opt",
    "dns_search",
    "entrypoint",
    "env_file",
    "environment",
    "extends",
    "extra_hosts",
    "gpus",
    "group_add",
    "healthcheck",
    "image",
    "labels",
    "links",
    "logging",
    "mem_limit",
    "mem_reservation",
    "network_mode",
    "networks",
    "pids_limit",
    "platform",
    "ports",
    "pre_start",
    "profiles",
    "restart",
    "scale",
    "secrets",
    "security_opt",
    "sysctls",
    "tmpfs",
    "ulimits",
    "volumes",
    "volumes_from",
    "attach",
    "build",
    "develop",
    "expose",
    "pull_policy",
];

/// A service while its keys are read.
pub(crate) struct Draft<'a> {
    pub(crate) project: &'a Project<'a>,
    /// Its name in the file.
    pub(crate) name: &'a str,
    pub(crate) spec: ServiceSpec,
    pub(crate) container: ContainerSpec,
    pub(crate) first_dependency: Option<(Position, String)>,
    /// Names that containers use for services although no network has them as aliases: services with their further
    /// names.
    names: Vec<(String, String)>,
}

impl Draft<'_> {
    /// Gives a service a further name in all its networks.
    fn add_name(&mut self, item: &Item<'_>, service: &str, name: &str) {
        let services = &self.project.services;
        if !services.contains_key(service) {
            let known = services.keys().map(String::as_str);
            let advice = advice(service, known, "add it, or remove the link");
            item.error(format!("service {service} is not defined: {advice}"));
        } else if service != name && services.contains_key(name) {
            item.warn(format!(
                "{name} is the name of another service: containers do not find {service} by it, so choose another name"
            ));
        } else {
            self.names.push((service.to_owned(), name.to_owned()));
        }
    }

    /// Reads a key that has no section of its own in [`read`].
    fn field(&mut self, field: &Item<'_>) {
        let text = || field.text().map(str::to_owned);
        let (container, task) = (&mut self.container, &mut self.spec.task);
        match field.name {
            "image" => container.image = text().unwrap_or_default(),
            "command" => container.args = command(field).unwrap_or_default(),
            "entrypoint" => container.entrypoint = entrypoint(field),
            "healthcheck" if !field.is_null() => container.health = Some(health::read(field)),
            "labels" => container.labels.extend(field.map()),
            "logging" if !field.is_null() => task.log_driver = Some(logging(field)),
            "platform" if field.is_empty() => {}
            "platform" => task.placement.platforms.extend(field.parsed(platform)),
            "cpus" => task.resources.limits.nano_cpus = field.parsed(nano_cpus).unwrap_or_default(),
            "mem_limit" => {
                task.resources.limits.memory_bytes = field.parsed(size).unwrap_or_default()
            }
            "mem_reservation" => {
                task.resources.reservations.memory_bytes = field.parsed(size).unwrap_or_default()
            }
            "pids_limit" => task.resources.limits.pids = deploy::pids(field),
            "scale" => deploy::scale(field, self),
            "ports" => ports::read(field, self),
            "tmpfs" => mounts::tmpfs(field, self),
            "secrets" => files::references(field, FileKind::Secret, self),
            "configs" => files::references(field, FileKind::Config, self),
            "depends_on" => order::depends_on(field, self),
            "container_name" => {
                if let Some(name) = field.text() {
                    self.add_name(field, self.name, name);
                }
            }
            "links" => self.links(field),
            // No container works differently without these.
            "attach" | "develop" | "expose" => {}
            // These are read together with other keys.
            "build" | "pull_policy" | "pre_start" => {}
            "deploy" | "restart" | "environment" | "env_file" | "networks" | "profiles"
            | "healthcheck" | "logging" | "volumes" | "volumes_from" => {}
            _ => {
                if !options::read(field, self) && !unsupported::report(field) {
                    settings::other_key(field, "", &KEYS);
                }
            }
        }
    }

    /// `SERVICE` or `SERVICE:NAME`. Services find each other without links, so only further names have an effect.
    fn links(&mut self, field: &Item<'_>) {
        for item in field.items() {
            let link = item.text().unwrap_or_default();
            if let Some((service, name)) = link
                .split_once(':')
                .filter(|(service, name)| service != name)
            {
                self.add_name(&item, service, name);
            }
        }
    }
}

/// Reads a service. The second value has further names of services, for [`add_name`].
pub(crate) fn read(item: &Item<'_>, project: &Project<'_>) -> (Service, Vec<(String, String)>) {
    let namespace = || (NAMESPACE_LABEL.to_owned(), project.name.clone());
    let mut draft = Draft {
        project,
        name: item.name,
        spec: ServiceSpec {
            name: project.service_name(item.name),
            labels: [namespace()].into(),
            ..ServiceSpec::default()
        },
        container: ContainerSpec {
            labels: [namespace()].into(),
            ..ContainerSpec::default()
        },
        first_dependency: None,
        names: Vec::new(),
    };
    for field in item.entries() {
        if jobs::is_service_key(item, &field) {
            draft.field(&field);
        }
    }
    let build = build::read(item, &draft.container.image, project);
    if let Some(build) = &build {
        draft.container.image.clone_from(&build.image);
    }
    sidecars::check_keys(item);
    draft.spec.pre_start = pre_start::read(item, &draft.container.image, project);
    networks::attach(item, &mut draft);
    ports::without_mapping(item, &mut draft.spec);
    draft.container.env = environment::read(item, project);
    let section = item.entry("deploy").filter(|deploy| !deploy.is_null());
    if let Some(section) = &section {
        deploy::read(section, &mut draft);
    }
    draft.spec.task.restart = deploy::restart(item, section.as_ref());
    draft.spec.mode = sidecars::mode(item, project).unwrap_or(draft.spec.mode);
    order::after_lenders(item, &mut draft);
    mounts::volumes(item, &mut draft);
    let Draft {
        mut spec,
        container,
        first_dependency,
        names,
        ..
    } = draft;
    if container.image.is_empty() && !project.log.has_error_in(&item.path) {
        let field = item.entry("image");
        field
            .as_ref()
            .unwrap_or(item)
            .error("the service has no image: add image: NAME");
    }
    spec.labels
        .insert(IMAGE_LABEL.to_owned(), container.image.clone());
    spec.task.containers = vec![container];
    jobs::read(item, &mut spec);
    extensions::read(item, &mut spec);
    settings::read(item, &mut spec);
    deploy::pause_failed_rollback(item, &mut spec);
    health::clear_if_disabled(&mut spec);
    if let Err(error) = spec.fill_mounts() {
        item.entry("volumes")
            .as_ref()
            .unwrap_or(item)
            .error(error.to_string());
    }
    spec.normalize();
    spec.origins = origins_of_file(&spec);
    if !project.log.has_error_in(&item.path) {
        blame::validate(item, &spec);
    }
    let service = Service {
        spec,
        build,
        keeps_digest: build::keeps_digest(item),
        sidecars: Vec::new(),
        first_dependency,
        restart_key: deploy::restart_key(item, section.as_ref())
            .map(|key| (key.at.clone(), key.path.clone())),
    };
    (service, names)
}

/// Adds a name to all networks of a service, which `container_name` or `links` of any service introduced.
pub(crate) fn add_name(services: &mut [Service], service: &str, name: &str) {
    let has = |found: &&mut Service| found.spec.container_names().any(|one| one == service);
    let service = services.iter_mut().find(has);
    for attachment in service
        .into_iter()
        .flat_map(|service| &mut service.spec.task.networks)
        .filter(|attachment| attachment.is_in_cluster())
    {
        if !attachment.aliases.iter().any(|alias| alias == name) {
            attachment.aliases.push(name.to_owned());
        }
    }
}

/// A command as a list, or as a text that is split like in a shell. `None` without a value.
pub(crate) fn command(field: &Item<'_>) -> Option<Vec<String>> {
    if field.is_list() {
        return Some(field.texts());
    }
    field.parsed(words)
}

/// An empty entrypoint removes that of the image. As in Docker, the specification has one empty word for it.
pub(crate) fn entrypoint(field: &Item<'_>) -> Vec<String> {
    match command(field) {
        Some(words) if words.is_empty() => vec![String::new()],
        words => words.unwrap_or_default(),
    }
}

fn logging(section: &Item<'_>) -> LogDriver {
    let mut driver = LogDriver {
        name: LogDriver::DEFAULT.to_owned(),
        ..LogDriver::default()
    };
    for field in section.entries() {
        match field.name {
            "driver" => {
                if let Some(name) = field.text() {
                    name.clone_into(&mut driver.name);
                }
            }
            "options" => driver.options = field.map(),
            _ => field.unknown(&["driver", "options"]),
        }
    }
    driver
}

/// `linux/amd64`; a variant such as `v8` does not restrict the nodes.
fn platform(text: &str) -> Result<Platform, String> {
    let mut parts = text.splitn(3, '/');
    match (parts.next(), parts.next()) {
        (Some(os), arch) if !os.is_empty() => Ok(Platform {
            os: os.to_owned(),
            arch: arch.unwrap_or_default().to_owned(),
        }),
        _ => Err(format!(
            "invalid platform {text:?}: expected OS/ARCH, such as linux/arm64"
        )),
    }
}
