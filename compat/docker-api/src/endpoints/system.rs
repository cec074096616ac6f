//! `/_ping`, `/version` and `/info`: the engine's responses, with swarmlet's data added. Clients make these calls
//! first, so the calls must also work while the engine is down.

use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use serde_json::{Value, json};
use swarmlet_core::model::go_architecture;
use swarmlet_proto::rpc::{FULL_DISKS_KEY, STALE_KEY};
use swarmlet_proto::v1;

use super::swarm;
use crate::api::Api;
use crate::call::{ApiVersion, Call, ok};
use crate::error::Result;
use crate::json::Checked;

pub(super) async fn ping(api: &Api) -> Response {
    let own = (api.membership)();
    let swarm = match (own.state, own.refusal) {
        ("active", None) => "active/manager",
        ("active", Some(_)) => "active/worker",
        (state, _) => state,
    };
    let headers = [
        ("swarm", swarm),
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
    ];
    let (mut response, engine) = ((headers, "OK").into_response(), api.engine.ping().await);
    for name in ["builder-version", "docker-experimental"] {
        if let Some(value) = engine.get(name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    response
}

pub(super) async fn version(api: &Api, call: Call) -> Result {
    let mut json = of_engine(api, call).await?;
    let oldest = ApiVersion::parse(json["MinAPIVersion"].text())
        .map_or(ApiVersion::MIN, |oldest| oldest.max(ApiVersion::MIN));
    let own = json!({"Name": "swarmlet", "Version": env!("CARGO_PKG_VERSION")});
    json["Components"] = json["Components"].items().cloned().chain([own]).collect();
    json["ApiVersion"] = json!(api.engine.version().await.to_string());
    json["MinAPIVersion"] = json!(oldest.to_string());
    json["Os"] = json!("linux");
    json["Arch"] = json!(go_architecture(std::env::consts::ARCH));
    ok(json)
}

pub(super) async fn info(api: &Api, call: Call) -> Result {
    let (mut json, own) = (of_engine(api, call).await?, (api.membership)());
    let is_manager = own.state == "active" && own.refusal.is_none();
    json["Swarm"] = json!({
        "NodeID": own.node_id,
        "NodeAddr": own.address,
        "LocalNodeState": own.state,
        "ControlAvailable": is_manager,
        "Error": own.refusal.filter(|_| own.state == "error").unwrap_or_default(),
        "RemoteManagers": own.manager.map(|address| [json!({"NodeID": "", "Addr": address})]),
    });
    if is_manager && let Err(error) = add_cluster(api, &mut json).await {
        json["Swarm"]["Error"] = json!(error.message);
    }
    ok(json)
}

async fn add_cluster(api: &Api, info: &mut Value) -> Result<()> {
    let (nodes, swarm) = (api.nodes(None).await?, &mut info["Swarm"]);
    let managers = nodes.iter().filter_map(|(node, _)| {
        Some(json!({"NodeID": node.id, "Addr": node.manager.as_ref()?.address}))
    });
    swarm["Nodes"] = json!(nodes.len());
    swarm["Managers"] = json!(managers.clone().count());
    swarm["RemoteManagers"] = managers.collect();
    let cluster = api
        .control()?
        .inspect_cluster(v1::InspectClusterRequest {})
        .await?;
    swarm["Cluster"] = swarm::shown(cluster.get_ref());
    let mut warnings = Vec::new();
    if swarm["Managers"] == 2 {
        warnings.push(json!(
            "WARNING: the swarm has two managers. If either fails, it accepts no changes. Add a third one."
        ));
    }
    // Docker's lists have no field for a warning.
    if cluster.metadata().contains_key(STALE_KEY) {
        warnings.push(json!(
            "WARNING: the swarm does not have a leader; lists show the last state known to this manager and may be stale"
        ));
    }
    if let Some(text) = cluster.metadata().get(FULL_DISKS_KEY) {
        let text = String::from_utf8_lossy(text.as_bytes());
        warnings.push(json!(format!("WARNING: {text}")));
    }
    if !warnings.is_empty() {
        swarm["Warnings"] = json!(warnings);
        info["Warnings"] = info["Warnings"].items().cloned().chain(warnings).collect();
    }
    Ok(())
}

/// Always an object.
async fn of_engine(api: &Api, call: Call) -> Result<Value> {
    let reason = match api.engine.json(call.request).await {
        Ok(json) if json.is_object() => return Ok(json),
        Ok(_) => "the Docker engine's answer is invalid".to_owned(),
        Err(error) if error.status == StatusCode::BAD_GATEWAY => error.message,
        Err(error) => return Err(error),
    };
    Ok(json!({"Warnings": [format!("WARNING: {reason}")]}))
}
