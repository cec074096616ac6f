//! Reports the HTTP requests that the node's balancer has sent to each task.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::model::{RequestTotals, TaskId};
use swarmlet_proto::{beat, v1};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::link::{Link, SessionError};
use crate::TableSink;

/// The usual time between two reports.
const SLOW: Duration = Duration::from_secs(5);

/// The time between two reports after a change of the table. The leader must hear of a new task's errors before the
/// task's monitor time ends.
const FAST: Duration = Duration::from_millis(500);

/// How long reports stay fast. It covers the default warm-up.
const FAST_FOR: Duration = Duration::from_secs(60);

type Totals = BTreeMap<TaskId, RequestTotals>;

/// Sends the new requests until the node leaves. An idle balancer causes no message.
pub(super) async fn send_requests(
    link: &Link,
    sink: &dyn TableSink,
    farewell: &CancellationToken,
) -> SessionError {
    let mut reports = sink.reports();
    let (mut changed_at, mut earlier) = (Instant::now(), None);
    loop {
        let version = reports.borrow().version;
        if let Some(totals) = sink.task_requests().await {
            let tasks = earlier.map_or_else(Vec::new, |earlier| new_requests(&totals, &earlier));
            earlier = Some(totals);
            if !tasks.is_empty() && !farewell.is_cancelled() {
                let report = v1::agent_message::Kind::Requests(v1::RequestReport { tasks });
                if let Err(error) = link.send(report).await {
                    return error;
                }
            }
        }
        beat::next(FAST).await;
        let is_fast = changed_at.elapsed() < FAST_FOR;
        let has_changed = async {
            let changed = reports.wait_for(|report| report.version != version);
            changed.await.is_ok()
        };
        tokio::select! {
            biased;
            true = has_changed => changed_at = Instant::now(),
            () = sleep(if is_fast { Duration::ZERO } else { SLOW }) => {}
        }
    }
}

fn new_requests(totals: &Totals, earlier: &Totals) -> Vec<v1::TaskRequests> {
    let new = totals.iter().filter_map(|(task, all)| {
        let new = all.since(earlier.get(task).copied().unwrap_or_default());
        (new != RequestTotals::default()).then(|| v1::TaskRequests {
            task_id: task.to_string(),
            totals: Some((&new).into()),
        })
    });
    new.collect()
}
