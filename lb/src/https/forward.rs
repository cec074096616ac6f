//! Answers one HTTP request.

use std::{future::poll_fn, sync::Arc};

use hyper::{Method, StatusCode, Version, http::uri::Authority};

use super::{
    admission::{Admission, admit},
    cache,
    exchange::Exchange,
    grpc,
    headers::{self, Origin},
    location,
    login::Claim,
    peer::{Downstream, PeerError, unless_gone},
    pool::Link,
    refusal::{Page, Refusal},
    session::Session,
    target::Route,
    transfer::{Delivery, Transfer},
    upstream::Outgoing,
    wire::Wire,
};
use crate::{
    framing::{BodyLength, Name, Part, RequestHead, ResponseHead},
    port::RequestEvent,
};

/// What has become of a request.
pub(super) enum Answered {
    /// The whole response is queued for the client.
    Completely,
    /// The same, and the endpoint has accepted an upgrade, such as to WebSocket.
    Upgraded(Wire),
    /// The client's connection or stream must be reset.
    BrokenOff,
}

enum Reply {
    Own(Page),
    Forwarded(ResponseHead, Box<Link>),
}

/// `last_host` is for [`headers::take_host`].
pub(super) async fn answer(
    session: &Session,
    head: &mut RequestHead,
    client: &mut dyn Downstream,
    last_host: &mut Option<Authority>,
) -> Answered {
    let mut exchange = Exchange::begin(session, head);
    let Some(_turn) = unless_gone(client, session.turn()).await else {
        return Answered::BrokenOff;
    };
    let mut transfer = Transfer::new(client, &session.client, head.version);
    let page = match forward(session, head, last_host, &mut transfer, &mut exchange).await {
        Ok(Reply::Forwarded(mut response, mut link)) => {
            let (status, body) = (response.status, response.body);
            // The client can stop an upload that the endpoint will not take (RFC 9110, section 10.1.1).
            let is_cut_short = transfer.upload.is_some()
                && (transfer.request == Delivery::Refused || !response.is_persistent);
            response.is_persistent = !is_cut_short && !session.is_ending();
            exchange.note_reply(status);
            // A stream may rightly stay silent after its head. A body with a length must begin to count as an answer.
            if !matches!(body, BodyLength::Exact(1..)) {
                exchange.end_wait();
            }
            if transfer.client.put_response(response).is_err() {
                return Answered::BrokenOff;
            }
            if !body.is_empty()
                && let Err(refusal) =
                    poll_fn(|cx| transfer.poll_body(cx, &mut link, &mut exchange)).await
            {
                drop(link);
                return Box::pin(break_off(refusal, transfer, exchange)).await;
            }
            drop(exchange);
            // The status of a gRPC call ends its upload, too.
            if transfer.request == Delivery::Sending && head.version != Version::HTTP_2 {
                // The response is complete, even if the rest of the request fails.
                let _ = poll_fn(|cx| transfer.poll_rest(cx, &mut link)).await;
            }
            return release(session, link, status, transfer.request);
        }
        Ok(Reply::Own(page)) => page,
        Err(Refusal::ClientLeft) => return Answered::BrokenOff,
        Err(refusal) => {
            tracing::debug!(port = %session.client.gate.port.listen(), %refusal, "request failed");
            exchange.note_refusal(&refusal);
            refusal.page()
        }
    };
    exchange.note_reply(page.head.status);
    send_page(session, page, &head.method, transfer.client)
}

/// Queues a response of the balancer itself.
pub(super) fn send_page(
    session: &Session,
    page: Page,
    method: &Method,
    client: &mut dyn Downstream,
) -> Answered {
    let Page { mut head, text } = page;
    head.is_persistent &= !session.is_ending();
    let sent = if method == Method::HEAD {
        head.body = BodyLength::Absent;
        client.put_response(head)
    } else {
        client
            .put_response(head)
            .and_then(|()| client.put(Part::Last(text.into()), &session.client))
    };
    sent.map_or(Answered::BrokenOff, |()| Answered::Completely)
}

