//! How far the drain of a node has come for one service with a primary. It needs only what every client can read.

use crate::model::{NodeId, Service, Task};

/// The progress of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainProgress {
    /// A member runs on the node, and has not been told to stop.
    Waiting,
    /// A member stops, or the others choose its successor.
    Stopping,
    /// No other member took over, so the former primary starts again on the node.
    NoTakeover,
    /// The node has no member that a drain stops.
    Complete,
}

/// `tasks` are those of the service.
#[must_use]
pub fn drain_progress(service: &Service, tasks: &[Task], node: &NodeId) -> DrainProgress {
    if !service.spec.has_standbys() {
        return DrainProgress::Complete;
    }
    let status = &service.primary;
    let on_node = || tasks.iter().filter(|task| task.node.as_ref() == Some(node));
    let is_recorded =
        |task: &Task| status.task.as_ref() == Some(&task.id) && status.vacant_since.is_none();
    let switchover = status.switchover.as_ref();
    match switchover.filter(|switchover| switchover.drained_node.as_ref() == Some(node)) {
        Some(switchover) if switchover.has_failed => DrainProgress::NoTakeover,
        Some(_) => DrainProgress::Stopping,
        None if on_node().any(|task| !task.is_member() && task.is_live()) => {
            DrainProgress::Stopping
        }
        None if on_node().any(|task| task.is_live() || is_recorded(task)) => DrainProgress::Waiting,
        None => DrainProgress::Complete,
    }
}
