//! Replaces the tasks of a service slot by slot during an update.
//!
//! ```text
//! stop-first:   old ── new is created ──► new is ready ──► old drains, stops ──► new starts
//! start-first:  old ── new is created ──► new runs ──────► old drains, stops
//! ```
//!
//! The two tasks of a start-first slot may exclude each other from one node, because both need the same port of
//! the node or the service has a limit per node. If no other node can run the new task, the slot is replaced
//! stop-first.
//!
//! No old task stops for a successor that the scheduler knows not to start (`scheduler/successor.rs`). Its slot keeps its
//! seat, so the update waits, and fails at its deadline.
//!
//! In either order, the new image is pulled before the old task is told to stop. With percentages, as in ECS, the
//! bounds decide for each slot: if one more task may be started, the slot is replaced start-first, otherwise
//! stop-first.
//!
//! While a new task is starting, and until it has run for `delay`, its slot occupies one of `parallelism` seats.
//! If the new task fails, its seat becomes free for another slot. The failed task is restarted in its own slot
//! with the usual back-off, and the old task stays if it still serves.
//!
//! A new task counts as ready once it listens on the ports of the other tasks: many services have no health check, and
//! their programs need seconds to start. If it never opens a published port that they had, the update fails
//! (`kept_ports.rs`).
//!
//! Seats limit the pace. `guard.rs` limits the damage: it keeps healthy slots as they are until the new version has
//! proved itself, and while other slots fail. A task whose requests fail proves nothing (`traffic/failed_requests`).
//!
//! The updater stores nothing. It derives seats, waits and deadlines from the tasks, and `apply` counts the
//! failures in the service. A new leader therefore continues where the last one stopped.

mod by_role;
mod ending;
mod guard;

use std::collections::BTreeSet;
use std::time::Duration;

use self::ending::end;
pub(crate) use self::ending::fail;
use self::guard::Guard;
use super::slot::{self, Slot};
use super::{fallback, kept_ports, member_stops, ports};
use crate::command::Command;
use crate::model::released_texts::ROLLED_BACK_DUE_TO;
use crate::model::{
    Bounds, FailureAction, Node, NodeState, Service, Task, TaskState, Timestamp, UpdateConfig,
    UpdateOrder, UpdateState, UpdateStatus, Version,
};
use crate::restart_policy::is_over;
use crate::rules::guards::remark_in;
use crate::scheduler;
use crate::state::State;
use crate::{operations, primary};

/// What an update does with the slots of a service in this pass.
#[derive(Debug)]
pub(crate) struct Rollout {
    /// Whether tasks are being replaced.
    pub(crate) phase: Phase,
    /// Whether a new task must wait until the old one has stopped.
    pub(crate) waits: bool,
    /// Whether the same applies to a task that replaces an equal one on another node.
    pub(crate) has_one_writer: bool,
    /// The version for new tasks in slots that the update has not reached, if not the current one.
    pub(crate) fallback: Option<Version>,
    /// Slots that get a new task.
    pub(crate) replace: BTreeSet<u32>,
    /// Slots whose new task may start while the old one still runs.
    pub(crate) promote: BTreeSet<u32>,
    /// Slots whose old task may stop.
    pub(crate) stop: BTreeSet<u32>,
}

/// Progress of an update.
#[derive(Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "there is one at a time, on the stack"
)]
pub(crate) enum Phase {
    /// Tasks are being replaced.
    Active,
    /// The update ends now, with this command.
    Ends(Command),
    /// No tasks are being replaced.
    Idle,
}

