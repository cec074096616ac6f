//! `/networks`: the networks of the cluster and of the engine. Cluster networks appear with the driver `overlay`.

use std::time::Duration;

use axum::response::IntoResponse;
use hyper::StatusCode;
use serde_json::{Value, json};
use swarmlet_core::model::{EngineNetwork, Forward, Network, NetworkSpec, Service, Timestamp};
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::api::Api;
use crate::call::{Call, created, ok};
use crate::error::{ApiError, Result};
use crate::json::Field::{Filled, Given, Ignored, Refused};
use crate::json::Shape::{self, Any, Flag, Labels, List, Object, Text, Word};
use crate::json::{Checked, warn};
use crate::spec::find_network;

/// Tools expect a network `ingress`. It stands for the published ports of the nodes.
pub(super) const INGRESS_ID: &str = "ingress000000000000000000";

/// How long a removal waits for the tasks of removed services: longer than their default drain and grace periods, and
/// shorter than the timeouts of clients.
const LEAVE_WITHIN: Duration = Duration::from_secs(50);
const POLL: Duration = Duration::from_millis(250);

const KIND: Shape = Object(&[
    ("Name", Filled(Text)),
    ("Driver", Filled(Text)),
    ("Scope", Filled(Text)),
]);

#[rustfmt::skip]
const SPEC: Shape = Object(&[
    ("Name", Filled(Text)),
    ("Labels", Filled(Labels)),
    ("Internal", Filled(Flag)),
    ("Driver", Given(Word(&["overlay"]))),
    ("Scope", Given(Word(&["swarm"]))),
    // Names are always unique.
    ("CheckDuplicate", Given(Any)),
    ("EnableIPv4", Given(Flag)),
    ("EnableIPv6", Refused("networks have only IPv4")),
    ("Attachable", Ignored("only services can use the network")),
    ("Ingress", Refused("published ports need no network")),
    ("ConfigOnly", Refused("name the subnet instead")),
    ("ConfigFrom", Refused("name the subnet instead")),
    ("Options", Filled(Labels)),
    ("IPAM", Given(Object(&[
        ("Driver", Given(Word(&["default"]))),
        ("Config", Filled(List(&Object(&[("Subnet", Filled(Text))])))),
    ]))),
]);

pub(super) async fn list(api: &Api, call: Call) -> Result {
    if api.control().is_err() {
        return api.engine.pass(call.request).await;
    }
    let filters = call
        .filters()?
        .only(&["id", "name", "label", "driver", "scope", "type", "dangling"])?;
    let services = match filters.values("dangling") {
        [] => Vec::new(),
        _ => api.services(None).await?,
    };
    let mut found: Vec<_> = api
        .networks()
        .await?
        .iter()
        .map(shown)
        .chain([ingress()])
        .collect();
    found.retain(|network| {
        let is_unused = network["Ingress"] == false && !is_used(network["Name"].text(), &services);
        filters.any("id", |wanted| contains(&network["Id"], wanted))
            && filters.any("name", |wanted| contains(&network["Name"], wanted))
            && filters.labels("label", &network["Labels"].labels())
            && filters.equals("driver", "overlay")
            && filters.equals("scope", "swarm")
            && filters.equals("type", "custom")
            && filters.any("dangling", |wanted| {
                ["1", "true"].contains(&wanted) == is_unused
            })
    });
    if filters.any("scope", |wanted| wanted != "swarm") {
        match api.engine.json(call.request).await {
            Err(error) if error.status == StatusCode::BAD_GATEWAY => {
                tracing::debug!(%error, "listing only the cluster's networks")
            }
            local => found.extend(local?.items().cloned()),
        }
    }
    ok(found)
}

pub(super) async fn inspect(api: &Api, call: Call, text: &str) -> Result {
    let scope = call.text("scope").to_owned();
    if api.control().is_err() || !["", "swarm"].contains(&scope.as_str()) {
        return api.engine.pass(call.request).await;
    }
    match find(api, text).await? {
        Some(network) => ok(network),
        // Services can use them on every node.
        None if scope == "swarm" && EngineNetwork::named(text).is_some() => {
            ok(predefined(text, text, text))
        }
        None if scope == "swarm" => Err(ApiError::not_found("network", text)),
        None => api.engine.pass(call.request).await,
    }
}

pub(super) async fn create(api: &Api, mut call: Call) -> Result {
    let json = call.body(Any).await?;
    let kind = KIND.read(&json, &mut Vec::new())?;
    // Otherwise a later removal could hit the wrong network.
    let name = kind["Name"].text();
    if find(api, name).await?.is_some() {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            format!("network with name {name} already exists"),
        ));
    }
    if kind["Driver"] != "overlay" && kind["Scope"] != "swarm" {
        return api.engine.pass(call.request).await;
    }
    let mut control = api
        .control()
        .map_err(|error| ApiError::new(StatusCode::FORBIDDEN, error))?;
    let spec = spec(&json, &mut call.warnings)?;
    let answer = control
        .create_network(v1::CreateNetworkRequest {
            spec: Some((&spec).into()),
        })
        .await?;
    Ok(call.warned(created(
        json!({"Id": answer.into_inner().id, "Warning": call.warnings.join("; ")}),
    )?))
}

