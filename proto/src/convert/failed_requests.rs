//! Converts what the answers of tasks say about a service.

use std::collections::BTreeMap;

use swarmlet_core::model::{
    AvoidedTask, FailedRequests, OutlierReason, RequestOutage, RequestTotals, SuspectTasks, TaskId,
    WaitTotals,
};

use super::field::{mirrored, nested, record, settings};
use crate::v1;

record!(WaitTotals {
    sent,
    answered,
    unanswered,
    abandoned
});
record!(RequestTotals {
    requests,
    errors,
    waits
});
record!(RequestOutage { totals; since = since_ms });
record!(SuspectTasks { ; since = since_ms, tasks = task_ids });
mirrored!(OutlierReason {
    Slow,
    Silent,
    Failing
});
record!(AvoidedTask { reason; task = task_id, since = since_ms });
record!(FailedRequests {
    outage,
    suspects,
    avoided
});
nested!(RequestTotals, RequestOutage, SuspectTasks, AvoidedTask);
settings!(FailedRequests, WaitTotals);

impl v1::AvoidedTask {
    /// The entries of a node's report.
    #[must_use]
    pub fn list(avoided: &BTreeMap<TaskId, OutlierReason>) -> Vec<Self> {
        let entries = avoided.iter().map(|(task, reason)| Self {
            task_id: task.to_string(),
            reason: v1::OutlierReason::from(*reason).into(),
            since_ms: 0,
        });
        entries.collect()
    }
}
