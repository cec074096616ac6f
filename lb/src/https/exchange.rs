//! The accounts of one request.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::StatusCode;

use crate::port::{Endpoint, Finished};

/// One request that has a route. Dropping it reports the request, however it has ended.
#[derive(Default)]
pub(super) struct Exchange {
    sent: Option<(Arc<Endpoint>, Instant)>,
    answer: Option<(StatusCode, Duration)>,
    has_failed: bool,
}

impl Exchange {
    pub(super) fn note_sent(&mut self, endpoint: &Arc<Endpoint>) {
        self.sent = Some((Arc::clone(endpoint), Instant::now()));
    }

    pub(super) fn note_answer(&mut self, status: StatusCode) {
        self.answer = self.sent.as_ref().map(|(_, at)| (status, at.elapsed()));
    }

    pub(super) fn note_failure(&mut self) {
        self.has_failed = true;
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        if let Some((endpoint, at)) = &self.sent {
            endpoint.note_request(Finished {
                status: self.answer.map(|(status, _)| status.as_u16()),
                latency: self.answer.map_or_else(|| at.elapsed(), |(_, took)| took),
                has_failed: self.has_failed,
            });
        }
    }
}
