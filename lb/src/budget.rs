//! Limits the total memory of all connections for buffered bytes: those that
//! were received from one side and not yet sent to the other.
//!
//! Each connection holds at most one receive's worth of bytes for each
//! direction. This adds up with ten thousand slow readers of bulk data. Above
//! half of the budget, connections receive in small steps. Above the whole
//! budget, connections are reset, starting with the one that holds the most.
//!
//! Socket buffers and the windows of HTTP/2 let a sender deliver more bytes while the receiver takes none. They
//! [reserve](Reservation) that much. Reservations never reset a connection: they only keep other buffers and windows from
//! growing. Each may take a quarter of what is free, so that later connections still get a part.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use crate::settings::Settings;

/// Bytes to receive at a time while memory is scarce.
const TIGHT_STEP: usize = 16 * 1024;

/// The memory budget of all connections.
#[derive(Debug)]
pub struct Budget {
    limit: AtomicUsize,
    held: AtomicUsize,
    reserved: AtomicUsize,
}

/// Memory that a sender can fill without further permission. It is released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
}

/// How long the round trip to a sender is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distance {
    /// The sender gains little from a large buffer, so such senders share half of the budget.
    Nearby,
    Distant,
}

/// A share of the budget, released on drop.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit: AtomicUsize::new(limit),
            held: AtomicUsize::new(0),
            reserved: AtomicUsize::new(0),
        }
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        Charge {
            budget: Arc::clone(self),
            bytes,
        }
    }

    /// Maximum number of bytes to receive at a time. One receive must not exhaust a small budget: its connection would be
    /// reset even if it were alone, and other threads would reset all of theirs meanwhile.
    pub(crate) fn step(&self) -> u32 {
        let limit = self.limit();
        let step = if self.held() > limit / 2 || self.used() > limit {
            TIGHT_STEP
        } else {
            (limit / 16).max(TIGHT_STEP)
        };
        u32::try_from(step).unwrap_or(u32::MAX)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.held() > self.limit()
    }

    /// Maximum number of held bytes.
    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// Changes the limit, which applies from the next byte on.
    pub(crate) fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// Number of bytes held now.
    pub(crate) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    fn used(&self) -> usize {
        self.held() + self.reserved.load(Ordering::Relaxed)
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(Settings::default().buffered())
    }
}

impl Reservation {
    pub(crate) fn new(budget: &Arc<Budget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            bytes: 0,
        }
    }

    /// The most that this reservation should have, in view of all others.
    pub(crate) fn allowed(&self, distance: Distance) -> usize {
        let limit = match distance {
            Distance::Nearby => self.budget.limit() / 2,
            Distance::Distant => self.budget.limit(),
        };
        limit.saturating_sub(self.budget.used().saturating_sub(self.bytes)) / 4
    }

    #[inline]
    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
            self.budget.reserved.fetch_add(change, Ordering::Relaxed);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.held.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_small_if_the_budget_is_small_or_half_used() {
        for (limit_kib, held_kib, step_kib) in [(64, 0, 16), (1024, 512, 64), (1024, 513, 16)] {
            let budget = Arc::new(Budget::new(limit_kib << 10));
            let _held = budget.charge(held_kib << 10);
            assert_eq!(budget.step(), step_kib << 10);
        }
    }

    #[test]
    fn reservations_never_exceed_the_limit_and_nearby_senders_leave_half_of_it() {
        let budget = Arc::new(Budget::new(4096));
        let reserve = |distance| {
            let mut reservation = Reservation::new(&budget);
            let allowed = reservation.allowed(distance);
            reservation.set(allowed);
            assert_eq!(reservation.allowed(distance), allowed);
            reservation
        };
        let nearby = [Distance::Nearby; 100].map(reserve);
        let distant = [Distance::Distant; 100].map(reserve);
        let bytes = [&nearby[0], &nearby[99], &distant[0], &distant[99]].map(|own| own.bytes);
        assert_eq!((bytes, budget.used()), ([512, 0, 512, 0], 4093));
        assert!(!budget.is_over());
        drop((nearby, distant));
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn charges_come_and_go() {
        let budget = Arc::new(Budget::new(100));
        let first = budget.charge(50);
        let second = budget.charge(50);
        assert!(!budget.is_over());
        let third = budget.charge(1);
        assert!(budget.is_over());
        budget.set_limit(500);
        assert!(!budget.is_over());
        budget.set_limit(100);
        drop((first, third));
        assert_eq!(budget.held(), 50);
        drop(second);
        assert_eq!(budget.held(), 0);
    }
}
