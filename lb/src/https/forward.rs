//! Answers one HTTP request.

use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::{
    Request, Response, StatusCode, Uri, Version,
    body::{Body, Incoming},
    header::{CONNECTION, HeaderValue, LOCATION, UPGRADE},
    upgrade::OnUpgrade,
};

use super::{
    body::{Download, Upload},
    dial::Dial,
    exchange::Exchange,
    headers, lock,
    pool::Link,
    refusal::Refusal,
    session::{Session, Upgrade},
};
use crate::{pages::Answer, port::Port};

/// The response of the balancer itself, or of an endpoint.
pub(super) type Reply = Response<Either<Full<Bytes>, Download>>;

pub(super) async fn answer(session: Arc<Session>, request: Request<Incoming>) -> Reply {
    let is_http1 = request.version() < Version::HTTP_2;
    let mut is_last = false;
    let mut reply = forward(&session, request).await.unwrap_or_else(|refusal| {
        tracing::debug!(port = %session.client.gate.port.listen(), %refusal, "request failed");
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
    reply
}

async fn forward(session: &Arc<Session>, request: Request<Incoming>) -> Result<Reply, Refusal> {
    let turn = session.turn().await;
    let (mut head, body) = request.into_parts();
    let host = headers::take_host(&mut head)?;
    // The port may have changed its kind since the client connected.
    let front = session.client.gate.front();
    let front = front.filter(|front| front.redirect.is_none() == session.client.is_tls);
    let front = front.ok_or(Refusal::Misdirected)?;
    let route = front.routes.find(host.host()).filter(|route| !route.raw);
    if let Some(port) = front.redirect {
        route.ok_or(Refusal::NoRedirect)?;
        return redirect(host.host(), port, &head.uri);
    }
    let port = &route.ok_or(Refusal::Misdirected)?.port;

    let (length, body) = if body.is_end_stream() {
        (Some(0), Upload::Empty)
    } else {
        let client = Arc::clone(&session.client);
        (
            body.size_hint().exact(),
            Upload::Streamed(body, head.version, client),
        )
    };
    headers::to_endpoint(&mut head, &host, &session.forwarded_for, length)?;
    let upgrade = head.extensions.remove::<OnUpgrade>();
    let upgrade = upgrade.filter(|_| head.headers.contains_key(UPGRADE));
    let mut exchange = Exchange::default();
    let sent = send(session, port, Request::from_parts(head, body), &mut exchange).await;
    if matches!(sent, Err(Refusal::Response(_))) {
        exchange.note_failure();
    }
    let (response, link) = sent?;
    exchange.note_answer(response.status());

    let (mut head, body) = response.into_parts();
    headers::to_client(&mut head)?;
    if head.status != StatusCode::SWITCHING_PROTOCOLS {
        let body = Download::new(body, link, turn);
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
    let mut may_reuse = true;
    loop {
        // hyper drops this future if the client leaves.
        let lease = dial.choose(None).await?;
        let key = (lease.endpoint().key, dial.greeting(&lease));
        let kept = may_reuse.then(|| worker.pool.take(&key)).flatten();
        let is_kept = kept.is_some();
        let mut link = if let Some(link) = kept {
            link
        } else if let Some(wire) = Box::pin(dial.connect(&lease)).await {
            Link::new(wire, Arc::clone(lease.endpoint()), key, Arc::clone(worker)).await?
        } else {
            continue;
        };
        dial.end_wait();
        exchange.note_sent(lease.endpoint());
        link.wire.lend(lease, &session.client);
        let copy = is_kept.then(|| repeatable(&request)).flatten();
        let mut error = match link.sender.try_send_request(request).await {
            Ok(response) => return Ok((response, link)),
            Err(error) => error,
        };
        let copy = copy.filter(|_| !link.wire.has_answered());
        let again = error.take_message().filter(|_| is_kept).or(copy);
        request = again.ok_or_else(|| error.into_error())?;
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
