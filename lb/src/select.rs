//! Chooses the endpoint for the next connection. Pure: no clock, lock or
//! socket.
//!
//! The algorithm is smooth weighted round robin on a ring. In each turn every
//! endpoint in the rotation earns its weight as credit. The endpoint with the
//! most credit is chosen and pays the sum of all weights. If credits are equal,
//! the first endpoint after the last chosen one wins. With equal weights the
//! result is the plain cycle a, b, c, a, b, c.
//!
//! A table that does not change a port's ready endpoints does not change its order. If they change, a node of a cluster
//! takes the ring in the order of the table, and restarts at its own place ([`RingStart`]). A stand-alone balancer has no
//! such place, and frequent restarts would favour the endpoints near it ([`RingRestarts`]). In both cases, endpoints keep
//! their places, new ones are added at the end, and the next turn continues after the last chosen endpoint.
//!
//! Outlier detection can take endpoints out of the rotation, and shuffle the turns.

mod local;
mod restart;
mod spread;
mod turns;

use std::collections::{BTreeMap, HashMap};

use swarmlet_primitives::{RingRestarts, RingStart};

pub(crate) use self::spread::hash;
use self::spread::mix;
pub use self::turns::turns;
use crate::table::EndpointState;

/// Identifies an endpoint in this process; never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct EndpointKey(pub(crate) u64);

/// An endpoint as the table describes it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) key: EndpointKey,
    /// The same on every node and in every process.
    pub(crate) identity: u64,
    pub(crate) weight: u32,
    /// Whether the endpoint is on this machine.
    pub(crate) local: bool,
    pub(crate) state: EndpointState,
}

/// Which clients do not get an outlier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(
    clippy::enum_variant_names,
    reason = "each reads as one phrase with the name"
)]
pub(crate) enum Avoided {
    /// Sticky clients stay.
    ByNewClients,
    /// New clients, and the sticky ones whose own requests have failed.
    ByFailedClients(ClientSet),
    ByAll,
}

/// Sticky clients, by their hashes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ClientSet([u64; 4]);

impl ClientSet {
    pub(crate) fn contains(&self, client: u8) -> bool {
        self.0[usize::from(client / 64)] & 1 << (client % 64) != 0
    }

    pub(crate) fn insert(&mut self, client: u8) {
        self.0[usize::from(client / 64)] |= 1 << (client % 64);
    }

    pub(crate) fn remove(&mut self, client: u8) {
        self.0[usize::from(client / 64)] &= !(1 << (client % 64));
    }
}

/// How turns are given.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    #[default]
    InTurn,
    /// Each round has a random order. The shares stay exact.
    Shuffled,
    /// Like `Shuffled`, but regardless of weights and of local endpoints.
    Even,
}

/// The order in which a port's endpoints are chosen.
#[derive(Debug, Clone)]
pub(crate) struct Rotation {
    members: Vec<Member>,
    /// Index of the member that wins a tie: the one after the last chosen
    /// member.
    next: usize,
    /// The same for retries, which must not affect the order of other
    /// connections.
    next_retry: usize,
    /// Chooses the position on an empty ring without a `ring_start`.
    start: u64,
    ring_start: Option<RingStart>,
    restarts: RingRestarts,
    /// The turns since the ready endpoints last changed.
    turns: u64,
    /// Cached result of [`Rotation::is_panicking`], which changes only with the
    /// members.
    panicking: bool,
    order: Order,
    /// The state of the generator for shuffled turns.
    draws: u64,
    has_unseen_ejections: bool,
}

#[derive(Debug, Clone)]
struct Member {
    key: EndpointKey,
    identity: u64,
    weight: u32,
    local: bool,
    state: EndpointState,
    ejected: bool,
    avoided: Option<Avoided>,
    credit: i64,
}

impl Rotation {
    /// Creates an empty rotation. `start` is a random number.
    pub(crate) fn new(start: u64) -> Self {
        Self {
            members: Vec::new(),
            next: 0,
            next_retry: 0,
            start,
            ring_start: None,
            restarts: RingRestarts::default(),
            turns: 0,
            panicking: false,
            order: Order::InTurn,
            draws: start,
            has_unseen_ejections: false,
        }
    }

