//! `network_mode: service:X`: makes a service a sidecar in the tasks of X.
//!
//! A sidecar is first read like any service. [`join`] then moves its container into the specification of X, together
//! with what concerns the whole task: dependencies, constraints and labels. `core/src/model/sidecar.rs` has the design.

use std::collections::BTreeMap;

use swarmlet_core::model::{
    Condition, RestartCondition, Section, ServiceMode, ServiceSpec, Setting, Sidecar,
};

use crate::item::Item;
use crate::project::{Project, Service};
use crate::spelling::advice;
use crate::{jobs, order};

const KEY: &str = "network_mode";

/// Keys that would change the network, or that need a service. A silent loss would break the application.
const REFUSED: [&str; 14] = [
    "x-primary",
    "ports",
    "networks",
    "hostname",
    "domainname",
    "dns",
    "dns_opt",
    "dns_search",
    "extra_hosts",
    "x-check-http",
    "x-check-tcp",
    "pre_start",
    "x-schedule",
    "deploy.resources.reservations.generic_resources",
];

/// Keys about the whole task that the table of settings lacks. Anchors often give them to all services of a file.
const IGNORED: [&str; 10] = [
    "scale",
    "deploy.mode",
    "deploy.replicas",
    "deploy.placement.preferences",
    "deploy.placement.max_replicas_per_node",
    "x-autoscale",
    "x-autoscale-cpu",
    "x-max-concurrent",
    "x-placement-strategy",
    "x-unhealthy-action",
];

/// The service whose network a service names, as in the file. A job is never a sidecar: `jobs` reports its key.
pub(crate) fn named<'a>(service: &Item<'a>) -> Option<&'a str> {
    let field = service.entry(KEY).filter(|_| !jobs::is_job(service))?;
    let is_text = !field.is_list() && !field.is_map();
    is_text.then(|| field.text())??.strip_prefix("service:")
}

/// The service in whose tasks a sidecar runs. It may name another sidecar. `None` after an error.
fn main_of<'a>(sidecar: &Item<'_>, project: &Project<'a>) -> Option<&'a str> {
    let field = sidecar.entry(KEY)?;
    let name = named(sidecar)?;
    match project.services.get(name) {
        Some(true) => {}
        Some(false) => {
            field.error(format!(
                "service {name} belongs to a profile that is not active: pass --profile with that profile, or put \
                 both services in that profile"
            ));
            return None;
        }
        None => {
            let known = project.services.keys().map(String::as_str);
            let known = known.filter(|known| *known != sidecar.name);
            let advice = advice(name, known, "add it, or remove the key");
            field.error(format!("service {name} is not defined: {advice}"));
            return None;
        }
    }
    let last = lenders(name, project).last()?;
    match named(last) {
        None => return Some(last.name),
        Some(next) if project.services.get(next) == Some(&true) => field.error(
            "the services refer to each other's network in a cycle: remove the key from one of them",
        ),
        // The sidecar that names a missing service reports it.
        Some(_) => {}
    }
    None
}

/// The service with this name, the one whose network it shares, and so on. A cycle is cut off.
fn lenders<'p, 'a>(
    name: &str,
    project: &'p Project<'a>,
) -> impl Iterator<Item = &'p Item<'a>> + use<'p, 'a> {
    let items = &project.items;
    let all = std::iter::successors(items.get(name), move |item| items.get(named(item)?));
    all.take(items.len())
}

/// The mode in which the mounts of a sidecar are read: a global task keeps its data on each node. `None` for other services.
pub(crate) fn mode(service: &Item<'_>, project: &Project<'_>) -> Option<ServiceMode> {
    let main = lenders(named(service)?, project).last()?;
    let mode = main.find("deploy.mode");
    Some(match mode.and_then(|mode| mode.text()) {
        Some("global" | "global-job") => ServiceMode::Global {},
        _ => ServiceMode::default(),
    })
}

/// Reports the keys that a service cannot have if it is a sidecar.
pub(crate) fn check_keys(sidecar: &Item<'_>) {
    let Some(main) = named(sidecar) else { return };
    let given = |key: &str| sidecar.find(key).filter(|field| !field.is_empty());
    for field in REFUSED.into_iter().filter_map(given) {
        field.error(format!(
            "the service is a sidecar in the tasks of {main}: move the key to {main}"
        ));
    }
    let of_task = Setting::all().filter(|setting| match setting.section {
        Section::Container
        | Section::Engine
        | Section::Health
        | Section::Check
        | Section::Primary => false,
        Section::Restart => setting.row.compose != "condition",
        _ => true,
    });
    let keys = of_task.map(Setting::compose_key);
    for key in keys.chain(IGNORED.map(str::to_owned)) {
        if let Some(field) = given(&key) {
            field.warn_ignored(
                "a sidecar takes this setting from the service whose network it shares: move the key to that service",
            );
        }
    }
}

