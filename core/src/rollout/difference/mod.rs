//! Lists the fields in which two specifications differ, for people.
//!
//! A field has the name of its flag, followed by the name of its entry: `image`, `env DEBUG`. The list may end up in
//! the log of a pipeline, so it leaves out values that may be secret: see `values`.
//!
//! No field can be forgotten. Structs are taken apart without `..`, so a new field does not compile until it is
//! compared, and plain settings come from their table. The true values are compared, and not their texts. The parts of
//! [`edit`](crate::edit) do not fit here: they omit what the cluster fills in, and digests of their texts are stored.

mod found;
#[cfg(test)]
mod tests;
mod values;

use std::fmt;

use serde::Serialize;

use crate::model::{
    Check, ContainerSpec, DnsConfig, EngineOptions, FileSpec, HealthCheck, LogDriver, NetworkSpec,
    NodeSpec, Placement, ResourceRequirements, Resources, ServiceSpec, Setting, Sidecar, TaskSpec,
    printable,
};

use found::Found;
use values::{hidden, number, text};

/// Stands for a value that may be secret.
pub const HIDDEN: &str = "(hidden)";

/// One field that differs. `Display` gives one printable line: `replicas: 1 -> 3`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Difference {
    /// Its name. A list has one difference for each entry that is added or removed, all with the same name.
    pub field: String,
    /// The old value, or [`HIDDEN`]; `None` if there was none.
    pub old: Option<String>,
    /// The new value, or [`HIDDEN`]; `None` if there is none. It equals `old` if the part that differs is not shown.
    pub new: Option<String>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short = |value: Option<&str>| value.map_or("(none)".to_owned(), values::short);
        let change = match (self.old.as_deref(), self.new.as_deref()) {
            (None, Some(HIDDEN)) => format!("added {HIDDEN}"),
            (Some(HIDDEN), None) => "removed".to_owned(),
            (Some(HIDDEN), Some(HIDDEN)) => format!("changed {HIDDEN}"),
            (None, None) => "changed".to_owned(),
            (old, new) if old == new => {
                format!("{} has changed in a part that is not shown", short(old))
            }
            (old, new) => format!("{} -> {}", short(old), short(new)),
        };
        f.write_str(&printable(&format!("{}: {change}", self.field)))
    }
}

/// The differences between two specifications of a service. The list is empty only if they are equal.
#[must_use]
pub fn between(old: &ServiceSpec, new: &ServiceSpec) -> Vec<Difference> {
    let ServiceSpec {
        name,
        labels,
        mode,
        autoscale,
        task,
        ports,
        depends_on,
        pre_start,
        // Such a job is never changed.
        one_off: _,
        // In the table of settings.
        triggers: _,
        primary: _,
        lb: _,
        update: _,
        release: _,
        rollback: _,
        docker_form,
        origins,
    } = old;
    let mut found = Found::default();
    found.value("name", name, &new.name, text);
    tasks(&mut found, task, &new.task);
    sidecars(&mut found, old, new);
    let [old_mode, new_mode] = [*mode, new.mode].map(values::mode);
    for ((field, old), (_, new)) in old_mode.iter().zip(&new_mode) {
        found.value(field, old, new, Clone::clone);
    }
    found.value("autoscale", autoscale, &new.autoscale, |one| text(&(*one)?));
    let ranges = |ports| Vec::from_iter(crate::model::PortSpec::ranges(ports));
    found.list("publish", &ranges(ports), &ranges(&new.ports), values::port);
    found.list(
        "depends-on",
        depends_on,
        &new.depends_on,
        values::dependency,
    );
    found.value("pre-start", pre_start, &new.pre_start, |steps| {
        steps.first().and_then(hidden)
    });
    found.map("label", labels, &new.labels, values::unless_secret);
    for setting in Setting::all() {
        if setting.get(old) != setting.get(new) {
            let [old, new] = [old, new].map(|spec| values::setting(setting, spec));
            found.push(&setting.flag(), old, new);
        }
    }
    // These change along with most other fields, and matter only if they are the whole difference.
    if found.is_empty() {
        found.value("notes on changes by hand", origins, &new.origins, |_| None);
        found.value(
            "form in Docker's API",
            docker_form,
            &new.docker_form,
            |_| None,
        );
    }
    if found.is_empty() {
        found.value("other settings", old, new, |_| None);
    }
    found.into()
}

