//! Decides whether and when an ended task gets a successor in its slot.
//!
//! The pause before a restart grows with each failure in a row without a stable run in between. There is no pause
//! after the first failure, then 1 s, 2 s, 4 s … up to five minutes. Up to a quarter of jitter is added, so that
//! the slots of a service do not restart at the same time. A slot therefore starts at most eight times per minute.
//! The counters are part of the state, so a new leader continues with them.

use std::time::Duration;

use swarmlet_primitives::Backoff;

use super::Pass;
use crate::command::NewTask;
use crate::decision::{self, Effect};
use crate::model::{
    NodeId, RestartHistory, RestartPolicy, Service, Task, TaskId, TaskState, Timestamp, Version,
};
use crate::random::Random;
use crate::restart_policy::attempts_before;
use crate::rules::{STABLE_RUN, was_stable};
use crate::scheduler::displacement;

/// The pause after the second failure in a row; it doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// The longest pause. Once the user has removed the cause, the task starts again within minutes.
const LONGEST_PAUSE: Duration = Duration::from_secs(5 * 60);

/// The shortest pause after a task could not be started. Usually its image is missing, and the registry should be
/// queried at most once in this time.
const REJECTED_PAUSE: Duration = Duration::from_secs(10);

/// How a new task starts.
#[derive(Debug)]
pub(super) struct Plan {
    history: RestartHistory,
    message: String,
    waits: bool,
    /// An earlier version that the task gets instead of the current one.
    version: Option<Version>,
    /// Why the task is created, for logs.
    pub(super) effect: Effect,
    pub(super) cause: String,
}

impl Plan {
    /// Plans the first task of a slot.
    pub(super) fn fresh() -> Self {
        Self {
            history: RestartHistory::default(),
            message: "created".to_owned(),
            waits: false,
            version: None,
            effect: Effect::Created,
            cause: "the service has fewer tasks than desired".to_owned(),
        }
    }

    /// Plans the task that replaces `old` in the next version. Earlier failures no longer count.
    pub(super) fn update(old: &Task) -> Self {
        Self {
            message: "created by an update".to_owned(),
            cause: format!(
                "task {} belongs to an earlier version of the service",
                old.id
            ),
            ..Self::fresh()
        }
    }

    /// The same plan, but if another task has to stop first, the new one is only prepared.
    pub(super) fn behind(mut self, another: bool) -> Self {
        self.waits |= another;
        self
    }

    /// The same plan, but with an earlier version if one is given.
    pub(super) fn with_version(mut self, version: Option<Version>) -> Self {
        self.version = version;
        self
    }

    /// Plans a replacement on another node. The task did not fail, so there is no pause, but its earlier failures
    /// still count.
    pub(super) fn replace(task: &Task, pass: &Pass<'_>) -> Self {
        let mut history = RestartHistory {
            not_before: Timestamp::default(),
            ..task.restart
        };
        if was_stable(&task.status, pass.now) {
            history.failures = 0;
        }
        let (effect, cause) = match displacement(pass.state, task) {
            Some(cause) => (Effect::Moved, format!("replaces task {}: {cause}", task.id)),
            None => (Effect::Created, ended(task)),
        };
        Self {
            effect,
            cause,
            history,
            message: if task.moving {
                "created to move a task to another node".to_owned()
            } else {
                "created to replace a task that must leave its node".to_owned()
            },
            waits: false,
            version: None,
        }
    }

    /// Plans the successor of an ended task. Returns `None` if the restart policy wants none.
    pub(super) fn after(last: &Task, policy: &RestartPolicy, pass: &mut Pass<'_>) -> Option<Self> {
        if last.status.state == TaskState::Orphaned {
            return Some(Self::replace(last, pass));
        }
        let (history, pause) = next(last, policy, pass.now, &mut pass.random)?;
        let failures = history.failures;
        Some(Self {
            history,
            waits: false,
            version: None,
            effect: Effect::Created,
            cause: format!("{}; consecutive failures: {failures}", ended(last)),
            message: if pause.is_zero() {
                "restarted".to_owned()
            } else {
                let seconds = pause.as_secs_f64();
                format!("restart {failures} in a row, after a delay of {seconds:.1} s")
            },
        })
    }
}

fn ended(task: &Task) -> String {
    format!("task {} of its slot {}", task.id, decision::ended(task))
}

/// When a node without a connection to any manager restarts an ended task itself. The time is the same as if a
/// manager had created a successor. `ran_for` is how long the task ran. Returns `None` if the restart policy wants
/// no restart.
#[must_use]
pub fn restart_in_place(
    ended: &Task,
    ran_for: Duration,
    now: Timestamp,
    seed: u64,
) -> Option<RestartHistory> {
    let mut ended = ended.clone();
    if ran_for >= STABLE_RUN {
        ended.restart.failures = 0;
    }
    let policy = ended.spec.restart;
    next(&ended, &policy, now, &mut Random::new(seed)).map(|(history, _)| history)
}

/// The history including the restart after this end, and the pause before the restart.
fn next(
    ended: &Task,
    policy: &RestartPolicy,
    now: Timestamp,
    random: &mut Random,
) -> Option<(RestartHistory, Duration)> {
    let (attempts, window_start) = attempts_before(ended, policy)?;
    let mut pause = back_off(ended.restart.failures, random);
    if ended.status.state == TaskState::Rejected {
        pause = pause.max(REJECTED_PAUSE);
    }
    pause = pause.saturating_add(policy.delay());
    let history = RestartHistory {
        failures: ended.restart.failures.saturating_add(1),
        attempts: attempts.saturating_add(1),
        window_start,
        not_before: now.after(pause),
        in_place: 0,
    };
    Some((history, pause))
}

/// Creates the planned task. `members` are the existing members of its slot.
pub(super) fn task(
    service: &Service,
    plan: Plan,
    (slot, home): (u32, Option<NodeId>),
    members: Vec<TaskId>,
    now: Timestamp,
    random: &mut Random,
) -> NewTask {
    let waits = plan.waits || plan.history.not_before > now;
    NewTask {
        id: TaskId::from_random(random.next_u128()),
        service: service.id.clone(),
        spec_version: plan.version.unwrap_or(service.spec_version),
        slot,
        home,
        replaces: members,
        desired: if waits {
            TaskState::Ready
        } else {
            TaskState::Running
        },
        message: plan.message,
        restart: plan.history,
    }
}

pub(super) fn back_off(failures: u32, random: &mut Random) -> Duration {
    let Some(doublings) = failures.checked_sub(1) else {
        return Duration::ZERO;
    };
    let pause = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE).delay(doublings);
    let quarter_ms = u64::try_from(pause.as_millis() / 4).unwrap_or(u64::MAX);
    pause + Duration::from_millis(random.below(quarter_ms))
}
