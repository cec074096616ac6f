//! Answers one HTTP request.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::{
    Request, Response, StatusCode, Uri, Version,
    body::{Body, Incoming},
    header::{CONNECTION, HeaderValue, LOCATION, SEC_WEBSOCKET_KEY, UPGRADE},
    http::{request, uri::Authority},
    upgrade::OnUpgrade,
};

use super::{
    body::{Download, Upload},
    dial::Dial,
    exchange::Exchange,
    grpc,
    headers::{self, Origin},
    lock,
    pool::Link,
    refusal::Refusal,
    session::{Session, Upgrade},
    spelling,
    target::{Route, Target},
};
use crate::{pages::Answer, port::Port, route::resolve};

/// The response of the balancer itself, or of an endpoint.
pub(super) type Reply = Response<Either<Full<Bytes>, Download>>;

pub(super) async fn answer(session: Arc<Session>, request: Request<Incoming>) -> Reply {
    let is_http1 = request.version() < Version::HTTP_2;
    let mut is_last = false;
    let mut exchange = Exchange::begin(&session, &request);
    let forwarded = forward(&session, request, &mut exchange).await;
    let mut reply = forwarded.unwrap_or_else(|refusal| {
        tracing::debug!(port = %session.client.gate.port.listen(), %refusal, "request failed");
        if matches!(refusal, Refusal::Response(_)) {
            exchange.note_failure();
        }
        // After a new table, only a new connection may reach the right listener.
        is_last = true;
        refusal.page().into_response().map(Either::Left)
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
    reply
}

async fn forward(
    session: &Arc<Session>,
    request: Request<Incoming>,
    exchange: &mut Exchange,
) -> Result<Reply, Refusal> {
    let turn = session.turn().await;
    let (mut head, body) = request.into_parts();
    let host = headers::take_host(&mut head)?;
    exchange.log(|record| record.note_host(host.host()));
    let route = match find(session, &host, &mut head.uri)? {
        Target::Http(route) => route,
        Target::Raw(_) => return Err(Refusal::Misdirected),
        Target::Redirect(port) => return redirect(host.host(), port, &head.uri),
    };
    let port = &route.port;
    exchange.note_route(port);
    let client = &session.client;
    client.log(|entry| entry.note_port(Arc::clone(port)));

    let is_grpc = grpc::is_call(&head);
    let body = prepare(session, &route, &host, (&mut head, body), exchange)?;
    if is_grpc {
        grpc::to_http2(&mut head, host)?;
    }
    let upgrade = head.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.filter(|_| head.headers.contains_key(UPGRADE));
    let is_websocket = head.headers.contains_key(SEC_WEBSOCKET_KEY);
    if is_websocket {
        spelling::for_websocket(&mut head.extensions);
    }
    let (response, link) = send(session, port, Request::from_parts(head, body), exchange).await?;
    exchange.note_answer(response.status());

    let (mut head, body) = response.into_parts();
    headers::to_client(&mut head)?;
    if is_websocket {
        spelling::for_websocket(&mut head.extensions);
    }
    if head.status != StatusCode::SWITCHING_PROTOCOLS {
        let mut body = Download::new(body, link, turn);
        if is_grpc && grpc::has_status(&head.headers) {
            body.end_with_head();
            if grpc::has_failed(&head.headers) {
                exchange.note_failure();
            }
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

/// Finds the target of a request, and changes `uri` to what an endpoint of it gets.
fn find(session: &Session, host: &Authority, uri: &mut Uri) -> Result<Target, Refusal> {
    // The port may have changed its kind since the client connected.
    let front = session.client.gate.front.load();
    let front = front
        .as_deref()
        .filter(|front| front.is_tls == session.client.is_tls);
    let front = front.ok_or(Refusal::Misdirected)?;
    let path = resolve(uri.path());
    let target = front.target(host.host(), &path)?.clone();
    let rewritten = match &target {
        Target::Http(route) => route.rewrite(uri, &path)?,
        Target::Raw(_) | Target::Redirect(_) => None,
    };
    drop(path);
    if let Some(rewritten) = rewritten {
        *uri = rewritten;
    }
    Ok(target)
}

/// Writes the headers for the endpoint, and returns the body for it.
fn prepare(
    session: &Session,
    route: &Route,
    host: &Authority,
    (head, body): (&mut request::Parts, Incoming),
    exchange: &mut Exchange,
) -> Result<Upload, Refusal> {
    let (length, body) = if body.is_end_stream() {
        (Some(0), Upload::Empty)
    } else {
        let client = Arc::clone(&session.client);
        (
            body.size_hint().exact(),
            Upload::Streamed(body, head.version, client),
        )
    };
    let origin = Origin {
        host,
        client: &session.forwarded_for,
        is_tls: session.client.is_tls,
        is_trusted: route.trusts(session.addresses.source.ip()),
        prefix: route.stripped.as_ref(),
    };
    headers::to_endpoint(head, &origin, length)?;
    if origin.is_trusted
        && let Some(list) = head.headers.get(headers::FORWARDED_FOR)
    {
        exchange.log(|record| record.note_forwarded_for(list.as_bytes()));
    }
    Ok(body)
}

/// Sends a request to an endpoint and waits for the head of the response.
///
/// The endpoint may close a kept connection at the same moment. The request is then repeated once
/// on a new connection, if it was not sent, or if it is idempotent and has no body.
async fn send(
    session: &Session,
    port: &Arc<Port>,
    mut request: Request<Upload>,
    exchange: &mut Exchange,
) -> Result<(Response<Incoming>, Link), Refusal> {
    let worker = &session.client.worker;
    let mut dial = Dial::new(&worker.shared, port, session.addresses);
    let version = request.version();
    let mut may_reuse = true;
    loop {
        // hyper drops this future if the client leaves.
        let lease = dial.choose(None).await?;
        let key = (lease.endpoint().key, version, dial.greeting(&lease));
        let kept = may_reuse.then(|| worker.pool.take(&key)).flatten();
        let is_kept = kept.is_some();
        let mut link = if let Some(link) = kept {
            link
        } else if let Some(wire) = Box::pin(dial.connect(&lease)).await {
            let endpoint = Arc::clone(lease.endpoint());
            Box::pin(Link::new(wire, endpoint, key, Arc::clone(worker))).await?
        } else {
            continue;
        };
        dial.end_wait();
        let sent_at = if is_kept {
            lease.begun()
        } else {
            Instant::now()
        };
        exchange.note_sent(lease.endpoint(), sent_at);
        link.wire.lend(lease, &session.client);
        let copy = is_kept.then(|| repeatable(&request)).flatten();
        let sent = link.sender.send(request).await;
        let mut error = match sent {
            Ok(response) => return Ok((response, link)),
            Err(error) => error,
        };
        let copy = copy.filter(|_| !link.wire.has_answered());
        let again = error.take_message().filter(|_| is_kept).or(copy);
        request = again.ok_or_else(|| error.into_error())?;
        exchange.note_unsent();
        may_reuse = false;
    }
}

/// A copy of a request that can safely be sent twice.
fn repeatable(request: &Request<Upload>) -> Option<Request<Upload>> {
    (request.method().is_idempotent() && request.body().is_end_stream()).then(|| {
        let mut copy = Request::new(Upload::Empty);
        copy.method_mut().clone_from(request.method());
        copy.uri_mut().clone_from(request.uri());
        copy.headers_mut().clone_from(request.headers());
        // These have the spelling of the headers.
        copy.extensions_mut().clone_from(request.extensions());
        copy
    })
}

fn redirect(name: &str, port: u16, path: &Uri) -> Result<Reply, Refusal> {
    let location = match port {
        _ if path.path() == "*" => return Err(Refusal::Path),
        443 => format!("https://{name}{path}"),
        _ => format!("https://{name}:{port}{path}"),
    };
    let page = Answer::plain(StatusCode::PERMANENT_REDIRECT, format!("{location}\n"));
    let mut response = page.into_response();
    let location = location.try_into().map_err(|_| Refusal::Path)?;
    response.headers_mut().insert(LOCATION, location);
    Ok(response.map(Either::Left))
}
