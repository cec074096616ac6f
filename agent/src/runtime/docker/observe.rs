//! Converts the engine's description of a container.

use std::net::IpAddr;

use bollard::models::{
    ContainerInspectResponse, ContainerState as EngineState, ContainerStateStatusEnum,
    HealthStatusEnum, HostConfig, NetworkSettings,
};
use swarmlet_core::model::{ContainerStatus, PortMode, Protocol, TaskId, TaskPort};

use super::label;
use crate::runtime::{Container, ContainerState, Health};

/// Maximum number of characters of a health check's output. The output is part of the task's status, which goes
/// through the managers' log.
const MOST_OUTPUT: usize = 200;

/// Converts a container; `None` if it belongs to no task. Kills for memory are added by [`super::kills`].
///
/// # Errors
/// The name of a required field that is missing.
pub(super) fn container(
    found: &ContainerInspectResponse,
) -> Result<Option<Container>, &'static str> {
    let id = found
        .id
        .clone()
        .ok_or("a container without an identifier")?;
    let state = found.state.as_ref().ok_or("a container without a state")?;
    let config = found.config.as_ref();
    let labels = &config.ok_or("a container without a configuration")?.labels;
    let label = |name: &str| labels.as_ref().and_then(|labels| labels.get(name));
    let Some(task) = label(label::TASK).and_then(|task| TaskId::parse(task).ok()) else {
        return Ok(None);
    };
    // The engine copies them from the image. The mounts of a task are not among them.
    let declared = config.and_then(|config| config.volumes.clone());
    let mut image_volumes = declared.unwrap_or_default();
    image_volumes.sort();
    image_volumes.truncate(ContainerStatus::MAX_IMAGE_VOLUMES);
    let ports = label(label::PORTS).map_or_else(Vec::new, |text| ports_from_text(text));
    let host = found.host_config.as_ref();
    let networks = found.network_settings.as_ref();
    Ok(Some(Container {
        task,
        task_name: label(label::TASK_NAME).cloned().unwrap_or_default(),
        id,
        pid: state
            .pid
            .and_then(|pid| u32::try_from(pid).ok())
            .unwrap_or(0),
        address: networks.and_then(|all| address(all, label(label::MAIN_NETWORK))),
        host_address: host.and_then(|config| host_address(config, &ports)),
        ports,
        state: container_state(state)?,
        image_volumes,
        volume_files: None,
        failing: failing(state),
        last_memory_kill: 0,
    }))
}

fn container_state(state: &EngineState) -> Result<ContainerState, &'static str> {
    use ContainerStateStatusEnum as Status;
    Ok(match state.status {
        None | Some(Status::EMPTY) => return Err("a container without a state"),
        Some(Status::CREATED) => ContainerState::Created,
        // A restarting container has exited. After `docker update --restart` the engine starts it again, after a
        // pause of up to a minute.
        Some(Status::EXITED | Status::DEAD | Status::REMOVING | Status::RESTARTING) => {
            ContainerState::Exited {
                code: state
                    .exit_code
                    .and_then(|code| i32::try_from(code).ok())
                    .unwrap_or(-1),
                reason: state.error.clone().filter(|error| !error.is_empty()),
            }
        }
        Some(Status::PAUSED) => ContainerState::Paused,
        Some(Status::RUNNING | Status::STOPPING) => ContainerState::Running(health(state)),
    })
}

fn health(state: &EngineState) -> Health {
    match state.health.as_ref().and_then(|health| health.status) {
        None | Some(HealthStatusEnum::EMPTY | HealthStatusEnum::NONE) => Health::Unchecked,
        Some(HealthStatusEnum::STARTING) => Health::Starting,
        Some(HealthStatusEnum::HEALTHY) => Health::Healthy,
        Some(HealthStatusEnum::UNHEALTHY) => Health::Unhealthy,
    }
}

/// Returns the last result of the engine's health check, if the check fails.
fn failing(state: &EngineState) -> Option<String> {
    if !matches!(health(state), Health::Starting | Health::Unhealthy) {
        return None;
    }
    let result = state.health.as_ref()?.log.as_ref()?.last()?;
    let output = result.output.as_deref().unwrap_or_default();
    let words: Vec<&str> = output.split_whitespace().collect();
    let output: String = words.join(" ").chars().take(MOST_OUTPUT).collect();
    match (result.exit_code, output.as_str()) {
        (Some(0), _) => None,
        // The engine uses these values if it could not run the check or stopped it.
        (Some(-1) | None, "") => Some("health check: no result".to_owned()),
        (Some(-1) | None, _) => Some(format!("health check: {output}")),
        (Some(code), "") => Some(format!("health check: exit code {code}")),
        (Some(code), _) => Some(format!("health check: exit code {code}: {output}")),
    }
}

