//! Keeps an update away from healthy slots while other slots fail.
//!
//! A version that exits after a second runs for a moment after each restart, so a running task proves nothing. A task
//! is *trusted* once it has run for the monitor time. This also proves its version: other tasks of that version are
//! trusted as soon as they serve, except in a slot whose previous task failed.
//!
//! A healthy task is replaced only while the slots without a trusted task are within the tolerated failure ratio.
//! Therefore:
//!
//! - The first slots of an update try the new version for the monitor time, and the others follow without a wait.
//! - Slots that are broken for any reason are replaced first, and the new version must prove itself there.
//! - A retry gets no new allowance. The guard counts slots as they are now, not the failures of one update.
//!
//! A slot that no node can run says nothing about any version, and does not count. The failure action `continue`
//! turns the guard off.

use std::collections::BTreeSet;

use super::{Change, Update, is_new};
use crate::model::{NodeState, Task, TaskState, Version};
use crate::orchestrator::slot::{self, Slot};
use crate::restart_policy::is_over;
use crate::scheduler;

/// What the slots of a service have shown so far.
#[derive(Debug, Default)]
pub(super) struct Guard {
    is_on: bool,
    /// The versions that are known to work.
    proven: BTreeSet<Version>,
    stranded: BTreeSet<u32>,
    /// The numbers of slots by their [`Standing`].
    suspect: usize,
    untested: usize,
    failing: usize,
}

/// What a slot has shown so far.
enum Standing {
    /// It has a trusted task, has done its work, or starts a version that has proved itself.
    Sound,
    /// No node can run its tasks.
    Stranded,
    /// Its old task runs, but is not trusted. It may belong to an update that failed.
    Suspect,
    /// It tries the new version for the first time.
    Untested,
    Failing,
}

impl Update<'_> {
    /// Turns the guard on.
    pub(super) fn assess(&mut self) {
        self.guard.is_on = true;
        self.guard.proven = self.proven();
        for change in &self.slots {
            match self.standing(change) {
                Standing::Sound => {}
                Standing::Stranded => drop(self.guard.stranded.insert(change.number)),
                Standing::Suspect => self.guard.suspect += 1,
                Standing::Untested => self.guard.untested += 1,
                Standing::Failing => self.guard.failing += 1,
            }
        }
        if !self.guard.proven.contains(&self.service.spec_version) {
            // This pass also fills the empty slots.
            self.guard.untested += self.wanted.saturating_sub(self.slots.len());
        }
    }

    /// Whether the update may create a new task in a slot, or stop the old one.
    pub(super) fn may_touch(&self, change: &Change<'_>) -> bool {
        let Some(old) = change.old.filter(|old| old.is_healthy()) else {
            return true;
        };
        let mut doubts = self.guard.failing;
        if self.is_trusted(change.slot, old) {
            doubts += self.guard.suspect;
        }
        // Slots that got their new tasks together do not wait for each other.
        let is_admitted = |new: &Task| is_new(self.service, new) && new.restart.failures == 0;
        if !change.new.is_some_and(is_admitted) {
            doubts += self.guard.untested;
        }
        let count = |slots: usize| u32::try_from(slots).unwrap_or(u32::MAX);
        let ratio = self.config.max_failure_ratio();
        !ratio.is_exceeded(count(doubts), count(self.wanted))
    }

    /// Whether the old task of a slot may stop.
    pub(super) fn may_stop(&self, change: &Change<'_>, (old, new): (&Task, &Task)) -> bool {
        // Stranded slots have no seat. If other services took each place that becomes free, the update would strand
        // one slot after the other.
        let is_rival = |other: &Task| {
            other.service != self.service.id
                && other.is_member()
                && slot::is_refused(other)
                && scheduler::fits_in_place_of(self.state, other, old)
        };
        let needs_place = new.node.is_none() && !self.guard.stranded.is_empty();
        self.may_touch(change) && !(needs_place && self.state.unplaced_tasks().any(is_rival))
    }

    /// Whether a slot runs a new task next to a healthy old one, which stays until the new one is trusted.
    pub(super) fn is_on_trial(&self, change: &Change<'_>) -> bool {
        change.pair().is_some_and(|(old, new)| {
            old.is_healthy() && self.serves(new) && !self.is_trusted(change.slot, new)
        })
    }

    pub(super) fn is_stranded(&self, change: &Change<'_>) -> bool {
        self.guard.stranded.contains(&change.number)
    }

    pub(super) fn is_trusted(&self, slot: &Slot<'_>, task: &Task) -> bool {
        let by_version = || self.guard.proven.contains(&task.spec_version) && !slot.is_retry(task);
        self.serves(task) && (!self.guard.is_on || self.is_steady(task) || by_version())
    }

    fn is_steady(&self, task: &Task) -> bool {
        slot::is_steady(self.service, task, self.now)
    }

    /// Whether a task has ended well, and needs no successor.
    fn is_done(&self, task: &Task) -> bool {
        task.status.state == TaskState::Complete
            && !self.service.is_past(task)
            && is_over(task, &self.service.spec.task.restart)
    }

    fn proven(&self) -> BTreeSet<Version> {
        let mut proven = BTreeSet::new();
        for task in self.slots.iter().flat_map(|change| change.slot.members()) {
            let works = || {
                (self.is_steady(task) && self.serves(task))
                    || self.is_done(task)
                    || slot::was_deployed(self.service, task)
            };
            if !proven.contains(&task.spec_version) && works() {
                proven.insert(task.spec_version);
            }
        }
        proven
    }

    fn standing(&self, change: &Change<'_>) -> Standing {
        let slot = change.slot;
        let is_there = |task: &Task| {
            let node = task.node.as_ref().and_then(|id| self.state.node(id));
            node.is_some_and(|node| node.status.state != NodeState::Down)
        };
        let has_no_place =
            |task: &&Task| slot::is_refused(task) && scheduler::is_homeless(self.state, task);
        if !slot.settled.is_empty()
            && slot.leaving.is_empty()
            && slot.settled.iter().all(has_no_place)
        {
            return Standing::Stranded;
        }
        let is_sound =
            |task: &Task| (self.is_trusted(slot, task) && is_there(task)) || self.is_done(task);
        if slot.members().any(is_sound) {
            return Standing::Sound;
        }
        if change.old.is_some_and(Task::is_healthy) {
            return Standing::Suspect;
        }
        let is_first_attempt = |new: &Task| {
            let is_ejected = new.status.state == TaskState::Running && !new.is_healthy();
            is_new(self.service, new) && !slot.is_retry(new) && !is_ejected
        };
        if !change.new.is_some_and(is_first_attempt) {
            Standing::Failing
        } else if self.guard.proven.contains(&self.service.spec_version) {
            Standing::Sound
        } else {
            Standing::Untested
        }
    }
}
