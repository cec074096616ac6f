//! Answers one HTTP request.

use std::{convert::Infallible, sync::Arc};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::{
    Request, Response, StatusCode, Version,
    body::{Body, Incoming},
    header::{CONNECTION, HeaderValue, LOCATION, SEC_WEBSOCKET_KEY, UPGRADE},
    http::{request, uri::Authority},
    upgrade::OnUpgrade,
};

use super::{
    admission::{Admission, admit},
    backlog::Entry,
    body::{Download, Upload},
    cache,
    exchange::Exchange,
    grpc,
    headers::{self, Origin},
    location, lock,
    login::Claim,
    refusal::Refusal,
    session::{Session, Upgrade},
    spelling,
    target::Route,
    upstream::send,
};
use crate::{pages::Answer, port::RequestEvent};

/// The response of the balancer itself, or of an endpoint. hyper moves it many times, so the large body is boxed.
pub(super) type Reply = Response<Either<Full<Bytes>, Box<Download>>>;

/// The request is boxed, because each nested future would have its own room for it, and hyper copies the whole future.
pub(super) async fn answer(
    session: Arc<Session>,
    request: Box<Request<Incoming>>,
    entry: Option<Entry>,
) -> Result<Reply, Infallible> {
    let is_http1 = request.version() < Version::HTTP_2;
    let mut is_last = false;
    let mut exchange = Exchange::begin(&session, &request);
    let forwarded = forward(&session, request, entry, &mut exchange).await;
    let mut reply = forwarded.unwrap_or_else(|refusal| {
        tracing::debug!(port = %session.client.gate.port.listen(), %refusal, "request failed");
        match refusal {
            Refusal::Response(_) => exchange.note_failure(RequestEvent::Error),
            Refusal::Late => exchange.note_failure(RequestEvent::Timeout),
            _ => {}
        }
        // After a new table, only a new connection may reach the right listener.
        is_last = true;
        refusal.page().map(Either::Left)
    });
    is_last |= session.client.worker.parting.is_cancelled();
    if is_http1 && is_last && reply.status() != StatusCode::SWITCHING_PROTOCOLS {
        reply
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    exchange.note_reply(reply.status());
    match reply.body_mut() {
        Either::Right(download) => download.account_in(exchange),
        Either::Left(_) => exchange.end_wait(),
    }
    Ok(reply)
}

async fn forward(
    session: &Arc<Session>,
    request: Box<Request<Incoming>>,
    entry: Option<Entry>,
    exchange: &mut Exchange,
) -> Result<Reply, Refusal> {
    let turn = session.turn().await;
    let (mut head, body) = request.into_parts();
    let lacks_host = headers::supply_host(&mut head, session.addresses.destination);
    let host = headers::take_host(&mut head)?;
    exchange.note_host(headers::name(&host));
    let found = |route: &Route| {
        exchange.note_route(&route.port);
        let client = &session.client;
        client.log(|entry| entry.note_port(Arc::clone(&route.port)));
    };
    let (route, is_guarded) = match admit(session, &host, &mut head, found) {
        Ok(Admission::Forward(route, is_guarded)) => (route, is_guarded),
        Ok(Admission::Redirect(location)) => return redirect(location),
        Err(Refusal::NoRoute | Refusal::NoRedirect | Refusal::Misdirected) if lacks_host => {
            return Err(Refusal::Host);
        }
        Err(refusal) => return Err(refusal),
    };

    let claim = Claim::of(&head.headers, route.trusts(session.addresses.source.ip()));
    let is_grpc = grpc::is_call(&head);
    let body = prepare(session, &route, &host, (&mut head, body, entry), exchange)?;
    if is_grpc {
        grpc::to_http2(&mut head, host.clone())?;
    }
    let upgrade = head.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.filter(|_| head.headers.contains_key(UPGRADE));
    let is_websocket = head.headers.contains_key(SEC_WEBSOCKET_KEY);
    if is_websocket {
        spelling::for_websocket(&mut head.extensions);
    }
    let request = Box::new(Request::from_parts(head, body));
    let (response, link) = send(session, &route, request, claim, exchange).await?;
    exchange.note_answer(response.status());

    let (mut head, body) = response.into_parts();
    headers::to_client(&mut head)?;
    if is_guarded {
        cache::make_private(&mut head.headers);
    }
    if route.stripped.is_some() {
        location::restore_prefix(&mut head.headers, &host, &route.settings.path);
    }
    if is_websocket {
        spelling::for_websocket(&mut head.extensions);
    }
    if head.status != StatusCode::SWITCHING_PROTOCOLS {
        let mut body = Box::new(Download::new(body, link, turn));
        if is_grpc && grpc::has_status(&head.headers) {
            body.end_with_head();
            if grpc::has_failed(&head.headers) {
                exchange.note_failure(RequestEvent::CallError);
            }
        } else if is_grpc && head.status == StatusCode::OK {
            body.await_status();
        }
        return Ok(Response::from_parts(head, Either::Right(body)));
    }
    let (Some(client), Some(endpoint)) = (upgrade, head.extensions.remove()) else {
        return Err(Refusal::Response("an unrequested upgrade".to_owned()));
    };
    *lock(&session.upgrade) = Some(Upgrade {
        client,
        endpoint,
        link,
    });
    Ok(Response::from_parts(head, Either::Left(Full::default())))
}

/// Writes the headers for the endpoint, and returns the body for it.
fn prepare(
    session: &Session,
    route: &Route,
    host: &Authority,
    (head, body, entry): (&mut request::Parts, Incoming, Option<Entry>),
    exchange: &mut Exchange,
) -> Result<Upload, Refusal> {
    let (length, body) = if body.is_end_stream() {
        (Some(0), Upload::Empty)
    } else {
        let client = Arc::clone(&session.client);
        (
            body.size_hint().exact(),
            Upload::Streamed(Box::new((body, entry, client, exchange.begin_upload()))),
        )
    };
    let origin = Origin {
        host,
        client: &session.forwarded_for,
        is_tls: session.client.is_tls,
        is_trusted: route.trusts(session.addresses.source.ip()),
        trust_headers: &route.settings.trust_headers,
        prefix: route.stripped.as_ref(),
    };
    headers::to_endpoint(head, &origin, length)?;
    if origin.is_trusted
        && let Some(list) = head.headers.get(headers::FORWARDED_FOR)
    {
        exchange.log(|record| record.note_forwarded_for(list.as_bytes()));
        let peer = session.addresses.source.ip();
        exchange.note_client(super::forwarded::client(&head.headers, peer, |ip| {
            route.trusts(ip)
        }));
    }
    Ok(body)
}

fn redirect(location: String) -> Result<Reply, Refusal> {
    let page = Answer::plain(StatusCode::PERMANENT_REDIRECT, format!("{location}\n"));
    let mut response = page.into_response();
    let location = location.try_into().map_err(|_| Refusal::Path)?;
    response.headers_mut().insert(LOCATION, location);
    Ok(response.map(Either::Left))
}
