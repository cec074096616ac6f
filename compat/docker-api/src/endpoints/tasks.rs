//! `/tasks`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarmlet_core::model::{Network, PortMode, Service, ServiceMode, Task, TaskNetwork, TaskState};

use crate::api::Api;
use crate::call::{Call, ok};
use crate::error::{ApiError, Result};
use crate::json::sparse;
use crate::spec::encode;

const KEYS: [&str; 8] = [
    "id",
    "name",
    "service",
    "node",
    "label",
    "desired-state",
    "runtime",
    "_up-to-date",
];

/// The tasks of a removed service vanish with it. `docker stack rm --detach=false` never ends if they go one by one.
pub(super) async fn list(api: &Api, call: Call) -> Result {
    let states = TaskState::ALL.map(|state| state.to_string());
    let filters = call
        .filters()?
        .only(&KEYS)?
        .lowercase("desired-state")
        .among("desired-state", &states.each_ref().map(String::as_str))?;
    let (mut services, mut nodes) = (Vec::new(), Vec::new());
    for name in filters.values("service") {
        services.push(api.service(name).await?);
    }
    for name in filters.values("node") {
        nodes.push(Some(api.node(name).await?.0.id));
    }
    let tasks = api
        .tasks(if let [only] = &services[..] {
            only.id.as_str()
        } else {
            ""
        })
        .await?;
    if services.is_empty() {
        services = api.services(None).await?;
    }
    let services: BTreeMap<_, _> = services
        .iter()
        .map(|service| (&service.id, service))
        .collect();
    let networks = api.networks().await?;
    let found = tasks
        .iter()
        .filter_map(|task| Some((task, *services.get(&task.service)?)))
        .filter(|(task, service)| {
            filters.names(task.id.as_str(), &task.container_name())
                && (nodes.is_empty() || nodes.contains(&task.node))
                && filters.labels("label", &service.spec.labels)
                && filters.equals(
                    "desired-state",
                    &desired(task, service.spec.mode).to_string(),
                )
                && filters.equals("runtime", "container")
                && filters.any("_up-to-date", |_| !service.is_outdated(task))
        });
    ok(found
        .map(|(task, service)| shown(task, service.spec.mode, &networks))
        .collect::<Result<Value>>()?)
}

/// Also finds the tasks of a removed service, because `docker service logs` asks for every task that has sent a line.
pub(super) async fn inspect(api: &Api, id: &str) -> Result {
    let (task, services) = (find(api, id).await?, api.services(None).await?);
    ok(inspected(&task, &services, &api.networks().await?)?)
}

pub(crate) fn inspected(task: &Task, services: &[Service], networks: &[Network]) -> Result<Value> {
    let service = services
        .iter()
        .find(|Service { id, .. }| *id == task.service);
    let mode = service.map(|service| service.spec.mode);
    shown(task, mode.unwrap_or_default(), networks)
}

pub(super) async fn find(api: &Api, text: &str) -> Result<Task> {
    let mut tasks = api.tasks("").await?;
    tasks.retain(|task| {
        task.container_name() == text || (task.id.as_str().starts_with(text) && !text.is_empty())
    });
    if tasks.len() > 1 {
        return Err(ApiError::invalid(format!(
            "task {text} is ambiguous ({} matches found)",
            tasks.len()
        )));
    }
    tasks.pop().ok_or_else(|| ApiError::not_found("task", text))
}

/// In Docker's terms. Proxies must drop a task that drains, and cron tools wait until an ended one is `shutdown`.
fn desired(task: &Task, mode: ServiceMode) -> TaskState {
    match task.desired {
        TaskState::Remove => TaskState::Remove,
        _ if mode.is_job() && task.status.state == TaskState::Complete => TaskState::Complete,
        _ if !task.is_member() || !task.is_live() => TaskState::Shutdown,
        TaskState::Running if mode.is_job() => TaskState::Complete,
        desired => desired,
    }
}

fn shown(task: &Task, mode: ServiceMode, networks: &[Network]) -> Result<Value> {
    let status = &task.status;
    // The command line waits for the slots 0 to n-1 of a job.
    let slot = Some(task.slot.saturating_sub(mode.is_job().into()))
        .filter(|&slot| slot > 0 && task.home.is_none());
    let ports = status
        .ports
        .iter()
        .filter(|port| port.mode == PortMode::Host);
    let ports = ports.map(|port| json!({"Protocol": port.protocol, "TargetPort": port.target, "PublishedPort": port.host, "PublishMode": "host"}));
    let container = status.container.as_ref().map(|one| json!({"ContainerID": one.id, "PID": one.pid, "ExitCode": one.exit_code.unwrap_or(0)}));
    let filled = |list: Vec<Value>| (!list.is_empty()).then_some(list);
    Ok(sparse(json!({
        "ID": task.id,
        "Version": {"Index": task.version},
        "CreatedAt": task.created_at,
        "UpdatedAt": status.at,
        "Labels": {},
        "Spec": encode::task(&task.spec, networks)?,
        "ServiceID": task.service,
        "Slot": slot,
        "NodeID": task.node.as_ref().or(task.home.as_ref()),
        "Status": sparse(json!({
            "Timestamp": status.at,
            "State": status.state,
            "Message": status.message,
            "Err": status.error,
            "ContainerStatus": container,
            "PortStatus": sparse(json!({"Ports": filled(ports.collect())})),
        })),
        "DesiredState": desired(task, mode),
        "NetworksAttachments": filled(task.networks.iter().map(attachment).collect()),
        "GenericResources": encode::generic(&task.spec.resources.reservations.generic, &task.generic_names),
        "JobIteration": mode.is_job().then(|| json!({"Index": task.spec_version})),
    })))
}

fn attachment(network: &TaskNetwork) -> Value {
    json!({
        "Network": {
            "ID": network.id,
            "Spec": {"Name": network.name, "Scope": "swarm", "Internal": network.internal},
            "DriverState": {"Name": "overlay"},
        },
        "Addresses": [format!("{}/{}", network.address, network.subnet.prefix())],
    })
}
