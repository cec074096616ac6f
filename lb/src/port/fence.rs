//! Resets the connections to an endpoint that is not the primary of its service.
//!
//! An endpoint that leaves the table normally finishes its connections. A former primary would answer them with stale
//! data, or not at all. It is *fenced* instead. This is final: if it returns to the table, it gets a new record.
//!
//! | its user | effect |
//! |---|---|
//! | a connect in progress | is given up; the client chooses again, or waits |
//! | a connection, including one after an HTTP upgrade | is reset on both sides |
//! | an HTTP request | fails as after a reset by the endpoint |
//! | a UDP flow | ends |
//!
//! Any service can begin to follow a primary, so every connection must notice a fence. Engines search their connections
//! only after one. Asynchronous tasks register once, and then read a flag.

use std::{
    collections::HashMap,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use tokio::sync::Notify;

use super::Endpoint;
use crate::table::Listener;

/// Whether an endpoint is fenced, and what that depends on.
#[derive(Debug, Default)]
pub(crate) struct Fence {
    service: OnceLock<String>,
    /// Whether the endpoint was a primary when a table last listed it.
    was_primary: AtomicBool,
    is_raised: AtomicBool,
    raised: Notify,
}

/// Fences those of the `removed` endpoints that must lose their connections. Returns whether there are new ones.
pub(crate) fn fence_removed<'a>(
    removed: &[Arc<Endpoint>],
    listeners: impl Iterator<Item = &'a Listener>,
) -> bool {
    if removed.is_empty() {
        return false;
    }
    let mut services: HashMap<&str, Vec<&Listener>> = HashMap::new();
    for listener in listeners {
        services
            .entry(&listener.service)
            .or_default()
            .push(listener);
    }
    let mut has_fenced = false;
    for endpoint in removed {
        let fence = &endpoint.fence;
        let excludes = |listener: &&Listener| {
            listener.follows_primary
                && listener
                    .endpoints
                    .iter()
                    .all(|listed| listed.id != endpoint.id)
        };
        let is_due = match fence
            .service
            .get()
            .and_then(|name| services.get(name.as_str()))
        {
            Some(listeners) => listeners.iter().all(excludes),
            // No later table would report a failover.
            None => fence.was_primary.load(Ordering::Relaxed),
        };
        if is_due && !fence.is_raised.swap(true, Ordering::SeqCst) {
            tracing::info!(
                port = %endpoint.listen,
                endpoint = endpoint.id,
                connections = endpoint.active(),
                "the endpoint is not the primary: resetting its connections"
            );
            fence.raised.notify_waiters();
            has_fenced = true;
        }
    }
    has_fenced
}

impl Fence {
    pub(super) fn note_listener(&self, listener: &Listener) {
        self.service.get_or_init(|| listener.service.clone());
        self.was_primary
            .store(listener.follows_primary, Ordering::Relaxed);
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.is_raised.load(Ordering::SeqCst)
    }

    /// The future must stay in one task. It registers only its first waker, because that takes a lock which all
    /// connections of the endpoint share.
    pub(crate) async fn until_raised(&self) {
        let (mut raised, mut is_first) = (pin!(self.raised.notified()), true);
        poll_fn(move |cx| {
            let is_notified = std::mem::take(&mut is_first) && raised.as_mut().poll(cx).is_ready();
            if is_notified || self.is_raised() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}