/// Returns the host's address on which ingress ports are bound. A port in host mode may have a loopback address.
fn host_address(config: &HostConfig, ports: &[TaskPort]) -> Option<IpAddr> {
    let in_host_mode = ports.iter().filter(|port| port.mode == PortMode::Host);
    let others: Vec<_> = in_host_mode
        .map(|port| Some(port.host.to_string()))
        .collect();
    let bindings = config.port_bindings.as_ref()?.values().flatten().flatten();
    bindings
        .filter(|binding| !others.contains(&binding.host_port))
        .filter_map(|binding| binding.host_ip.as_ref()?.parse().ok())
        .next()
}

/// Returns the container's address in one of the engine's networks, if it has one.
fn address(settings: &NetworkSettings, main: Option<&String>) -> Option<IpAddr> {
    let networks = settings.networks.as_ref()?;
    let parse = |name: &str| networks.get(name)?.ip_address.as_ref()?.parse().ok();
    parse(main.map_or("bridge", String::as_str)).or_else(|| {
        // Sorted by name, so that the same network is chosen each time.
        let mut names: Vec<&String> = networks.keys().collect();
        names.sort();
        names.into_iter().find_map(|name| parse(name))
    })
}

/// Formats ports for a label: `80/tcp=20001 53/udp=53@host`.
pub(super) fn ports_to_text(ports: &[TaskPort]) -> String {
    let texts: Vec<String> = ports
        .iter()
        .map(|port| {
            let mode = match port.mode {
                PortMode::Ingress => "",
                PortMode::Host => "@host",
            };
            format!("{}/{}={}{mode}", port.target, port.protocol, port.host)
        })
        .collect();
    texts.join(" ")
}

fn ports_from_text(text: &str) -> Vec<TaskPort> {
    text.split(' ').filter_map(port_from_text).collect()
}

