//! Canary and blue-green: a *release* runs the new version next to the old one, and judges it before the update goes on.
//!
//! ```text
//! canary:      starting ──────────────▶ baking (its share) ─▶ promoted ─▶ rolling update of the other slots
//! blue-green:  starting ─▶ (offered) ─▶ baking (everything) ─▶ promoted ─▶ the old tasks stop
//!                                         ▲     │ looks worse
//!                                         └─ checking (the old tasks have everything again)
//! any phase before the promotion ─▶ withdrawn: a rollback, which finds the old tasks running
//! ```
//!
//! | part | where |
//! |---|---|
//! | the tasks of both versions | `orchestrator/side_by_side.rs` |
//! | shares in the routing table | `endpoints/split.rs` |
//! | the choice of a version for each request, and the counts | `lb/src/port/split.rs` |
//! | requests that are still open | `lb/src/port/watch.rs` |
//! | phases | this file, `comparison.rs` |
//! | whether counts prove anything | `evidence.rs` for errors and slowness, `answers.rs` for silence and 4xx, `cohorts.rs` for sticky sessions |
//!
//! Each balancer counts from the start of a *round*, which lasts as long as the shares stay the same. Nodes report these
//! totals, so a lost or repeated report does no harm. The leader judges their sum, and records it in the state from time
//! to time, for people. Such a record keeps the version of the service, so it never makes a client's update stale.
//!
//! # Invariants
//!
//! - Until the promotion, every slot keeps a task of the old version. A rollback therefore only changes the table.
//! - A version without a share gets traffic only if the other one has no ready task.
//! - Only a release whose new tasks are all ready gets traffic, or is promoted.
//! - A rollback never waits for a release.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader stops | shares and counting continue. The next leader gets all totals again, and ends no phase by time in its first [`REPORTS_ARRIVE`]. |
//! | a balancer dies, or a node is lost | its counts are missing; the others remain a fair sample |
//! | a balancer of 0.2.0 reports no answers | silence and 4xx are judged by the other balancers |
//! | a node is cut off from the managers | it keeps its last shares. Its counts belong to their round, and to no later one. |
//! | the host of a task is lost | the task is replaced with its version. Unanswered connects do not count. |
//! | a new task fails at its start, or does not become ready | rollback, for every failure action |
//! | the replacement of a new task does not start, or a new task does not listen | rollback at the progress deadline, also before a manual promotion |
//! | the rollback is refused | the update pauses, and the new tasks stop |
//! | no requests arrive | the release is promoted after the bake time, with a warning |
//! | another update begins | its tasks replace the new ones, and are compared with the same old ones |
//! | an update begins while the tasks that lost the verdict still stop | it has a release, whose old version is the winner |
//! | no task of the old version runs | there is no release, so that a fix goes out at once |
//! | `service promote` is repeated | nothing changes |

mod answers;
mod cohorts;
mod comparison;
pub mod evidence;
mod message;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::apply::update::rollback_spec;
use crate::command::Command;
use crate::model::{
    LbPolicy, Promotion, Release, ReleaseCounts, ReleasePhase, ReleaseStep, Service, ServiceId,
    Task, TaskState, Timestamp, UpdateState, UpdateStatus, Version,
};
use crate::orchestrator::side_by_side::{lacks_ports, ready_slots};
use crate::rules;
use crate::state::State;

pub(crate) use answers::{CERTAIN, LIKELY, weight};
pub use cohorts::Cohort;
pub(crate) use evidence::Part;
use message::Remark;
pub use message::unseen_statuses;
pub(crate) use message::warning;

/// How long a new leader waits for the counts of all nodes.
pub const REPORTS_ARRIVE: Duration = Duration::from_secs(5);

/// The shortest and the longest time between two records of the counts. Each is a log entry, and a line in a user's log,
/// so they become rarer as a phase lasts.
const RECORD_EVERY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(15));

/// The number of restarts that end a release at once. Tasks that fail for a common cause do so one after the other, so
/// fewer of them prove nothing yet.
const MAX_RESTARTS: u32 = 3;