/// Reads the request for a network of the cluster.
pub(crate) fn spec(json: &Value, warnings: &mut Vec<String>) -> Result<NetworkSpec> {
    let json = SPEC.read(json, warnings)?;
    let mut mtu = None;
    for (option, value) in json["Options"].labels() {
        let read = match option.as_str() {
            "encrypted" => Ok(()),
            NetworkSpec::MTU_OPTION => NetworkSpec::parse_mtu(&value).map(|read| mtu = Some(read)),
            _ => Err("the network is encrypted anyway, and has no other option than the MTU"),
        };
        if let Err(reason) = read {
            warn(warnings, &format!("the option {option}"), reason);
        }
    }
    let subnet = match json["IPAM"]["Config"].items().as_slice() {
        _ if json["EnableIPv4"] == false => {
            return Err(ApiError::invalid(
                "swarmlet does not support networks without IPv4",
            ));
        }
        [] => None,
        [one] => one["Subnet"]
            .as_str()
            .map(str::parse)
            .transpose()
            .map_err(ApiError::invalid)?,
        _ => {
            return Err(ApiError::invalid(
                "swarmlet does not support several subnets in a network: name one",
            ));
        }
    };
    Ok(NetworkSpec {
        name: json["Name"].string(),
        labels: json["Labels"].labels(),
        internal: json["Internal"] == true,
        subnet,
        mtu,
        forward: Forward::Auto,
    })
}

/// Docker removes a network right after its services. Here, their tasks must first finish their connections.
pub(super) async fn remove(api: &Api, call: Call, text: &str) -> Result {
    let Some(network) = find(api, text).await? else {
        return api.engine.pass(call.request).await;
    };
    if network["Ingress"] == true {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "ingress is a pre-defined network and cannot be removed",
        ));
    }
    let is_used = is_used(network["Name"].text(), &api.services(None).await?);
    let end = Instant::now() + LEAVE_WITHIN;
    loop {
        match api
            .control()?
            .remove_network(v1::RemoveNetworkRequest {
                id: network["Id"].string(),
            })
            .await
        {
            Ok(_) => return Ok(StatusCode::NO_CONTENT.into_response()),
            Err(status)
                if status.code() == Code::FailedPrecondition
                    && !is_used
                    && Instant::now() < end =>
            {
                sleep(POLL).await
            }
            Err(status) => return Err(status.into()),
        }
    }
}

/// With the filter `until`, only the engine's networks are removed.
pub(super) async fn prune(api: &Api, call: Call) -> Result {
    let filters = call.filters()?;
    let Some(mut control) = api
        .control()
        .ok()
        .filter(|_| filters.values("until").is_empty())
    else {
        return api.engine.pass(call.request).await;
    };
    let mut removed = api.engine.json(call.request).await?["NetworksDeleted"].strings();
    for Network { id, spec, .. } in api.networks().await? {
        if filters.labels("label", &spec.labels)
            && filters.any("label!", |_| !filters.labels("label!", &spec.labels))
        {
            match control
                .remove_network(v1::RemoveNetworkRequest { id: id.to_string() })
                .await
            {
                Ok(_) => removed.push(spec.name),
                Err(in_use) if in_use.code() == Code::FailedPrecondition => {}
                Err(status) => return Err(status.into()),
            }
        }
    }
    ok(json!({"NetworksDeleted": removed}))
}

/// A network of the cluster. A prefix of its id must be as long as lists show it: `db` may name one of the engine.
async fn find(api: &Api, text: &str) -> Result<Option<Value>> {
    if api.control().is_err() {
        return Ok(None);
    }
    let networks = api.networks().await?;
    let found = find_network(&networks, text)
        .ok()
        .filter(|(_, name)| *name == text || text.len() >= 12);
    let found = found.and_then(|(id, _)| networks.iter().find(|network| network.id.as_str() == id));
    Ok(found
        .map(shown)
        .or_else(|| (text.starts_with("ingress") && INGRESS_ID.starts_with(text)).then(ingress)))
}

fn is_used(name: &str, services: &[Service]) -> bool {
    name == Network::DEFAULT
        || services
            .iter()
            .flat_map(|service| &service.spec.task.networks)
            .any(|one| one.network == name)
}

/// Docker takes a regular expression. Clients use `^` and `$` of it.
fn contains(text: &Value, wanted: &str) -> bool {
    format!("^{}$", text.text()).contains(wanted)
}

pub(crate) fn shown(network: &Network) -> Value {
    let mut json = predefined(network.id.as_str(), &network.spec.name, "overlay");
    json["Created"] = json!(network.created_at);
    json["Internal"] = json!(network.spec.internal);
    json["Labels"] = json!(network.spec.labels);
    if let Some(mtu) = network.spec.mtu {
        json["Options"][NetworkSpec::MTU_OPTION] = json!(mtu.to_string());
    }
    json["IPAM"]["Config"] = json!([{"Subnet": network.subnet.to_string()}]);
    json
}

fn ingress() -> Value {
    predefined(INGRESS_ID, "ingress", "overlay")
}

fn predefined(id: &str, name: &str, driver: &str) -> Value {
    json!({
        "Name": name,
        "Id": id,
        "Created": Timestamp(0),
        "Scope": "swarm",
        "Driver": driver,
        "EnableIPv4": true,
        "EnableIPv6": false,
        "IPAM": {"Driver": "default", "Options": null, "Config": []},
        "Internal": false,
        "Attachable": false,
        "Ingress": id == INGRESS_ID,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": false,
        "Containers": null,
        "Options": {},
        "Labels": {},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mtu_is_read_and_other_options_get_a_warning() {
        let check = |option: &str, value: &str| {
            let mut warnings = Vec::new();
            let json = json!({"Name": "back", "Options": {option: value}});
            (spec(&json, &mut warnings).unwrap().mtu, warnings.len())
        };
        let mtu = "com.docker.network.driver.mtu";
        assert_eq!(check(mtu, "1400"), (Some(1400), 0));
        assert_eq!(check(mtu, "large"), (None, 1));
        assert_eq!(check("encrypted", ""), (None, 0));
        assert_eq!(check("mtu", "1400"), (None, 1));
    }
}
