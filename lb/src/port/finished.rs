//! What an endpoint learns about the HTTP requests that were sent to it.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use super::{Endpoint, Visitor};
use crate::{outlier::Reply, status::EndpointRequests};

/// The result of one HTTP request at one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Finished {
    /// The status of the endpoint's response. `None` if there was none: the endpoint has failed,
    /// or the client has left.
    pub(crate) status: Option<u16>,
    /// From sending the request to the head of the response, or to the end if there was none.
    pub(crate) latency: Duration,
    /// The endpoint sent no valid response or an incomplete body, or its gRPC status is one that
    /// corresponds to 5xx. Never the fault of the client.
    pub(crate) has_failed: bool,
    /// Present if a cookie keeps the client on the endpoint.
    pub(crate) visitor: Option<Visitor>,
}

/// The requests of one endpoint. Each increments one counter, so that no reading has more errors than requests.
#[derive(Debug, Default)]
pub(super) struct Results {
    good: AtomicU64,
    errors: AtomicU64,
    /// One bit for each of the last eight requests, set if it has failed.
    latest: AtomicU8,
}

impl Finished {
    pub(super) fn is_error(self) -> bool {
        self.has_failed || self.status.is_some_and(|status| status >= 500)
    }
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

    pub(super) fn read(&self) -> EndpointRequests {
        let errors = self.errors.load(Ordering::Relaxed);
        let requests = self.good.load(Ordering::Relaxed) + errors;
        EndpointRequests { requests, errors }
    }
}

impl Endpoint {
    /// Called once for each request that was sent, when its response has ended. Failed connects are
    /// not requests: see [`Lease::count_failure`](super::Lease::count_failure).
    pub(crate) fn note_request(&self, finished: Finished) {
        if finished.is_error() {
            self.results.errors.fetch_add(1, Ordering::Relaxed);
            self.results.note_latest(Reply::Failed);
        } else if finished.status.is_some() {
            self.results.good.fetch_add(1, Ordering::Relaxed);
            self.results.note_latest(Reply::Good);
        }
        self.compare_request(finished);
    }
}
