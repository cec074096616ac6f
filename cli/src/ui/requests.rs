//! The latest failed or slow requests, which each node's balancer keeps.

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

/// From this latency on, people notice the wait.
const SLOW_US: u64 = 1_000_000;

/// Which requests a list has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    Failed,
    Slow,
}

/// Each request has the name of the node that received it.
#[derive(Default)]
pub(super) struct Requests {
    newest_first: Vec<(RecentRequest, String)>,
    /// Why the requests of some nodes are missing.
    warnings: Vec<String>,
}

/// Reads at most `count` requests to a service. An empty name means all services.
pub(super) async fn read(
    client: &Client,
    selection: Selection,
    service: &str,
    count: usize,
) -> Result<Requests> {
    let min_latency_us = match selection {
        Selection::Failed => 0,
        Selection::Slow => SLOW_US,
    };
    let request = v1::ReadLogsRequest {
        kind: v1::LogTarget::Requests.into(),
        requests: Some(v1::RequestFilter {
            service: service.to_owned(),
            only_failed: selection == Selection::Failed,
            min_latency_us,
        }),
        query: Some(v1::LogQuery {
            tail: Some(count as u64),
            ..v1::LogQuery::default()
        }),
        ..v1::ReadLogsRequest::default()
    };
    let mut stream = log_stream::open(client, request).await?;
    let (mut hosts, mut requests) = (BTreeMap::new(), Requests::default());
    while let Some(message) = stream
        .message()
        .await
        .map_err(|status| status_error(&status))?
    {
        match message.kind {
            Some(Kind::Source(source)) => drop(hosts.insert(source.task_id, source.hostname)),
            Some(Kind::Warning(text)) => requests.warnings.push(text),
            Some(Kind::Lines(found)) => {
                for line in found.lines {
                    let host = hosts.get(&line.task_id).cloned().unwrap_or_default();
                    requests
                        .newest_first
                        .push((serde_json::from_slice(&line.data)?, host));
                }
            }
            Some(Kind::Header(_)) | None => {}
        }
    }
    requests
        .newest_first
        .retain(|(request, _)| request.latency_us >= min_latency_us);
    requests
        .newest_first
        .sort_by_key(|(request, _)| Reverse(request.at_ns));
    requests.newest_first.truncate(count);
    Ok(requests)
}

pub(super) fn list(view: &View<'_>, selection: Selection, requests: &Result<Requests>) -> Markup {
    let requests = match requests {
        Ok(requests) => requests,
        Err(error) => {
            return html! { p.card.quiet { "Cannot read the requests: " (format!("{error:#}")) } };
        }
    };
    let rows = html! {
        @for (request, host) in &requests.newest_first {
            tr {
                td { (view.ago(Timestamp(request.at_ns / 1_000_000))) }
                td.bad[request.has_failed] { (request.status) }
                td.wide { (request.method) " " (request.host) (request.path) small { (request.reason) } }
                td { @if !request.service.is_empty() { a href={ "services/" (request.service) } { (request.service) } } }
                td { (task_name(view, &request.endpoint)) }
                td { (short_time(request.latency_us)) }
                td { (host) }
            }
        }
    };
    let if_empty = match selection {
        Selection::Failed => {
            "No request has failed recently. Only ports with a host name, a path or TLS record their requests."
        }
        Selection::Slow => "No recent request took 1 s or more.",
    };
    html! {
        (table(&["Time", "Status", "Request", "Service", "Task", "Latency", "Received by"], &rows, if_empty))
        @for warning in &requests.warnings { p.quiet { "Some requests are missing: " (warning) } }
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
