//! `/nodes`.

use serde_json::{Value, json};
use swarmlet_core::model::{Node, NodeSpec, Role};
use swarmlet_proto::v1;

use super::swarm::tls_info;
use crate::api::Api;
use crate::call::{Call, ok};
use crate::error::{ApiError, Result};
use crate::json::Field::{Filled, Ignored};
use crate::json::Shape::{self, Labels, Object, Text};
use crate::json::{Checked, sparse};
use crate::spec::encode;

const SPEC: Shape = Object(&[
    ("Name", Ignored("a node has the name of its host")),
    ("Labels", Filled(Labels)),
    ("Role", Filled(Text)),
    ("Availability", Filled(Text)),
]);

tokio::task_local! {
    /// The identifier of the node that a connection has inspected last, and what the client has called it. Docker's clients
    /// resolve a name and then update by identifier, so the managers could not refuse a name that two nodes have.
    pub(crate) static LAST_NODE: std::sync::Arc<std::sync::Mutex<Option<(String, String)>>>;
}

pub(super) async fn list(api: &Api, call: Call) -> Result {
    let filters =
        call.filters()?
            .only(&["id", "name", "label", "node.label", "role", "membership"])?;
    let filters = filters
        .among("role", &["manager", "worker"])?
        .among("membership", &["accepted", "pending"])?;
    let (mut nodes, tls) = (api.nodes(None).await?, tls_info(&api.cluster().await?));
    nodes.retain(|(node, _)| {
        filters.names(node.id.as_str(), &node.description.hostname)
            && filters.labels("label", &node.description.engine_labels)
            && filters.labels("node.label", &node.spec.labels)
            && filters.equals("role", &node.spec.role.to_string())
            && filters.equals("membership", "accepted")
    });
    ok(Value::from_iter(nodes.iter().map(|node| shown(node, &tls))))
}

pub(super) async fn inspect(api: &Api, id: &str) -> Result {
    let found = api.node(id).await?;
    // Outside a connection, there is no later request.
    let _ = LAST_NODE.try_with(|last| {
        if let Ok(mut last) = last.lock() {
            *last = Some((found.0.id.to_string(), id.to_owned()));
        }
    });
    ok(shown(&found, &tls_info(&api.cluster().await?)))
}

/// The name by which this connection has just found the node with an identifier, or else the identifier.
fn as_named(id: &str) -> String {
    let last = LAST_NODE
        .try_with(|last| last.lock().ok()?.take())
        .ok()
        .flatten();
    last.filter(|(found, _)| found == id)
        .map_or_else(|| id.to_owned(), |(_, name)| name)
}

pub(super) async fn update(api: &Api, mut call: Call, id: &str) -> Result {
    let json = call.body(SPEC).await?;
    let role = match json["Role"].text().to_lowercase().as_str() {
        "manager" => Role::Manager,
        "worker" => Role::Worker,
        other => return Err(ApiError::invalid(format!("invalid Role: {other:?}"))),
    };
    let availability = json["Availability"]
        .text()
        .to_lowercase()
        .parse()
        .map_err(ApiError::invalid)?;
    let spec = NodeSpec {
        role,
        availability,
        labels: json["Labels"].labels(),
    };
    let request = v1::UpdateNodeRequest {
        id: as_named(id),
        expected: call.expected("node")?,
        spec: Some((&spec).into()),
    };
    api.control()?.update_node(request).await?;
    Ok(call.warned(()))
}

pub(super) async fn remove(api: &Api, call: Call, id: &str) -> Result {
    let (node, _) = api.node(id).await?;
    // Docker's users can rely on it that `force` never removes a manager.
    let force = call.flag("force") && node.spec.role == Role::Worker;
    let mut request = v1::RemoveNodeRequest {
        id: as_named(id),
        force,
        continues: false,
    };
    while let Err(status) = api.control()?.remove_node(request.clone()).await {
        if !swarmlet_proto::node_removal::is_pending(&status) {
            return Err(status.into());
        }
        (request.id, request.continues) = (node.id.to_string(), true);
    }
    Ok(call.warned(()))
}

pub(crate) fn shown((node, status): &(Node, String), tls: &Value) -> Value {
    let (description, resources) = (&node.description, &node.description.resources);
    let architecture = match description.platform.go_arch() {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        other => other,
    };
    let reachability = match status.as_str() {
        "leader" | "reachable" => "reachable",
        "unreachable" => "unreachable",
        _ => "unknown",
    };
    let manager = node.manager.as_ref().map(|manager| {
        sparse(json!({"Leader": (status == "leader").then_some(true), "Reachability": reachability, "Addr": manager.address}))
    });
    sparse(json!({
        "ID": node.id,
        "Version": {"Index": node.version},
        "CreatedAt": node.created_at,
        "UpdatedAt": node.status.since,
        "Spec": node.spec,
        "Description": {
            "Hostname": description.hostname,
            "Platform": {"Architecture": architecture, "OS": description.platform.os},
            "Resources": sparse(json!({
                "NanoCPUs": resources.nano_cpus,
                "MemoryBytes": resources.memory_bytes,
                "GenericResources": encode::generic(&resources.generic, &description.generic_names),
            })),
            "Engine": {"EngineVersion": description.engine_version, "Labels": description.engine_labels},
            "TLSInfo": tls,
        },
        "Status": {"State": node.status.state, "Message": node.status.message, "Addr": description.address},
        "ManagerStatus": manager,
    }))
}