fn port_from_text(text: &str) -> Option<TaskPort> {
    let (inside, outside) = text.split_once('=')?;
    let (target, protocol) = inside.split_once('/')?;
    let (host, mode) = match outside.strip_suffix("@host") {
        Some(host) => (host, PortMode::Host),
        None => (outside, PortMode::Ingress),
    };
    Some(TaskPort {
        target: target.parse().ok()?,
        host: host.parse().ok()?,
        protocol: match protocol {
            "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            _ => return None,
        },
        mode,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use bollard::models::{
        ContainerConfig, EndpointSettings, Health as EngineHealth, HealthcheckResult, PortBinding,
    };

    use super::*;

    fn state(status: ContainerStateStatusEnum) -> EngineState {
        EngineState {
            status: Some(status),
            ..EngineState::default()
        }
    }

    #[test]
    fn ports_survive_their_label() {
        let port = |target, host, protocol, mode| TaskPort {
            target,
            host,
            protocol,
            mode,
        };
        let ports = [
            port(80, 20_001, Protocol::Tcp, PortMode::Ingress),
            port(53, 53, Protocol::Udp, PortMode::Host),
        ];
        let text = ports_to_text(&ports);
        assert_eq!(text, "80/tcp=20001 53/udp=53@host");
        assert_eq!(ports_from_text(&text), ports);
        assert_eq!(ports_from_text(""), []);
        assert_eq!(ports_from_text("80/tcp=x 80=1 nonsense"), []);
    }

    #[test]
    fn states() {
        use ContainerStateStatusEnum as Status;
        assert_eq!(
            container_state(&state(Status::CREATED)),
            Ok(ContainerState::Created)
        );
        assert_eq!(
            container_state(&state(Status::PAUSED)),
            Ok(ContainerState::Paused)
        );
        let restarting = EngineState {
            exit_code: Some(1),
            ..state(Status::RESTARTING)
        };
        assert_eq!(
            container_state(&restarting),
            Ok(ContainerState::Exited {
                code: 1,
                reason: None
            })
        );
        let unhealthy = EngineState {
            health: Some(EngineHealth {
                status: Some(HealthStatusEnum::UNHEALTHY),
                ..EngineHealth::default()
            }),
            ..state(Status::RUNNING)
        };
        assert_eq!(
            container_state(&unhealthy),
            Ok(ContainerState::Running(Health::Unhealthy))
        );
        assert!(container_state(&EngineState::default()).is_err());
    }

    #[test]
    fn a_health_check_that_does_not_pass_tells_its_last_result() {
        let told = |status, results: &[(Option<i64>, &str)]| {
            let result = |&(exit_code, output): &(Option<i64>, &str)| HealthcheckResult {
                exit_code,
                output: Some(output.to_owned()),
                ..HealthcheckResult::default()
            };
            failing(&EngineState {
                health: Some(EngineHealth {
                    status: Some(status),
                    log: Some(results.iter().map(result).collect()),
                    ..EngineHealth::default()
                }),
                ..state(ContainerStateStatusEnum::RUNNING)
            })
        };
        let (starting, unhealthy) = (HealthStatusEnum::STARTING, HealthStatusEnum::UNHEALTHY);
        let first = (Some(2), "first");
        let last = (Some(1), "curl: (7)\n  refused\n");
        let expected = "health check: exit code 1: curl: (7) refused";
        assert_eq!(told(starting, &[first, last]).as_deref(), Some(expected));
        assert_eq!(told(unhealthy, &[last]).as_deref(), Some(expected));
        assert_eq!(told(HealthStatusEnum::HEALTHY, &[last]), None);
        assert_eq!(told(starting, &[]), None);
        assert_eq!(told(starting, &[last, (Some(0), "well")]), None);
        let silent = told(starting, &[(Some(1), "")]);
        assert_eq!(silent.as_deref(), Some("health check: exit code 1"));
        let slow = told(
            starting,
            &[(Some(-1), "Health check exceeded timeout (1s)")],
        );
        let expected = "health check: Health check exceeded timeout (1s)";
        assert_eq!(slow.as_deref(), Some(expected));
        let long = told(starting, &[(Some(1), &"é".repeat(500))]).unwrap();
        assert_eq!(long.chars().filter(|&c| c == 'é').count(), MOST_OUTPUT);
    }

    #[test]
    fn only_ingress_ports_have_an_address_of_the_host() {
        let bound = |addresses: &[&str]| {
            let binding = |address: &&str| PortBinding {
                host_ip: Some((*address).to_owned()),
                host_port: Some("20001".to_owned()),
            };
            let bindings = addresses.iter().map(binding).collect();
            let config = HostConfig {
                port_bindings: Some([("80/tcp".to_owned(), Some(bindings))].into()),
                ..HostConfig::default()
            };
            // A port in host mode may be published on a loopback address.
            assert_eq!(
                host_address(&config, &ports_from_text("80/tcp=20001@host")),
                None
            );
            host_address(&config, &ports_from_text("80/tcp=20001"))
        };
        assert_eq!(bound(&[]), None);
        assert_eq!(bound(&[""]), None);
        assert_eq!(bound(&["", "10.0.0.1"]), Some([10, 0, 0, 1].into()));
    }

    #[test]
    fn a_container_of_somebody_else_is_none() {
        let mut found = ContainerInspectResponse {
            id: Some("abc".to_owned()),
            state: Some(state(ContainerStateStatusEnum::RUNNING)),
            config: Some(ContainerConfig {
                labels: Some(HashMap::from([("x".to_owned(), "y".to_owned())])),
                ..ContainerConfig::default()
            }),
            network_settings: Some(NetworkSettings {
                networks: Some(HashMap::from([(
                    "bridge".to_owned(),
                    EndpointSettings {
                        ip_address: Some("172.17.0.2".to_owned()),
                        ..EndpointSettings::default()
                    },
                )])),
                ..NetworkSettings::default()
            }),
            ..ContainerInspectResponse::default()
        };
        assert_eq!(container(&found), Ok(None));
        let task = TaskId::from_random(3);
        if let Some(labels) = found
            .config
            .as_mut()
            .and_then(|config| config.labels.as_mut())
        {
            labels.insert(label::TASK.to_owned(), task.to_string());
        }
        let ours = container(&found).unwrap().unwrap();
        assert_eq!(ours.task, task);
        assert_eq!(ours.address, Some("172.17.0.2".parse().unwrap()));
    }
}
