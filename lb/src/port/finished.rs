//! What an endpoint learns about the HTTP requests that were sent to it.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use slab::Slab;

use super::{Endpoint, RequestOutcome, SentRequest, Visitor, watch::lock};
use crate::{
    outlier::Reply,
    status::{EndpointRequests, EndpointWaits},
};

/// The result of one HTTP request at one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Finished {
    pub(crate) outcome: RequestOutcome,
    /// From sending the request to the head of the response. Without a response, how long the client has waited.
    pub(crate) latency: Duration,
    /// Present if a cookie keeps the client on the endpoint.
    pub(crate) visitor: Option<Visitor>,
}

/// Must be returned to [`Endpoint::end_wait`].
#[derive(Debug)]
pub(crate) struct OpenRequestKey(usize);

/// The requests of one endpoint.
#[derive(Debug, Default)]
pub(super) struct Results {
    /// A request increments either this or `errors`, so that no reading has more errors than requests.
    good: AtomicU64,
    errors: AtomicU64,
    /// One bit for each of the last eight requests, set if it has failed.
    latest: AtomicU8,
    waits: Mutex<Waits>,
}

/// A reading finds the overdue requests, so no request needs a timer.
#[derive(Debug, Default)]
struct Waits {
    totals: EndpointWaits,
    /// An entry becomes `None` once it has counted as unanswered.
    open: Slab<Option<SentRequest>>,
}

impl Results {
    /// Two threads at once may lose one bit, which does not matter.
    pub(super) fn note_latest(&self, reply: Reply) {
        let latest = self.latest.load(Ordering::Relaxed) << 1 | u8::from(reply == Reply::Failed);
        self.latest.store(latest, Ordering::Relaxed);
    }

    pub(super) fn has_failed_lately(&self) -> bool {
        self.latest.load(Ordering::Relaxed).count_ones() > 1
    }

    pub(super) fn read(&self, now: Instant) -> EndpointRequests {
        let Waits { totals, open } = &mut *lock(&self.waits);
        for (_, entry) in open.iter_mut() {
            let overdue = entry.take_if(|request| request.is_overdue(now));
            totals.unanswered += u64::from(overdue.is_some());
        }
        let errors = self.errors.load(Ordering::Relaxed);
        EndpointRequests {
            requests: self.good.load(Ordering::Relaxed) + errors,
            errors,
            waits: *totals,
        }
    }
}

impl Endpoint {
    pub(crate) fn begin_wait(&self, request: SentRequest) -> OpenRequestKey {
        let mut waits = lock(&self.results.waits);
        waits.totals.sent += 1;
        OpenRequestKey(waits.open.insert(Some(request)))
    }

    pub(crate) fn end_wait(&self, key: OpenRequestKey, outcome: RequestOutcome, now: Instant) {
        let Waits { totals, open } = &mut *lock(&self.results.waits);
        if let Some(request) = open.try_remove(key.0).flatten() {
            let is_unanswered = outcome == RequestOutcome::Unanswered || request.is_overdue(now);
            totals.unanswered += u64::from(is_unanswered);
        }
        match outcome {
            RequestOutcome::Served | RequestOutcome::Failed => totals.answered += 1,
            RequestOutcome::Unanswered => totals.abandoned += 1,
            RequestOutcome::Spoilt => {}
        }
    }

    /// Called once for each request that was sent, when its response has ended. Failed connects are
    /// not requests: see [`Lease::count_failure`](super::Lease::count_failure).
    pub(crate) fn note_request(&self, finished: Finished) {
        if finished.outcome == RequestOutcome::Failed {
            self.results.errors.fetch_add(1, Ordering::Relaxed);
            self.results.note_latest(Reply::Failed);
        } else if finished.outcome == RequestOutcome::Served {
            self.results.good.fetch_add(1, Ordering::Relaxed);
            self.results.note_latest(Reply::Good);
        }
        self.compare_request(finished);
    }
}
