//! Collects the reports of this manager's sessions and delivers them to the leader, at most once every [`INTERVAL`].
//! The leader may be this manager.
//!
//! Reports that could not be delivered are kept and merged with later ones. A report is lost only when its session
//! ends, and the agent then sends everything again. A new leader does not know the balancers' acknowledgements, so
//! after a change of leader the table progress of every live session is sent again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use swarmlet_core::model::NodeId;
use swarmlet_primitives::Pace;
use swarmlet_proto::v1;
use swarmlet_proto::v1::peer_client::PeerClient;

use crate::clock;
use crate::dialer::Dialer;
use crate::leader::reports::Intake;
use crate::node_report::{self, Batch, NodeReport, Seen, TableReport};
use crate::raft::{Leadership, Raft};
use crate::status;

use super::leader_probe::LeaderProbe;

/// Pause between two deliveries. It is too short for a person to notice, and long enough to combine the heartbeats of
/// a hundred nodes into ten calls per second.
const INTERVAL: Duration = Duration::from_millis(50);

/// Pause after a failed delivery.
const RETRY: Duration = Duration::from_millis(200);

/// Time limit of a delivery. It is longer than the limit of a proposal, so that the leader can answer first.
const DEADLINE: Duration = Duration::from_secs(4);

/// Maximum number of task statuses and volumes in one delivery, which keeps a message far below 4 MiB.
const MAX_STATUSES: usize = 2000;

/// A cheap handle; [`run`] does the work.
#[derive(Clone, Default)]
pub(crate) struct Collector {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    inner: std::sync::Mutex<Inner>,
    filled: Notify,
    leader_probe: LeaderProbe,
}

#[derive(Default)]
struct Inner {
    waiting: Batch,
    /// The latest reports of each live session that only the leader's memory holds.
    kept: BTreeMap<NodeId, Kept>,
}

#[derive(Default)]
struct Kept {
    table: Option<TableReport>,
    observation: Option<Seen>,
}

impl Kept {
    fn note(&mut self, report: &NodeReport) {
        if report.table.is_some() {
            self.table.clone_from(&report.table);
        }
        if report.observation.is_some() {
            self.observation.clone_from(&report.observation);
        }
    }
}

impl Collector {
    /// Records that a session has started.
    pub(crate) fn opened(&self, node: &NodeId) {
        self.lock().kept.insert(node.clone(), Kept::default());
    }

    /// Takes a node's report. An empty report is a heartbeat.
    pub(crate) fn report(&self, node: &NodeId, report: NodeReport) {
        {
            let mut inner = self.lock();
            if report.leaving {
                // The node leaves. Anything sent later would count as a heartbeat.
                inner.kept.remove(node);
            } else {
                inner.kept.entry(node.clone()).or_default().note(&report);
            }
            inner.waiting.entry(node.clone()).or_default().merge(report);
        }
        self.shared.filled.notify_one();
    }

    /// Drops the reports of a node whose session has ended, except for its farewell. A late delivery of the others
    /// would count as a heartbeat.
    pub(crate) fn closed(&self, node: &NodeId) {
        let mut inner = self.lock();
        inner
            .waiting
            .retain(|other, report| other != node || report.leaving);
        inner.kept.remove(node);
    }

    /// Monitors whether this manager can call the leader.
    pub(crate) fn leader_probe(&self) -> &LeaderProbe {
        &self.shared.leader_probe
    }

    /// Takes the waiting reports, up to the limit of one delivery.
    fn take(&self) -> Batch {
        let mut inner = self.lock();
        let mut batch = Batch::new();
        let mut statuses = 0;
        while statuses < MAX_STATUSES
            && let Some((node, report)) = inner.waiting.pop_first()
        {
            statuses += report.statuses.len();
            statuses += report.volumes.as_ref().map_or(0, |it| it.volumes.len());
            batch.insert(node, report);
        }
        if !inner.waiting.is_empty() {
            self.shared.filled.notify_one();
        }
        batch
    }

    /// Puts back reports that could not be delivered. Later reports take precedence.
    fn put_back(&self, batch: Batch) {
        {
            let mut inner = self.lock();
            for (node, mut earlier) in batch {
                if !inner.kept.contains_key(&node) && !earlier.leaving {
                    continue;
                }
                if let Some(later) = inner.waiting.remove(&node) {
                    earlier.merge(later);
                }
                inner.waiting.insert(node, earlier);
            }
        }
        self.shared.filled.notify_one();
    }

