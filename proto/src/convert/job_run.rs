//! Converts the runs of jobs with triggers.

use swarmlet_core::model::{JobAction, JobOutcome, JobRun, JobRuns, JobStep};

use super::field::{mirrored, nested, record, settings};
use crate::v1;

record!(JobRuns { requested, history; handled = handled_ms, queued = queued_ms });
settings!(JobRuns);
record!(JobRun {
    number, version, outcome, message, skipped;
    due = due_ms, started_at = started_at_ms, ended_at = ended_at_ms
});
nested!(JobRun);
record!(JobStep {
    expected, action, outcome, message;
    service = service_id, due = due_ms, until = until_ms
});
mirrored!(JobOutcome {
    Running,
    Succeeded,
    Failed,
    TimedOut,
    Interrupted,
    Missed
});
mirrored!(JobAction {
    Start,
    Queue,
    Skip,
    End
});
