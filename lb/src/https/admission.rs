//! Decides whether a request goes to a route, is redirected, or is refused.
//!
//! Guards and the redirect to one name belong to the host name, not to a path: applications disagree about the spellings of
//! a path. A route that lacks such a rule gets it from another route of the request's name.

use std::{net::IpAddr, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::{Method, Version, http::uri::Authority};

use super::{
    Front, forwarded, headers,
    refusal::Refusal,
    session::Session,
    target::{Route, Target},
};
use crate::{
    framing::{Fields, Name, RequestHead},
    route::resolve,
    table::{self, Credential},
};

pub(super) enum Admission {
    /// With whether the request has passed a guard.
    Forward(Arc<Route>, bool),
    /// To this location.
    Redirect(String),
    /// With the answer to an HTTP-01 challenge.
    Challenge(String),
}

/// A request, and how it has arrived.
struct Arrival<'a> {
    session: &'a Session,
    host: &'a Authority,
    head: &'a mut RequestHead,
    is_guarded: bool,
}

pub(super) fn has_name_rules(route: &table::Route) -> bool {
    route.allow.is_some() || route.basic_auth.is_some() || route.redirect_to.is_some()
}

/// Changes `head` to what an endpoint gets. `found` is called with the route, even if a guard then refuses the request.
pub(super) fn admit(
    session: &Session,
    host: &Authority,
    head: &mut RequestHead,
    found: impl FnOnce(&Route),
) -> Result<Admission, Refusal> {
    // The port may have changed its kind since the client connected.
    let front = session.client.gate.front.load();
    let front = front
        .as_deref()
        .filter(|front| front.is_tls == session.client.is_tls);
    let mut front = front.ok_or(Refusal::Misdirected)?;
    if let Some(answer) = challenge(front, host, head) {
        return Ok(Admission::Challenge(answer));
    }
    let mut arrival = Arrival {
        session,
        host,
        head,
        is_guarded: false,
    };
    let path = resolve(arrival.head.uri.path());
    let secure;
    let route = match front.target(headers::name(host), &path)? {
        Target::Http(route) => route,
        Target::Raw(_) | Target::Passthrough(_) => return Err(Refusal::Misdirected),
        Target::Redirect(port) => {
            secure = session.client.gate.secure_front();
            let served = secure
                .as_deref()
                .and_then(|it| Some((it, arrival.secure_route(it, &path)?)));
            let Some((other, route)) = served else {
                return arrival.redirect(
                    "https",
                    host.host(),
                    Some(*port).filter(|port| *port != 443),
                );
            };
            front = other;
            route
        }
    };
    found(route);
    // The connection is for another name or older than the option, or has begun without asking.
    if route.settings.http1_only && arrival.head.version == Version::HTTP_2 {
        return Err(Refusal::Http2);
    }
    let rewritten = route.rewrite(&arrival.head.uri, &path)?;
    if front.has_name_rules
        && let Some(redirect) = arrival.apply_name_rules(front, route)?
    {
        return Ok(redirect);
    }
    let is_guarded = arrival.is_guarded;
    if let Some(location) = directory(route, head) {
        return Ok(Admission::Redirect(location));
    }
    if let Some(rewritten) = rewritten {
        head.uri = rewritten;
    }
    Ok(Admission::Forward(Arc::clone(route), is_guarded))
}

impl Arrival<'_> {
    fn peer(&self) -> IpAddr {
        self.session.addresses.source.ip()
    }

    /// The route with TLS, if a proxy that it trusts has ended TLS for this request. A redirect would loop.
    fn secure_route<'f>(&self, front: &'f Front, path: &str) -> Option<&'f Arc<Route>> {
        let route = front.routes.find(self.host.host(), path)?.route()?;
        (route.trusts(self.peer()) && forwarded::is_https(&self.head.fields)?).then_some(route)
    }

    /// The redirect comes before the password, because a browser asks for the password again at each name.
    fn apply_name_rules(
        &mut self,
        front: &Front,
        own: &Arc<Route>,
    ) -> Result<Option<Admission>, Refusal> {
        let name = self.host.host();
        let others = front.routes.reachable(name).filter_map(Target::route);
        let routes = || std::iter::once(own).chain(others.clone());
        let headers = &self.head.fields;
        if let Some((route, allowed)) =
            routes().find_map(|it| Some((it, it.settings.allow.as_ref()?)))
        {
            let client = route.client(headers, self.peer());
            if !client.is_some_and(|client| allowed.iter().any(|it| it.contains(client))) {
                return Err(Refusal::Forbidden);
            }
            self.is_guarded = true;
        }
        if let Some((route, to)) =
            routes().find_map(|it| Some((it, it.settings.redirect_to.as_ref()?)))
            && !name.eq_ignore_ascii_case(to)
        {
            let scheme = if route.is_https(headers, self.session) {
                "https"
            } else {
                "http"
            };
            return self.redirect(scheme, to, self.host.port_u16()).map(Some);
        }
        if let Some(known) = routes().find_map(|it| it.settings.basic_auth.as_ref()) {
            if !credential(headers).is_some_and(|given| known.contains(&given)) {
                return Err(Refusal::Unauthorized);
            }
            // The application might log the password, or refuse a user that it does not know.
            self.head.fields.remove(Name::Authorization);
            self.is_guarded = true;
        }
        Ok(None)
    }

    fn redirect(&self, scheme: &str, name: &str, port: Option<u16>) -> Result<Admission, Refusal> {
        let uri = &self.head.uri;
        Ok(Admission::Redirect(match port {
            _ if uri.path() == "*" => return Err(Refusal::Path),
            None => format!("{scheme}://{name}{uri}"),
            Some(port) => format!("{scheme}://{name}:{port}{uri}"),
        }))
    }
}

/// Other tokens belong to the application, which may order certificates itself.
fn challenge(front: &Front, host: &Authority, head: &RequestHead) -> Option<String> {
    let token = head
        .uri
        .path()
        .strip_prefix("/.well-known/acme-challenge/")?;
    let certificates = front.https.certificates.load();
    let answer = certificates.http_challenges.find(headers::name(host))?;
    let is_read = [Method::GET, Method::HEAD].contains(&head.method);
    (is_read && answer.split_once('.')?.0 == token).then(|| answer.clone())
}

/// Sends a browser from `/app` to `/app/`, where relative links work. Clients of an API may not follow redirects.
fn directory(route: &Route, head: &RequestHead) -> Option<String> {
    let prefix = &route.settings.path;
    let is_page = route.stripped.is_some()
        && head.uri.path() == prefix
        && [Method::GET, Method::HEAD].contains(&head.method)
        && head
            .fields
            .elements(Name::Accept)
            .any(|kind| kind.starts_with(b"text/html"));
    is_page.then(|| match head.uri.query() {
        Some(query) => format!("{prefix}/?{query}"),
        None => format!("{prefix}/"),
    })
}

fn credential(headers: &Fields) -> Option<Credential> {
    let (scheme, encoded) = str::from_utf8(headers.get(Name::Authorization)?)
        .ok()?
        .split_once(' ')?;
    let pair = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    scheme
        .eq_ignore_ascii_case("basic")
        .then(|| Credential::new(&pair))
}
