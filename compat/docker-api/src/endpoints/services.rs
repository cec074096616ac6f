//! `/services`.

use std::hash::{BuildHasher, RandomState};

use axum::response::IntoResponse;
use base64::prelude::*;
use serde_json::{Value, json};
use swarmlet_core::model::{
    Network, PortMode, RegistryAuth, Service, ServiceMode, ServiceSpec, Task, TaskState,
    UpdateStatus,
};
use swarmlet_proto::v1;
use swarmlet_proto::v1::update_service_request::Change;
use tonic::Status;

use super::networks::INGRESS_ID;
use crate::api::Api;
use crate::call::{Call, created, ok};
use crate::error::{ApiError, Result};
use crate::json::{Shape, is_zero, sparse, warn};
use crate::spec::{self, Form, Write, encode};

pub(super) async fn list(api: &Api, call: Call) -> Result {
    let filters = call
        .filters()?
        .only(&["id", "name", "label", "mode", "runtime"])?;
    let (mut services, networks) = (api.services(None).await?, api.networks().await?);
    services.retain(|Service { id, spec, .. }| {
        filters.names(id.as_str(), &spec.name)
            && filters.labels("label", &spec.labels)
            && filters.equals("mode", &spec.mode.kind().to_string())
            && filters.equals("runtime", "container")
    });
    let tasks = match call.flag("status") {
        true => Some(api.tasks("").await?),
        false => None,
    };
    let one = |service| {
        let mut json = shown(&(api.membership)().address, service, &networks)?;
        if let Some(tasks) = &tasks {
            json["ServiceStatus"] = status(service, tasks);
        }
        Ok(json)
    };
    ok(services.iter().map(one).collect::<Result<Value>>()?)
}

pub(super) async fn inspect(api: &Api, call: Call, id: &str) -> Result {
    let service = api.service(id).await?;
    let mut json = shown(
        &(api.membership)().address,
        &service,
        &api.networks().await?,
    )?;
    if call.flag("insertDefaults") {
        spec::insert_defaults(&mut json["Spec"], &service.spec)?;
    }
    ok(json)
}

pub(super) async fn create(api: &Api, mut call: Call) -> Result {
    let (json, networks) = (call.body(Shape::Any).await?, &api.networks().await?);
    let name = format!(
        "service-{:06x}",
        RandomState::new().hash_one(()) & 0xff_ffff
    );
    let spec = Write {
        json,
        version: call.version,
        networks,
        warnings: &mut call.warnings,
    }
    .create(&name)?;
    let request = v1::CreateServiceRequest {
        spec: Some(with_credentials(spec, &call)),
        images: image_query(&call),
        allow_data_loss: false,
    };
    let answer = api.control()?.create_service(request).await?.into_inner();
    created(json!({"ID": answer.id, "Warnings": warnings(call, answer.warnings)}))
}

pub(super) async fn update(api: &Api, mut call: Call, id: &str) -> Result {
    let (json, expected) = (call.body(Shape::Any).await?, call.expected("service")?);
    let (service, networks) = (api.service(id).await?, &api.networks().await?);
    if service.version.0 != expected {
        return Err(ApiError::out_of_sequence());
    }
    if !["", "spec", "previous-spec"].contains(&call.text("registryAuthFrom")) {
        return Err(ApiError::invalid("unsupported registryAuthFrom value"));
    }
    let (id, current) = (service.id.to_string(), &service.spec);
    if call.text("rollback") == "previous" {
        let request = v1::RollbackServiceRequest {
            id,
            expected,
            allow_data_loss: false,
        };
        let answer = api.control()?.rollback_service(request).await?;
        let warnings = Some(answer.into_inner().warnings).filter(|it| !it.is_empty());
        return ok(json!({"Warnings": warnings}));
    }
    if !["", "none"].contains(&call.text("rollback")) {
        return Err(ApiError::invalid(format!(
            "unrecognized rollback option {}",
            call.text("rollback")
        )));
    }
    if call.text("registryAuthFrom") == "previous-spec" {
        let reason = "the service keeps its current credentials";
        warn(&mut call.warnings, "registryAuthFrom", reason);
    }
    let ended = service
        .update_status
        .as_ref()
        .filter(|status| !status.is_active() && !status.is_paused());
    let write = Write {
        json,
        version: call.version,
        networks,
        warnings: &mut call.warnings,
    };
    let spec = write.update(current, ended.map(|status| status.started_at.0))?;
    if spec.name != current.name {
        return Err(Status::unimplemented("renaming services is not supported").into());
    }
    if spec.mode.kind() != current.mode.kind() {
        return Err(Status::unimplemented("service mode change is not allowed").into());
    }
    if spec.mode != current.mode
        && spec.task == current.task
        && service
            .update_status
            .as_ref()
            .is_some_and(UpdateStatus::is_paused)
    {
        call.warnings.push(
            "the service is scaled, but scaling does not continue its paused update".to_owned(),
        );
    }
    let [old, new] =
        [current, &spec].map(|spec| spec.task.container().map(|container| &container.image));
    let images = image_query(&call).filter(|_| old != new);
    let request = v1::UpdateServiceRequest {
        allow_data_loss: false,
        id,
        expected,
        images,
        change: Some(Change::Spec(with_credentials(spec, &call))),
    };
    let answer = api.control()?.update_service(request).await?.into_inner();
    ok(json!({"Warnings": warnings(call, answer.warnings)}))
}

