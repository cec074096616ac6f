//! Sends one request to an endpoint, and waits for the head of the response.

use std::{
    future::poll_fn,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use hyper::{StatusCode, Version};

use super::{
    cache,
    dial::Dial,
    exchange::Exchange,
    login::Claim,
    peer::{PeerError, unless_gone},
    pool::{Key, Link},
    refusal::Refusal,
    reuse,
    session::Session,
    target::Route,
    transfer::{Delivery, Transfer},
};
use crate::{
    framing::{BodyLength, Fields, FramingError, Name, RequestHead, ResponseHead},
    port::{Affinity, Lease},
};

/// A request whose head is ready for an endpoint.
pub(super) struct Outgoing<'a> {
    pub(super) session: &'a Session,
    pub(super) route: &'a Route,
    pub(super) head: &'a RequestHead,
    pub(super) claim: Claim,
    /// The balancer answers `Expect` itself. If the endpoint did, each early 401 would end the connection, and with it an
    /// NTLM login.
    pub(super) expects_continue: bool,
}

impl Outgoing<'_> {
    /// The endpoint may close a kept connection at the same moment, or send stray bytes on it. The request is then repeated once on a new connection,
    /// if it was not sent, or if it is idempotent and has no body.
    pub(super) async fn send(
        &self,
        transfer: &mut Transfer<'_>,
        exchange: &mut Exchange<'_>,
    ) -> Result<(ResponseHead, Box<Link>), Refusal> {
        let Self {
            session,
            route,
            head,
            claim,
            ..
        } = *self;
        let worker = &session.client.worker;
        let cookie = route.cookie(&head.fields, session);
        let mut dial = Dial::new(&worker.shared, &route.port, session.addresses);
        dial.source = route
            .client(&head.fields, dial.source)
            .unwrap_or(dial.source);
        dial.affinity = cookie.and_then(|cookie| cookie.read(&head.fields));
        let is_repeatable = head.method.is_idempotent() && head.body.is_empty();
        let mut is_first = true;
        let mut owned = worker
            .pool
            .logins
            .take(&session.client, claim, &route.port, head.version);
        loop {
            let (lease, own) = match owned.take() {
                Some((lease, link)) => (lease, Some(link)),
                None => (
                    unless_gone(transfer.client, dial.choose(None))
                        .await
                        .ok_or(Refusal::ClientLeft)??,
                    None,
                ),
            };
            let endpoint = lease.endpoint();
            exchange.note_chosen(endpoint);
            let key = (endpoint.key, head.version, dial.greeting(&lease));
            // HTTP/2 announces each close.
            let is_safe = is_repeatable
                || head.version == Version::HTTP_2
                || endpoint.persistence.is_proven();
            let mut link = own.or_else(|| (is_first && is_safe).then(|| worker.pool.take(&key))?);
            let (is_kept, mut sent_at) = (link.is_some(), lease.begun());
            if !is_kept {
                let opening = Box::pin(self.open(&mut dial, &lease, key));
                link = unless_gone(transfer.client, opening)
                    .await
                    .ok_or(Refusal::ClientLeft)??;
                sent_at = Instant::now();
            }
            let Some(mut link) = link else { continue };
            (link.is_trial, link.sent_at) = (!is_safe, sent_at);
            let _waiting =
                (!is_kept).then(|| worker.pool.starvation.begin_wait(endpoint.address, sent_at));
            dial.end_wait();
            let affinity = cookie.map(|_| Affinity::to(endpoint, dial.affinity));
            exchange.note_sent(&lease, sent_at, affinity.map(|affinity| affinity.visitor));
            link.wire.lend(lease, &session.client);
            match link.sender.put_request(head) {
                Err(PeerError::Framing(error)) => {
                    exchange.note_unsent();
                    return Err(Refusal::Head(error));
                }
                Err(_) if is_kept => {}
                Err(error) => return Err(error.into()),
                Ok(()) => match self.response(transfer, &mut link).await {
                    Ok(mut response) => {
                        if is_kept {
                            link.note_open();
                        }
                        self.settle(&mut link, &response);
                        if let Some((cookie, new)) =
                            cookie.zip(affinity).filter(|_| affinity != dial.affinity)
                        {
                            response
                                .fields
                                .append(Name::SetCookie, cookie.write(new).as_bytes());
                            // A shared cache would send all its clients to one endpoint.
                            cache::make_private(&mut response.fields);
                        }
                        return Ok((response, link));
                    }
                    Err(closed @ Refusal::Response(_)) if is_kept && !link.wire.has_answered() => {
                        link.note_closed();
                        if !is_repeatable {
                            return Err(closed);
                        }
                    }
                    Err(Refusal::ClientLeft)
                        if !head.body.is_empty() && transfer.upload.is_none() =>
                    {
                        tokio::spawn(link.deliver_request(Arc::clone(worker)));
                        return Err(Refusal::ClientLeft);
                    }
                    // These may be stray bytes of the previous response.
                    Err(Refusal::Response(PeerError::Framing(FramingError::Syntax(_))))
                        if is_kept && is_repeatable => {}
                    Err(refusal) => return Err(refusal),
                },
            }
            exchange.note_unsent();
            is_first = false;
        }
    }

    /// Decides who may use the link after this response.
    fn settle(&self, link: &mut Link, response: &ResponseHead) {
        self.claim.settle(link, &self.session.client, response);
        link.is_spent = self.head.version != Version::HTTP_2
            && (self.route.settings.no_keepalive || reuse::may_leave_bytes(self.head, response));
    }

    /// After `None`, choose again.
    async fn open(
        &self,
        dial: &mut Dial<'_>,
        lease: &Lease,
        key: Key,
    ) -> Result<Option<Box<Link>>, Refusal> {
        let Some(wire) = dial.connect(lease).await else {
            return Ok(None);
        };
        let worker = Arc::clone(&self.session.client.worker);
        let link = Link::new(wire, Arc::clone(lease.endpoint()), key, worker).await?;
        Ok(Some(Box::new(link)))
    }

    /// The route's time limit begins anew with each part of the request, so that a long upload does not count.
    async fn response(
        &self,
        transfer: &mut Transfer<'_>,
        link: &mut Link,
    ) -> Result<ResponseHead, Refusal> {
        transfer.request = Delivery::Sending;
        if self.expects_continue && !std::mem::replace(&mut transfer.has_continued, true) {
            let interim =
                ResponseHead::new(StatusCode::CONTINUE, Fields::default(), BodyLength::Absent);
            transfer
                .client
                .put_response(interim)
                .or(Err(Refusal::ClientLeft))?;
        }
        let mut late = self.route.settings.response_timeout_ms.map(|limit_ms| {
            Box::pin(
                link.wire
                    .clone()
                    .until_nothing_is_sent(Duration::from_millis(limit_ms)),
            )
        });
        poll_fn(|cx| match (transfer.poll_head(cx, link), &mut late) {
            (Poll::Pending, Some(late)) => late.as_mut().poll(cx).map(|()| Err(Refusal::Late)),
            (polled, _) => polled,
        })
        .await
    }
}
