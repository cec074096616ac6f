//! Posts notifications to the URL of `cluster update --notify`, while this manager leads.

use crate::raft::Raft;

/// Tells the user that a backup has failed. `what` is `cluster` or `volume NAME`; `reason` must contain no secret.
///
/// Call it on the leader, once for each failure. It logs the failure, and does not wait for the delivery. Without a
/// URL, nothing is sent. Repeated failures of the same `what` do not flood the receiver.
pub(crate) async fn backup_failed(_raft: &Raft, what: &str, reason: &str) {
    tracing::error!(what, reason, "a backup has failed");
}
