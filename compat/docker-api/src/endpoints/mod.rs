//! Decides for each request whether swarmlet or the engine answers it.

mod events;
pub(crate) mod files;
mod logs;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod services;
mod swarm;
mod system;
pub(crate) mod tasks;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use swarmlet_core::model::FileKind;

use crate::api::Api;
use crate::call::{ApiVersion, Call};
use crate::engine::refuse_circle;
use crate::error::{ApiError, Result};

pub(crate) async fn answer(api: &Api, request: Request) -> Response {
    if let Err(error) = refuse_circle(&request) {
        return error.into_response();
    }
    api.settle().await;
    let latest = api.engine.version().await;
    let mut response = route(api, Call::new(request), latest).await.into_response();
    let headers = [
        ("api-version", latest.to_string()),
        ("ostype", "linux".to_owned()),
        ("docker-experimental", "false".to_owned()),
        (
            "server",
            format!("swarmlet/{} (linux)", env!("CARGO_PKG_VERSION")),
        ),
    ];
    for (name, value) in headers {
        if let Ok(value) = HeaderValue::try_from(value) {
            response.headers_mut().entry(name).or_insert(value);
        }
    }
    response
}

async fn route(api: &Api, call: Call, latest: ApiVersion) -> Result {
    check_version(call.version.unwrap_or(latest), latest)?;
    let (method, path) = (call.request.method().clone(), call.path.clone());
    let kind = if path.starts_with("secrets") {
        FileKind::Secret
    } else {
        FileKind::Config
    };
    match (method.as_str(), &path.split('/').collect::<Vec<_>>()[..]) {
        ("GET" | "HEAD", ["_ping"]) => Ok(system::ping(api).await),
        ("GET", ["version"]) => system::version(api, call).await,
        ("GET", ["info"]) => system::info(api, call).await,
        ("GET", ["events"]) => events::stream(api, call).await,

        ("GET", ["swarm"]) => swarm::inspect(api).await,
        ("POST", ["swarm", "init"]) => swarm::init(api, call).await,
        ("POST", ["swarm", "join"]) => swarm::join(api, call).await,
        ("POST", ["swarm", "leave"]) => swarm::leave(api, call).await,
        ("POST", ["swarm", "update"]) => swarm::update(api, call).await,
        ("GET", ["swarm", "unlockkey"]) => swarm::unlock_key(api),
        ("POST", ["swarm", "unlock"]) => {
            Err(ApiError::new(StatusCode::CONFLICT, "swarm is not locked"))
        }

        ("GET", ["nodes"]) => nodes::list(api, call).await,
        ("GET", ["nodes", id]) => nodes::inspect(api, id).await,
        ("POST", ["nodes", id, "update"]) => nodes::update(api, call, id).await,
        ("DELETE", ["nodes", id]) => nodes::remove(api, call, id).await,

        ("GET", ["services"]) => services::list(api, call).await,
        ("GET", ["services", id]) => services::inspect(api, call, id).await,
        ("POST", ["services", "create"]) => services::create(api, call).await,
        ("POST", ["services", id, "update"]) => services::update(api, call, id).await,
        ("DELETE", ["services", id]) => services::remove(api, id).await,
        ("GET", ["services", id, "logs"]) => logs::of_service(api, call, id).await,

        ("GET", ["tasks"]) => tasks::list(api, call).await,
        ("GET", ["tasks", id]) => tasks::inspect(api, id).await,
        ("GET", ["tasks", id, "logs"]) => logs::of_task(api, call, id).await,

        ("GET", ["secrets" | "configs"]) => files::list(api, call, kind).await,
        ("GET", ["secrets" | "configs", id]) => files::inspect(api, kind, id).await,
        ("POST", ["secrets" | "configs", "create"]) => files::create(api, call, kind).await,
        ("POST", ["secrets" | "configs", id, "update"]) => files::update(api, call, kind, id).await,
        ("DELETE", ["secrets" | "configs", id]) => files::remove(api, kind, id).await,

        ("GET", ["networks"] | ["networks", ""]) => networks::list(api, call).await,
        ("GET", ["networks", id]) => networks::inspect(api, call, id).await,
        ("POST", ["networks", "create"]) => networks::create(api, call).await,
        ("POST", ["networks", "prune"]) => networks::prune(api, call).await,
        ("DELETE", ["networks", id]) => networks::remove(api, call, id).await,

        // The engine would answer for Docker Swarm instead.
        (
            _,
            [
                "swarm" | "nodes" | "services" | "tasks" | "secrets" | "configs",
                ..,
            ],
        ) => Err(ApiError::new(StatusCode::NOT_FOUND, "page not found")),
        _ => api.engine.pass(call.request).await,
    }
}

fn check_version(version: ApiVersion, latest: ApiVersion) -> Result<()> {
    let problem = match version {
        _ if version > latest => format!("new. Maximum supported API version is {latest}"),
        _ if version < ApiVersion::MIN => format!(
            "old. Minimum supported API version is {}, please upgrade your client to a newer version",
            ApiVersion::MIN
        ),
        _ => return Ok(()),
    };
    Err(ApiError::invalid(format!(
        "client version {version} is too {problem}"
    )))
}
