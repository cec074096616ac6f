//! Converts the progress of canary and blue-green updates, their shares and their counts.

use swarmlet_core::endpoints::Split;
use swarmlet_core::model::{Answers, Release, ReleaseCounts, ReleasePhase, ReleaseStep, Served};
use swarmlet_core::release::{Cohort, Counted};

use super::field::{mirrored, nested, record};
use crate::v1;

mirrored!(ReleasePhase {
    Starting,
    Offered,
    Baking,
    Checking,
    Promoted,
    Withdrawn,
});
record!(Release {
    phase, percent, stable, round, is_warm, counts, before, new_restarts, old_restarts, reason;
    since = since_ms, counted_at = counted_at_ms
});
record!(ReleaseCounts { new, old });
record!(Served {
    requests,
    errors,
    timed,
    slower,
    answers
});
record!(Answers {
    good,
    rejected,
    abandoned,
    waiting,
    pending,
    held,
    span_ms
});
record!(ReleaseStep { expected, phase, percent, is_warm, counts, message; service = service_id });
record!(Split { round, percent, is_timed; service = service_id, new = new_task_ids, old = old_task_ids });
record!(Cohort { number, counts });
record!(Counted { round, counts, cohorts; service = service_id });
nested!(Answers, Cohort, Release, ReleaseCounts, Served);
