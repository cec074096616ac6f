//! Asks the balancer about its clients. Each question has a new connection, so that it delays no table.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use swarmlet_agent::runtime::log::{LogLine, LogQuery, LogStream};
use swarmlet_core::model::{RequestTotals, TaskId, WaitTotals};
use swarmlet_core::usage::Traffic;
use swarmlet_lb::control::{Client, ClientError};
use swarmlet_lb::status::{
    EndpointRequests, KernelPathStatus, RequestCounts, RequestQuery, Served,
};
use swarmlet_proto::v1;

/// The report of the tasks' CPU use waits for the answer.
const PATIENCE: Duration = Duration::from_secs(1);

pub(super) async fn traffic(
    control: &Path,
    kernel_path: Option<KernelPathStatus>,
) -> Option<BTreeMap<String, Traffic>> {
    let mut services: BTreeMap<String, Traffic> = BTreeMap::new();
    for served in served(control).await? {
        // Requests above the last bound count as a minute.
        let bounds = RequestCounts::BOUNDS_US.into_iter().chain([60_000_000]);
        services.entry(served.service).or_default().add(&Traffic {
            requests: served.connections + served.requests.total(),
            errors: served.unserved + served.requests.by_class[4],
            latencies: bounds.zip(served.requests.times).collect(),
        });
    }
    for listener in kernel_path
        .into_iter()
        .flat_map(|it| it.listeners)
        .filter(|it| it.network.is_none())
    {
        services.entry(listener.service).or_default().requests += listener.traffic.connections;
    }
    Some(services)
}

pub(super) async fn task_requests(control: &Path) -> Option<BTreeMap<TaskId, RequestTotals>> {
    let mut tasks: BTreeMap<TaskId, RequestTotals> = BTreeMap::new();
    let listeners = served(control).await?.into_iter();
    for (
        id,
        EndpointRequests {
            requests,
            errors,
            waits,
        },
    ) in listeners.flat_map(|served| served.endpoints)
    {
        // A task with several routes has several endpoints.
        if let Ok(task) = TaskId::parse(&id) {
            let totals = tasks.entry(task).or_default();
            let waits = WaitTotals {
                sent: waits.sent,
                answered: waits.answered,
                unanswered: waits.unanswered,
                abandoned: waits.abandoned,
            };
            totals.add(RequestTotals {
                requests,
                errors,
                waits,
            });
        }
    }
    Some(tasks)
}

async fn served(control: &Path) -> Option<Vec<Served>> {
    let asked = async { Client::connect(control).await?.served().await };
    tokio::time::timeout(PATIENCE, asked).await.ok()?.ok()
}

pub(super) async fn requests(
    control: &Path,
    filter: v1::RequestFilter,
    query: LogQuery,
) -> Result<Vec<LogLine>, ClientError> {
    let query = RequestQuery {
        since_ns: query.since_ns,
        tail: query.tail,
        service: filter.service,
        only_failed: filter.only_failed,
        min_latency_us: filter.min_latency_us,
    };
    let found = Client::connect(control).await?.requests(query).await?;
    let lines = found.iter().map(|request| LogLine {
        at_ns: request.at_ns,
        stream: LogStream::Stdout,
        // Serialization cannot fail: all fields are plain values.
        data: (serde_json::to_string(request).unwrap_or_default() + "\n").into(),
        details: String::new(),
    });
    Ok(lines.collect())
}