/// Decides about one service. `slots` are its occupied slots that may be changed, and `wanted` is the number of
/// slots it should have.
pub(crate) fn rollout(
    state: &State,
    now: Timestamp,
    service: &Service,
    slots: &[(u32, &Slot<'_>)],
    wanted: usize,
) -> Rollout {
    let config = service.update_config();
    let bounds = service.update_bounds(wanted);
    let mut rollout = Rollout {
        phase: Phase::Idle,
        waits: bounds.is_some() || service.update_order() == UpdateOrder::StopFirst,
        has_one_writer: service.has_one_writer() || service.spec.has_primary(),
        fallback: fallback::version(state, service, now),
        replace: BTreeSet::new(),
        promote: BTreeSet::new(),
        stop: BTreeSet::new(),
    };
    let status = service.update_status.as_ref().filter(|s| s.is_active());
    if service.waiting || (status.is_none() && !is_behind(service, slots)) {
        return rollout;
    }
    let mut update = Update {
        state,
        now,
        service,
        config,
        slots: slots
            .iter()
            .map(|&(number, slot)| Change::of(number, service, slot))
            .collect(),
        wanted,
        ports: ports::expected(state, service, now),
        must_answer: ports::old_task_answers(state, service),
        guard: Guard::default(),
    };
    if let Some(command) = status.and_then(|status| update.verdict(status)) {
        rollout.phase = Phase::Ends(command);
        return rollout;
    }
    rollout.phase = Phase::Active;
    // A node that catches up gets a version whose update has completed.
    if status.is_some() && config.failure_action() != FailureAction::Continue {
        update.assess();
    }
    if service.spec.has_primary() {
        update.by_role(&mut rollout);
        return rollout;
    }
    let mut seats = update.free_seats(bounds);
    match bounds {
        Some(bounds) => update.within(bounds, &mut rollout),
        None => update.in_order(&mut rollout, &mut seats),
    }
    rollout.replace = update.candidates().take(seats).collect();
    rollout
}

/// Whether a node missed an update, because it was paused or unavailable at that time, and has to catch up. This
/// does not continue a paused update.
fn is_behind(service: &Service, slots: &[(u32, &Slot<'_>)]) -> bool {
    let paused = service
        .update_status
        .as_ref()
        .is_some_and(|s| s.is_paused());
    let mut members = slots.iter().flat_map(|(_, slot)| slot.members());
    service.spec.mode.is_global() && !paused && members.any(|task| service.is_outdated(task))
}

/// When an update decision may change only because time passes. Nodes of a global service may have to catch up at
/// any time.
pub(crate) fn deadlines(state: &State) -> impl Iterator<Item = Timestamp> {
    let updating = state
        .services()
        .filter(|service| service.is_updating() || service.spec.mode.is_global());
    updating.flat_map(|service| {
        let config = service.update_config();
        let waits = [config.delay(), config.monitor()];
        // Before any new task counts as an earlier one, there are the most ports, and so the most deadlines.
        let ports = ports::expected(state, service, Timestamp(0));
        let running = state
            .tasks_of(&service.id)
            // The guard also waits for old tasks.
            .filter(|task| service.is_updating() || is_new(service, task))
            .filter(|task| task.status.state == TaskState::Running)
            .flat_map(move |task| {
                let times = waits.map(|wait| task.status.at.after(wait));
                times.into_iter().chain(ports::deadline(task, &ports))
            });
        let lost = kept_ports::lost(state, service).map(|lost| lost.deadline);
        running.chain(lost).chain(progress_deadline(state, service))
    })
}

/// An update in progress.
struct Update<'a> {
    state: &'a State,
    now: Timestamp,
    service: &'a Service,
    config: &'a UpdateConfig,
    slots: Vec<Change<'a>>,
    wanted: usize,
    /// The ports that a new task must open.
    ports: ports::Ports,
    /// Whether a task serves only once a published port answers.
    must_answer: bool,
    guard: Guard,
}

/// A slot that changes from one version to the next.
struct Change<'a> {
    number: u32,
    slot: &'a Slot<'a>,
    /// The task that has served so far.
    old: Option<&'a Task>,
    /// The task that replaces it.
    new: Option<&'a Task>,
    /// Whether a new task has ended and has no successor yet.
    failed: bool,
    /// Whether the slot has only an ended task of another version, which will get a successor.
    vacant: bool,
}

impl<'a> Change<'a> {
    fn of(number: u32, service: &Service, slot: &'a Slot<'a>) -> Self {
        let (old, new) = slot.by_version(service);
        let (old, new) = (slot::best(&old), slot::best(&new));
        let mut finished = slot.finished.iter();
        let failed = finished.any(|task| !service.is_past(task));
        let left = || slot::last(&slot.finished);
        Self {
            number,
            slot,
            old,
            new,
            failed,
            vacant: old.is_none()
                && new.is_none()
                && !failed
                && left().is_some_and(|task| !is_over(task, &service.spec.task.restart)),
        }
    }

    fn pair(&self) -> Option<(&'a Task, &'a Task)> {
        Some((self.old?, self.new?))
    }

    /// Whether the slot occupies a seat: its new task is starting for the first time, or nothing else serves.
    fn is_in_flight(&self, service: &Service, now: Timestamp, delay: Duration) -> bool {
        let on_its_way = |new: &Task| {
            if new.status.state == TaskState::Running {
                return is_new(service, new) && now < new.status.at.after(delay);
            }
            let is_left = self.old.is_none() && self.slot.is_left_by_another(new);
            new.restart.failures == 0 || is_left
        };
        self.vacant || self.new.is_some_and(on_its_way)
    }
}

impl Update<'_> {
    fn free_seats(&self, bounds: Option<Bounds>) -> usize {
        let seats = match (bounds, self.config.parallelism()) {
            (Some(bounds), _) => usize::try_from(bounds.max.saturating_sub(bounds.min))
                .unwrap_or(usize::MAX)
                .max(1),
            (None, 0) => usize::MAX,
            (None, parallelism) => parallelism as usize,
        };
        let in_flight = self
            .slots
            .iter()
            // Slots that cannot go on must leave their seats to those that the guard waits for.
            .filter(|change| !self.is_stranded(change) && self.may_touch(change))
            .filter(|change| {
                let opens = |new: &Task| is_new(self.service, new) && !self.is_open(new);
                change.is_in_flight(self.service, self.now, self.config.delay())
                    || change.new.is_some_and(opens)
                    || self.is_on_trial(change)
            })
            .count();
        // This pass also fills the empty slots.
        let empty = self.wanted.saturating_sub(self.slots.len());
        seats.saturating_sub(in_flight + empty)
    }

    /// Slots that still have to be changed, starting with those that do not serve. Those on a full disk come last,
    /// because a task that is tied to its node may fail there, and pause the update.
    fn candidates(&self) -> impl Iterator<Item = u32> {
        let policy = &self.service.spec.task.restart;
        let mut slots: Vec<([bool; 6], u32)> = self
            .slots
            .iter()
            .filter(|change| change.new.is_none() && !change.failed && self.may_touch(change))
            .filter_map(|change| {
                let ended = || {
                    let mut finished = change.slot.finished.iter();
                    change.slot.displaced.is_empty() && finished.any(|task| is_over(task, policy))
                };
                match change.old {
                    Some(old) => {
                        let is_trusted = self.is_trusted(change.slot, old);
                        let is_calm = is_trusted || old.restart.failures == 0;
                        let node = old.node.as_ref().and_then(|id| self.state.node(id));
                        let is_full = node.is_some_and(Node::has_full_disk);
                        let worth = [
                            old.is_healthy(),
                            is_trusted,
                            is_calm,
                            old.listens(),
                            is_full,
                            self.service.failed_requests.avoidance(&old.id).is_none(),
                        ];
                        Some((worth, change.number))
                    }
                    None => ended().then_some(([false; 6], change.number)),
                }
            })
            .collect();
        slots.sort_unstable();
        slots.into_iter().map(|(_, number)| number)
    }

    /// Docker's mode: one order for all slots.
    fn in_order(&self, rollout: &mut Rollout, seats: &mut usize) {
        let start_first = self.service.update_order() == UpdateOrder::StartFirst;
        let mut is_between = start_first && self.is_between();
        for change in &self.slots {
            let Some((old, new)) = change.pair() else {
                continue;
            };
            let may_stop = self.may_stop(change, (old, new));
            if self.serves(new) {
                if may_stop && !self.is_on_trial(change) {
                    rollout.stop.insert(change.number);
                }
            } else if start_first {
                // Only one slot at a time is replaced this way, because the next new task may fit on the node that
                // becomes free.
                let waits = is_between && new.home.is_none();
                if may_stop && !waits && self.excludes(old, new, rollout) {
                    rollout.stop.insert(change.number);
                    is_between = true;
                } else if self.may_start(new) {
                    rollout.promote.insert(change.number);
                }
            } else if may_stop && (self.is_prepared(new) || self.is_blocked(new, old, rollout)) {
                // A task that failed before has lost its seat and now needs another one.
                if new.restart.failures > 0 {
                    if *seats == 0 {
                        continue;
                    }
                    *seats -= 1;
                }
                rollout.stop.insert(change.number);
            }
        }
    }

    /// ECS's mode: the bounds decide about each slot.
    fn within(&self, bounds: Bounds, rollout: &mut Rollout) {
        // This pass also fills empty slots, and slots that lost their task.
        let mut total = self.wanted.saturating_sub(self.slots.len()) as u64;
        // A task that runs between two failures is healthy, but must not be the reason to stop a trusted one.
        let (mut healthy, mut trusted) = (0u64, 0u64);
        for change in &self.slots {
            let slot = change.slot;
            let outgoing = slot.outgoing(self.state, self.service);
            // Tasks that this pass stops for another reason do not count.
            let stays = |task: &&Task| outgoing.iter().all(|other| other.id != task.id);
            for task in slot.members().filter(stays) {
                healthy += u64::from(self.is_healthy(task));
                trusted += u64::from(self.is_healthy(task) && self.is_trusted(slot, task));
            }
            // A prepared task has not been started. It still counts once its old task is told to stop, because its
            // place is taken.
            let started = |task: &&Task| task.desired >= TaskState::Running || change.old.is_none();
            let live = slot
                .settled
                .iter()
                .chain(&slot.displaced)
                .chain(&slot.leaving);
            total += live.copied().filter(started).count() as u64;
            total += u64::from(slot.settled.is_empty());
        }
        for change in &self.slots {
            let Some((old, new)) = change.pair() else {
                continue;
            };
            let cost = u64::from(self.is_healthy(old));
            let loss = cost.min(u64::from(self.is_trusted(change.slot, old)));
            let may_stop = (cost == 0 || healthy > bounds.min)
                && (loss == 0 || trusted > bounds.min)
                && self.may_stop(change, (old, new));
            let takes_over = self.serves(new) && !self.is_on_trial(change);
            let ready = self.is_prepared(new) || self.serves(new);
            let blocked = self.is_blocked(new, old, rollout);
            let staged = new.desired < TaskState::Running;
            if (takes_over || blocked) && may_stop {
                rollout.stop.insert(change.number);
                healthy -= cost;
                trusted -= loss;
            } else if !blocked && self.may_start(new) && total < bounds.max {
                rollout.promote.insert(change.number);
                total += 1;
            } else if staged && ready && may_stop {
                rollout.stop.insert(change.number);
                healthy -= cost;
                trusted -= loss;
            }
        }
    }

    /// Whether a running task has opened the ports of the other tasks.
    fn is_open(&self, task: &Task) -> bool {
        ports::deadline(task, &self.ports).is_none_or(|deadline| deadline <= self.now)
            && !(self.must_answer && ports::is_deaf(task))
            && !kept_ports::is_awaited(self.state, self.service, task, self.now)
    }

    fn serves(&self, task: &Task) -> bool {
        task.is_healthy() && self.is_open(task)
    }

    fn is_healthy(&self, task: &Task) -> bool {
        let node = task.node.as_ref().and_then(|id| self.state.node(id));
        self.serves(task) && node.is_some_and(|node| node.status.state == NodeState::Ready)
    }

    fn may_start(&self, task: &Task) -> bool {
        task.desired < TaskState::Running && task.restart.not_before <= self.now
    }

    /// Whether a task is ready to start.
    fn is_prepared(&self, task: &Task) -> bool {
        task.status.state >= TaskState::Ready
            && task.restart.not_before <= self.now
            && scheduler::start_obstacle(self.state, task).is_none()
    }

    /// Whether a task waits for the place of its old task, so that nothing can be prepared before the old task
    /// stops.
    fn is_blocked(&self, task: &Task, old: &Task, rollout: &Rollout) -> bool {
        slot::is_refused(task) && scheduler::needs_place_of(self.state, task, old, &rollout.stop)
    }

    /// Whether a task can never start while its old one runs: no other node can run it, and the two may not run on
    /// one node. Such a slot is always replaced stop-first. A lack of resources may end, and counts only if
    /// the user has not asked for start-first.
    fn excludes(&self, old: &Task, new: &Task, rollout: &Rollout) -> bool {
        (self.config.order.is_none() || scheduler::excludes(self.state, old, new))
            && self.is_blocked(new, old, rollout)
            // A lack of addresses may end, too.
            && scheduler::is_homeless(self.state, new)
    }

    /// Whether a slot is in the middle of a replacement: its old task is about to leave a node, which another task
    /// may then use, or has left without a running successor.
    fn is_between(&self) -> bool {
        self.slots.iter().any(|change| {
            let comes = |new: &Task| new.node.is_some() || change.old.is_none();
            let new = change
                .new
                .filter(|new| !self.serves(new) && !self.is_stranded(change));
            !change.slot.leaving.is_empty() || new.is_some_and(comes)
        })
    }

    /// Decides whether the update ends, and how.
    fn verdict(&self, status: &UpdateStatus) -> Option<Command> {
        let config = self.config;
        if config
            .max_failure_ratio()
            .is_exceeded(status.failures, status.slots)
            && config.failure_action() != FailureAction::Continue
        {
            let task = status.failed_task.as_ref().map(ToString::to_string);
            let task = task.unwrap_or_default();
            return Some(fail(
                self.state,
                self.service,
                &format!("failure or early termination of task {task}"),
            ));
        }
        if self.is_complete() {
            return Some(match status.state {
                UpdateState::RollbackStarted => {
                    // Unless a failed task tells the cause, only this message does. It ends with the warning.
                    let cause = status.message.strip_prefix(ROLLED_BACK_DUE_TO);
                    let message = match cause.filter(|_| status.failed_task.is_none()) {
                        Some(cause) => {
                            format!("rollback completed; the update had failed due to {cause}")
                        }
                        None => format!("rollback completed{}", remark_in(&status.message)),
                    };
                    end(self.service, UpdateState::RollbackCompleted, &message)
                }
                _ => end(self.service, UpdateState::Completed, "update completed"),
            });
        }
        let overdue = progress_deadline(self.state, self.service)
            .is_some_and(|deadline| deadline <= self.now);
        overdue.then(|| {
            if let Some(lost) = kept_ports::failure(self.state, self.service) {
                return fail(self.state, self.service, &lost.to_string());
            }
            if let Some((port, _)) = ports::misdirected(self.state, self.service) {
                return fail(self.state, self.service, &format!("a wrong port: {port}"));
            }
            let seconds = config.progress_deadline().as_secs();
            // The pause may stop this task, and with it the evidence.
            let new = self.slots.iter().filter_map(|change| change.new);
            let closed = new
                .clone()
                .flat_map(|task| task.closed_ports(self.now))
                .next();
            let waits = || new.filter_map(|task| wait_reason(self.state, task)).next();
            let cause = closed.map(|port| port.to_string()).or_else(waits);
            let cause = member_stops::update_wait(self.state, self.service, self.now).or(cause);
            let cause = cause.or_else(|| super::nowhere(self.state, self.service));
            let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
            let hosts = crate::hosts::obstacle(self.state, self.service);
            fail(
                self.state,
                self.service,
                &format!("no progress in {seconds} s{cause}{hosts}"),
            )
        })
    }

    /// Whether every slot has run the new version for long enough, and no task of the old version is left.
    fn is_complete(&self) -> bool {
        let policy = &self.service.spec.task.restart;
        let settled = self.slots.iter().all(|change| {
            let slot = change.slot;
            let runs = |new: &Task| {
                let watched = new.status.at.after(self.config.monitor());
                // A task of an earlier attempt may run between two failures.
                let is_watched = is_new(self.service, new) || new.restart.failures > 0;
                new.is_healthy()
                    && (!is_watched || watched <= self.now)
                    && !kept_ports::is_awaited(self.state, self.service, new, self.now)
                    && !self.service.failed_requests.is_suspect(&new.id)
            };
            let over = || slot.finished.iter().any(|task| is_over(task, policy));
            slot.members().all(|task| !self.service.is_outdated(task))
                && slot.finished.iter().all(|task| !self.service.is_past(task))
                && slot.leaving.is_empty()
                && match change.new {
                    Some(new) => runs(new),
                    None => slot.displaced.is_empty() && over(),
                }
        });
        settled && self.slots.len() >= self.wanted
    }
}

/// Why a new task cannot take over from its old one.
fn wait_reason(state: &State, task: &Task) -> Option<String> {
    if task.status.state > TaskState::Ready {
        return None;
    }
    let refusal = || task.status.error.clone().filter(|_| slot::is_refused(task));
    scheduler::start_obstacle(state, task).or_else(refusal)
}

/// Whether a task was created by the latest update.
fn is_new(service: &Service, task: &Task) -> bool {
    task.spec_version == service.spec_version
}

/// When an update without progress counts as failed. Only the first attempt of a slot is progress; repeated
/// restarts are not.
pub(crate) fn progress_deadline(state: &State, service: &Service) -> Option<Timestamp> {
    let config = service.update_config();
    let status = service.update_status.as_ref()?;
    let held_until = crate::hosts::excused_until(state, service);
    if held_until == Some(operations::STILL_HELD) {
        return None;
    }
    let lost_port = kept_ports::failure(state, service).map(|lost| lost.deadline);
    if config.progress_deadline().is_zero() {
        return lost_port;
    }
    let switchover = service.primary.switchover.iter();
    let last = state
        .tasks_of(&service.id)
        .filter(|task| {
            is_new(service, task)
                && task.status.state == TaskState::Running
                && task.restart.failures == 0
        })
        .map(|task| task.status.at)
        .chain(service.release().map(|release| release.since))
        .chain(switchover.map(|wait| wait.since.after(primary::TAKEOVER_TIMEOUT)))
        .chain(held_until)
        .fold(status.started_at, Timestamp::max);
    let patience = config.progress_deadline() + config.delay() + config.monitor();
    let patience = patience.saturating_add(service.longest_suspicion());
    let wrong_port = ports::misdirected(state, service).map(|(_, at)| at);
    let ports = wrong_port.into_iter().chain(lost_port);
    ports.chain([last.after(patience)]).min()
}