async fn forward(
    session: &Session,
    head: &mut RequestHead,
    last_host: &mut Option<Authority>,
    transfer: &mut Transfer<'_>,
    exchange: &mut Exchange<'_>,
) -> Result<Reply, Refusal> {
    let lacks_host = headers::supply_host(head, session.addresses.destination);
    let host = headers::take_host(head, last_host)?;
    exchange.note_host(headers::name(host));
    let found = |route: &Route| {
        exchange.note_route(&route.port);
        let client = &session.client;
        client.log(|entry| entry.note_port(Arc::clone(&route.port)));
    };
    let (route, is_guarded) = match admit(session, host, head, found) {
        Ok(Admission::Forward(route, is_guarded)) => (route, is_guarded),
        Ok(Admission::Redirect(location)) => return Ok(Reply::Own(Page::redirect(&location))),
        Ok(Admission::Challenge(answer)) => {
            return Ok(Reply::Own(Page::new(StatusCode::OK, answer)));
        }
        Err(Refusal::NoRoute | Refusal::NoRedirect | Refusal::Misdirected) if lacks_host => {
            return Err(Refusal::Host);
        }
        Err(refusal) => return Err(refusal),
    };

    let claim = Claim::of(&head.fields, route.trusts(session.addresses.source.ip()));
    let (is_grpc, expects_continue) = (grpc::is_call(head), headers::expects_continue(head));
    prepare(session, &route, host, head, exchange);
    if is_grpc {
        grpc::to_http2(head, host.clone())?;
    } else if route.settings.no_keepalive && !claim.has_login && !head.fields.has(Name::Upgrade) {
        head.fields.append(Name::Connection, b"close");
    }
    transfer.upload = (!head.body.is_empty()).then(|| exchange.begin_upload());
    let outgoing = Outgoing {
        session,
        route: &route,
        head,
        claim,
        expects_continue,
    };
    let (mut response, link) = outgoing.send(transfer, exchange).await?;
    exchange.note_answer(response.status);
    if response.status == StatusCode::SWITCHING_PROTOCOLS && !head.fields.has(Name::Upgrade) {
        return Err(PeerError::Upgrade.into());
    }

    headers::to_client(&mut response);
    if is_guarded {
        cache::make_private(&mut response.fields);
    }
    if route.stripped.is_some() {
        location::restore_prefix(&mut response.fields, host, &route.settings.path);
    }
    transfer.awaits_status = is_grpc && response.status == StatusCode::OK;
    // A call without messages has its status in the head. Clients refuse further frames then.
    if is_grpc && response.fields.has(Name::GrpcStatus) {
        response.body = BodyLength::Absent;
        if let Some(failure) = grpc::failure(&response.fields) {
            exchange.note_failure(RequestEvent::CallError, &failure);
        }
    }
    Ok(Reply::Forwarded(response, link))
}

/// Writes the headers for the endpoint.
fn prepare(
    session: &Session,
    route: &Route,
    host: &Authority,
    head: &mut RequestHead,
    exchange: &mut Exchange<'_>,
) {
    let peer = session.addresses.source.ip();
    let origin = Origin {
        host,
        client: &session.forwarded_for,
        is_tls: session.client.is_tls,
        is_trusted: route.trusts(peer),
        trust_headers: &route.settings.trust_headers,
        prefix: route.stripped.as_deref(),
    };
    headers::to_endpoint(head, &origin);
    if origin.is_trusted
        && let Some(list) = head.fields.get(Name::ForwardedFor)
    {
        exchange.log(|record| record.note_forwarded_for(list));
        exchange.note_client(route.client(&head.fields, peer));
    }
}

/// Ends a response whose body has failed. A gRPC call gets a status, because its client would not retry after a reset.
async fn break_off(
    refusal: Refusal,
    mut transfer: Transfer<'_>,
    mut exchange: Exchange<'_>,
) -> Answered {
    let Refusal::Response(error) = refusal else {
        return Answered::BrokenOff;
    };
    let event = if transfer.awaits_status {
        RequestEvent::CallError
    } else {
        RequestEvent::Error
    };
    transfer.end_pause(&mut exchange);
    exchange.note_failure(event, &format_args!("the response broke off: {error}"));
    drop(exchange);
    if transfer.awaits_status
        && poll_fn(|cx| transfer.client.poll_ready(cx)).await.is_ok()
        && transfer
            .put(Part::Trailers(Box::new(grpc::unavailable())))
            .is_ok()
    {
        return Answered::Completely;
    }
    Answered::BrokenOff
}

/// Passes on a link whose response is complete. Without a complete request, it is reset.
fn release(
    session: &Session,
    mut link: Box<Link>,
    status: StatusCode,
    request: Delivery,
) -> Answered {
    let ahead = link.sender.finish();
    if status == StatusCode::SWITCHING_PROTOCOLS {
        link.wire.put_back(ahead);
        return if request == Delivery::Complete {
            Answered::Upgraded(link.wire)
        } else {
            Answered::BrokenOff
        };
    }
    if request == Delivery::Complete || link.key.1 == Version::HTTP_2 {
        session.client.worker.pool.put(link);
    }
    Answered::Completely
}
