//! Records which tasks the balancers avoid, for `service ps` and the findings. An update replaces these tasks first.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Case, RequestMonitor};
use crate::model::{AvoidedTask, NodeId, NodeState, OutlierReason, Task, TaskId, Timestamp};
use crate::state::State;

/// A task stays in the record for this long after its last report. One that comes and goes thus causes no log entries.
const LINGER: Duration = Duration::from_secs(10);

/// The tasks that the balancer of each node avoids now.
pub type OutlierReports = BTreeMap<NodeId, BTreeMap<TaskId, OutlierReason>>;

impl RequestMonitor {
    /// Takes the latest reports. Call it before [`RequestMonitor::decide`].
    pub fn note_outliers(&mut self, state: &State, reports: &OutlierReports, now: Timestamp) {
        self.outliers.retain(|_, (at, _)| now.since(*at) < LINGER);
        let is_ready = |id| {
            state
                .node(id)
                .is_some_and(|node| node.status.state == NodeState::Ready)
        };
        let current = reports.iter().filter(|(node, _)| is_ready(node));
        for (task, &reason) in current.flat_map(|(_, tasks)| tasks) {
            let known = self.outliers.entry(task.clone()).or_insert((now, reason));
            *known = (now, known.1.max(reason));
            self.ever_avoided.insert(task.clone());
        }
    }
}

impl Case<'_> {
    pub(super) fn avoided(&self) -> Vec<AvoidedTask> {
        let entry = |task: &Task| {
            let recorded = self.service.failed_requests.avoidance(&task.id);
            let Some(&(_, reason)) = self.monitor.outliers.get(&task.id) else {
                // A new leader has no reports yet.
                return recorded
                    .filter(|_| self.now.since(self.began) < LINGER)
                    .cloned();
            };
            Some(AvoidedTask {
                task: task.id.clone(),
                reason,
                since: recorded.map_or(self.now, |recorded| recorded.since),
            })
        };
        let mut avoided: Vec<_> = self.running().filter_map(entry).collect();
        avoided.sort_unstable_by(|one, other| one.task.cmp(&other.task));
        avoided
    }
}