    /// Applies the candidates from a table. Endpoints that stay keep their
    /// ejections, unless they drain.
    pub(crate) fn update(&mut self, candidates: &[Candidate]) {
        let before = self.ready();
        let credits = Vec::from_iter(self.members.iter().map(|one| (one.key, one.credit)));
        self.change(|rotation| {
            let mut listed: HashMap<_, _> = candidates.iter().map(|one| (one.key, one)).collect();
            rotation.retain(|key| listed.contains_key(&key));
            let was_empty = rotation.members.is_empty();
            for member in &mut rotation.members {
                if let Some(candidate) = listed.remove(&member.key) {
                    member.weight = candidate.weight;
                    member.local = candidate.local;
                    member.state = candidate.state;
                    member.ejected &= member.is_ready();
                }
            }
            let new = candidates.iter().filter_map(|one| listed.remove(&one.key));
            rotation.members.extend(new.map(Member::new));
            if was_empty && !rotation.members.is_empty() {
                let len = rotation.members.len() as u64;
                rotation.next = usize::try_from(rotation.start % len).unwrap_or(0);
                rotation.next_retry = rotation.next;
            }
        });
        if self.ready() != before {
            self.begin_ring(candidates, &before, &credits);
        }
    }

    /// Removes an endpoint from the rotation until it is restored.
    pub(crate) fn eject(&mut self, key: EndpointKey) {
        self.set_ejected(key, true);
    }

    /// Returns an ejected endpoint to its old place.
    pub(crate) fn restore(&mut self, key: EndpointKey) {
        self.set_ejected(key, false);
    }

    /// Sets the outliers and the order of turns.
    pub(crate) fn avoid(&mut self, outliers: &BTreeMap<EndpointKey, Avoided>, order: Order) {
        (self.order, self.has_unseen_ejections) = (order, false);
        self.change(|rotation| {
            for member in &mut rotation.members {
                member.avoided = outliers.get(&member.key).copied();
            }
        });
    }

    /// Whether endpoints were ejected or restored since the outliers were set.
    pub(crate) fn has_unseen_ejections(&self) -> bool {
        self.has_unseen_ejections
    }

    /// The endpoints that are ready and not ejected.
    pub(crate) fn usable(&self) -> impl Iterator<Item = EndpointKey> {
        let usable = self.members.iter().filter(|member| member.is_usable());
        usable.map(|member| member.key)
    }

    /// Chooses an endpoint for a connection after failed connects to the
    /// endpoints in `tried`. Returns `None` if no endpoint is left.
    ///
    /// Draining endpoints are never chosen. Ejected endpoints are chosen only
    /// while panicking, or as the last resort of a retry.
    pub(crate) fn choose(&mut self, tried: &[EndpointKey]) -> Option<EndpointKey> {
        let panicking = self.panicking;
        // If the failed endpoints have left the rotation, a retry counts as an
        // ordinary turn. This keeps the distribution over the other endpoints
        // exactly even.
        let ordinary = tried.is_empty()
            || (!panicking
                && !self
                    .members
                    .iter()
                    .any(|member| member.is_healthy() && tried.contains(&member.key)));
        if ordinary {
            let chosen = self.take_turn(|member| member.in_rotation(panicking));
            if chosen.is_some() {
                return chosen;
            }
        }
        self.take_retry(|member| member.is_healthy() && !tried.contains(&member.key))
            .or_else(|| self.take_retry(|member| member.is_ready() && !tried.contains(&member.key)))
    }

    /// Chooses the next of these endpoints, which must be sorted. Returns `None` if none of them is healthy.
    pub(crate) fn choose_among(&mut self, keys: &[EndpointKey]) -> Option<EndpointKey> {
        self.take_turn(|member| member.is_healthy() && keys.binary_search(&member.key).is_ok())
    }

    /// Whether a sticky client may stay on its endpoint.
    pub(crate) fn keeps_client(&self, key: EndpointKey, client: u8) -> bool {
        self.members
            .iter()
            .any(|member| member.key == key && member.keeps_client(client))
    }

    /// Whether fewer than half of the ready endpoints are left. Then the cause
    /// is more likely this node's network than the endpoints, and the remaining
    /// endpoints would be overloaded. So ejections are ignored.
    pub(crate) fn is_panicking(&self) -> bool {
        let ready = self.members.iter().filter(|m| m.is_ready()).count();
        let healthy = self.members.iter().filter(|m| m.is_usable()).count();
        healthy * 2 < ready
    }

