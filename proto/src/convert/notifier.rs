//! Converts the state of notifications.

use swarmlet_core::model::{Incident, Notifier};

use super::field::{nested, record};
use crate::v1;

record!(Notifier {
    version, url, incidents, attempts, error, lost;
    since = since_ms, retry_at = retry_at_ms, paced_until = paced_until_ms
});
record!(Incident { kind, subject, occurrence, text, untold, attempts; at = at_ms, due_at = due_at_ms });
nested!(Incident);
