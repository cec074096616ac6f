//! The latest HTTP requests, and the traffic of services.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::RequestCounts;

/// One HTTP request that has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentRequest {
    /// When it ended, in nanoseconds since the Unix epoch.
    pub at_ns: u64,
    /// Behind a trusted proxy, the address that the proxy names.
    pub client: Option<IpAddr>,
    /// The HTTP method.
    pub method: String,
    /// The requested name.
    pub host: String,
    /// Without the query, which often has tokens.
    pub path: String,
    /// 499 if the client has left before the response.
    pub status: u16,
    /// The time until the head of the response.
    pub latency_us: u64,
    /// Whether it got 5xx, a gRPC error or only a part of the response.
    pub has_failed: bool,
    /// Empty if no route matched.
    pub service: String,
    /// The last endpoint that was tried; empty if there was none.
    pub endpoint: String,
    /// Why the request has failed, or why the balancer has refused it. For people only.
    pub reason: String,
}

/// Selects [`RecentRequest`]s.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestQuery {
    /// Leaves out earlier requests.
    pub since_ns: u64,
    /// Empty for all.
    pub service: String,
    /// See [`RecentRequest::has_failed`].
    pub only_failed: bool,
    /// Leaves out requests with a lower [`RecentRequest::latency_us`].
    pub min_latency_us: u64,
    /// The number of latest requests; `None` for all.
    pub tail: Option<u64>,
}

/// The counters of one listener that has had clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Served {
    /// Label from the table.
    pub service: String,
    /// Accepted connections, unless the listener reads HTTP.
    pub connections: u64,
    /// Those of them that no endpoint took.
    pub unserved: u64,
    /// Its HTTP requests.
    pub requests: RequestCounts,
    /// The endpoints that have had HTTP requests, by their labels.
    pub endpoints: Vec<(String, EndpointRequests)>,
}

/// The HTTP requests of one endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointRequests {
    /// Requests that have ended, and that the endpoint has served or failed.
    pub requests: u64,
    /// Requests that got 5xx, a gRPC error, or no valid and complete response.
    pub errors: u64,
    /// These count a request before it has ended.
    pub waits: EndpointWaits,
}

/// How the waits of clients for the responses of one endpoint went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointWaits {
    /// Includes the requests that are open, and those that their clients have spoilt.
    pub sent: u64,
    /// Requests whose response has begun or has failed, however late.
    pub answered: u64,
    /// Requests that have waited for 5 s, or were abandoned. A late response also counts as answered.
    pub unanswered: u64,
    /// Unanswered requests whose clients have given up.
    pub abandoned: u64,
}
