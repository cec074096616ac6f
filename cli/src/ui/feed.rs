//! Keeps the latest data of the cluster, so that no page waits for it, and all tabs share one reading.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_core::model::Timestamp;
use swarmlet_core::state::State;
use swarmlet_proto::clock::now;
use swarmlet_proto::v1::{self, read_events_request::Begin, read_history_request::Subject};
use tokio::time::{sleep, timeout};

use crate::client::{Client, call, status_error};
use crate::commands::copies;
use crate::output::ago;
use crate::remote::Target;
use crate::top::feed::{Lists, read_lists};

/// As in `top`.
const INTERVAL: Duration = Duration::from_secs(2);

/// Several readings have been missed.
const STALE_AFTER: Duration = Duration::from_secs(8);

/// After this time, a new connection may reach another manager.
const READ_DEADLINE: Duration = Duration::from_secs(15);

/// A page appears without its charts, deployments or requests rather than late.
const HISTORY_DEADLINE: Duration = Duration::from_secs(2);

/// Enough for the last deployment of each service in a small cluster.
const EVENTS: usize = 2000;

/// Limits the time of a call that a page waits for.
pub(super) async fn in_time<T, E: Into<anyhow::Error>>(
    call: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    let result = timeout(HISTORY_DEADLINE, call).await;
    result
        .context("the cluster is not responding")?
        .map_err(Into::into)
}

/// The last successful reading, and the error of a later one.
pub(super) struct Feed(Mutex<(Arc<Data>, Option<String>)>);

pub(super) struct Data {
    pub(super) client: Client,
    pub(super) at: Timestamp,
    pub(super) lists: Lists,
    /// The volumes and their copies.
    pub(super) volumes: State,
    /// Oldest first.
    pub(super) events: Vec<Arc<v1::Event>>,
}

impl Feed {
    pub(super) async fn start(target: &Target) -> Result<Arc<Self>> {
        let first = Data::read(target.connect().await?, Vec::new()).await?;
        let feed = Arc::new(Self(Mutex::new((Arc::new(first), None))));
        tokio::spawn(feed.clone().follow(target.clone()));
        Ok(feed)
    }

    /// The data, and why it is stale.
    pub(super) fn latest(&self) -> (Arc<Data>, Option<String>) {
        let (data, error) = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        let age = now().since(data.at);
        let trouble = if error.is_some() || age > STALE_AFTER {
            Some(format!(
                "It was read {} ago. {}",
                ago(age).to_lowercase(),
                crate::output::title(error.as_deref().unwrap_or("the cluster is not responding."))
            ))
        } else {
            let has_leader = data
                .lists
                .nodes
                .iter()
                .any(|it| it.manager_status == "leader");
            (!has_leader).then(|| "The managers have no leader. Start the managers that `swarmlet node ls` shows as unreachable.".to_owned())
        };
        (data, trouble)
    }

    async fn follow(self: Arc<Self>, target: Target) {
        let mut has_failed = false;
        loop {
            sleep(INTERVAL).await;
            let last = self.latest().0;
            let read = async {
                // After a disaster recovery, the log has other indexes.
                let (client, events) = if has_failed {
                    (target.connect().await?, Vec::new())
                } else {
                    (last.client.clone(), last.events.clone())
                };
                timeout(READ_DEADLINE, Data::read(client, events))
                    .await
                    .map_err(|_| anyhow::anyhow!("the cluster is not responding."))?
            };
            let next = read.await.map_or_else(
                |error| (last.clone(), Some(format!("{error:#}"))),
                |data| (Arc::new(data), None),
            );
            has_failed = next.1.is_some();
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = next;
        }
    }
}

impl Data {
    async fn read(client: Client, mut events: Vec<Arc<v1::Event>>) -> Result<Self> {
        let news = async {
            let begin = Some(
                events
                    .last()
                    .map_or(Begin::Last(EVENTS as u32), |last| Begin::After(last.index)),
            );
            let mut stream = call(client.events().read_events(v1::ReadEventsRequest {
                begin,
                follow: false,
            }))
            .await?;
            while let Some(message) = stream
                .message()
                .await
                .map_err(|status| status_error(&status))?
            {
                events.extend(message.events.into_iter().map(Arc::new));
            }
            events.drain(..events.len().saturating_sub(EVENTS));
            anyhow::Ok(events)
        };
        let (lists, volumes, events) =
            tokio::join!(read_lists(&client), copies::state(&client), news);
        Ok(Self {
            client,
            at: now(),
            lists: lists?,
            volumes: volumes?,
            events: events?,
        })
    }

    /// Empty if the leader does not tell.
    pub(super) async fn history(
        &self,
        subject: Option<Subject>,
        range_ms: u64,
    ) -> v1::ReadHistoryResponse {
        let asked = timeout(
            HISTORY_DEADLINE,
            self.client
                .usage()
                .read_history(v1::ReadHistoryRequest { subject, range_ms }),
        )
        .await;
        asked
            .ok()
            .and_then(Result::ok)
            .map(tonic::Response::into_inner)
            .unwrap_or_default()
    }
}