/// Moves each sidecar into its main service. `items` are the services in the file, in the same order.
pub(crate) fn join(
    services: Vec<Service>,
    items: &[Item<'_>],
    project: &Project<'_>,
) -> Vec<Service> {
    let mut mains: BTreeMap<String, String> = BTreeMap::new();
    for item in items {
        if let Some(main) = main_of(item, project) {
            mains.insert(project.service_name(item.name), project.service_name(main));
        }
    }
    // After an error, each further one would only follow from it.
    let has_error = || {
        ["services", "jobs"]
            .iter()
            .any(|key| project.log.has_error_in(key))
    };
    if mains.is_empty() || has_error() {
        return services;
    }
    let is_sidecar = |service: &Service| mains.contains_key(&service.spec.name);
    let (mut sidecars, mut services): (Vec<_>, Vec<_>) = services.into_iter().partition(is_sidecar);
    // The order of the file must not matter: another order of the containers would replace the tasks.
    sidecars.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    let sidecars = order::sort(sidecars);
    for service in &mut services {
        check_dependencies(service, &mains, project);
        let name = service.spec.name.clone();
        let is_own = |one: &&Service| mains.get(&one.spec.name) == Some(&name);
        for sidecar in sidecars.iter().filter(is_own) {
            check_dependencies(sidecar, &mains, project);
            add(service, sidecar, &mains, &sidecars);
        }
        wait_for_tasks(&mut service.spec, &mains);
    }
    if !has_error() {
        order::check_cycles(&services, project);
        validate(&services, items, project);
    }
    services
}

/// The name of the service whose tasks have the container with this name.
fn task_of<'a>(name: &'a str, mains: &'a BTreeMap<String, String>) -> &'a str {
    mains.get(name).map_or(name, String::as_str)
}

/// Reports a dependency on a sidecar that can never be met.
fn check_dependencies(service: &Service, mains: &BTreeMap<String, String>, project: &Project<'_>) {
    let (name, Some((at, key))) = (&service.spec.name, &service.first_dependency) else {
        return;
    };
    for dependency in &service.spec.depends_on {
        let other = &dependency.service;
        let Some(main) = mains.get(other) else {
            continue;
        };
        if main == name {
            let text = format!(
                "{other} needs the network of this service, so it starts later: remove the dependency, or use pre_start"
            );
            project.log.error(at, key, text);
        } else if dependency.condition == Condition::Completed && main != task_of(name, mains) {
            let text = format!(
                "{other} is a sidecar of {main}, and does not complete separately: wait for {main} instead"
            );
            project.log.error(at, key, text);
        }
    }
}

/// Adds a sidecar to its main service. `all` are the sidecars of the stack.
fn add(main: &mut Service, sidecar: &Service, mains: &BTreeMap<String, String>, all: &[Service]) {
    let (spec, own) = (&mut main.spec, &sidecar.spec);
    let dependencies = own.depends_on.iter().cloned();
    let (mut after, outside): (Vec<_>, Vec<_>) =
        dependencies.partition(|one| task_of(&one.service, mains) == spec.name);
    // This holds for every sidecar, so adding it to the file replaces no task.
    after.retain(|one| one.service != spec.name || one.condition != Condition::Started);
    after.sort_by(|one, other| one.service.cmp(&other.service));
    let mut awaited = all.iter().flat_map(|other| &other.spec.depends_on);
    let is_awaited =
        awaited.any(|one| one.service == own.name && one.condition == Condition::Completed);
    let runs_once =
        sidecar.restart_key.is_some() && own.task.restart.condition() != RestartCondition::Any;
    for mut container in own.task.containers.clone() {
        container.sidecar = Some(Sidecar {
            name: own.name.clone(),
            resources: own.task.resources.clone(),
            log_driver: own.task.log_driver.clone(),
            after: after.clone(),
            may_complete: runs_once || is_awaited,
        });
        spec.task.containers.push(container);
    }
    if main.first_dependency.is_none() && !outside.is_empty() {
        main.first_dependency.clone_from(&sidecar.first_dependency);
    }
    spec.depends_on.extend(outside);
    let placement = &mut spec.task.placement;
    let constraints = &own.task.placement.constraints;
    placement.constraints.extend_from_slice(constraints);
    if placement.platforms.is_empty() {
        placement
            .platforms
            .clone_from(&own.task.placement.platforms);
    }
    for (name, value) in &own.labels {
        spec.labels
            .entry(name.clone())
            .or_insert_with(|| value.clone());
    }
    spec.normalize();
    main.sidecars.push(sidecar.clone());
}

/// Lets a service wait for the whole task where the file names a sidecar.
fn wait_for_tasks(spec: &mut ServiceSpec, mains: &BTreeMap<String, String>) {
    for mut dependency in std::mem::take(&mut spec.depends_on) {
        dependency.service = task_of(&dependency.service, mains).to_owned();
        if !spec.depends_on.contains(&dependency) {
            spec.depends_on.push(dependency);
        }
    }
}

/// Reports what is valid for each container, but not for their task.
fn validate(services: &[Service], items: &[Item<'_>], project: &Project<'_>) {
    for service in services.iter().filter(|one| !one.sidecars.is_empty()) {
        let is_its = |item: &&Item<'_>| project.service_name(item.name) == service.spec.name;
        if let (Err(error), Some(item)) = (service.spec.validate(), items.iter().find(is_its)) {
            item.error(error);
        }
    }
}
