//! Rewrites the heads of requests and responses. Pure.

use std::net::SocketAddr;

use hyper::{
    HeaderMap, Method, StatusCode, Version,
    header::{
        CONNECTION, CONTENT_LENGTH, COOKIE, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING,
        UPGRADE,
    },
    http::{request, response, uri::Authority},
};

use super::refusal::Refusal;

pub(super) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");
pub(super) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const OTHER_CODING: &str = "a transfer coding other than chunked";

/// What an endpoint learns about the way of a request.
pub(super) struct Origin<'a> {
    pub(super) host: &'a Authority,
    /// The client's address.
    pub(super) client: &'a HeaderValue,
    pub(super) is_tls: bool,
    /// The client is a proxy that knows the earlier part of the way.
    pub(super) is_trusted: bool,
    /// The headers that only such a proxy may send.
    pub(super) trust_headers: &'a [String],
    /// What was removed from the path.
    pub(super) prefix: Option<&'a HeaderValue>,
}

/// HTTP/1.0 needs no host, but endpoints do. Such a request gets the address that its client has connected to.
pub(super) fn supply_host(head: &mut request::Parts, local: SocketAddr) -> bool {
    let lacks_host = head.version == Version::HTTP_10
        && head.uri.authority().is_none()
        && head.headers.get_all(HOST).iter().all(HeaderValue::is_empty);
    if lacks_host {
        let host = SocketAddr::new(local.ip().to_canonical(), local.port()).to_string();
        head.headers
            .insert(HOST, host.try_into().expect("an address is ASCII"));
    }
    lacks_host
}

/// Returns the host that a request is for, and leaves only path and query in its URI.
pub(super) fn take_host(head: &mut request::Parts) -> Result<Authority, Refusal> {
    if head.method == Method::CONNECT {
        return Err(Refusal::Unsupported("the method CONNECT"));
    }
    let mut hosts = head.headers.get_all(HOST).iter();
    // The URI has precedence (RFC 9112, section 3.2.2).
    let host = match (head.uri.authority(), hosts.next(), hosts.next()) {
        (Some(host), _, None) => Some(host.clone()),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok(),
        _ => None,
    };
    let host = host.filter(is_name_and_port).ok_or(Refusal::Host)?;
    let path = head.uri.path_and_query().filter(|path| {
        path.path().starts_with('/') || (head.method == Method::OPTIONS && *path == "*")
    });
    let path = path.ok_or(Refusal::Path)?;
    if head.uri.authority().is_some() {
        head.uri = path.clone().into();
    }
    Ok(host)
}

/// The result of [`take_host`] without its port. [`Authority::host`] takes ten times as long.
pub(super) fn name(host: &Authority) -> &str {
    let rest = host
        .as_str()
        .trim_end_matches(|one: char| one.is_ascii_digit());
    rest.strip_suffix(':').unwrap_or(host.as_str())
}

/// Prepares a request for an endpoint. `length` is that of the body, if it is known.
pub(super) fn to_endpoint(
    head: &mut request::Parts,
    origin: &Origin<'_>,
    length: Option<u64>,
) -> Result<(), Refusal> {
    let headers = &mut head.headers;
    if has_other_coding(headers) {
        return Err(Refusal::Unsupported(OTHER_CODING));
    }
    let upgrade = wanted_upgrade(headers).filter(|_| head.version == Version::HTTP_11);
    let (clients, protocol) = forwarded(headers, origin);
    remove_hop_by_hop(headers, |name| is_withheld(name, origin));
    set_upgrade(headers, upgrade);
    // The framing describes the body as it was parsed. The endpoint thus cannot find another end
    // of the request than the balancer.
    match length {
        Some(0) if !headers.contains_key(CONTENT_LENGTH) => {}
        Some(length) => drop(headers.insert(CONTENT_LENGTH, length.into())),
        None => {
            headers.remove(CONTENT_LENGTH);
            headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
    }
    join_cookies(headers);
    let host = set_host(headers, origin.host)?;
    // Only a trusted proxy's host and prefix can be left.
    headers.entry(FORWARDED_HOST).or_insert(host);
    headers.insert(FORWARDED_FOR, clients);
    headers.insert(FORWARDED_PROTO, protocol);
    if let Some(prefix) = origin.prefix {
        let joined = headers.get(FORWARDED_PREFIX).and_then(|outer| {
            let outer = outer
                .as_bytes()
                .strip_suffix(b"/")
                .unwrap_or(outer.as_bytes());
            HeaderValue::try_from([outer, prefix.as_bytes()].concat()).ok()
        });
        headers.insert(FORWARDED_PREFIX, joined.unwrap_or_else(|| prefix.clone()));
    }
    head.version = Version::HTTP_11;
    Ok(())
}

/// Prepares an endpoint's response for the client.
pub(super) fn to_client(head: &mut response::Parts) -> Result<(), Refusal> {
    let headers = &mut head.headers;
    if headers.contains_key(TRANSFER_ENCODING) {
        if has_other_coding(headers) {
            return Err(Refusal::Response(OTHER_CODING.to_owned()));
        }
        headers.remove(CONTENT_LENGTH);
    }
    // Clients of HTTP/2 refuse a length without its body.
    if head.status == StatusCode::NO_CONTENT {
        headers.remove(CONTENT_LENGTH);
    }
    let switches = head.status == StatusCode::SWITCHING_PROTOCOLS;
    let upgrade = switches.then(|| headers.get(UPGRADE).cloned()).flatten();
    remove_hop_by_hop(headers, |_| false);
    set_upgrade(headers, upgrade);
    // An endpoint with HTTP/1.0 must not end the client's connection.
    head.version = Version::HTTP_11;
    Ok(())
}

/// Returns the value of `Host`. In HTTP/1.1 it is usually there, and needs no copy.
fn set_host(headers: &mut HeaderMap, host: &Authority) -> Result<HeaderValue, Refusal> {
    let name = host.as_str();
    if let Some(value) = headers
        .get(HOST)
        .filter(|value| value.as_bytes() == name.as_bytes())
    {
        return Ok(value.clone());
    }
    let value = HeaderValue::from_str(name).map_err(|_| Refusal::Host)?;
    headers.insert(HOST, value.clone());
    Ok(value)
}

/// The values of `X-Forwarded-For` and `X-Forwarded-Proto`. Other headers of this kind are
/// trusted only by name, because load balancers pass them on as their clients sent them.
fn forwarded(headers: &HeaderMap, origin: &Origin<'_>) -> (HeaderValue, HeaderValue) {
    let own = HeaderValue::from_static(if origin.is_tls { "https" } else { "http" });
    if !origin.is_trusted {
        return (origin.client.clone(), own);
    }
    let earlier = headers.get_all(FORWARDED_FOR).into_iter();
    let lines = earlier.chain([origin.client]).map(HeaderValue::as_bytes);
    let lines: Vec<&[u8]> = lines.filter(|line| !line.is_empty()).collect();
    let clients = HeaderValue::try_from(lines.join(&b", "[..]));
    let protocol = headers.get_all(FORWARDED_PROTO).into_iter().next_back();
    (
        clients.expect("valid values and separators make a valid value"),
        protocol.cloned().unwrap_or(own),
    )
}

/// Whether the authority has nothing else, such as a user. Applications build links from it.
fn is_name_and_port(host: &Authority) -> bool {
    let rest = host.as_str().strip_prefix(host.host());
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port))
}

