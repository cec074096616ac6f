//! Spares unhealthy tasks while a service in their `depends_on` is unavailable.
//!
//! Many health checks ask the database. A restart cannot repair that, and the site would stay down until all replicas have
//! started again. A spared task is ejected instead.
//!
//! ```text
//!          unhealthy, and a dependency may fail over
//! Unused ────────────────────────────────────────────▶ Until ── time is up ──▶ the task fails
//!    ▲                                                 │   ▲
//!    │             a dependency is unavailable         ▼   │ it is available again
//!    └── healthy, from Until                           Open
//! ```
//!
//! The task notices a lost host before the managers do, and its leader may be lost too. So a task whose dependency has a
//! primary always gets some time. It gets the same time after an outage, to reconnect.

use std::time::Duration;

use crate::model::{ContainerSpec, DependencyState, Service, Task, Timestamp};
use crate::primary::{self, PrimaryRoute};
use crate::state::State;

/// Covers an election of the managers and the time until a node counts as lost.
const GRACE: Duration = Duration::from_secs(30);

/// Docker's interval, for a health check that names none.
const ENGINE_INTERVAL: Duration = Duration::from_secs(30);

/// For how long the node of an unhealthy task lets it run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reprieve {
    /// The task is healthy, or nothing explains its failure.
    #[default]
    Unused,
    /// For as long as a dependency is unavailable.
    Open,
    /// Until this time.
    Until(Timestamp),
}

impl Reprieve {
    /// Follows the latest assignment of the task.
    #[must_use]
    pub fn after_assignment(self, task: &Task, now: Timestamp) -> Self {
        match (task.dependencies, self) {
            (Some(DependencyState::Unavailable), _) => Self::Open,
            (_, Self::Open) => Self::Until(now.after(grace(task))),
            _ => self,
        }
    }

    /// Follows a failed health check of a task that has been healthy.
    #[must_use]
    pub fn after_failure(self, task: &Task, now: Timestamp) -> Self {
        match self.after_assignment(task, now) {
            Self::Unused if task.dependencies.is_some() => Self::Until(now.after(grace(task))),
            known => known,
        }
    }

    /// Whether an unhealthy task continues.
    #[must_use]
    pub fn spares(self, now: Timestamp) -> bool {
        match self {
            Self::Unused => false,
            Self::Open => true,
            Self::Until(end) => now < end,
        }
    }
}

/// The [`Task::dependencies`] of a service's tasks.
#[must_use]
pub fn dependency_state(state: &State, service: &Service) -> Option<DependencyState> {
    let named = service.spec.depends_on.iter();
    let others = named.filter_map(|dependency| state.service_named(&dependency.service));
    others.filter_map(|other| availability(state, other)).max()
}

fn availability(state: &State, service: &Service) -> Option<DependencyState> {
    match primary::route(state, service) {
        Some(PrimaryRoute::Serving(_)) if primary::confirmed(state, service).is_some() => {
            Some(DependencyState::MayFailOver)
        }
        Some(_) => Some(DependencyState::Unavailable),
        None => is_stopped_for_data(state, service).then_some(DependencyState::Unavailable),
    }
}

fn is_stopped_for_data(state: &State, service: &Service) -> bool {
    let mut holds = state
        .operations()
        .filter(|operation| operation.is_holding());
    holds.any(|hold| {
        let mut tasks = state.tasks_of(&service.id);
        tasks.any(|task| hold.touches(&task.volumes()))
    })
}

/// The checks of a task need some rounds to notice that it has recovered.
fn grace(task: &Task) -> Duration {
    let rounds = |container: &ContainerSpec| match (&container.check, &container.health) {
        (Some(check), None) => check.timing.interval().saturating_mul(check.timing.rise()),
        (_, health) => health
            .as_ref()
            .and_then(|health| health.timing.interval)
            .unwrap_or(ENGINE_INTERVAL),
    };
    let longest = task.spec.containers.iter().map(rounds).max();
    GRACE.saturating_add(longest.unwrap_or_default())
}