    /// Queues all reports again that only the leader's memory holds.
    fn send_again(&self) {
        {
            let mut guard = self.lock();
            let inner = &mut *guard;
            for (node, kept) in &inner.kept {
                let report = inner.waiting.entry(node.clone()).or_default();
                if report.table.is_none() {
                    report.table.clone_from(&kept.table);
                }
                if report.observation.is_none() {
                    report.observation.clone_from(&kept.observation);
                }
            }
        }
        self.shared.filled.notify_one();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.shared
            .inner
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Delivers reports until `stop` is cancelled.
pub(crate) async fn run(
    collector: Collector,
    raft: Raft,
    intake: Intake,
    dialer: Dialer,
    stop: CancellationToken,
) {
    let mut leadership = raft.watch_leadership();
    let work = async {
        let mut known: Option<(u64, Option<u64>)> = None;
        let mut pace = Pace::new(INTERVAL, Instant::now());
        loop {
            tokio::select! {
                () = collector.shared.filled.notified() => {}
                changed = leadership.changed() => if changed.is_err() { return },
            }
            // A pause after the delivery would wake the process once more for each heartbeat.
            if Instant::now() < pace.next() {
                sleep_until(pace.next()).await;
            }
            let now = *leadership.borrow_and_update();
            let current = (now.term, now.leader.as_ref().map(|leader| leader.raft_id));
            if known != Some(current) {
                known = Some(current);
                collector.leader_probe().clear();
                collector.send_again();
            }
            if !deliver(&collector, &now, &intake, &dialer).await {
                sleep(RETRY).await;
            }
            pace.note(Instant::now());
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => {}
        () = collector.leader_probe().watch() => {}
    }
}

/// Makes one delivery. Returns whether it succeeded.
async fn deliver(
    collector: &Collector,
    leadership: &Leadership,
    intake: &Intake,
    dialer: &Dialer,
) -> bool {
    let batch = collector.take();
    if batch.is_empty() {
        return true;
    }
    let sent = async {
        if leadership.is_self {
            return intake
                .accept(&batch)
                .await
                .map_err(|e| status::of_proposal(&e));
        }
        let Some(leader) = &leadership.leader else {
            return Err(status::not_leader());
        };
        collector.leader_probe().calling(leader.address);
        let mut peer = PeerClient::new(dialer.channel(leader.address));
        let v1::ReportResponse {} = peer
            .report(node_report::encode(&batch, clock::now()))
            .await?
            .into_inner();
        Ok(())
    };
    let failure = match timeout(DEADLINE, sent).await {
        Ok(Ok(())) => {
            collector.leader_probe().clear();
            return true;
        }
        Ok(Err(status)) => status.message().to_owned(),
        Err(_) => format!("no answer within {DEADLINE:?}"),
    };
    tracing::debug!(%failure, nodes = batch.len(), "reports not delivered yet");
    collector.put_back(batch);
    false
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{TaskId, TaskState, TaskStatus, Timestamp};

    use super::*;

    fn node(id: u128) -> NodeId {
        NodeId::from_random(id)
    }

    fn table(version: u64) -> NodeReport {
        NodeReport {
            table: Some(TableReport {
                version,
                ..TableReport::default()
            }),
            ..NodeReport::default()
        }
    }

    fn status(state: TaskState) -> NodeReport {
        let status = TaskStatus {
            state,
            at: Timestamp(1),
            message: String::new(),
            error: None,
            container: None,
            ports: Vec::new(),
        };
        NodeReport {
            statuses: BTreeMap::from([(TaskId::from_random(1), status)]),
            ..NodeReport::default()
        }
    }

    #[test]
    fn what_was_not_delivered_waits_under_what_came_later() {
        let collector = Collector::default();
        collector.opened(&node(1));
        collector.report(&node(1), status(TaskState::Starting));
        collector.report(&node(1), table(5));
        let undelivered = collector.take();
        assert!(collector.take().is_empty());
        collector.report(&node(1), status(TaskState::Running));
        collector.put_back(undelivered);

        let batch = collector.take();
        let mut expected = table(5);
        expected.merge(status(TaskState::Running));
        assert_eq!(batch, Batch::from([(node(1), expected)]));
    }

    #[test]
    fn a_session_that_ended_leaves_nothing_behind() {
        let collector = Collector::default();
        collector.opened(&node(1));
        collector.report(&node(1), table(5));
        let undelivered = collector.take();
        collector.closed(&node(1));
        collector.put_back(undelivered);
        collector.send_again();
        assert!(collector.take().is_empty());
    }

    #[test]
    fn a_farewell_outlasts_its_session() {
        let collector = Collector::default();
        let leaving = || NodeReport {
            leaving: true,
            ..NodeReport::default()
        };
        collector.opened(&node(1));
        collector.report(&node(1), leaving());
        collector.closed(&node(1));
        let undelivered = collector.take();
        assert_eq!(undelivered, Batch::from([(node(1), leaving())]));
        collector.put_back(undelivered);
        assert_eq!(collector.take(), Batch::from([(node(1), leaving())]));
        assert!(collector.take().is_empty());
    }

    #[test]
    fn nothing_is_heard_of_a_node_after_its_farewell() {
        let collector = Collector::default();
        collector.opened(&node(1));
        collector.report(&node(1), table(5));
        let undelivered = collector.take();
        let leaving = NodeReport {
            leaving: true,
            ..NodeReport::default()
        };
        collector.report(&node(1), leaving.clone());
        assert_eq!(collector.take(), Batch::from([(node(1), leaving)]));
        // The session of a leaving node lasts until the leader has recorded the farewell, and another manager may
        // lead by then.
        collector.put_back(undelivered);
        collector.send_again();
        assert_eq!(collector.take(), Batch::new());
    }

    #[test]
    fn a_new_leader_hears_the_last_table_of_every_session() {
        let collector = Collector::default();
        for id in [1, 2] {
            collector.opened(&node(id));
            collector.report(&node(id), table(5));
        }
        collector.take();
        collector.report(&node(2), table(6));
        collector.take();
        collector.report(&node(2), table(7));
        collector.send_again();
        let batch = collector.take();
        assert_eq!(
            batch,
            Batch::from([(node(1), table(5)), (node(2), table(7))])
        );
    }

    #[test]
    fn one_delivery_is_bounded_and_the_rest_follows() {
        let collector = Collector::default();
        let many = |first: u128| {
            let one = status(TaskState::Running);
            let one = one.statuses.values().next().unwrap();
            let ids = first..first + 1500;
            NodeReport {
                statuses: ids
                    .map(|id| (TaskId::from_random(id), one.clone()))
                    .collect(),
                ..NodeReport::default()
            }
        };
        for id in [1, 2, 3] {
            collector.opened(&node(id));
            collector.report(&node(id), many(id * 10_000));
        }
        assert_eq!(collector.take().len(), 2);
        assert_eq!(collector.take().len(), 1);
        assert!(collector.take().is_empty());
    }
}
