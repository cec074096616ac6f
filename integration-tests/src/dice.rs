//! Random choices that a seed repeats.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// A sequence of choices. Threads may share it.
#[derive(Debug)]
pub struct Dice {
    seed: u64,
    throws: AtomicU64,
}

impl Dice {
    /// A seed repeats its sequence only with the same Rust version, because the standard hasher may change between versions.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let throws = AtomicU64::default();
        Self { seed, throws }
    }

    /// A number from 0 to `bound - 1`.
    pub fn below(&self, bound: usize) -> usize {
        let mut hasher = DefaultHasher::new();
        (self.seed, self.throws.fetch_add(1, Ordering::Relaxed)).hash(&mut hasher);
        (hasher.finish() % bound as u64) as usize
    }

    /// One of the choices, which must not be empty.
    pub fn choose<'a, T>(&self, choices: &'a [T]) -> &'a T {
        &choices[self.below(choices.len())]
    }

    /// A whole number of seconds, including both bounds.
    pub fn seconds(&self, least: usize, most: usize) -> Duration {
        Duration::from_secs((least + self.below(most - least + 1)) as u64)
    }
}
