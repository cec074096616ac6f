//! `/swarm`.

use std::net::{IpAddr, SocketAddr};

use base64::prelude::*;
use hyper::StatusCode;
use serde_json::{Value, json};
use swarmlet_core::model::{ClusterSpec, Network, Timestamp};
use swarmlet_proto::v1;
use swarmlet_proto::v1::local_client::LocalClient;
use tonic::{Code, Status};

use crate::api::Api;
use crate::call::{Call, ok};
use crate::error::{ApiError, Result};
use crate::json::Field::{self, Always, Filled, Given, Refused};
use crate::json::Shape::{self, Flag, Object, Text, Word};
use crate::json::{Checked, TEXTS, U32, U63, warn};

/// The life of a node's certificate, as in Docker: 90 days.
const CERTIFICATE_NS: u64 = 90 * 24 * 3600 * 1_000_000_000;

const NO_DATA_PATH: Field =
    Refused("containers use the advertised address, and the daemon's --relay-addr");

#[rustfmt::skip]
const SPEC: Shape = Object(&[
    ("Name", Given(Word(&["default"]))),
    ("Labels", Refused("a swarm has no labels")),
    ("Orchestration", Given(Object(&[("TaskHistoryRetentionLimit", Given(U32))]))),
    ("Raft", Refused("see the daemon's --raft-heartbeat and --raft-election")),
    ("Dispatcher", Refused("nodes send a heartbeat every second")),
    ("CAConfig", Given(Object(&[
        ("NodeCertExpiry", Filled(U63)),
        ("ExternalCAs", Refused("the managers sign all certificates")),
        ("SigningCACert", Refused("the root cannot be replaced")),
        ("SigningCAKey", Refused("the root cannot be replaced")),
        ("ForceRotate", Refused("the root cannot be replaced")),
    ]))),
    ("TaskDefaults", Refused("set the log driver of each engine")),
    ("EncryptionConfig", Refused("encrypt the disks of the managers")),
]);

/// The fields of `init` and of `join`.
#[rustfmt::skip]
const ENTRY: Shape = Object(&[
    ("ListenAddr", Filled(Text)),
    ("AdvertiseAddr", Filled(Text)),
    ("Availability", Always(Word(&["active", "pause", "drain"]))),
    ("DataPathAddr", NO_DATA_PATH),
    ("DataPathPort", NO_DATA_PATH),
    ("DefaultAddrPool", Filled(TEXTS)),
    ("SubnetSize", Filled(U32)),
    ("ForceNewCluster", Filled(Flag)),
    ("AutoLockManagers", Refused("encrypt the disks of the managers")),
    ("Spec", Always(SPEC)),
    ("RemoteAddrs", Filled(TEXTS)),
    ("JoinToken", Filled(Text)),
]);

pub(super) async fn inspect(api: &Api) -> Result {
    let mut json = shown(&api.cluster().await?);
    for role in ["Worker", "Manager"] {
        let request = v1::JoinTokenRequest {
            role: role.to_lowercase(),
            rotate: false,
        };
        json["JoinTokens"][role] =
            json!(api.control()?.join_token(request).await?.into_inner().token);
    }
    ok(json)
}

pub(super) async fn init(api: &Api, mut call: Call) -> Result {
    let json = entry(api, &mut call).await?;
    let mut spec = ClusterSpec::default();
    spec.task_history_limit = history_limit(&json["Spec"])?.unwrap_or(spec.task_history_limit);
    match json["DefaultAddrPool"].items().as_slice() {
        [] => {}
        [pool] => spec.address_pool = pool.text().parse().map_err(ApiError::invalid)?,
        _ => {
            return Err(ApiError::invalid(
                "swarmlet does not support several address pools: name one",
            ));
        }
    }
    let fixed = format!(
        "networks get a /{} unless they name a subnet",
        Network::PREFIX
    );
    match json["SubnetSize"].number::<u32>() {
        // Docker's command line always sends its default.
        24 => warn(&mut call.warnings, "SubnetSize", &fixed),
        size if size == 0 || size == u32::from(Network::PREFIX) => {}
        _ => {
            return Err(ApiError::invalid(format!(
                "swarmlet does not support SubnetSize: {fixed}"
            )));
        }
    }
    let request = v1::InitRequest {
        advertise_addr: json["AdvertiseAddr"].string(),
        availability: json["Availability"].string(),
        spec: Some((&spec).into()),
        force_new_cluster: json["ForceNewCluster"] == true,
    };
    let answer = LocalClient::new(api.routes.clone())
        .init(request)
        .await
        .map_err(refused)?;
    Ok(call.warned(ok(answer.into_inner().node_id)?))
}

