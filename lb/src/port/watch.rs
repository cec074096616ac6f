//! Follows each request of a split from its start, so that one without an answer counts while it is still open.
//!
//! On a Layer-4 port, the first bytes of the client are the request, and the first bytes of the endpoint are the answer.
//! Outside of a split, nothing here allocates, locks or reads the clock.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use super::{
    Endpoint, RequestOutcome, SentRequest, Visitor, outcome::SHORTEST_TIMEOUT, split::Membership,
};
use crate::{connection::Moved, table::Answers};

/// How long a client must have waited before it gives up during the warm-up, which excuses slow answers.
const WARM_UP_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The requests of one group in one round.
#[derive(Debug, Default)]
pub(super) struct Watched(Mutex<Requests>);

#[derive(Debug, Default)]
struct Requests {
    ended: Answers,
    open: HashMap<u64, SentRequest>,
    last_key: u64,
}

/// An open request. Dropping it means that its client has left.
#[derive(Debug)]
pub(crate) struct Watch {
    membership: Arc<Membership>,
    key: u64,
}

/// The Layer-4 connections of an endpoint that have no answer yet, with their request once it was sent.
#[derive(Debug, Default)]
pub(super) struct Unanswered(Mutex<HashMap<u32, Option<Watch>>>);

/// A connection's key in [`Unanswered`], or zero. Unlike a [`Watch`], it fits into the padding of a lease.
#[derive(Debug, Default)]
pub(super) struct Mark(AtomicU32);

impl Watched {
    pub(super) fn read(&self, now: Instant) -> Answers {
        let requests = lock(&self.0);
        let is_long = |sent: &&SentRequest| sent.is_overdue(now);
        let waiting = requests.open.values().filter(is_long).count();
        Answers {
            waiting: waiting as u64,
            pending: (requests.open.len() - waiting) as u64,
            ..requests.ended
        }
    }

    pub(super) fn count_held(&self) {
        lock(&self.0).ended.held += 1;
    }
}

impl Endpoint {
    /// Begins to follow a request, if the endpoint is part of a split.
    pub(crate) fn watch(&self, sent: &SentRequest, visitor: Option<Visitor>) -> Option<Watch> {
        let membership = self.membership_for(visitor)?;
        let mut requests = lock(&membership.watched().0);
        requests.last_key += 1;
        let key = requests.last_key;
        requests.open.insert(key, sent.clone());
        drop(requests);
        Some(Watch { membership, key })
    }
}

impl Watch {
    /// Ends the wait. Failed requests have a separate count, and the drop counts an unanswered one.
    pub(crate) fn end(self, outcome: RequestOutcome, status: Option<u16>) {
        let mut requests = lock(&self.membership.watched().0);
        match (outcome, status) {
            (RequestOutcome::Unanswered, _) => return,
            (RequestOutcome::Served, Some(400..)) => requests.ended.rejected += 1,
            (RequestOutcome::Served, _) => requests.ended.good += 1,
            (RequestOutcome::Failed | RequestOutcome::Spoilt, _) => {}
        }
        requests.open.remove(&self.key);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let least = match self.membership.is_timed() {
            true => SHORTEST_TIMEOUT,
            false => WARM_UP_TIMEOUT,
        };
        let mut requests = lock(&self.membership.watched().0);
        let sent = requests.open.remove(&self.key);
        let has_waited = sent.is_some_and(|sent| sent.waited(Instant::now()) >= least);
        requests.ended.abandoned += u64::from(has_waited);
    }
}

impl Mark {
    pub(super) fn set(&self, endpoint: &Endpoint) {
        // The keys are odd, so none is zero.
        static NEXT: AtomicU32 = AtomicU32::new(1);
        self.clear(endpoint);
        let key = NEXT.fetch_add(2, Ordering::Relaxed);
        lock(&endpoint.unanswered.0).insert(key, None);
        self.0.store(key, Ordering::Relaxed);
    }

    pub(super) fn note_moved(&self, endpoint: &Endpoint, moved: Moved) {
        let Some(key) = self.key() else { return };
        let watch = || endpoint.watch(&SentRequest::without_body(Instant::now()), None);
        if moved.to_client > 0 {
            if let Some(watch) = self.clear(endpoint).or_else(watch) {
                watch.end(RequestOutcome::Served, None);
            }
        } else if moved.to_endpoint > 0 {
            let mut unanswered = lock(&endpoint.unanswered.0);
            if let Some(request @ None) = unanswered.get_mut(&key) {
                *request = watch();
            }
        }
    }

    /// Stops following the connection, and returns its open request.
    pub(super) fn clear(&self, endpoint: &Endpoint) -> Option<Watch> {
        let key = self.key()?;
        self.0.store(0, Ordering::Relaxed);
        lock(&endpoint.unanswered.0).remove(&key)?
    }

    fn key(&self) -> Option<u32> {
        Some(self.0.load(Ordering::Relaxed)).filter(|&key| key != 0)
    }
}

/// No code that can panic leaves these values half changed.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
