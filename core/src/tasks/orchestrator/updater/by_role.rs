//! The update of a service with a primary: one member at a time, in the order of `member_stops.rs`.
//!
//! It has no seats. A failover may turn a slot with a prepared task into the primary, and that slot would keep its seat.

use super::{Change, Rollout, Update, is_new};
use crate::model::Task;
use crate::orchestrator::member_stops::{next_to_replace, stop_obstacle};

impl Update<'_> {
    pub(super) fn by_role(&self, rollout: &mut Rollout) {
        let (state, service, now) = (self.state, self.service, self.now);
        let next = next_to_replace(state, service, now)
            .filter(|task| stop_obstacle(state, service, task, now).is_none())
            .filter(|task| {
                !task.is_healthy() || !self.slots.iter().any(|change| self.is_warming_up(change))
            });
        let is_due = |old: &Task| !old.has_started() || next.is_some_and(|next| next.id == old.id);
        let candidates: Vec<u32> = self.candidates().collect();
        for change in self
            .slots
            .iter()
            .filter(|change| change.old.is_none_or(is_due))
        {
            if candidates.contains(&change.number) {
                rollout.replace.insert(change.number);
            }
            if let Some((old, new)) = change.pair()
                && self.may_stop(change, (old, new))
                && (old.node.is_none()
                    || self.is_prepared(new)
                    || self.is_blocked(new, old, rollout))
            {
                rollout.stop.insert(change.number);
            }
        }
    }

    /// Whether a new member has yet to open its ports, or to run for the delay of the update.
    fn is_warming_up(&self, change: &Change<'_>) -> bool {
        change.new.is_some_and(|new| {
            let is_early = self.now < new.status.at.after(self.config.delay());
            new.is_healthy() && is_new(self.service, new) && (is_early || !self.is_open(new))
        })
    }
}