pub(super) async fn remove(api: &Api, id: &str) -> Result {
    api.control()?
        .remove_service(v1::RemoveServiceRequest {
            id: id.to_owned(),
            allow_unguarded: false,
        })
        .await?;
    Ok(().into_response())
}

/// Without credentials in the request, the control API keeps the stored ones.
fn with_credentials(mut spec: ServiceSpec, call: &Call) -> v1::ServiceSpec {
    let header = call.header("x-registry-auth");
    let json = BASE64_URL_SAFE
        .decode(header)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
    let secrets = [
        "password",
        "Password",
        "auth",
        "identitytoken",
        "IdentityToken",
        "registrytoken",
    ];
    let is_empty = header.is_empty()
        || json.is_some_and(|json| secrets.iter().all(|name| is_zero(&json[name])));
    // Sidecars keep theirs: their images may be in other registries.
    if let Some(container) = spec.task.containers.first_mut() {
        container.registry_auth = (!is_empty).then(|| RegistryAuth(header.to_owned()));
    }
    (&spec).into()
}

/// Since API 1.30, clients look up digests themselves.
fn image_query(call: &Call) -> Option<v1::ImageQuery> {
    call.is_before(30).then(v1::ImageQuery::default)
}

fn warnings(call: Call, of_cluster: Vec<String>) -> Option<Vec<String>> {
    Some([call.warnings, of_cluster].concat()).filter(|all| !all.is_empty())
}

/// `address` is that of the node which answers.
pub(crate) fn shown(address: &str, service: &Service, networks: &[Network]) -> Result<Value> {
    let (json, form) = (
        spec::show(&service.spec, networks)?,
        Form::of(&service.spec),
    );
    let update = service
        .update_status
        .as_ref()
        .filter(|status| form.cleared_update_ms != Some(status.started_at.0));
    // Tools compare both specifications after every update, to see whether it has changed anything.
    let previous = match &service.previous_spec {
        // A rollback keeps the number of tasks.
        Some(previous) if !form.is_repeat || update.is_some() => Some(spec::show(
            &ServiceSpec {
                mode: service.spec.mode,
                ..(**previous).clone()
            },
            networks,
        )?),
        _ => (service.updated_at != service.created_at).then(|| json.clone()),
    };
    let job = json!({"JobIteration": {"Index": service.spec_version}, "LastExecution": service.updated_at});
    Ok(sparse(json!({
        "ID": service.id,
        "Version": {"Index": service.version},
        "CreatedAt": service.created_at,
        "UpdatedAt": service.updated_at,
        "Endpoint": endpoint(address, service, &json["EndpointSpec"], networks),
        "Spec": json,
        "PreviousSpec": previous,
        "UpdateStatus": update.map(|status| sparse(json!({
            "State": status.state,
            "StartedAt": status.started_at,
            "CompletedAt": status.completed_at,
            "Message": status.message,
        }))),
        "JobStatus": service.spec.mode.is_job().then_some(job),
    })))
}

fn endpoint(address: &str, service: &Service, written: &Value, networks: &[Network]) -> Value {
    let mut json =
        json!({"Spec": if written.is_null() { json!({"Mode": "vip"}) } else { written.clone() }});
    let ports = service
        .spec
        .ports
        .iter()
        .enumerate()
        .map(|(position, port)| {
            let mut json = encode::port(port);
            json["Name"] = written["Ports"][position]["Name"].clone();
            sparse(json)
        });
    // The published ports answer at the address of any node.
    let ingress = service
        .spec
        .ports
        .iter()
        .any(|port| port.mode == PortMode::Ingress && port.address.is_none());
    let own = Some(address).filter(|address| ingress && address.contains('.'));
    let ingress =
        own.map(|address| json!({"NetworkID": INGRESS_ID, "Addr": format!("{address}/32")}));
    let addresses = service.addresses.iter().filter_map(|one| {
        let network = networks.iter().find(|network| network.id == one.network)?;
        Some(json!({"NetworkID": one.network, "Addr": format!("{}/{}", one.address, network.subnet.prefix())}))
    });
    for (name, list) in [
        ("Ports", ports.collect()),
        ("VirtualIPs", ingress.into_iter().chain(addresses).collect()),
    ] {
        if !is_zero(&list) {
            json[name] = list;
        }
    }
    json
}

fn status(service: &Service, tasks: &[Task]) -> Value {
    let count = |fits: &dyn Fn(&Task) -> bool| {
        tasks
            .iter()
            .filter(|task| task.service == service.id && fits(task))
            .count()
    };
    let is_complete = |task: &Task| {
        task.spec_version == service.spec_version && task.status.state == TaskState::Complete
    };
    let desired = match service.spec.mode {
        ServiceMode::Replicated { replicas: number }
        | ServiceMode::ReplicatedJob {
            max_concurrent: 0,
            total_completions: number,
        }
        | ServiceMode::ReplicatedJob {
            max_concurrent: number,
            ..
        } => number as usize,
        ServiceMode::Global {} | ServiceMode::GlobalJob {} => {
            count(&|task| task.is_member() && task.is_live())
        }
    };
    json!({
        "RunningTasks": count(&|task| task.status.state == TaskState::Running && task.is_member()),
        "DesiredTasks": desired,
        "CompletedTasks": count(&|task| service.spec.mode.is_job() && is_complete(task)),
    })
}