/// The differences between two specifications of a node.
#[must_use]
pub fn between_nodes(old: &NodeSpec, new: &NodeSpec) -> Vec<Difference> {
    let NodeSpec {
        role,
        availability,
        labels,
    } = old;
    let mut found = Found::default();
    found.value("role", role, &new.role, text);
    found.value("availability", availability, &new.availability, text);
    found.map("label", labels, &new.labels, values::unless_secret);
    found.into()
}

/// The differences between two specifications of a network.
#[must_use]
pub fn between_networks(old: &NetworkSpec, new: &NetworkSpec) -> Vec<Difference> {
    let NetworkSpec {
        forward,
        // These never change.
        name: _,
        labels: _,
        internal: _,
        subnet: _,
        mtu: _,
    } = old;
    let mut found = Found::default();
    found.value("forward", forward, &new.forward, text);
    found.into()
}

/// The differences between two versions of a secret or a config.
#[must_use]
pub fn between_files(old: &FileSpec, new: &FileSpec) -> Vec<Difference> {
    let FileSpec {
        name,
        labels,
        content,
        is_template,
    } = old;
    let mut found = Found::default();
    found.value("name", name, &new.name, text);
    found.value("content", content, &new.content, hidden);
    found.value("template", is_template, &new.is_template, text);
    found.map("label", labels, &new.labels, values::unless_secret);
    found.into()
}

fn tasks(found: &mut Found, old: &TaskSpec, new: &TaskSpec) {
    let TaskSpec {
        containers,
        resources: ResourceRequirements {
            limits,
            reservations,
        },
        // In the table of settings.
        restart: _,
        placement,
        force_update,
        defaults,
        log_driver,
        networks,
    } = old;
    if let Some((old, new)) = containers.first().zip(new.container()) {
        container(found, old, new);
    }
    amounts(found, "limit", limits, &new.resources.limits);
    amounts(found, "reserve", reservations, &new.resources.reservations);
    places(found, placement, &new.placement);
    found.list("network", networks, &new.networks, values::network);
    let [old_log, new_log] = [log_driver, &new.log_driver].map(|driver| match driver.clone() {
        Some(LogDriver { name, options }) => (Some(name), options),
        None => Default::default(),
    });
    found.value("log-driver", &old_log.0, &new_log.0, Clone::clone);
    found.map("log-opt", &old_log.1, &new_log.1, values::unless_secret);
    found.value("force", force_update, &new.force_update, text);
    found.value("defaults", defaults, &new.defaults, |&schema| {
        Some(format!("version 0.{}", schema.max(1)))
    });
}

/// Compares the sidecars that have the same name, each as if it were a service.
fn sidecars(found: &mut Found, old: &ServiceSpec, new: &ServiceSpec) {
    let [old_names, new_names] = [old, new].map(|spec| {
        let names = spec.task.sidecars().map(|one| one.name.as_str());
        names.collect::<Vec<_>>()
    });
    found.texts("sidecar", &old_names, &new_names);
    for before in &old.task.containers {
        let Some(Sidecar {
            name,
            // These two are part of the service that stands for the sidecar.
            resources: _,
            log_driver: _,
            after,
            may_complete,
        }) = &before.sidecar
        else {
            continue;
        };
        let mut later = new.task.containers.iter();
        let later = later.find_map(|one| {
            let sidecar = one.sidecar.as_ref().filter(|it| it.name == *name)?;
            Some((one, sidecar))
        });
        let Some((later, sidecar)) = later else {
            continue;
        };
        let field = |field: &str| format!("sidecar {name} {field}");
        // Both get the old task around them, so that a change of the task is listed only once.
        if let Some((one, other)) = old.of_sidecar(before).zip(old.of_sidecar(later)) {
            for change in between(&one, &other) {
                found.push(&field(&change.field), change.old, change.new);
            }
        }
        found.list(
            &field("depends-on"),
            after,
            &sidecar.after,
            values::dependency,
        );
        found.value(
            &field("may complete"),
            may_complete,
            &sidecar.may_complete,
            text,
        );
    }
}

