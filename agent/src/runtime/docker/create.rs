//! Converts a task to the engine's request for a new container.

use std::collections::HashMap;
use std::time::Duration;

use bollard::models::{
    ContainerCreateBody, HealthConfig, HostConfig, HostConfigLogConfig, NetworkingConfig,
    PortBinding, PortMap, RestartPolicy, RestartPolicyNameEnum,
};
use swarmlet_core::model::{
    ContainerSpec, EngineNetwork, HealthCheck, HealthTest, LogDriver, PortMode, Task, TaskPort,
};

use super::observe::ports_to_text;
use super::{directories, engine_resolver, files, label, mounts, network, options};
use crate::runtime::cpu_quota::CpuQuota;
use crate::runtime::placeholder::{expand, expand_hostname, expand_mount};
use crate::runtime::{RuntimeError, Scope, generic};

/// Returns the request body for creating a task's container.
///
/// # Errors
/// [`RuntimeError::Rejected`] for an unknown placeholder.
pub(super) fn body(
    scope: &Scope,
    task: &Task,
    ports: &[TaskPort],
) -> Result<ContainerCreateBody, RuntimeError> {
    let Some(container) = task.spec.container() else {
        return Err(RuntimeError::Rejected(
            "the task has no container".to_owned(),
        ));
    };
    let mut env = container
        .env
        .iter()
        .map(|entry| expand(entry, scope, task))
        .collect::<Result<Vec<_>, _>>()?;
    env.extend(generic::variables(task).map(|(name, value)| format!("{name}={value}")));
    let hostname = container
        .settings
        .hostname
        .as_deref()
        .map(|name| expand_hostname(name, scope, task))
        .transpose()?;
    let list = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
    let first_endpoint = network::endpoints(task).into_iter().next();
    Ok(ContainerCreateBody {
        image: Some(container.image.clone()),
        // Without a host name the engine uses the container's id, which distinguishes tasks.
        hostname,
        domainname: container.settings.domainname.clone(),
        user: container.settings.user.clone(),
        env: Some(env),
        // For the engine, an empty list removes the image's entrypoint and keeps its command.
        entrypoint: match container.entrypoint.as_slice() {
            [only] if only.is_empty() => Some(Vec::new()),
            words => list(words),
        },
        cmd: list(&container.args),
        working_dir: container.settings.workdir.clone(),
        stop_signal: container.settings.stop_signal.clone(),
        stop_timeout: Some(seconds(container.settings.stop_grace_period())),
        healthcheck: container.health.as_ref().map(health),
        tty: container.engine.settings.tty,
        open_stdin: container.engine.settings.open_stdin,
        // Otherwise the end of the client's input would not reach the command.
        stdin_once: task.spec.needs_client().then_some(true),
        labels: Some(labels(scope, task, container, ports)),
        exposed_ports: Some(ports.iter().map(port_key).collect()),
        host_config: Some(host_config(scope, task, container, ports)?),
        networking_config: first_endpoint.map(|first| NetworkingConfig {
            endpoints_config: Some([first].into()),
        }),
        ..ContainerCreateBody::default()
    })
}

fn host_config(
    scope: &Scope,
    task: &Task,
    container: &ContainerSpec,
    ports: &[TaskPort],
) -> Result<HostConfig, RuntimeError> {
    let limits = &task.spec.resources.limits;
    let reservations = &task.spec.resources.reservations;
    let amount = |value: u64| (value != 0).then(|| i64::try_from(value).unwrap_or(i64::MAX));
    let sockets = task.spec.docker_sockets();
    let expanded = container
        .mounts
        .iter()
        .filter(|mount| !sockets.contains(&mount.target.as_str()))
        .map(|mount| expand_mount(mount, scope, task))
        .map(|mount| mount.map(|mount| directories::located(scope, mount)))
        .collect::<Result<Vec<_>, _>>()?;
    let mounts = expanded
        .iter()
        .filter_map(|mount| mounts::mount(mount).transpose())
        .chain(network::resolver_mount(scope, task).map(Ok))
        .chain(
            sockets
                .iter()
                .map(|target| Ok(mounts::docker_socket(scope, target))),
        )
        .chain(files::mounts(scope, task, container))
        .collect::<Result<Vec<_>, RuntimeError>>()?;
    let own_network = task.spec.engine_network();
    let small_cpu = CpuQuota::of(limits.nano_cpus).filter(|cpu| cpu.needs_long_period());
    Ok(HostConfig {
        network_mode: match own_network {
            Some(network) => Some(network.name().to_owned()),
            None => task.networks.first().map(network::name),
        },
        nano_cpus: amount(limits.nano_cpus).filter(|_| small_cpu.is_none()),
        cpu_quota: small_cpu.and_then(|cpu| amount(cpu.quota_us)),
        cpu_period: small_cpu.and_then(|cpu| amount(cpu.period_us)),
        memory: amount(limits.memory_bytes),
        pids_limit: amount(limits.pids),
        memory_reservation: amount(reservations.memory_bytes),
        // `mounts` instead of `binds`, because the engine would create a directory for a bind with a missing source.
        mounts: (!mounts.is_empty()).then_some(mounts),
        tmpfs: mounts::temporary(&expanded),
        // In the host's network, the container itself listens on its ports.
        port_bindings: (own_network != Some(EngineNetwork::Host))
            .then(|| bindings(scope, task, ports)),
        // Without a log driver the engine uses its own default, as configured by its administrator.
        log_config: task.spec.log_driver.as_ref().map(log_config),
        // The orchestrator restarts a service with a new task, so the engine must not restart the container as well.
        restart_policy: Some(RestartPolicy {
            name: Some(RestartPolicyNameEnum::NO),
            maximum_retry_count: None,
        }),
        ..engine_resolver::configure(task, options::host_config(&container.engine))
    })
}

