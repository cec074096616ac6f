//! Decides where the rotation goes on after its ready endpoints have changed.

use std::collections::HashMap;

use swarmlet_primitives::RingStart;

use super::{Candidate, EndpointKey, Member, Rotation, turns::round_len};

impl Rotation {
    /// A ring that has given turns keeps its order until it changes, so that its round stays exact.
    pub(crate) fn set_ring_start(&mut self, start: Option<RingStart>) {
        if std::mem::replace(&mut self.ring_start, start) != start && self.turns == 0 {
            self.go_to_start();
        }
    }

    /// The ready endpoints with their weights, in the order of the ring.
    pub(super) fn ready(&self) -> Vec<(EndpointKey, u32)> {
        let ready = self.members.iter().filter(|member| member.is_ready());
        ready.map(|member| (member.key, member.weight)).collect()
    }

    /// `before` and `credits` are those of the earlier ring.
    pub(super) fn begin_ring(
        &mut self,
        candidates: &[Candidate],
        before: &[(EndpointKey, u32)],
        credits: &[(EndpointKey, i64)],
    ) {
        let round_len = round_len(before.iter().map(|&(_, weight)| weight));
        let ready = self.members.iter().filter(|member| member.is_ready());
        let turns = std::mem::take(&mut self.turns);
        if !self
            .restarts
            .admit(turns, round_len, ready.map(|member| member.key.0))
        {
            return self.restore_credits(credits);
        }
        if self.ring_start.is_some() {
            let positions: HashMap<_, _> = candidates.iter().map(|one| one.key).zip(0..).collect();
            self.members
                .sort_by_key(|member| positions.get(&member.key).copied().unwrap_or(u32::MAX));
            self.go_to_start();
        }
    }

    /// The heaviest endpoints have the first turns, so the nodes spread over these.
    fn go_to_start(&mut self) {
        let Some(start) = self.ring_start else {
            return;
        };
        let weight = |member: &Member| member.is_ready().then_some(member.weight);
        let heaviest = self.members.iter().filter_map(weight).max();
        let is_first = |index: &usize| weight(&self.members[*index]) == heaviest;
        let first = Vec::from_iter((0..self.members.len()).filter(is_first));
        if let Some(&index) = first.get(start.position(first.len())) {
            (self.next, self.next_retry) = (index, index);
        }
    }

    /// Without credits, the heaviest endpoint has the next turn, so frequent changes would starve the light ones.
    fn restore_credits(&mut self, credits: &[(EndpointKey, i64)]) {
        if !self.has_unequal_weights() {
            return;
        }
        let credits: HashMap<_, _> = credits.iter().copied().collect();
        let credit = |member: &Member| credits.get(&member.key).copied().unwrap_or(0);
        let ready = || self.members.iter().filter(|member| member.is_ready());
        // The endpoints that have left take their credits with them, and the sum must stay near 0.
        let count = i64::try_from(ready().count()).unwrap_or(i64::MAX);
        let mean = ready().map(credit).sum::<i64>() / count.max(1);
        for member in self.members.iter_mut().filter(|member| member.is_ready()) {
            member.credit = credit(member) - mean;
        }
    }
}
