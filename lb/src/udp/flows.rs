//! The table of flows: which flow gets a client's next datagram, and when a flow ends. Pure: the caller gives the time.
//!
//! ```text
//!   current ── endpoint draining or lost, balancer ends ────▶ retired
//!      │                                                         │
//!      └── long silence, or room for a new flow ──▶ end ◀── short silence
//! ```

use std::{
    collections::HashMap,
    hash::Hash,
    time::{Duration, Instant},
};

/// A full table drops this share of its flows at once, so that one search pays for many new flows.
const EVICTED: usize = 16;

/// In a full table, a flow counts as this much younger once its client has sent a second datagram. Single datagrams with
/// forged sources therefore replace each other, and not a session with the usual keepalive of 25 s.
const SESSION_BONUS: Duration = Duration::from_secs(30);

/// Identifies a flow. Never reused.
pub(super) type FlowId = u64;

/// Flows of type `F`. Each client `C` has at most one current flow.
#[derive(Debug)]
pub(super) struct Flows<C, F> {
    entries: HashMap<FlowId, Entry<C, F>>,
    current: HashMap<C, FlowId>,
    next_id: FlowId,
}

#[derive(Debug)]
struct Entry<C, F> {
    client: C,
    flow: F,
    used_at: Instant,
    is_session: bool,
    is_retired: bool,
    /// When `expire` first found the flow retired.
    retired_at: Option<Instant>,
}

