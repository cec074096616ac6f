//! The lines of `route logs`.

use std::fmt;
use std::net::IpAddr;

use serde::Serialize;
use swarmlet_core::model::Timestamp;
use swarmlet_lb::status::RecentRequest;

use super::short_time;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RequestRow {
    time: Timestamp,
    node: String,
    client: Option<IpAddr>,
    method: String,
    host: String,
    path: String,
    status: u16,
    failed: bool,
    latency_us: u64,
    service: String,
    #[serde(rename = "TaskID")]
    task: String,
    reason: String,
}

impl RequestRow {
    pub(crate) fn new(request: RecentRequest, node: String) -> Self {
        let RecentRequest {
            at_ns,
            client,
            method,
            host,
            path,
            status,
            latency_us,
            has_failed: failed,
            service,
            endpoint: task,
            reason,
        } = request;
        Self {
            time: Timestamp(at_ns / 1_000_000),
            node,
            client,
            method,
            host,
            path,
            status,
            failed,
            latency_us,
            service,
            task,
            reason,
        }
    }
}

impl fmt::Display for RequestRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            time,
            node,
            method,
            host,
            path,
            status,
            service,
            task,
            ..
        } = self;
        let client = self.client.map_or("-".to_owned(), |it| it.to_string());
        write!(
            f,
            "{time} {node} {client} {status} {:>7} {method} {host}{path}",
            short_time(self.latency_us)
        )?;
        match (service.as_str(), task.as_str()) {
            ("", _) => Ok(()),
            (_, "") => write!(f, " -> {service}, no task"),
            _ => write!(f, " -> {service} {task:.12}"),
        }?;
        if self.failed && *status < 500 {
            f.write_str(" (failed)")?;
        }
        if !self.reason.is_empty() {
            write!(f, " - {}", self.reason)?;
        }
        Ok(())
    }
}
