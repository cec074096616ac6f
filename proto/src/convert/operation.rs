//! Converts operations on volumes.

use swarmlet_core::model::{
    Operation, OperationAction, OperationKind, OperationPhase, OperationStep,
};

use super::field::{mirrored, record};
use crate::v1;

record!(Operation {
    bars_work, id, version, kind, volumes, phase, error, is_tidy, is_copied, kept_as;
    source = source_id, target = target_id, since = since_ms, renewed_at = renewed_at_ms,
    held_at = held_at_ms, max_stop = max_stop_ns, data = data_ms
});
record!(OperationStep {
    id,
    action,
    error,
    identities
});
mirrored!(OperationKind {
    Backup,
    Restore,
    Move,
    Load,
    Verify
});
mirrored!(OperationPhase {
    Preparing,
    Stopping,
    Stopped,
    Installing,
    Succeeded,
    Failed
});
mirrored!(OperationAction {
    Renew,
    BarWork,
    Hold,
    Confirm,
    Install,
    Succeed,
    Abort,
    Abandon,
    Tidy,
    Forget
});
