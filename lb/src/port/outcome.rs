//! Decides what an HTTP request says about its endpoint. Outlier detection, splits and the cluster read this one outcome.
//!
//! ```text
//! open ─┬─ a response below 500 begins ─▶ served ── its body breaks off ──▶ failed
//!       ├─ 5xx, no valid response, or the route's timeout ────────────────▶ failed
//!       ├─ the client has waited, and leaves ─▶ unanswered      (also while it stays open for long)
//!       └─ the client leaves early, or breaks off or delays a body ─▶ spoilt
//! ```
//!
//! Time counts against an endpoint only while the next step is the endpoint's, and not during a pause of the upload.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use super::watch::lock;
use crate::outlier::{Reply, SHORTEST_SILENCE};

/// An open request counts as unanswered after this time. Few healthy programs pause for so long.
pub(super) const UNANSWERED_AFTER: Duration = Duration::from_secs(5);

/// A client or an endpoint that ends a request after this time may have timed out: it is just below one second.
pub(super) const SHORTEST_TIMEOUT: Duration = Duration::from_millis(800);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    Served,
    Failed,
    Unanswered,
    /// The request proves nothing about the endpoint.
    Spoilt,
}

/// What ends the wait for a response, or the response itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestEvent {
    /// A response below 500 has begun.
    Response,
    /// 5xx, or an invalid or incomplete response.
    Error,
    /// A gRPC call has ended with a server error. Its client may rightly keep the upload open.
    CallError,
    /// The route's response timeout has expired.
    Timeout,
    ClientLeft,
}

/// How far the body of a request has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UploadState {
    /// The latest part was passed on at this time, and the endpoint has not asked for another.
    Passed(Instant),
    AwaitsClient,
    /// The client has broken it off, or has sent invalid framing.
    Broken,
}

/// Shares the state of an upload with the readers of the endpoint's open requests.
#[derive(Debug, Clone)]
pub(crate) struct UploadProgress(Arc<Mutex<UploadState>>);

/// A request that was sent to an endpoint.
#[derive(Debug, Clone)]
pub(crate) struct SentRequest {
    pub(crate) at: Instant,
    /// Present if it has a body.
    pub(crate) upload: Option<UploadProgress>,
}

impl RequestOutcome {
    /// A client that leaves early fails no request. But the endpoint was silent while it `waited`, and peers may not be.
    pub(crate) fn for_outlier_detection(self, waited: Duration) -> Reply {
        match self {
            Self::Served => Reply::Good,
            Self::Failed => Reply::Failed,
            Self::Spoilt if waited < SHORTEST_SILENCE => Reply::Unsent,
            Self::Unanswered | Self::Spoilt => Reply::Abandoned,
        }
    }
}

impl UploadProgress {
    pub(crate) fn new(state: UploadState) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    pub(crate) fn set(&self, state: UploadState) {
        *lock(&self.0) = state;
    }
}

impl SentRequest {
    pub(crate) fn without_body(at: Instant) -> Self {
        Self { at, upload: None }
    }

    /// `unread_for` is how long the client has held up the response. Servers cut off slow readers and slow senders.
    pub(crate) fn outcome(
        &self,
        event: RequestEvent,
        unread_for: Duration,
        now: Instant,
    ) -> RequestOutcome {
        use RequestEvent::{CallError, ClientLeft, Error, Response, Timeout};
        let is_old = || now.duration_since(self.at) >= SHORTEST_TIMEOUT;
        match (event, self.upload_state()) {
            (Response, _) => RequestOutcome::Served,
            (_, UploadState::Broken) | (Timeout, UploadState::AwaitsClient) => {
                RequestOutcome::Spoilt
            }
            (Error, UploadState::AwaitsClient) if is_old() => RequestOutcome::Spoilt,
            (Error, _) if unread_for >= SHORTEST_TIMEOUT => RequestOutcome::Spoilt,
            (Error | CallError | Timeout, _) => RequestOutcome::Failed,
            (ClientLeft, _) if self.waited(now) >= SHORTEST_TIMEOUT => RequestOutcome::Unanswered,
            (ClientLeft, _) => RequestOutcome::Spoilt,
        }
    }

    /// Whether the request counts as unanswered, although its client still waits.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.waited(now) >= UNANSWERED_AFTER
    }

    /// For how long the next step has been the endpoint's.
    pub(crate) fn waited(&self, now: Instant) -> Duration {
        match self.upload_state() {
            UploadState::Passed(at) => now.duration_since(at.max(self.at)),
            UploadState::AwaitsClient | UploadState::Broken => Duration::ZERO,
        }
    }

    fn upload_state(&self) -> UploadState {
        let upload = self.upload.as_ref();
        upload.map_or(UploadState::Passed(self.at), |upload| *lock(&upload.0))
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestEvent::*, RequestOutcome::*, UploadState::*, *};

    #[test]
    fn only_the_part_of_the_endpoint_counts_against_it() {
        let (at, ms) = (Instant::now(), Duration::from_millis);
        for (event, upload, unread_ms, age_ms, expected) in [
            (Response, None, 0, 60_000, Served),
            (Error, None, 0, 1, Failed),
            (Error, None, 799, 9_000, Failed),
            (Error, None, 800, 9_000, Spoilt),
            (Error, Some(Broken), 0, 1, Spoilt),
            (Error, Some(AwaitsClient), 0, 799, Failed),
            (Error, Some(AwaitsClient), 0, 800, Spoilt),
            (Error, Some(Passed(at)), 0, 9_000, Failed),
            (CallError, Some(AwaitsClient), 0, 9_000, Failed),
            (CallError, Some(Broken), 0, 1, Spoilt),
            (Timeout, None, 0, 100, Failed),
            (Timeout, Some(AwaitsClient), 0, 100, Spoilt),
            (ClientLeft, None, 0, 799, Spoilt),
            (ClientLeft, None, 0, 800, Unanswered),
            (ClientLeft, Some(AwaitsClient), 0, 9_000, Spoilt),
            (ClientLeft, Some(Passed(at + ms(8_500))), 0, 9_000, Spoilt),
            (ClientLeft, Some(Passed(at)), 0, 9_000, Unanswered),
        ] {
            let upload = upload.map(UploadProgress::new);
            let request = SentRequest { at, upload };
            let outcome = request.outcome(event, ms(unread_ms), at + ms(age_ms));
            assert_eq!(
                outcome, expected,
                "{event:?} after {age_ms} ms: {request:?}"
            );
        }
    }
}
