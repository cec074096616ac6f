//! The latest failed requests, which each node's balancer keeps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::Result;
use maud::{Markup, html};
use swarmlet_core::model::Timestamp;
use swarmlet_lb::status::RecentRequest;
use swarmlet_proto::v1::{self, read_logs_response::Kind};

use super::parts::{View, table};
use crate::client::{Client, status_error};
use crate::log_stream;
use crate::output::short_time;

/// Each request has the name of the node that received it.
#[derive(Default)]
pub(super) struct FailedRequests {
    newest_first: Vec<(RecentRequest, String)>,
    /// Why the requests of some nodes are missing.
    warnings: Vec<String>,
}

/// Reads at most `count` requests to a service. An empty name means all services.
pub(super) async fn read(client: &Client, service: &str, count: usize) -> Result<FailedRequests> {
    let request = v1::ReadLogsRequest {
        kind: v1::LogTarget::Requests.into(),
        requests: Some(v1::RequestFilter {
            service: service.to_owned(),
            only_failed: true,
        }),
        query: Some(v1::LogQuery {
            tail: Some(count as u64),
            ..v1::LogQuery::default()
        }),
        ..v1::ReadLogsRequest::default()
    };
    let mut stream = log_stream::open(client, request).await?;
    let (mut hosts, mut failed) = (BTreeMap::new(), FailedRequests::default());
    while let Some(message) = stream
        .message()
        .await
        .map_err(|status| status_error(&status))?
    {
        match message.kind {
            Some(Kind::Source(source)) => drop(hosts.insert(source.task_id, source.hostname)),
            Some(Kind::Warning(text)) => failed.warnings.push(text),
            Some(Kind::Lines(found)) => {
                for line in found.lines {
                    let host = hosts.get(&line.task_id).cloned().unwrap_or_default();
                    failed
                        .newest_first
                        .push((serde_json::from_slice(&line.data)?, host));
                }
            }
            Some(Kind::Header(_)) | None => {}
        }
    }
    failed
        .newest_first
        .sort_by_key(|(request, _)| Reverse(request.at_ns));
    failed.newest_first.truncate(count);
    Ok(failed)
}

pub(super) fn list(view: &View<'_>, failed: &Result<FailedRequests>) -> Markup {
    let failed = match failed {
        Ok(failed) => failed,
        Err(error) => {
            return html! { p.card.quiet { "Cannot read the requests: " (format!("{error:#}")) } };
        }
    };
    let rows = html! {
        @for (request, host) in &failed.newest_first {
            tr {
                td { (view.ago(Timestamp(request.at_ns / 1_000_000))) }
                td.bad { (request.status) }
                td.wide { (request.method) " " (request.host) (request.path) small { (request.reason) } }
                td { @if !request.service.is_empty() { a href={ "services/" (request.service) } { (request.service) } } }
                td { (task_name(view, &request.endpoint)) }
                td { (short_time(request.latency_us)) }
                td { (host) }
            }
        }
    };
    let if_empty = "No request has failed recently. Only ports with a host name, a path or TLS record their requests.";
    html! {
        (table(&["Time", "Status", "Request", "Service", "Task", "Latency", "Received by"], &rows, if_empty))
        @for warning in &failed.warnings { p.quiet { "Some requests are missing: " (warning) } }
    }
}

/// The short identifier tells a task from its successors in the same slot.
fn task_name(view: &View<'_>, id: &str) -> Markup {
    let task = view
        .data
        .lists
        .tasks
        .iter()
        .find(|task| task.id.as_str() == id);
    html! { @if let Some(task) = task { (task.name()) } small { (format!("{id:.12}")) } }
}
