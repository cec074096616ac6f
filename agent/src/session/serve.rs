//! An open session: passes on what the manager sends, and reports what has changed on the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::autoscale;
use swarmlet_core::model::RuntimeKind;
use swarmlet_core::usage::Traffic;
use swarmlet_primitives::Pace;
use swarmlet_proto::{beat, clock, v1};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::Session;
use super::link::{Link, SessionError, part};
use crate::host_use::Meter;
use crate::routing::SinkReport;
use crate::task_use::Readings;
use crate::worker::Outbox;

/// How long statuses are collected before they are sent. They come in bursts, and each batch costs the leader a log
/// entry.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// Maximum number of statuses in one message, which keeps it far below the limit of 4 MiB.
const BATCH: usize = 200;

impl Session {
    /// Serves the session until it ends. Returns why.
    pub(super) async fn serve(
        &mut self,
        link: &Link,
        mut inbound: Streaming<v1::ManagerMessage>,
    ) -> SessionError {
        let mut sent = 0;
        let mut pace = Pace::new(BATCH_DELAY, Instant::now());
        // Messages of the last session may have been lost, so everything is sent again.
        self.statuses.mark_changed();
        self.reports.mark_changed();
        self.views.seen.mark_changed();
        let mut batch_at = None;
        loop {
            let done = tokio::select! {
                () = self.farewell.wanted.cancelled() => {
                    return part(link, &mut inbound).await;
                }
                message = inbound.message() => match message {
                    Ok(Some(message)) => self.take(message).await,
                    Ok(None) => Err(SessionError::Ended),
                    Err(status) => Err(status.into()),
                },
                Ok(()) = self.statuses.changed(), if batch_at.is_none() => {
                    // The first status after a pause is sent immediately, so that connections to a container that has
                    // died stop as soon as possible.
                    batch_at = Some(pace.next());
                    Ok(())
                }
                () = tokio::time::sleep_until(batch_at.unwrap_or_else(Instant::now)), if batch_at.is_some() => {
                    batch_at = None;
                    pace.note(Instant::now());
                    self.send_statuses(link, &mut sent).await
                }
                Ok(()) = self.reports.changed() => {
                    let report = table_report(&self.reports.borrow_and_update());
                    link.send(v1::agent_message::Kind::Table(report)).await
                }
                Ok(()) = self.views.seen.changed() => {
                    let seen = self.views.seen.borrow_and_update().at(Instant::now());
                    let observation = v1::Observation::from(&seen);
                    link.send(v1::agent_message::Kind::Observation(observation)).await
                }
            };
            if let Err(error) = done {
                return error;
            }
        }
    }

    async fn send_statuses(&mut self, link: &Link, sent: &mut u64) -> Result<(), SessionError> {
        let (news, latest) = self.statuses.borrow_and_update().since(*sent);
        for batch in news.chunks(BATCH) {
            let reports = batch
                .iter()
                .map(|(task, status)| v1::TaskReport {
                    task_id: task.to_string(),
                    status: Some(v1::TaskStatus::from(status)),
                })
                .collect();
            link.send(v1::agent_message::Kind::Statuses(v1::StatusBatch {
                reports,
            }))
            .await?;
        }
        *sent = latest;
        Ok(())
    }
}

/// Sends heartbeats until the node leaves. They wait for nothing else: the managers would replace all tasks of a node
/// whose disk stands still.
pub(super) async fn send_heartbeats(
    link: &Link,
    interval: Duration,
    farewell: &CancellationToken,
) -> SessionError {
    // The first heartbeat compares with this moment.
    let mut meter = Meter::start();
    loop {
        beat::next(interval).await;
        if farewell.is_cancelled() {
            // The farewell is the last message.
            return std::future::pending().await;
        }
        let beat = v1::Heartbeat {
            sent_at_ms: clock::now().0,
            host: meter.read(),
        };
        if let Err(error) = link.send(v1::agent_message::Kind::Heartbeat(beat)).await {
            return error;
        }
    }
}

/// Sends what the tasks use and what the balancer serves, until the node leaves.
pub(super) async fn send_usage(
    link: &Link,
    runtime: RuntimeKind,
    sink: Arc<dyn crate::TableSink>,
    statuses: watch::Receiver<Outbox>,
    farewell: &CancellationToken,
) -> SessionError {
    let (mut last, mut counted) = (Readings::default(), None);
    let mut ticks =
        tokio::time::interval_at(Instant::now() + autoscale::INTERVAL, autoscale::INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let running = statuses.borrow().running();
        // Without readings there is no report, and the leader changes nothing.
        let now = tokio::task::spawn_blocking(move || Readings::take(runtime, running))
            .await
            .unwrap_or_default();
        let tasks = now.since(&last);
        last = now;
        let traffic = sink
            .traffic()
            .await
            .and_then(|now| Some(new_clients(&now, counted.replace(now.clone())?)));
        let traffic = traffic.unwrap_or_default();
        let has_news = !tasks.is_empty() || !traffic.is_empty();
        if has_news
            && !farewell.is_cancelled()
            && let Err(error) = link
                .send(v1::agent_message::Kind::Cpu(v1::CpuReport {
                    tasks,
                    traffic,
                }))
                .await
        {
            return error;
        }

        ticks.tick().await;
    }
}

type Counted = BTreeMap<String, Traffic>;

fn new_clients(now: &Counted, mut earlier: Counted) -> BTreeMap<String, v1::Traffic> {
    let recent = now
        .iter()
        .map(|(name, all)| (name, all.since(&earlier.remove(name).unwrap_or_default())));
    recent
        .filter(|(_, it)| it.requests + it.errors > 0)
        .map(|(name, it)| (name.clone(), it.into()))
        .collect()
}

fn table_report(report: &SinkReport) -> v1::TableReport {
    v1::TableReport {
        version: report.version,
        draining: report
            .draining
            .iter()
            .map(|(task, &active)| v1::DrainingEndpoint {
                task_id: task.to_string(),
                active,
            })
            .collect(),
        counted: report.counted.iter().map(v1::Counted::from).collect(),
        avoided: v1::AvoidedTask::list(&report.avoided),
        port_problems: report
            .port_problems
            .iter()
            .map(v1::PortProblem::from)
            .collect(),
    }
}
