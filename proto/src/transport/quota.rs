//! Limits what each client of a server holds, so that none can take everything.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Counts the permits of each client that still exist.
#[derive(Debug)]
pub struct Quota<K> {
    each: usize,
    all: usize,
    permits: Mutex<HashMap<K, Weak<()>>>,
}

impl<K: Hash + Eq> Quota<K> {
    /// Allows so many permits for each client, and for all of them together.
    #[must_use]
    pub fn new(each: usize, all: usize) -> Self {
        Self {
            each,
            all,
            permits: Mutex::default(),
        }
    }

    /// A permit that counts until it is dropped; `None` above a limit.
    pub fn admit(&self, client: K) -> Option<Arc<()>> {
        let mut permits = self.permits.lock().unwrap_or_else(PoisonError::into_inner);
        permits.retain(|_, held| held.strong_count() > 0);
        let all: usize = permits.values().map(Weak::strong_count).sum();
        let held = permits.entry(client).or_default();
        let permit = held.upgrade().unwrap_or_default();
        *held = Arc::downgrade(&permit);
        (all < self.all && held.strong_count() <= self.each).then_some(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_take_all_permits() {
        let quota = Quota::new(2, 3);
        let mut held = [1, 1, 1, 2, 3].map(|client| quota.admit(client));
        assert_eq!(
            held.each_ref().map(Option::is_some),
            [true, true, false, true, false]
        );
        drop(held[0].take());
        assert!(quota.admit(1).is_some());
    }
}