/// Reduces a CPU limit to the number of CPUs of the engine's machine. Engines refuse a larger limit, although it only
/// means that the task may use all CPUs.
pub(super) fn cap_cpus(body: &mut ContainerCreateBody, machine: u64) {
    let limit = body
        .host_config
        .as_mut()
        .and_then(|host| host.nano_cpus.as_mut());
    if let (Some(limit), Ok(machine @ 1..)) = (limit, i64::try_from(machine)) {
        *limit = machine.min(*limit);
    }
}

fn bindings(scope: &Scope, task: &Task, ports: &[TaskPort]) -> PortMap {
    let mut bindings: PortMap = HashMap::new();
    for port in ports {
        let address = match port.mode {
            PortMode::Ingress if task.is_private(port.protocol, port.target) => continue,
            PortMode::Ingress => scope.advertise.to_string(),
            PortMode::Host => {
                let mut specs = task.ports.iter().filter(|spec| {
                    let same = (spec.mode, spec.target, spec.protocol);
                    same == (port.mode, port.target, port.protocol)
                });
                let spec = specs.find(|spec| [0, port.host].contains(&spec.published));
                // Without an address, the engine binds all IPv4 and IPv6 addresses.
                let address = spec.and_then(|spec| spec.address);
                address
                    .map(|address| address.to_string())
                    .unwrap_or_default()
            }
        };
        bindings
            .entry(port_key(port))
            .or_default()
            .get_or_insert_default()
            .push(PortBinding {
                host_ip: Some(address),
                host_port: Some(port.host.to_string()),
            });
    }
    bindings
}

fn labels(
    scope: &Scope,
    task: &Task,
    container: &ContainerSpec,
    ports: &[TaskPort],
) -> HashMap<String, String> {
    let mut labels: HashMap<String, String> = container
        .labels
        .iter()
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    let own = [
        (label::CLUSTER, scope.cluster.to_string()),
        (label::NODE, scope.node.to_string()),
        (
            label::DIRECTORY,
            super::other_nodes::directory(scope).display().to_string(),
        ),
        (label::SERVICE, task.service.to_string()),
        (label::SERVICE_NAME, task.service_name.clone()),
        (label::TASK, task.id.to_string()),
        (label::TASK_NAME, task.name()),
        (label::PORTS, ports_to_text(ports)),
        // Portainer, cAdvisor and log collectors find the service of a container by these.
        ("com.docker.swarm.node.id", scope.node.to_string()),
        ("com.docker.swarm.service.id", task.service.to_string()),
        ("com.docker.swarm.service.name", task.service_name.clone()),
        ("com.docker.swarm.task", String::new()),
        ("com.docker.swarm.task.id", task.id.to_string()),
        ("com.docker.swarm.task.name", task.container_name()),
    ];
    // Added last, so that a user's labels cannot hide a container from its agent.
    labels.extend(own.map(|(name, value)| (name.to_owned(), value)));
    labels
}

fn port_key(port: &TaskPort) -> String {
    format!("{}/{}", port.target, port.protocol)
}

fn health(check: &HealthCheck) -> HealthConfig {
    let nanoseconds =
        |value: Option<Duration>| value.map(|d| i64::try_from(d.as_nanos()).unwrap_or(i64::MAX));
    HealthConfig {
        test: Some(match &check.test {
            // For the engine, an empty list means "as in the image".
            HealthTest::Inherit => Vec::new(),
            HealthTest::Shell(command) => vec!["CMD-SHELL".to_owned(), command.clone()],
            HealthTest::Exec(command) => {
                let mut test = vec!["CMD".to_owned()];
                test.extend_from_slice(command);
                test
            }
            HealthTest::Disabled => vec!["NONE".to_owned()],
        }),
        interval: nanoseconds(check.timing.interval),
        timeout: nanoseconds(check.timing.timeout),
        retries: check.timing.retries.map(i64::from),
        start_period: nanoseconds(check.timing.start_period),
        start_interval: nanoseconds(check.timing.start_interval),
    }
}

fn log_config(driver: &LogDriver) -> HostConfigLogConfig {
    let options = driver.options.clone();
    HostConfigLogConfig {
        typ: Some(driver.name.clone()),
        config: Some(options.into_iter().collect()),
    }
}

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis().div_ceil(1000)).unwrap_or(i64::MAX)
}

#[cfg(test)]
#[path = "create_tests.rs"]
mod tests;
