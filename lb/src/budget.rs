//! Limits the total memory of all connections for buffered bytes: those that
//! were received from one side and not yet sent to the other.
//!
//! Each connection holds at most one receive's worth of bytes for each
//! direction. This adds up with ten thousand slow readers of bulk data. Above
//! half of the budget, connections receive in small steps. Above the whole
//! budget, connections are reset, starting with the one that holds the most.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

/// Bytes to receive at a time while memory is scarce.
const TIGHT_STEP: usize = 16 * 1024;

/// The memory budget of all connections.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: AtomicUsize,
    held: AtomicUsize,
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
        let step = match self.held() > limit / 2 {
            true => TIGHT_STEP,
            false => (limit / 16).max(TIGHT_STEP),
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
