//! The accounts of one request: the counters of its route and its endpoint, the latest requests, and the access log.

use std::{
    fmt::Display,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::StatusCode;

use super::{refusal::Refusal, session::Session};
use crate::{
    access::{Log, RequestRecord},
    framing::RequestHead,
    outlier::{self, Reply},
    port::{
        Endpoint, Finished, Lease, OpenRequestKey, Port, RequestEvent, RequestOutcome, SentRequest,
        UploadProgress, UploadState, Visitor, Watch,
    },
    recent::{Buffers, cut},
    status::RecentRequest,
};

/// The status of a request whose client has left before the response, as in nginx.
const ABANDONED: u16 = 499;

/// Dropping this reports the request, however it has ended.
pub(super) struct Exchange<'a> {
    begun: Instant,
    route: Option<Arc<Port>>,
    upload: Option<UploadProgress>,
    attempt: Option<Attempt>,
    /// How long the client has held up the response.
    unread_for: Duration,
    /// The endpoint's status, and when it arrived.
    answer: Option<(u16, Instant)>,
    /// The status and latency that the client sees.
    reply: Option<(u16, Duration)>,
    /// The endpoint has failed the request in a way that the status may not show.
    has_failed: bool,
    logged: Option<(Arc<Log>, Box<RequestRecord>)>,
    /// Present until it is dropped.
    recent: Option<(&'a Buffers, Box<RecentRequest>)>,
}

/// The request at one endpoint.
struct Attempt {
    endpoint: Arc<Endpoint>,
    request: SentRequest,
    /// Has no meaning while `open` is present.
    result: Finished,
    /// Present while the client waits.
    open: Option<OpenRequestKey>,
    /// Present while the client waits for an endpoint of a split.
    watch: Option<Watch>,
    /// Present if outlier detection judges the request.
    judged: Option<outlier::Request>,
}

impl<'a> Exchange<'a> {
    pub(super) fn begin(session: &'a Session, request: &RequestHead) -> Self {
        let client = &session.client;
        let logged = client.worker.shared.access.load_full().map(|log| {
            let record = RequestRecord::new(
                client.gate.port.listen(),
                session.addresses.source,
                request.method.as_str(),
                request.uri.path(),
            );
            (log, Box::new(record))
        });
        let mut recent = client.worker.recent.begin();
        recent.client = Some(session.addresses.source.ip());
        recent.method.push_str(cut(request.method.as_str()));
        recent.path.push_str(cut(request.uri.path()));
        Self {
            begun: Instant::now(),
            recent: Some((&client.worker.recent, recent)),
            route: None,
            upload: None,
            attempt: None,
            unread_for: Duration::ZERO,
            answer: None,
            reply: None,
            has_failed: false,
            logged,
        }
    }

    /// Changes the record for the access log, if there is one.
    pub(super) fn log(&mut self, note: impl FnOnce(&mut RequestRecord)) {
        if let Some((_, record)) = &mut self.logged {
            note(record);
        }
    }

    pub(super) fn note_host(&mut self, host: &str) {
        self.log(|record| record.note_host(host));
        if let Some((_, recent)) = &mut self.recent {
            recent.host.push_str(cut(host));
        }
    }

    /// The client that a trusted proxy names.
    pub(super) fn note_client(&mut self, client: Option<IpAddr>) {
        if let Some((_, recent)) = &mut self.recent {
            recent.client = client;
        }
    }

    pub(super) fn note_route(&mut self, port: &Arc<Port>) {
        self.route = Some(Arc::clone(port));
        self.log(|record| record.service.clone_from(&port.edge().service));
    }

    /// Call it for a request with a body, before the request is sent.
    pub(super) fn begin_upload(&mut self) -> UploadProgress {
        let progress = UploadProgress::new(UploadState::Passed(self.begun));
        self.upload.insert(progress).clone()
    }

    /// Names the endpoint among the latest requests, even if the connect fails.
    pub(super) fn note_chosen(&mut self, endpoint: &Endpoint) {
        if let Some((_, recent)) = &mut self.recent {
            recent.endpoint.clone_from(&endpoint.id);
        }
    }

    /// If a request is repeated, only its last endpoint counts.
    pub(super) fn note_sent(&mut self, lease: &Lease, at: Instant, visitor: Option<Visitor>) {
        let (endpoint, upload) = (Arc::clone(lease.endpoint()), self.upload.clone());
        let request = SentRequest { at, upload };
        self.attempt = Some(Attempt {
            judged: lease.note_http_request(at),
            open: Some(endpoint.begin_wait(request.clone())),
            watch: endpoint.watch(&request, visitor),
            result: Finished {
                outcome: RequestOutcome::Spoilt,
                latency: Duration::ZERO,
                visitor,
            },
            endpoint,
            request,
        });
    }

    /// Takes back [`Exchange::note_sent`]: the endpoint had closed the kept connection.
    pub(super) fn note_unsent(&mut self) {
        self.report(RequestOutcome::Spoilt, Reply::Unsent, Instant::now());
        self.attempt = None;
    }

    pub(super) fn note_answer(&mut self, status: StatusCode) {
        self.answer = Some((status.as_u16(), Instant::now()));
        if status.as_u16() >= 500 {
            self.note_reason(&format_args!("the task responded with {}", status.as_u16()));
            self.decide(RequestEvent::Error);
        }
    }

    /// The client no longer waits: the endpoint's response has begun, if there is one.
    pub(super) fn end_wait(&mut self) {
        if self.answer.is_some() {
            self.decide(RequestEvent::Response);
        }
    }

    pub(super) fn note_reply(&mut self, status: StatusCode) {
        let end = self.answer.map_or_else(Instant::now, |(_, at)| at);
        self.reply = Some((status.as_u16(), end.duration_since(self.begun)));
    }

    /// The client has taken this long to accept a part of the response.
    pub(super) fn note_unread(&mut self, pause: Duration) {
        self.unread_for += pause;
    }

    /// The response is missing, invalid or incomplete, or has a gRPC error. The client may be the cause.
    pub(super) fn note_failure(&mut self, event: RequestEvent, reason: &dyn Display) {
        self.note_reason(reason);
        self.decide(event);
        let has_failed = |attempt: &Attempt| attempt.result.outcome == RequestOutcome::Failed;
        self.has_failed = self.attempt.as_ref().is_none_or(has_failed);
    }

    /// The client gets an error page.
    pub(super) fn note_refusal(&mut self, refusal: &Refusal) {
        match refusal {
            Refusal::Response(error) => self.note_failure(
                RequestEvent::Error,
                &format_args!("no valid response: {error}"),
            ),
            Refusal::Late => self.note_failure(RequestEvent::Timeout, refusal),
            Refusal::Unreachable(error) => {
                self.note_reason(&format_args!("cannot connect: {error}"))
            }
            _ => self.note_reason(refusal),
        }
    }

    fn note_reason(&mut self, reason: &dyn Display) {
        if let Some((_, recent)) = &mut self.recent {
            recent.reason = reason.to_string();
        }
    }

    /// The first event decides the outcome. Later ones can only make a served request fail.
    fn decide(&mut self, event: RequestEvent) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        let (request, head_at) = (&attempt.request, self.answer.map(|(_, at)| at));
        if attempt.open.is_some() {
            let began_at = head_at.filter(|_| event == RequestEvent::Response);
            let now = began_at.unwrap_or_else(Instant::now);
            let (outcome, waited) = (
                request.outcome(event, self.unread_for, now),
                request.waited(now),
            );
            // Without an upload, the wait for a response is its latency.
            let is_wait = began_at.is_some() && request.upload.is_none();
            let head_at = head_at.filter(|_| outcome != RequestOutcome::Spoilt && !is_wait);
            attempt.result.latency = head_at.map_or(waited, |at| at.duration_since(request.at));
            self.report(outcome, outcome.for_outlier_detection(waited), now);
        } else if matches!(event, RequestEvent::Error | RequestEvent::CallError)
            && attempt.result.outcome == RequestOutcome::Served
            && request.outcome(event, self.unread_for, Instant::now()) == RequestOutcome::Failed
        {
            self.report(RequestOutcome::Failed, Reply::Broken, Instant::now());
        }
    }

    /// Passes an outcome to everything that judges the endpoint.
    fn report(&mut self, outcome: RequestOutcome, reply: Reply, now: Instant) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        attempt.result.outcome = outcome;
        if let Some(key) = attempt.open.take() {
            attempt.endpoint.end_wait(key, outcome, now);
        }
        if let Some(watch) = attempt.watch.take() {
            watch.end(outcome, self.answer.map(|(status, _)| status));
        }
        if let Some((request, port)) = attempt.judged.zip(self.route.as_ref()) {
            port.note_reply(request, reply, now);
        }
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        // A head whose body has not begun is no answer.
        self.decide(RequestEvent::ClientLeft);
        if let Some(attempt) = &self.attempt {
            attempt.endpoint.note_request(attempt.result);
        }
        let endpoint = self.attempt.as_ref().map(|attempt| &attempt.endpoint);
        let (status, latency) = self
            .reply
            .unwrap_or_else(|| (ABANDONED, self.begun.elapsed()));
        if let Some(port) = &self.route {
            let counted = if self.has_failed { 500 } else { status };
            port.requests.count(counted, latency);
        }
        if let Some((buffers, mut recent)) = self.recent.take() {
            if let Some(port) = &self.route {
                recent.service.push_str(&port.edge().service);
            }
            recent.status = status;
            recent.latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
            recent.has_failed = self.has_failed || status >= 500;
            buffers.end(recent);
        }
        if let Some((log, mut record)) = self.logged.take() {
            record.endpoint = endpoint.map(|endpoint| endpoint.id.clone());
            record.address = endpoint.map(|endpoint| endpoint.address);
            record.status = status;
            record.latency_ms = u64::try_from(latency.as_millis()).unwrap_or(u64::MAX);
            record.failed = self.has_failed;
            log.put_request(*record);
        }
    }
}