pub(super) async fn join(api: &Api, mut call: Call) -> Result {
    let json = entry(api, &mut call).await?;
    if json["RemoteAddrs"].is_null() {
        return Err(ApiError::invalid(
            "at least 1 RemoteAddr is required to join",
        ));
    }
    let request = v1::LocalJoinRequest {
        token: json["JoinToken"].string(),
        remotes: json["RemoteAddrs"].strings(),
        advertise_addr: json["AdvertiseAddr"].string(),
        availability: json["Availability"].string(),
        ..v1::LocalJoinRequest::default()
    };
    LocalClient::new(api.routes.clone())
        .join(request)
        .await
        .map_err(refused)?;
    Ok(call.warned(()))
}

pub(super) async fn leave(api: &Api, call: Call) -> Result {
    let request = v1::LeaveRequest {
        force: call.flag("force"),
    };
    LocalClient::new(api.routes.clone())
        .leave(request)
        .await
        .map_err(refused)?;
    Ok(call.warned(()))
}

pub(super) async fn update(api: &Api, mut call: Call) -> Result {
    if call.flag("rotateManagerUnlockKey") {
        return Err(ApiError::invalid(
            "swarmlet does not support unlock keys: encrypt the disks of the managers",
        ));
    }
    let request = v1::UpdateClusterRequest {
        expected: call.expected("swarm")?,
        task_history_limit: history_limit(&call.body(SPEC).await?)?,
        ..v1::UpdateClusterRequest::default()
    };
    api.control()?.update_cluster(request).await?;
    for role in ["Worker", "Manager"] {
        if call.flag(&format!("rotate{role}Token")) {
            api.control()?
                .join_token(v1::JoinTokenRequest {
                    role: role.to_lowercase(),
                    rotate: true,
                })
                .await?;
        }
    }
    Ok(call.warned(()))
}

pub(super) fn unlock_key(api: &Api) -> Result {
    api.control().and_then(|_| ok(json!({"UnlockKey": ""})))
}

/// The swarm without its tokens. Settings that swarmlet does not have are zero.
pub(super) fn shown(cluster: &v1::InspectClusterResponse) -> Value {
    let (spec, created) = (
        cluster.spec.clone().unwrap_or_default(),
        Timestamp(cluster.created_at_ms),
    );
    json!({
        "ID": cluster.id,
        "Version": {"Index": cluster.version},
        "CreatedAt": created,
        "UpdatedAt": created,
        "Spec": {
            "Name": "default",
            "Labels": {},
            "Orchestration": {"TaskHistoryRetentionLimit": spec.task_history_limit},
            "Raft": {"KeepOldSnapshots": 0, "ElectionTick": 0, "HeartbeatTick": 0},
            "Dispatcher": {},
            "CAConfig": {"NodeCertExpiry": CERTIFICATE_NS},
            "TaskDefaults": {},
            "EncryptionConfig": {"AutoLockManagers": false},
        },
        "TLSInfo": tls_info(cluster),
        "RootRotationInProgress": false,
        "DefaultAddrPool": [spec.address_pool],
        "SubnetSize": Network::PREFIX,
        "DataPathPort": 0,
    })
}

pub(super) fn tls_info(cluster: &v1::InspectClusterResponse) -> Value {
    let lines: String = cluster
        .root
        .chunks(48)
        .map(|line| BASE64_STANDARD.encode(line) + "\n")
        .collect();
    json!({"TrustRoot": format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n")})
}

/// Reads the body of `init` or `join`. Every client sends an address to listen on, which is a setting of the daemon here.
async fn entry(api: &Api, call: &mut Call) -> Result<Value> {
    let json = call.body(ENTRY).await?;
    let (text, own) = (json["ListenAddr"].text(), api.listen);
    let asked = text.parse().or_else(|_| {
        text.parse::<IpAddr>()
            .map(|ip| SocketAddr::new(ip, own.port()))
    });
    let reason = format!("the daemon listens on {own}; change its --listen-addr");
    match asked {
        Ok(asked) if asked == own => {}
        Ok(asked) if asked.ip().is_unspecified() || asked.ip() == own.ip() => {
            warn(&mut call.warnings, "ListenAddr", &reason)
        }
        // The client may want to keep other networks out.
        _ => {
            return Err(ApiError::invalid(format!(
                "invalid ListenAddr {text:?}: {reason}"
            )));
        }
    }
    Ok(json)
}

/// The only setting that a client can change.
fn history_limit(spec: &Value) -> Result<Option<u32>> {
    match spec["CAConfig"]["NodeCertExpiry"].given() {
        None | Some(CERTIFICATE_NS) => {
            Ok(spec["Orchestration"]["TaskHistoryRetentionLimit"].given())
        }
        Some(_) => Err(ApiError::invalid(
            "swarmlet does not support CAConfig.NodeCertExpiry: certificates last for 90 days",
        )),
    }
}

/// Clients expect 503 if the node is in the wrong state for `init`, `join` or `leave`.
fn refused(status: Status) -> ApiError {
    match status.code() {
        Code::FailedPrecondition => {
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, status.message())
        }
        _ => status.into(),
    }
}
