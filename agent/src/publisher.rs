//! Sends logs of the node's tasks to the managers that request them.
//!
//! A manager sends its request over the session. The agent sends the logs over a separate connection, at the speed at
//! which they are read. No part between the engine and the user's terminal reads ahead: if the user stops reading,
//! every part waits with a few lines in its buffer, and the session is not affected. When the manager answers the
//! call, it needs no more lines.

mod outbox;
mod reading;
mod sources;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::logs::kept::Selection;
use swarmlet_core::model::{Role, TaskId, Timestamp};
use swarmlet_proto::transport::{IdentityStore, channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::logs_client::LogsClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::calls::Calls;
use crate::kept_logs::KeptLogs;
use crate::routing::TableSink;
use crate::runtime::log::LogQuery;
use crate::runtime::{Runtime, Scope};
use outbox::Outbox;

/// Maximum number of concurrent requests. Each needs a connection to the manager, and one to the engine per task.
/// Managers allow fewer readers than this.
const MAX_READERS: usize = 128;

/// Maximum number of messages that wait for the manager, a quarter of a megabyte. Reading pauses when the queue is
/// full.
const WAITING: usize = 4;

/// Time limit for the manager to acknowledge the end.
const FAREWELL: Duration = Duration::from_secs(5);

/// Answers log requests. Clones are handles to the same publisher.
#[derive(Clone)]
pub(crate) struct Publisher {
    identities: IdentityStore,
    runtime: Arc<dyn Runtime>,
    scope: Arc<Scope>,
    sink: Arc<dyn TableSink>,
    calls: Calls,
}

/// A task whose log is requested.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    task: TaskId,
    query: LogQuery,
}

impl Publisher {
    pub(crate) fn new(
        identities: IdentityStore,
        runtime: Arc<dyn Runtime>,
        scope: Scope,
        sink: Arc<dyn TableSink>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            identities,
            runtime,
            scope: Arc::new(scope),
            sink,
            calls: Calls::new(MAX_READERS, stop),
        }
    }

    /// Starts sending the requested logs. If this fails, the manager gets no connection and warns its user.
    pub(crate) fn bring(&self, request: v1::LogsWanted) {
        let (Ok(address), Some(wanted)) = (request.address.parse(), wanted(&request)) else {
            tracing::warn!("a log request is malformed");
            return;
        };
        let publisher = self.clone();
        let call = async move {
            publisher.publish(address, request, wanted).await;
        };
        if !self.calls.start(call) {
            tracing::warn!("logs refused: {MAX_READERS} readers are already connected");
        }
    }

    async fn read(
        &self,
        request: v1::LogsWanted,
        wanted: Vec<Wanted>,
        outbox: &mut Outbox,
    ) -> Result<(), outbox::Closed> {
        let query = query(&request);
        if let Some(filter) = request.requests {
            let of = |it: Wanted| {
                (
                    it.task,
                    sources::requests(self.sink.clone(), filter.clone(), it.query),
                )
            };
            return reading::read(wanted.into_iter().map(of).collect(), &query, outbox).await;
        }
        let v1::KeptSelection { services, removed } = request.kept.unwrap_or_default();
        let services = services
            .into_iter()
            .map(|(name, at)| (name, Timestamp(at)))
            .collect();
        let (files, tasks, limits) = (KeptLogs::of(&self.scope), wanted.clone(), query.clone());
        let find = move || sources::kept(&files, &tasks, &Selection { services, removed }, &limits);
        let mut kept = tokio::task::spawn_blocking(find).await.unwrap_or_default();
        let mut logs = Vec::new();
        for Wanted { task, query } in wanted {
            let mut lines = self.runtime.logs(&self.scope, &task, query.clone());
            if let Some((_, earlier)) = kept.remove(&task) {
                lines = sources::joined(earlier, lines, &query);
            }
            logs.push((task, lines));
        }
        for (task, (source, lines)) in kept {
            outbox.kept(source).await?;
            logs.push((task, lines));
        }
        reading::read(logs, &query, outbox).await
    }

    async fn publish(&self, address: SocketAddr, request: v1::LogsWanted, wanted: Vec<Wanted>) {
        let mut client = LogsClient::new(channel(address, &self.identities, Role::Manager));
        let (sender, messages) = mpsc::channel(WAITING);
        let answer = client.publish_logs(ReceiverStream::new(messages));
        tokio::pin!(answer);
        let read = async {
            let mut outbox = Outbox::new(sender);
            outbox.ticket(request.ticket.clone()).await?;
            self.read(request, wanted, &mut outbox).await
        };
        let ended = tokio::select! {
            // The user or the manager has stopped reading.
            ended = &mut answer => ended.map(|_| ()),
            // Everything was read, or the manager accepts no more messages. In both cases the manager answers.
            _read_or_closed = read => match tokio::time::timeout(FAREWELL, answer).await {
                Ok(ended) => ended.map(|_| ()),
                Err(_) => Err(tonic::Status::deadline_exceeded("no answer")),
            },
        };
        if let Err(status) = ended {
            tracing::debug!(manager = %address, reason = status.message(), "the manager stopped reading the logs");
        }
    }
}

fn query(request: &v1::LogsWanted) -> LogQuery {
    let v1::LogQuery {
        follow,
        since_ns,
        until_ns,
        tail,
        details,
    } = request.query.unwrap_or_default();
    LogQuery {
        follow,
        since_ns,
        until_ns: (until_ns > 0).then_some(until_ns),
        tail,
        details,
    }
}

/// Returns what is requested for each task; `None` if the request is invalid.
fn wanted(request: &v1::LogsWanted) -> Option<Vec<Wanted>> {
    let wanted = request.tasks.iter().map(|log| {
        Some(Wanted {
            task: TaskId::parse(&log.task_id).ok()?,
            query: LogQuery {
                since_ns: log.since_ns,
                tail: log.tail,
                ..query(request)
            },
        })
    });
    wanted.collect()
}
