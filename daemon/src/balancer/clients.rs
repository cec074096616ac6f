//! Asks the balancer about its clients. Each question has a new connection, so that it delays no table.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use swarmlet_agent::runtime::log::{LogLine, LogQuery, LogStream};
use swarmlet_core::usage::Traffic;
use swarmlet_lb::control::{Client, ClientError};
use swarmlet_lb::status::{KernelPathStatus, RequestCounts, RequestQuery};
use swarmlet_proto::v1;

/// The report of the tasks' CPU use waits for the answer.
const PATIENCE: Duration = Duration::from_secs(1);

pub(super) async fn traffic(
    control: &Path,
    kernel_path: Option<KernelPathStatus>,
) -> Option<BTreeMap<String, Traffic>> {
    let asked = tokio::time::timeout(PATIENCE, async {
        Client::connect(control).await?.served().await
    });
    let mut services: BTreeMap<String, Traffic> = BTreeMap::new();
    for served in asked.await.ok()?.ok()? {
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
