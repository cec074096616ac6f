//! From the model to canonical JSON. The table of fields removes empty values afterwards.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use swarmlet_core::model::{
    ContainerSpec, FileKind, FileReference, HealthCheck, HealthTest, Network, PortSpec, Resources,
    ServiceMode, ServiceSpec, TaskSpec, UpdateConfig,
};

use super::{privileges, settings, shape};
use crate::error::Result;
use crate::json::is_zero;

pub(super) fn service(spec: &ServiceSpec, networks: &[Network]) -> Result<Value> {
    let mode = match spec.mode {
        // Docker has no value for "no limit".
        ServiceMode::ReplicatedJob {
            max_concurrent: 0,
            total_completions,
        } => ServiceMode::ReplicatedJob {
            max_concurrent: total_completions,
            total_completions,
        },
        other => other,
    };
    let json = json!({
        "Name": spec.name,
        "Labels": spec.labels,
        "TaskTemplate": template(&spec.task, networks),
        "Mode": mode,
        "UpdateConfig": update(&spec.update),
        "RollbackConfig": update(&spec.rollback),
        "EndpointSpec": settings::encode(json!({"Ports": Value::from_iter(spec.ports.iter().map(port))}), &spec.lb),
    });
    shape::SERVICE.read(&json, &mut Vec::new())
}

pub(crate) fn task(spec: &TaskSpec, networks: &[Network]) -> Result<Value> {
    shape::TASK.read(&template(spec, networks), &mut Vec::new())
}

pub(crate) fn port(port: &PortSpec) -> Value {
    json!({"Protocol": port.protocol, "TargetPort": port.target, "PublishedPort": port.published, "PublishMode": port.mode})
}

/// The generic resources of a node or a task. A kind has either names or an amount.
pub(crate) fn generic(
    amounts: &BTreeMap<String, u64>,
    names: &BTreeMap<String, Vec<String>>,
) -> Value {
    let entries = amounts
        .iter()
        .flat_map(|(kind, count)| match names.get(kind) {
            Some(names) => names
                .iter()
                .map(|name| json!({"NamedResourceSpec": {"Kind": kind, "Value": name}}))
                .collect(),
            None => vec![json!({"DiscreteResourceSpec": {"Kind": kind, "Value": amount(*count)}})],
        });
    unless_zero(entries.collect())
}

pub(super) fn update(config: &UpdateConfig) -> Value {
    if config.is_empty() {
        return Value::Null;
    }
    settings::encode(json!({}), config)
}

pub(super) fn nanoseconds(duration: Option<Duration>) -> Value {
    json!(duration.map(|duration| amount(duration.as_nanos())))
}

fn template(task: &TaskSpec, networks: &[Network]) -> Value {
    let (restart, placement) = (&task.restart, &task.placement);
    let attachments = task.networks.iter().map(|one| {
        let network = networks.iter().find(|network| network.spec.name == one.network);
        json!({"Target": network.map_or(one.network.as_str(), |network| network.id.as_str()), "Aliases": one.aliases})
    });
    json!({
        "ContainerSpec": task.container().map(container),
        "Resources": unless_zero(json!({
            "Limits": resources(&task.resources.limits),
            "Reservations": resources(&task.resources.reservations),
        })),
        "RestartPolicy": (!restart.is_empty()).then(|| settings::encode(json!({}), restart)),
        "Placement": unless_zero(json!({
            "Constraints": placement.constraints,
            "Preferences": placement.preferences,
            "MaxReplicas": placement.max_replicas,
            "Platforms": placement.platforms,
        })),
        "Networks": Value::from_iter(attachments),
        "LogDriver": task.log_driver,
        "ForceUpdate": task.force_update,
    })
}

fn resources(resources: &Resources) -> Value {
    unless_zero(json!({
        "NanoCPUs": amount(resources.nano_cpus),
        "MemoryBytes": amount(resources.memory_bytes),
        "Pids": amount(resources.pids),
        "GenericResources": generic(&resources.generic, &BTreeMap::new()),
    }))
}

fn container(container: &ContainerSpec) -> Value {
    let engine = &container.engine;
    let json = json!({
        "Image": container.image,
        "Labels": container.labels,
        "Command": container.entrypoint,
        "Args": container.args,
        "Env": container.env,
        "Groups": engine.groups,
        "Sysctls": engine.sysctls,
        "CapabilityAdd": engine.cap_add,
        "CapabilityDrop": engine.cap_drop,
        "Ulimits": engine.ulimits,
        "Hosts": engine.hosts,
        "DNSConfig": unless_zero(json!(engine.dns)),
        "Healthcheck": container.health.as_ref().map(health),
        "Mounts": container.mounts,
        "Secrets": files(&container.secrets, FileKind::Secret),
        "Configs": files(&container.configs, FileKind::Config),
        "Privileges": privileges::encode(&engine.security),
    });
    settings::encode(
        settings::encode(json, &container.settings),
        &engine.settings,
    )
}

fn health(HealthCheck { test, timing }: &HealthCheck) -> Value {
    let test = match test {
        HealthTest::Inherit => json!([]),
        HealthTest::Disabled => json!(["NONE"]),
        HealthTest::Shell(script) => json!(["CMD-SHELL", script]),
        HealthTest::Exec(command) => ["CMD"]
            .into_iter()
            .chain(command.iter().map(String::as_str))
            .collect(),
    };
    settings::encode(json!({"Test": test}), timing)
}

fn files(files: &[FileReference], kind: FileKind) -> Value {
    let file = |file: &FileReference| {
        json!({
            "File": {"Name": file.target, "UID": file.uid.to_string(), "GID": file.gid.to_string(), "Mode": file.mode},
            format!("{kind}ID"): file.id,
            format!("{kind}Name"): file.name,
        })
    };
    files.iter().map(file).collect()
}

pub(super) fn amount(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn unless_zero(value: Value) -> Value {
    if is_zero(&value) { Value::Null } else { value }
}
