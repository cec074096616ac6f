//! Converts the state of notifications, and findings.

use swarmlet_core::findings::{Finding, FindingLevel};
use swarmlet_core::model::{Incident, Notifier, NotifierPing};

use super::field::{mirrored, nested, record};
use crate::v1;

record!(Notifier {
    version, url, incidents, attempts, error, lost, ping;
    since = since_ms, retry_at = retry_at_ms, paced_until = paced_until_ms
});
record!(Incident {
    kind, subject, occurrence, text, untold, attempts, recoveries;
    at = at_ms, due_at = due_at_ms, end_due_at = end_due_at_ms
});
record!(NotifierPing { url, error });
record!(Finding { level, is_outage, check, text, remedy, node, kind, subject, occurrence; posted_from = posted_from_ms });
mirrored!(FindingLevel {
    Ok,
    Unclear,
    Warning,
    Problem
});
nested!(Incident, NotifierPing);