fn container(found: &mut Found, old: &ContainerSpec, new: &ContainerSpec) {
    let ContainerSpec {
        image,
        entrypoint,
        args,
        env,
        labels,
        mounts,
        secrets,
        configs,
        local,
        health,
        check,
        // In the table of settings.
        settings: _,
        engine,
        platforms,
        registry_auth,
        // Only later containers have it: see `sidecars`.
        sidecar: _,
        // The image has its digest.
        stored_image: _,
    } = old;
    found.value("image", image, &new.image, text);
    found.value("platforms of the image", platforms, &new.platforms, |all| {
        values::joined(all)
    });
    let auth = |auth: &Option<_>| auth.as_ref().and_then(hidden);
    found.value(
        "registry credentials",
        registry_auth,
        &new.registry_auth,
        auth,
    );
    let words = |words: &Vec<String>| words.first().and_then(hidden);
    found.value("entrypoint", entrypoint, &new.entrypoint, words);
    found.value("args", args, &new.args, words);
    let [old_env, new_env] = [env, &new.env].map(|env| values::variables(env));
    found.map("env", &old_env, &new_env, |_, _| HIDDEN.to_owned());
    found.map(
        "container-label",
        labels,
        &new.labels,
        values::unless_secret,
    );
    found.list("mount", mounts, &new.mounts, values::mount);
    found.files("secret", secrets, &new.secrets);
    found.files("config", configs, &new.configs);
    found.list("relative path", local, &new.local, |it| {
        let (target, uid, gid, mode) = (&it.target, it.uid, it.gid, it.mode);
        format!("target={target},uid={uid},gid={gid},mode={mode:04o}")
    });
    // The timing of both checks is in the table of settings.
    let test = |HealthCheck { test, timing: _ }| test;
    let [old_test, new_test] =
        [health, &new.health].map(|one| one.clone().map(test).unwrap_or_default());
    found.value("health-cmd", &old_test, &new_test, values::health);
    let probe = |Check { probe, timing: _ }| probe;
    let [old_probe, new_probe] = [check, &new.check].map(|one| one.clone().map(probe));
    found.value("check", &old_probe, &new_probe, |probe| {
        probe.as_ref().map(values::probe)
    });
    options(found, engine, &new.engine);
}

fn options(found: &mut Found, old: &EngineOptions, new: &EngineOptions) {
    let EngineOptions {
        cap_add,
        cap_drop,
        groups,
        devices,
        gpus,
        dns: DnsConfig {
            nameservers,
            search,
            options,
        },
        hosts,
        security,
        sysctls,
        ulimits,
        // In the table of settings.
        settings: _,
    } = old;
    found.texts("cap-add", cap_add, &new.cap_add);
    found.texts("cap-drop", cap_drop, &new.cap_drop);
    found.texts("group", groups, &new.groups);
    found.texts("device", devices, &new.devices);
    found.texts("gpus", gpus, &new.gpus);
    found.texts("dns", nameservers, &new.dns.nameservers);
    found.texts("dns-search", search, &new.dns.search);
    found.texts("dns-option", options, &new.dns.options);
    found.texts("host", hosts, &new.hosts);
    found.texts("security-opt", security, &new.security);
    found.map("sysctl", sysctls, &new.sysctls, |_, value| value.clone());
    found.texts("ulimit", ulimits, &new.ulimits);
}

fn amounts(found: &mut Found, kind: &str, old: &Resources, new: &Resources) {
    let Resources {
        nano_cpus,
        memory_bytes,
        pids,
        generic,
    } = old;
    found.value(
        &format!("{kind}-cpu"),
        nano_cpus,
        &new.nano_cpus,
        |&amount| values::cpus(amount),
    );
    found.value(
        &format!("{kind}-memory"),
        memory_bytes,
        &new.memory_bytes,
        |&amount| values::bytes(amount),
    );
    found.value(&format!("{kind}-pids"), pids, &new.pids, number);
    found.map("generic-resource", generic, &new.generic, |_, amount| {
        amount.to_string()
    });
}

fn places(found: &mut Found, old: &Placement, new: &Placement) {
    let Placement {
        constraints,
        preferences,
        max_replicas,
        platforms,
        strategy,
    } = old;
    found.texts("constraint", constraints, &new.constraints);
    found.texts("placement-pref", preferences, &new.preferences);
    found.value(
        "replicas-max-per-node",
        max_replicas,
        &new.max_replicas,
        number,
    );
    found.texts("platform", platforms, &new.platforms);
    found.value("placement-strategy", strategy, &new.strategy, |one| {
        text(&(*one)?)
    });
}