/// What the balancers of one node have counted in a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// The service.
    pub service: ServiceId,
    /// See [`Release::round`].
    pub round: Version,
    /// The totals since the round began.
    pub counts: ReleaseCounts,
    /// The worst cohorts among them, in a canary with sticky sessions.
    pub cohorts: Vec<Cohort>,
}

/// The last reports of all nodes. Only the leader has them.
#[derive(Debug, Clone, Default)]
pub struct Heard {
    /// An entry for each node and release.
    pub counted: Vec<Counted>,
    /// Time since this leader was elected.
    pub leader_for: Duration,
}

/// Why `service promote` is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoPromotion {
    /// The latest update had no release.
    #[error(
        "service {0} has no canary or blue-green update: start one with `swarmlet service update`"
    )]
    NoRelease(String),
    /// The release has failed, or the user has taken it back.
    #[error(
        "the update of service {0} was rolled back or is paused: to see its state, run `swarmlet service inspect \
         --pretty {0}`"
    )]
    Over(String),
    /// The new tasks start, or are under suspicion.
    #[error(
        "the new version of service {0} is not ready for a promotion: wait, and see `swarmlet service ps {0}`"
    )]
    NotReady(String),
}

/// Takes the next step of each release.
#[must_use]
pub fn advance(state: &State, heard: &Heard, now: Timestamp) -> Vec<Command> {
    let services = state.services().filter(|service| !service.removing);
    let cases = services.filter_map(|service| Case::of(state, service, heard, now));
    cases.filter_map(|case| case.decide()).collect()
}

/// The command for `service promote`; `None` if the release needs no promotion any more.
///
/// # Errors
/// There is nothing to promote, or not yet.
pub fn promote(
    state: &State,
    service: &Service,
    heard: &Heard,
    now: Timestamp,
) -> Result<Option<Command>, NoPromotion> {
    let name = service.spec.name.clone();
    let Some(release) = service.release() else {
        return Err(NoPromotion::NoRelease(name));
    };
    let is_paused = service.update_status.iter().any(UpdateStatus::is_paused);
    let next = match release.phase {
        _ if is_paused => return Err(NoPromotion::Over(name)),
        ReleasePhase::Withdrawn => return Err(NoPromotion::Over(name)),
        ReleasePhase::Starting | ReleasePhase::Checking => return Err(NoPromotion::NotReady(name)),
        ReleasePhase::Promoted => return Ok(None),
        // A repeated command must not stop the old tasks early.
        ReleasePhase::Baking if release.is_blue_green() => return Ok(None),
        ReleasePhase::Baking => ReleasePhase::Promoted,
        ReleasePhase::Offered => ReleasePhase::Baking,
    };
    let case = Case::of(state, service, heard, now).filter(Case::is_ready);
    let case = case.ok_or(NoPromotion::NotReady(name))?;
    Ok(Some(case.step(next, release.percent)))
}

/// An undecided release at one moment.
struct Case<'a> {
    state: &'a State,
    service: &'a Service,
    status: &'a UpdateStatus,
    release: &'a Release,
    counts: ReleaseCounts,
    /// The part of `counts` that decides.
    judged: ReleaseCounts,
    /// Whether every node could have reported.
    is_informed: bool,
    now: Timestamp,
}

impl<'a> Case<'a> {
    fn of(state: &'a State, service: &'a Service, heard: &Heard, now: Timestamp) -> Option<Self> {
        let release = service.undecided_release()?;
        let status = service.update_status.as_ref()?;
        let mut counts = ReleaseCounts::default();
        let reports = || {
            heard
                .counted
                .iter()
                .filter(|one| one.service == service.id && one.round == release.round)
        };
        reports().for_each(|one| counts.add(&one.counts));
        for served in [&mut counts.new, &mut counts.old] {
            // An older manager would drop them from the state.
            served.answers = rules::is_in_force(state, 3).then(|| served.answers());
        }
        let is_informed = heard.leader_for >= REPORTS_ARRIVE;
        let total = |of: &ReleaseCounts| of.new.requests.saturating_add(of.old.requests);
        let is_baked = is_informed
            && now.since(release.since.max(status.started_at)) >= service.spec.release.bake();
        let judged =
            cohorts::without_worst(&counts, reports().flat_map(|one| &one.cohorts), is_baked);
        if !is_informed && total(&counts) < total(&release.counts) {
            counts.clone_from(&release.counts);
        }
        // The recorded counts have no cohorts.
        let judged = if is_sticky(service) {
            judged
        } else {
            counts.clone()
        };
        (status.is_active() && !service.waiting).then_some(Self {
            state,
            service,
            status,
            release,
            counts,
            judged,
            is_informed,
            now,
        })
    }

