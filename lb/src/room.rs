//! The limit for client connections.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::Notify;

/// Counts and limits the client connections, so that accepting pauses before the
/// descriptors run out.
#[derive(Debug)]
pub(crate) struct Room {
    limit: AtomicUsize,
    taken: AtomicUsize,
    emptied: Notify,
}

/// Permission for one connection, released on drop.
#[derive(Debug)]
pub(crate) struct Permit(Arc<Room>);

impl Room {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit: AtomicUsize::new(limit),
            taken: AtomicUsize::new(0),
            emptied: Notify::new(),
        }
    }

    /// Reserves a place for one connection, if there is one.
    pub(crate) fn take(self: &Arc<Self>) -> Option<Permit> {
        let before = self.taken.fetch_add(1, Ordering::SeqCst);
        // Dropped immediately if the limit was already reached.
        let permit = Permit(Arc::clone(self));
        (before < self.limit()).then_some(permit)
    }

    /// Reserves a place for an additional connection to an endpoint. The last quarter is left to
    /// new clients.
    pub(crate) fn take_spare(self: &Arc<Self>) -> Option<Permit> {
        self.has_spare().then(|| self.take())?
    }

    /// Whether less than three quarters of the places are taken.
    pub(crate) fn has_spare(&self) -> bool {
        self.taken() < self.limit() / 4 * 3
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    /// If the new limit is below the current number, no client is accepted until enough
    /// connections have ended.
    pub(crate) fn set_limit(&self, limit: usize) {
        self.limit.store(limit.max(1), Ordering::Relaxed);
    }

    /// Current number of connections.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::SeqCst)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.taken() >= self.limit()
    }

    /// Waits until there is no connection. The result is final only once accepting has
    /// stopped.
    pub(crate) async fn until_empty(&self) {
        loop {
            let emptied = self.emptied.notified();
            if self.taken() == 0 {
                return;
            }
            emptied.await;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.0.taken.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.emptied.notify_waiters();
        }
    }
}