/// The elements of a header that is a list.
pub(super) fn elements(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl DoubleEndedIterator<Item = &[u8]> {
    let lines = headers.get_all(name).into_iter();
    lines
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}

fn has_other_coding(headers: &HeaderMap) -> bool {
    let mut codings = elements(headers, TRANSFER_ENCODING).enumerate();
    codings.any(|(index, coding)| index > 0 || !coding.eq_ignore_ascii_case(b"chunked"))
}

/// An upgrade to HTTP/2 or TLS is ignored: the client could then send requests with forged headers.
fn wanted_upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let upgrade = headers.get(UPGRADE)?;
    let protocols = upgrade.to_str().ok()?.to_ascii_lowercase();
    let carries_http = ["h2", "http/", "tls/"]
        .iter()
        .any(|one| protocols.contains(one));
    let is_announced =
        elements(headers, CONNECTION).any(|one| one.eq_ignore_ascii_case(b"upgrade"));
    (is_announced && !carries_http).then(|| upgrade.clone())
}

fn set_upgrade(headers: &mut HeaderMap, upgrade: Option<HeaderValue>) {
    if let Some(upgrade) = upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, upgrade);
    }
}

/// Removes the headers that apply to one connection (RFC 9110, section 7.6.1), and those that
/// `also` selects.
fn remove_hop_by_hop(headers: &mut HeaderMap, also: impl Fn(&str) -> bool) {
    // The usual element is among the fixed names, and would need an allocation.
    let listed = elements(headers, CONNECTION)
        .filter(|name| !name.eq_ignore_ascii_case(b"keep-alive"))
        .filter_map(|name| HeaderName::from_bytes(name).ok());
    let fixed = headers.keys().filter(|name| match name.as_str() {
        "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade" => true,
        other => also(other),
    });
    for name in listed.chain(fixed.cloned()).collect::<Vec<_>>() {
        headers.remove(name);
    }
    // Usually the only one, so that the list needs no allocation.
    headers.remove(CONNECTION);
}

/// Whether a client's header must not reach the endpoint. hyper answers `Expect` itself in
/// HTTP/1.1. It cannot send any other informational response, so in HTTP/2 the client gets none.
/// Without `Trailer`, hyper sends no trailers, in which a client could forge headers.
fn is_withheld(name: &str, origin: &Origin<'_>) -> bool {
    // CGI and its successors do not tell `X_Real_IP` from `X-Real-IP`.
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let mut words = name.split(is_separator);
    let is_forged = name.starts_with('x')
        && words.next() == Some("x")
        && matches!(
            (words.next(), words.next()),
            (Some("forwarded"), _) | (Some("real"), Some("ip"))
        );
    let is_spelling = |named: &&String| named.split(is_separator).eq(name.split(is_separator));
    let is_untrusted = match origin.trust_headers.iter().find(is_spelling) {
        Some(named) => !origin.is_trusted || named != name,
        None => is_forged || name == "forwarded",
    };
    is_untrusted || matches!(name, "expect" | "trailer" | "proxy-authorization")
}

/// HTTP/2 may split the header, and HTTP/1.1 must not (RFC 9113, section 8.2.3).
fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(COOKIE);
    if cookies.iter().nth(1).is_some() {
        let cookies: Vec<_> = cookies.iter().map(HeaderValue::as_bytes).collect();
        let joined = HeaderValue::try_from(cookies.join(&b"; "[..]));
        headers.insert(
            COOKIE,
            joined.expect("valid values and separators make a valid value"),
        );
    }
}