    fn decide(&self) -> Option<Command> {
        let percent = self.release.percent;
        match self.service.spec.release.percent() {
            None => return Some(self.step(ReleasePhase::Promoted, percent)),
            Some(other) if other != percent => {
                return Some(self.step(ReleasePhase::Starting, other));
            }
            Some(_) => {}
        }
        let next = self
            .restarts(MAX_RESTARTS)
            .and_then(|()| match self.release.phase {
                ReleasePhase::Starting => self.starting(),
                ReleasePhase::Baking => self.baking(),
                ReleasePhase::Checking => self.checking(),
                ReleasePhase::Offered if !self.is_manual() && self.is_ready() => {
                    Ok(Some(ReleasePhase::Baking))
                }
                ReleasePhase::Offered => self.wait_for_promotion(),
                ReleasePhase::Promoted | ReleasePhase::Withdrawn => Ok(None),
            });
        match next {
            Err(cause) => Some(self.fail(cause)),
            Ok(Some(phase)) => Some(self.step(phase, percent)),
            Ok(None) => self
                .is_news()
                .then(|| self.step(self.release.phase, percent)),
        }
    }

    fn starting(&self) -> Next {
        let (status, config) = (self.status, &self.service.spec.update);
        let slots = u32::try_from(self.new_slots()).unwrap_or(u32::MAX);
        if config
            .max_failure_ratio()
            .is_exceeded(status.failures, slots)
        {
            let task = status
                .failed_task
                .as_ref()
                .and_then(|id| self.state.task(id));
            let error = task.and_then(|task| task.status.error.as_deref());
            let error = error.unwrap_or("it exited");
            return Err(format!("a new task failed to start: {error}"));
        }
        if !self.is_ready() {
            return self.wait_for_tasks(config.monitor());
        }
        Ok(Some(
            match self.release.is_blue_green() && self.is_manual() {
                true => ReleasePhase::Offered,
                false => ReleasePhase::Baking,
            },
        ))
    }

    /// Fails if new tasks have ended this often, and more than three times as often as old ones, for each task.
    fn restarts(&self, limit: u32) -> Result<(), String> {
        let (new, old) = (self.release.new_restarts, self.release.old_restarts);
        let weighted = u64::from(new) * u64::from(self.replicas());
        match new >= limit && weighted > 3 * u64::from(old) * self.new_slots() as u64 {
            true => Err(format!(
                "tasks of the new version exited {new} times, those of the old one {old} times"
            )),
            false => Ok(()),
        }
    }

    /// Waits for the progress deadline, which begins when the phase has lasted for `usual`.
    fn wait_for_tasks(&self, usual: Duration) -> Next {
        let limit = self.service.spec.update.progress_deadline();
        let held_until = crate::hosts::excused_until(self.state, self.service);
        let was_held = held_until.is_some_and(|end| self.now.since(end) < limit);
        if limit.is_zero() || !self.is_informed || was_held {
            return Ok(None);
        }
        let wrong_port = crate::orchestrator::ports::misdirected(self.state, self.service);
        if let Some((port, _)) = wrong_port.filter(|(_, at)| *at <= self.now) {
            return Err(format!("the new version has a wrong port: {port}"));
        }
        let lost_port = crate::orchestrator::kept_ports::failure(self.state, self.service);
        if let Some(lost) = lost_port.filter(|lost| lost.deadline <= self.now) {
            return Err(format!("the new version has lost {lost}"));
        }
        if self.age() < usual + limit {
            return Ok(None);
        }
        let cause = self.new_tasks().find_map(|task| {
            let closed = task.closed_ports(self.now).first().map(ToString::to_string);
            task.status.error.clone().or(closed)
        });
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        let seconds = limit.as_secs();
        let hosts = crate::hosts::obstacle(self.state, self.service);
        Err(format!(
            "the new tasks were not ready within {seconds} s{cause}{hosts}"
        ))
    }