    fn set_ejected(&mut self, key: EndpointKey, ejected: bool) {
        self.has_unseen_ejections = true;
        self.change(|rotation| {
            if let Some(member) = rotation.members.iter_mut().find(|m| m.key == key) {
                member.ejected = ejected;
            }
        });
    }

    fn retain(&mut self, kept: impl Fn(EndpointKey) -> bool) {
        let removed_before = |limit: usize| {
            self.members[..limit]
                .iter()
                .filter(|member| !kept(member.key))
                .count()
        };
        let next = self.next - removed_before(self.next);
        let next_retry = self.next_retry - removed_before(self.next_retry);
        self.members.retain(|member| kept(member.key));
        self.next = next;
        self.next_retry = next_retry;
    }

    /// Applies a change. If the change affects the set in rotation, resets the
    /// credits: credits from one set have no meaning in another, and the counts
    /// over the new set would differ by more than one.
    fn change(&mut self, change: impl FnOnce(&mut Self)) {
        let before = self.in_rotation();
        change(self);
        self.panicking = self.is_panicking();
        if self.in_rotation() != before {
            for member in &mut self.members {
                member.credit = 0;
            }
        }
    }

    fn in_rotation(&self) -> Vec<(EndpointKey, u32)> {
        let panicking = self.is_panicking();
        self.members
            .iter()
            .filter(|member| member.in_rotation(panicking))
            .map(|member| (member.key, member.weight))
            .collect()
    }

    fn take_turn(&mut self, eligible: impl Fn(&Member) -> bool) -> Option<EndpointKey> {
        if self.order == Order::Even && self.has_unequal_weights() {
            let index = self.draw(eligible)?;
            self.turns += 1;
            return Some(self.members[index].key);
        }
        let len = self.members.len();
        let mut earned = 0;
        let mut richest: Option<usize> = None;
        for index in (self.next..len).chain(0..self.next.min(len)) {
            let member = &mut self.members[index];
            if !eligible(member) {
                continue;
            }
            earned += i64::from(member.weight);
            member.credit += i64::from(member.weight);
            let credit = member.credit;
            if richest.is_none_or(|best| credit > self.members[best].credit) {
                richest = Some(index);
            }
        }
        let drawn = (self.order != Order::InTurn)
            .then(|| self.draw(|member| member.credit > 0 && eligible(member)));
        let index = drawn.flatten().or(richest)?;
        self.members[index].credit -= earned;
        self.turns += 1;
        self.next = (index + 1) % len;
        Some(self.members[index].key)
    }

    fn has_unequal_weights(&self) -> bool {
        let mut pairs = self.members.windows(2);
        pairs.any(|pair| pair[0].weight != pair[1].weight)
    }

    /// The index of a random member.
    fn draw(&mut self, eligible: impl Fn(&Member) -> bool) -> Option<usize> {
        self.draws = self.draws.wrapping_add(1);
        let indexes = || (0..self.members.len()).filter(|index| eligible(&self.members[*index]));
        let position = mix(self.draws).checked_rem(indexes().count() as u64)?;
        indexes().nth(usize::try_from(position).ok()?)
    }

    fn take_retry(&mut self, eligible: impl Fn(&Member) -> bool) -> Option<EndpointKey> {
        let len = self.members.len();
        let index = (0..len)
            .map(|step| (self.next_retry + step) % len)
            .find(|index| eligible(&self.members[*index]))?;
        self.next_retry = (index + 1) % len;
        Some(self.members[index].key)
    }
}

impl Member {
    fn new(candidate: &Candidate) -> Self {
        Self {
            key: candidate.key,
            identity: candidate.identity,
            weight: candidate.weight,
            local: candidate.local,
            state: candidate.state,
            ejected: false,
            avoided: None,
            credit: 0,
        }
    }

    fn is_ready(&self) -> bool {
        self.state == EndpointState::Ready
    }

    fn is_usable(&self) -> bool {
        self.is_ready() && !self.ejected
    }

    fn is_healthy(&self) -> bool {
        self.is_usable() && self.avoided.is_none()
    }

    fn keeps_client(&self, client: u8) -> bool {
        self.is_usable()
            && match &self.avoided {
                None | Some(Avoided::ByNewClients) => true,
                Some(Avoided::ByFailedClients(failed)) => !failed.contains(client),
                Some(Avoided::ByAll) => false,
            }
    }

    fn in_rotation(&self, panicking: bool) -> bool {
        self.is_healthy() || (panicking && self.is_ready())
    }
}

#[cfg(test)]
mod tests;