impl<C: Copy + Eq + Hash, F> Flows<C, F> {
    pub(super) fn new() -> Self {
        Self {
            entries: HashMap::new(),
            current: HashMap::new(),
            next_id: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The id that the next flow gets.
    pub(super) fn next_id(&self) -> FlowId {
        self.next_id
    }

    /// Adds a flow. It becomes the current one of its client, unless the client has one.
    pub(super) fn insert(&mut self, client: C, flow: F, now: Instant) {
        let id = self.next_id;
        self.next_id += 1;
        let entry = Entry {
            client,
            flow,
            used_at: now,
            is_session: false,
            retired_at: None,
            is_retired: *self.current.entry(client).or_insert(id) != id,
        };
        self.entries.insert(id, entry);
    }

    /// Returns the flow for a datagram that a client has sent now.
    pub(super) fn of_client(&mut self, client: &C, now: Instant) -> Option<(FlowId, &mut F)> {
        let id = *self.current.get(client)?;
        let entry = self.entries.get_mut(&id)?;
        (entry.used_at, entry.is_session) = (now, true);
        Some((id, &mut entry.flow))
    }

    /// Returns a flow whose endpoint has answered now.
    pub(super) fn touch(&mut self, id: FlowId, now: Instant) -> Option<&mut F> {
        let entry = self.entries.get_mut(&id)?;
        entry.used_at = now;
        Some(&mut entry.flow)
    }

    /// The flow gets no more datagrams of its client.
    pub(super) fn retire(&mut self, id: FlowId) {
        if let Some(entry) = self.entries.get_mut(&id) {
            entry.retire(&mut self.current);
        }
    }

    pub(super) fn retire_if(&mut self, must_go: impl Fn(&F) -> bool) {
        let entries = self.entries.values_mut();
        for entry in entries.filter(|entry| must_go(&entry.flow)) {
            entry.retire(&mut self.current);
        }
    }

    pub(super) fn remove(&mut self, id: FlowId) -> Option<F> {
        self.retire(id);
        self.entries.remove(&id).map(|entry| entry.flow)
    }

    /// Removes at most `limit` current flows.
    pub(super) fn take(&mut self, limit: usize, is_wanted: impl Fn(&F) -> bool) -> Vec<F> {
        let ids = self.current.values().copied();
        let ids = ids.filter(|id| self.entries.get(id).is_some_and(|one| is_wanted(&one.flow)));
        let ids: Vec<_> = ids.take(limit).collect();
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    pub(super) fn remove_if(&mut self, ends: impl Fn(&F) -> bool) {
        self.remove_entries(|_, entry| ends(&entry.flow));
    }

    /// Ends the flows that were silent for `idle`. A retired flow ends after a silence of `linger`, and after `idle` even
    /// if its endpoint keeps sending.
    pub(super) fn expire(&mut self, now: Instant, idle: Duration, linger: Duration) {
        self.remove_entries(|_, entry| match entry.is_retired {
            true => {
                now >= entry.used_at + linger || now >= *entry.retired_at.get_or_insert(now) + idle
            }
            false => now >= entry.used_at + idle,
        });
    }

    /// Makes sure that one more flow fits. Ends those that were silent for longest.
    pub(super) fn make_room(&mut self, limit: usize) {
        if self.entries.is_empty() || self.entries.len() < limit {
            return;
        }
        let ages = self.entries.iter().map(|(id, entry)| (entry.rank(), *id));
        let mut ages: Vec<_> = ages.collect();
        let last = (ages.len() - limit + limit / EVICTED).min(ages.len() - 1);
        let newest_evicted = *ages.select_nth_unstable(last).1;
        self.remove_entries(|id, entry| (entry.rank(), id) <= newest_evicted);
    }

    fn remove_entries(&mut self, ends: impl Fn(FlowId, &mut Entry<C, F>) -> bool) {
        for (_, mut entry) in self.entries.extract_if(|id, entry| ends(*id, entry)) {
            entry.retire(&mut self.current);
        }
    }
}

impl<C: Eq + Hash, F> Entry<C, F> {
    /// Flows with the lowest rank make room for new ones.
    fn rank(&self) -> Instant {
        match self.is_session {
            true => self.used_at + SESSION_BONUS,
            false => self.used_at,
        }
    }

    fn retire(&mut self, current: &mut HashMap<C, FlowId>) {
        if !std::mem::replace(&mut self.is_retired, true) {
            current.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::from_secs(60);
    const LINGER: Duration = Duration::from_secs(2);

    fn current<F>(flows: &Flows<u32, F>, client: u32) -> Option<FlowId> {
        flows.current.get(&client).copied()
    }

    fn left<F: Copy + Ord>(flows: &Flows<u32, F>) -> Vec<F> {
        let mut left: Vec<_> = flows.entries.values().map(|entry| entry.flow).collect();
        left.sort_unstable();
        left
    }

    #[test]
    fn a_retired_flow_lingers_and_its_end_leaves_the_successor() {
        let (mut flows, start) = (Flows::new(), Instant::now());
        flows.insert(7, "old", start);
        flows.insert(8, "other", start);
        flows.retire_if(|flow| *flow == "old");
        assert_eq!((current(&flows, 7), current(&flows, 8)), (None, Some(1)));
        assert_eq!(flows.next_id(), 2);
        flows.insert(7, "new", start);

        flows.touch(0, start + LINGER / 2);
        flows.expire(start + LINGER, IDLE, LINGER);
        assert_eq!(left(&flows), ["new", "old", "other"]);
        flows.expire(start + LINGER * 2, IDLE, LINGER);
        assert_eq!(left(&flows), ["new", "other"]);
        assert_eq!(current(&flows, 7), Some(2));
        assert!(!flows.is_empty());

        flows.expire(start + IDLE, IDLE, LINGER);
        assert!(flows.is_empty() && flows.current.is_empty());
    }

    #[test]
    fn an_endpoint_that_keeps_sending_does_not_keep_a_retired_flow() {
        let (mut flows, start) = (Flows::new(), Instant::now());
        flows.insert(7, "stream", start);
        flows.retire(0);
        for (after, stays) in [(Duration::ZERO, true), (IDLE / 2, true), (IDLE, false)] {
            flows.touch(0, start + after);
            flows.expire(start + after, IDLE, LINGER);
            assert_eq!(!flows.is_empty(), stays, "{after:?}");
        }
    }

    #[test]
    fn single_datagrams_do_not_replace_a_session() {
        let (mut flows, start) = (Flows::new(), Instant::now());
        flows.insert(0, 0, start);
        assert_eq!(flows.of_client(&0, start), Some((0, &mut 0)));
        for (client, after, stays) in [(1, 25, 0), (2, 35, 2)] {
            flows.insert(client, client, start + Duration::from_secs(after));
            flows.make_room(2);
            assert_eq!(left(&flows), [stays]);
        }
    }

    #[test]
    fn a_second_flow_of_a_client_only_gets_answers() {
        let (mut flows, now) = (Flows::new(), Instant::now());
        flows.insert(7, "first", now);
        flows.insert(7, "second", now);
        flows.remove_if(|flow| *flow == "second");
        assert_eq!((left(&flows), current(&flows, 7)), (vec!["first"], Some(0)));
        assert_eq!(flows.remove(0), Some("first"));
        assert_eq!(current(&flows, 7), None);
    }

    #[test]
    fn a_full_table_ends_the_flows_that_were_silent_for_longest() {
        let (mut flows, start) = (Flows::new(), Instant::now());
        for client in 0..32 {
            flows.make_room(32);
            flows.insert(client, client, start);
        }
        assert_eq!(left(&flows).len(), 32);
        flows.touch(1, start + LINGER);
        flows.make_room(32);
        assert_eq!(left(&flows)[..3], [1, 4, 5]);
        // The limit was lowered.
        flows.make_room(2);
        assert_eq!(left(&flows), [1]);
        flows.make_room(0);
        assert!(flows.is_empty() && flows.current.is_empty());
    }
}