    /// A person has any time to promote. A new task that prevents it has the progress deadline to start and to listen.
    fn wait_for_promotion(&self) -> Next {
        let lacks_ports = lacks_ports(self.state, self.service, self.now);
        let awaited = self
            .new_tasks()
            .filter(|task| task.status.state < TaskState::Running || lacks_ports(task));
        match awaited.map(|task| self.now.since(task.created_at)).max() {
            Some(waited) if !self.is_ready() => {
                self.wait_for_tasks(self.age().saturating_sub(waited))
            }
            _ => Ok(None),
        }
    }

    fn new_tasks(&self) -> impl Iterator<Item = &Task> {
        let tasks = self.state.tasks_of(&self.service.id);
        tasks.filter(|task| task.is_member() && !self.service.is_outdated(task))
    }

    /// The time in this phase, without a wait for other services.
    fn age(&self) -> Duration {
        self.now
            .since(self.release.since.max(self.status.started_at))
    }

    fn replicas(&self) -> u32 {
        self.service.spec.mode.replicas().unwrap_or(0)
    }

    fn new_slots(&self) -> usize {
        self.release.new_slots(self.replicas())
    }

    fn is_ready(&self) -> bool {
        ready_slots(self.state, self.service, self.now) >= self.new_slots()
    }

    fn is_manual(&self) -> bool {
        self.service.spec.release.promote() == Promotion::Manual
    }

    /// A warm-up as long as the bake time would let a version pass that never answers.
    fn is_warm(&self) -> bool {
        let config = &self.service.spec.release;
        self.release.phase == ReleasePhase::Baking
            && self.age() >= config.warm_up().min(config.bake() / 2)
    }

    /// Whether the state should record the release again, although its phase stays.
    fn is_news(&self) -> bool {
        let (release, (least, most)) = (self.release, RECORD_EVERY);
        let is_due = self.now.since(release.counted_at) >= (self.age() / 10).clamp(least, most);
        let has_changed = match self.counts == release.counts {
            true => self.message(release.phase, release.percent) != self.status.message,
            false => is_due,
        };
        has_changed || self.is_warm() != release.is_warm
    }

    fn message(&self, phase: ReleasePhase, percent: u32) -> String {
        let is_same = (phase, percent) == (self.release.phase, self.release.percent);
        if !is_same && phase != ReleasePhase::Promoted {
            return message::of(
                self.service,
                phase,
                percent,
                &ReleaseCounts::default(),
                None,
            );
        }
        let remark = match phase {
            ReleasePhase::Baking | ReleasePhase::Promoted if self.is_cure() => Some(Remark::Cure),
            ReleasePhase::Baking if self.is_in_overtime() => Some(Remark::Overtime),
            _ if self.judged.new.errors < self.counts.new.errors => Some(Remark::WorstUser),
            _ => None,
        };
        message::of(self.service, phase, percent, &self.counts, remark)
    }

    fn step(&self, phase: ReleasePhase, percent: u32) -> Command {
        Command::StepRelease(Box::new(ReleaseStep {
            service: self.service.id.clone(),
            expected: self.service.version,
            phase,
            percent,
            is_warm: self.is_warm(),
            counts: self.recorded(phase),
            message: self.message(phase, percent),
        }))
    }

    fn fail(&self, cause: String) -> Command {
        let (id, expected) = (self.service.id.clone(), self.service.version);
        match rollback_spec(self.state, self.service) {
            Ok(_) => Command::RollbackService {
                id,
                expected,
                message: cause,
            },
            Err(refusal) => Command::SetUpdateStatus {
                id,
                expected,
                state: UpdateState::Paused,
                message: format!("{cause}; it cannot be rolled back: {refusal}"),
            },
        }
    }
}

/// Whether cookies keep the clients of a canary on their versions.
fn is_sticky(service: &Service) -> bool {
    service.spec.lb.policy() == LbPolicy::Cookie
        && service.release().is_some_and(|it| !it.is_blue_green())
}

/// The next phase, if it begins now, or why the release has failed.
type Next = Result<Option<ReleasePhase>, String>;
