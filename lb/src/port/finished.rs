//! What an endpoint learns about the HTTP requests that were sent to it.

use std::time::Duration;

use super::{Endpoint, Visitor};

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

impl Endpoint {
    /// Called once for each request that was sent, when its response has ended. Failed connects are
    /// not requests: see [`Lease::count_failure`](super::Lease::count_failure).
    pub(crate) fn note_request(&self, finished: Finished) {
        self.compare_request(finished);
    }
}
