//! Converts what the answers of tasks say about a service.

use swarmlet_core::model::{FailedRequests, RequestOutage, RequestTotals, SuspectTasks};

use super::field::{nested, record, settings};
use crate::v1;

record!(RequestTotals { requests, errors });
record!(RequestOutage { totals; since = since_ms });
record!(SuspectTasks { ; since = since_ms, tasks = task_ids });
record!(FailedRequests { outage, suspects });
nested!(RequestTotals, RequestOutage, SuspectTasks);
settings!(FailedRequests);
