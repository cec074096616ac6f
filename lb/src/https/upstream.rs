//! Sends one request to an endpoint, and waits for the head of the response.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hyper::{
    Request, Response, Version,
    body::{Body, Incoming},
    header::SET_COOKIE,
};

use super::{
    body::Upload, dial::Dial, exchange::Exchange, login::Claim, pool::Link, refusal::Refusal,
    session::Session, target::Route, wire::Wire,
};
use crate::port::Affinity;

/// The endpoint may close a kept connection at the same moment. The request is then repeated once on a new connection, if
/// it was not sent, or if it is idempotent and has no body.
pub(super) async fn send(
    session: &Session,
    route: &Route,
    mut request: Box<Request<Upload>>,
    claim: Claim,
    exchange: &mut Exchange,
) -> Result<(Response<Incoming>, Link), Refusal> {
    let worker = &session.client.worker;
    let (headers, version) = (request.headers(), request.version());
    let cookie = route.cookie(headers, session);
    let mut dial = Dial::new(&worker.shared, &route.port, session.addresses);
    dial.source = route.client(headers, dial.source).unwrap_or(dial.source);
    dial.affinity = cookie.and_then(|cookie| cookie.read(headers));
    let is_repeatable = request.method().is_idempotent() && request.body().is_end_stream();
    let mut is_first = true;
    let mut owned = worker
        .pool
        .logins
        .take(&session.client, claim, &route.port, version);
    loop {
        let (lease, own) = match owned.take() {
            Some((lease, link)) => (lease, Some(link)),
            // hyper drops this future if the client leaves.
            None => (dial.choose(None).await?, None),
        };
        let endpoint = lease.endpoint();
        let key = (endpoint.key, version, dial.greeting(&lease));
        // HTTP/2 announces each close.
        let is_safe =
            is_repeatable || version == Version::HTTP_2 || endpoint.persistence.is_proven();
        let kept = own.or_else(|| (is_first && is_safe).then(|| worker.pool.take(&key))?);
        let is_kept = kept.is_some();
        let mut link = if let Some(link) = kept {
            link
        } else if let Some(wire) = Box::pin(dial.connect(&lease)).await {
            Box::pin(Link::new(
                wire,
                Arc::clone(endpoint),
                key,
                Arc::clone(worker),
            ))
            .await?
        } else {
            continue;
        };
        link.is_trial = !is_safe;
        dial.end_wait();
        let sent_at = if is_kept {
            lease.begun()
        } else {
            Instant::now()
        };
        let affinity = cookie.map(|_| Affinity::to(endpoint, dial.affinity));
        exchange.note_sent(&lease, sent_at, affinity.map(|it| it.visitor));
        link.wire.lend(lease, &session.client);
        let copy = (is_kept && is_repeatable).then(|| without_body(&request));
        let sent = match route.settings.response_timeout_ms {
            None => link.sender.send(*request).await,
            Some(ms) => Box::pin(in_time(link.sender.send(*request), &link.wire, ms)).await?,
        };
        let mut error = match sent {
            Ok(mut response) => {
                if is_kept {
                    link.note_open();
                }
                claim.settle(&mut link, &session.client, &response);
                if let Some((cookie, new)) = cookie.zip(affinity)
                    && affinity != dial.affinity
                {
                    response.headers_mut().append(SET_COOKIE, cookie.write(new));
                }
                return Ok((response, link));
            }
            Err(error) => error,
        };
        let was_closed = is_kept && !link.wire.has_answered();
        // hyper calls the errors of an upload errors of its user.
        if was_closed && !error.error().is_user() {
            link.note_closed();
        }
        let unsent = error.take_message().filter(|_| is_kept).map(Box::new);
        let again = unsent.or(copy.filter(|_| was_closed));
        request = again.ok_or_else(|| error.into_error())?;
        exchange.note_unsent();
        is_first = false;
    }
}

/// The limit begins anew with each part of the request, so that a long upload does not count.
async fn in_time<T>(
    response: impl Future<Output = T>,
    wire: &Wire,
    limit_ms: u64,
) -> Result<T, Refusal> {
    tokio::select! {
        biased;
        response = response => Ok(response),
        () = wire.until_nothing_is_sent(Duration::from_millis(limit_ms)) => Err(Refusal::Late),
    }
}

fn without_body(request: &Request<Upload>) -> Box<Request<Upload>> {
    let mut copy = Box::new(Request::new(Upload::Empty));
    copy.method_mut().clone_from(request.method());
    copy.uri_mut().clone_from(request.uri());
    copy.headers_mut().clone_from(request.headers());
    // These have the spelling of the headers.
    copy.extensions_mut().clone_from(request.extensions());
    copy
}
