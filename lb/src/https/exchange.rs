//! The accounts of one request: the counters of its route and its endpoint, the latest requests, and the access log.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::{Request, StatusCode};

use super::session::Session;
use crate::{
    access::{Log, RequestRecord},
    outlier::{self, Reply},
    port::{Endpoint, Finished, Lease, Port, Visitor, Watch},
    recent::{Buffers, cut},
    status::RecentRequest,
};

/// The status of a request whose client has left before the response, as in nginx.
const ABANDONED: u16 = 499;

/// Dropping this reports the request, however it has ended.
pub(super) struct Exchange {
    begun: Instant,
    route: Option<Arc<Port>>,
    sent: Option<(Arc<Endpoint>, Instant)>,
    visitor: Option<Visitor>,
    /// Present while the client waits for an endpoint of a split.
    watch: Option<Watch>,
    /// Present if outlier detection judges the request, with the reply once it was reported.
    judged: Option<(outlier::Request, Option<Reply>)>,
    /// The endpoint's status, and when it arrived.
    answer: Option<(u16, Instant)>,
    /// The status and latency that the client sees.
    reply: Option<(u16, Duration)>,
    has_failed: bool,
    logged: Option<(Arc<Log>, Box<RequestRecord>)>,
    /// Present until it is dropped.
    recent: Option<(Arc<Buffers>, Box<RecentRequest>)>,
}

impl Exchange {
    pub(super) fn begin<B>(session: &Session, request: &Request<B>) -> Self {
        let client = &session.client;
        let logged = client.worker.shared.access.load_full().map(|log| {
            let record = RequestRecord::new(
                client.gate.port.listen(),
                session.addresses.source,
                request.method().as_str(),
                request.uri().path(),
            );
            (log, Box::new(record))
        });
        let mut recent = client.worker.recent.begin();
        recent.client = Some(session.addresses.source.ip());
        recent.method.push_str(cut(request.method().as_str()));
        recent.path.push_str(cut(request.uri().path()));
        Self {
            begun: Instant::now(),
            recent: Some((Arc::clone(&client.worker.recent), recent)),
            route: None,
            sent: None,
            visitor: None,
            watch: None,
            judged: None,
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

    /// If a request is repeated, only its last endpoint counts.
    pub(super) fn note_sent(&mut self, lease: &Lease, at: Instant, visitor: Option<Visitor>) {
        let endpoint = lease.endpoint();
        self.judged = lease.note_http_request(at).map(|request| (request, None));
        self.sent = Some((Arc::clone(endpoint), at));
        self.watch = endpoint.watch(at, visitor);
        self.visitor = visitor;
    }

    /// Takes back [`Exchange::note_sent`]: the endpoint had closed the kept connection.
    pub(super) fn note_unsent(&mut self) {
        self.sent = None;
        self.end_wait();
    }

    /// The client no longer waits for the endpoint: the answer has begun, or the request has failed.
    pub(super) fn end_wait(&mut self) {
        self.report_reply(self.answer);
        if let Some(watch) = self.watch.take() {
            let answer = self.answer.filter(|_| !self.has_failed);
            watch.end(answer.map(|(status, _)| status));
        }
    }

    /// Tells outlier detection what is new about the request.
    fn report_reply(&mut self, answer: Option<(u16, Instant)>) {
        let (Some((request, reported)), Some(port)) = (&mut self.judged, &self.route) else {
            return;
        };
        let reply = match (*reported, answer) {
            (Some(Reply::Good), _) if self.has_failed => Reply::Broken,
            (Some(_), _) => return,
            _ if self.sent.is_none() => Reply::Unsent,
            (None, Some((..500, _))) if !self.has_failed => Reply::Good,
            (None, None) if !self.has_failed => Reply::Abandoned,
            (None, _) => Reply::Failed,
        };
        *reported = Some(reply);
        let head = answer.filter(|_| reply != Reply::Broken);
        let at = head.map_or_else(Instant::now, |(_, at)| at);
        port.note_reply(*request, reply, at);
    }

    pub(super) fn note_answer(&mut self, status: StatusCode) {
        self.answer = Some((status.as_u16(), Instant::now()));
    }

    pub(super) fn note_reply(&mut self, status: StatusCode) {
        self.reply = Some((status.as_u16(), self.since(self.begun)));
    }

    /// The time until the endpoint's answer, or until now if there is none.
    fn since(&self, start: Instant) -> Duration {
        let end = self.answer.map_or_else(Instant::now, |(_, at)| at);
        end.duration_since(start)
    }

    /// See [`Finished::has_failed`].
    pub(super) fn note_failure(&mut self) {
        self.has_failed = true;
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // A head whose body has not begun is no answer.
        self.report_reply(self.answer.filter(|(status, _)| *status >= 500));
        if let Some((endpoint, at)) = &self.sent {
            endpoint.note_request(Finished {
                status: self.answer.map(|(status, _)| status),
                latency: self.since(*at),
                has_failed: self.has_failed,
                visitor: self.visitor,
            });
        }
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
            if let Some((endpoint, _)) = &self.sent {
                recent.endpoint.push_str(&endpoint.id);
            }
            recent.status = status;
            recent.latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
            recent.has_failed = self.has_failed || status >= 500;
            buffers.end(recent);
        }
        if let Some((log, mut record)) = self.logged.take() {
            let endpoint = self.sent.as_ref().map(|(endpoint, _)| endpoint);
            record.endpoint = endpoint.map(|endpoint| endpoint.id.clone());
            record.address = endpoint.map(|endpoint| endpoint.address);
            record.status = status;
            record.latency_ms = u64::try_from(latency.as_millis()).unwrap_or(u64::MAX);
            record.failed = self.has_failed;
            log.put_request(*record);
        }
    }
}
