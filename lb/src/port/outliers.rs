//! Connects a port with its [`Detector`]: reports requests to it, and applies its verdicts.
//!
//! On Layer 4, the first bytes of a client are its request, and the first bytes of the endpoint after them are the
//! answer. A connection on which the endpoint speaks first is not judged.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use super::{Lease, Port, state::Choice};
use crate::{
    clock::now_ms,
    connection::{Moved, Side},
    outlier::{Detector, Reply, Request},
    status::OutlierReason,
    table::{EndpointState, Listener, Protocol},
};

#[derive(Debug)]
pub(super) struct Outliers {
    detector: Detector,
    /// The detector's times count from here.
    epoch: Instant,
    unit: Unit,
}

/// What counts as a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    Nothing,
    HttpRequest,
    FirstBytes,
}

/// How a lease is judged: one of the constants, or when the first bytes were sent, in microseconds. It is a single word
/// because every idle connection keeps it.
#[derive(Debug)]
pub(super) struct Progress(AtomicU64);

const UNJUDGED: u64 = u64::MAX;
const JUDGED_AS_HTTP: u64 = u64::MAX - 1;
const AWAITS_CLIENT: u64 = u64::MAX - 2;

impl Outliers {
    pub(super) fn new() -> Self {
        Self {
            detector: Detector::default(),
            epoch: Instant::now(),
            unit: Unit::Nothing,
        }
    }

    pub(super) fn progress(&self) -> Progress {
        Progress(AtomicU64::new(match self.unit {
            Unit::Nothing => UNJUDGED,
            Unit::HttpRequest => JUDGED_AS_HTTP,
            Unit::FirstBytes => AWAITS_CLIENT,
        }))
    }

    /// In whole microseconds, as in [`Progress`].
    fn time(&self, at: Instant) -> Duration {
        let time = at.saturating_duration_since(self.epoch);
        Duration::new(time.as_secs(), time.subsec_micros() * 1_000)
    }
}

impl Choice {
    /// Call it after the endpoints have changed.
    pub(super) fn update_outliers(&mut self, listener: &Listener) {
        let is_on = listener.outlier_detection && listener.listen.protocol == Protocol::Tcp;
        let listed = self.endpoints.iter().zip(&listener.endpoints);
        let ready = listed.filter(|(_, listed)| is_on && listed.state == EndpointState::Ready);
        let (now, outliers) = (self.outliers.time(Instant::now()), &mut self.outliers);
        let versions: Vec<_> = ready.map(|(key, listed)| (*key, listed.version)).collect();
        outliers.detector.update(&versions, now);
        outliers.unit = match (outliers.detector.is_active(), listener.is_http()) {
            (false, _) => Unit::Nothing,
            (true, true) => Unit::HttpRequest,
            (true, false) => Unit::FirstBytes,
        };
        self.apply_outliers();
    }

    /// Call it before a choice. Without a suspect, it reads no clock.
    pub(super) fn refresh_outliers(&mut self) {
        let due_at = self.outliers.detector.due_at();
        let is_due = due_at.is_some_and(|at| at <= self.outliers.time(Instant::now()));
        if is_due || self.rotation.has_unseen_ejections() {
            self.apply_outliers();
        }
    }

    fn apply_outliers(&mut self) {
        let (now, detector) = (
            self.outliers.time(Instant::now()),
            &mut self.outliers.detector,
        );
        detector.apply(&mut self.rotation, now);
        let outliers: Vec<_> = detector.outliers(now).collect();
        for (key, tracked) in &mut self.tracked {
            let found = outliers.iter().find(|(outlier, ..)| outlier == key);
            let avoided = found.map(|(_, reason, _)| *reason);
            if avoided == tracked.avoided {
                continue;
            }
            let age = found.map_or(0, |(.., age)| u64::try_from(age.as_millis()).unwrap_or(0));
            (tracked.avoided, tracked.since_ms) = (avoided, now_ms().saturating_sub(age));
            tracked.endpoint.events.publish_change();
            let (port, endpoint) = (tracked.endpoint.listen, &tracked.endpoint.id);
            if let Some(reason) = avoided {
                tracing::warn!(%port, endpoint, %reason, "endpoint avoided");
            } else {
                tracing::info!(%port, endpoint, "endpoint no longer avoided");
            }
        }
    }
}

impl Port {
    pub(crate) fn note_reply(&self, request: Request, reply: Reply, at: Instant) {
        let mut choice = self.lock();
        let now = choice.outliers.time(at);
        choice.outliers.detector.note_reply(request, reply, now);
        choice.refresh_outliers();
    }

    /// The avoided endpoints, by their ids.
    pub(crate) fn avoided(&self) -> Vec<(String, OutlierReason)> {
        let mut choice = self.lock();
        choice.refresh_outliers();
        let tracked = choice.tracked.values();
        let avoided =
            tracked.filter_map(|one| one.avoided.map(|why| (one.endpoint.id.clone(), why)));
        avoided.collect()
    }
}

impl Lease {
    /// Reports an HTTP request, if it is judged. The caller must then pass its reply to [`Port::note_reply`].
    pub(crate) fn note_http_request(&self, at: Instant) -> Option<Request> {
        let is_judged = self.progress.0.load(Ordering::Relaxed) == JUDGED_AS_HTTP;
        is_judged.then(|| self.note_sent(at))
    }

    /// Whether bytes for this side must be counted at once, because their time matters.
    pub(crate) fn awaits_bytes_for(&self, side: Side) -> bool {
        let progress = self.progress.0.load(Ordering::Relaxed);
        progress == AWAITS_CLIENT || (progress < AWAITS_CLIENT && side == Side::Client)
    }

    /// Records that the endpoint has reset the connection, or has closed it before the client did.
    pub(crate) fn note_endpoint_end(&self) {
        self.end_first_bytes(Reply::Failed);
    }

    pub(super) fn note_first_bytes(&self, moved: Moved) {
        let progress = &self.progress.0;
        if moved.to_endpoint > 0 && progress.load(Ordering::Relaxed) == AWAITS_CLIENT {
            let sent_at = self.note_sent(Instant::now()).sent_at.as_micros();
            progress.store(
                u64::try_from(sent_at).unwrap_or(UNJUDGED),
                Ordering::Relaxed,
            );
        }
        if moved.to_client > 0 {
            self.end_first_bytes(Reply::Good);
        }
    }

    pub(super) fn end_first_bytes(&self, reply: Reply) {
        if !self.awaits_bytes_for(Side::Client) {
            return;
        }
        let progress = self.progress.0.swap(UNJUDGED, Ordering::Relaxed);
        if progress != AWAITS_CLIENT {
            self.endpoint().results.note_latest(reply);
            let request = self.request(Duration::from_micros(progress));
            self.port.note_reply(request, reply, Instant::now());
        }
    }

    fn note_sent(&self, at: Instant) -> Request {
        let mut choice = self.port.lock();
        let request = self.request(choice.outliers.time(at));
        choice.outliers.detector.note_sent(request);
        request
    }

    fn request(&self, sent_at: Duration) -> Request {
        Request {
            endpoint: self.endpoint().key,
            sent_at,
            sticky: self.sticky,
        }
    }
}
