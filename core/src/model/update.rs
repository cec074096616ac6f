//! How updates replace the tasks of a service, and the progress of an update.

use std::fmt;

use serde::Serialize;

use super::id::TaskId;
use super::mode::ServiceMode;
use super::release::Release;
use super::settings::UpdateConfig;
use super::time::Timestamp;

impl UpdateConfig {
    /// ECS's defaults for the minimum and the maximum if only one of them is given: for replicated and for global
    /// services.
    const ECS_DEFAULTS: (u32, u32) = (100, 200);
    const ECS_GLOBAL_DEFAULTS: (u32, u32) = (0, 100);

    /// The minimum and maximum number of running tasks if percentages are given; `tasks` is the total.
    ///
    /// When the percentages are validated, the number of nodes is unknown, and it changes later. One task of a
    /// global service may therefore always stop, even if rounding would require all of them. Otherwise an update
    /// could block for ever.
    #[must_use]
    pub fn bounds(&self, mode: ServiceMode, tasks: usize) -> Option<Bounds> {
        if self.min_healthy_percent.is_none() && self.max_percent.is_none() {
            return None;
        }
        let tasks = u64::try_from(tasks).unwrap_or(u64::MAX);
        let share = |percent: u32| tasks.saturating_mul(u64::from(percent));
        let (min, max) = if mode.is_global() {
            Self::ECS_GLOBAL_DEFAULTS
        } else {
            Self::ECS_DEFAULTS
        };
        let mut bounds = Bounds {
            min: share(self.min_healthy_percent.unwrap_or(min)).div_ceil(100),
            max: share(self.max_percent.unwrap_or(max)) / 100,
        };
        if mode.is_global() && bounds.max <= tasks {
            bounds.min = bounds.min.min(tasks.saturating_sub(1));
        }
        Some(bounds)
    }
}

/// Limits for the number of a service's tasks during an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The minimum number of healthy tasks.
    pub min: u64,
    /// The maximum number of tasks that have been started and have not ended.
    pub max: u64,
}

/// Progress of the latest update of a service. Together with the tasks, it contains everything that a new leader
/// needs to continue the update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpdateStatus {
    /// The state of the update.
    pub state: UpdateState,
    /// When the update began, or was continued after a pause.
    pub started_at: Timestamp,
    /// When the update ended.
    pub completed_at: Option<Timestamp>,
    /// A description of the current step, with Docker's texts.
    pub message: String,
    /// Number of slots that had to change when the update began.
    pub slots: u32,
    /// Number of new tasks that failed at their first attempt.
    pub failures: u32,
    /// The last of these tasks.
    #[serde(rename = "FailedTaskID")]
    pub failed_task: Option<TaskId>,
    /// Present if the update is a canary or blue-green, or takes one back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<Box<Release>>,
    /// The TCP targets that the new version must open, because the old one has kept them open; sorted. After the update,
    /// only those that no task has opened remain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kept_ports: Vec<u16>,
}

impl UpdateStatus {
    /// Whether tasks are being replaced.
    #[must_use]
    pub fn is_active(&self) -> bool {
        matches!(
            self.state,
            UpdateState::Updating | UpdateState::RollbackStarted
        )
    }

    /// Whether the update stopped before it was complete.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        matches!(
            self.state,
            UpdateState::Paused | UpdateState::RollbackPaused
        )
    }
}

/// State of an update.
///
/// ```text
/// updating → completed
///     │  ↘ paused (→ updating, once the user asks again)
///     ↓
/// rollback_started → rollback_completed
///                  ↘ rollback_paused (→ rollback_started, likewise)
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateState {
    /// Tasks are being replaced.
    Updating,
    /// Too many new tasks failed; no further task is replaced.
    Paused,
    /// Every task has the newest version.
    Completed,
    /// Tasks are being replaced by tasks of the previous version.
    RollbackStarted,
    /// Too many of these tasks failed as well.
    RollbackPaused,
    /// Every task has the previous version.
    RollbackCompleted,
}

impl fmt::Display for UpdateState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_rounded_as_ecs_does() {
        let global = ServiceMode::Global {};
        let counted = ServiceMode::Replicated { replicas: 0 };
        let bounds_of = |mode, min, max, tasks| {
            let config = UpdateConfig {
                min_healthy_percent: min,
                max_percent: max,
                ..UpdateConfig::default()
            };
            config
                .bounds(mode, tasks)
                .map(|bounds| (bounds.min, bounds.max))
        };
        let bounds = |min, max, tasks| bounds_of(counted, min, max, tasks);
        assert_eq!(bounds(None, None, 5), None);
        assert_eq!(bounds(Some(50), Some(200), 2), Some((1, 4)));
        assert_eq!(bounds(Some(20), Some(100), 5), Some((1, 5)));
        assert_eq!(bounds(Some(50), Some(150), 3), Some((2, 4)));
        assert_eq!(bounds(Some(50), None, 3), Some((2, 6)));
        assert_eq!(bounds(None, Some(125), 4), Some((4, 5)));
        let bounds = |min, max, tasks| bounds_of(global, min, max, tasks);
        assert_eq!(bounds(None, None, 5), None);
        assert_eq!(bounds(None, Some(100), 5), Some((0, 5)));
        assert_eq!(bounds(Some(50), None, 5), Some((3, 5)));
        assert_eq!(
            bounds(Some(50), None, 1),
            Some((0, 1)),
            "it must not stand still"
        );
        assert_eq!(bounds(Some(100), Some(200), 1), Some((1, 2)));
    }
}
