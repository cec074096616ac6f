//! Rewrites the heads of requests and responses. Pure.

use std::{collections::BTreeSet, net::SocketAddr, time::SystemTime};

use hyper::{Method, StatusCode, Uri, Version, http::uri::Authority};

use super::refusal::Refusal;
use crate::framing::{Fields, Name, RequestHead, ResponseHead};

/// What an endpoint learns about the way of a request.
pub(super) struct Origin<'a> {
    pub(super) host: &'a Authority,
    /// The client's address.
    pub(super) client: &'a str,
    pub(super) is_tls: bool,
    /// The client is a proxy that knows the earlier part of the way.
    pub(super) is_trusted: bool,
    /// The headers that only such a proxy may send.
    pub(super) trust_headers: &'a [String],
    /// What was removed from the path.
    pub(super) prefix: Option<&'a str>,
}

/// HTTP/1.0 needs no host, but endpoints do. Such a request gets the address that its client has connected to.
pub(super) fn supply_host(head: &mut RequestHead, local: SocketAddr) -> bool {
    let lacks_host = head.version == Version::HTTP_10
        && head.uri.authority().is_none()
        && head.fields.all(Name::Host).all(<[u8]>::is_empty);
    if lacks_host {
        let host = SocketAddr::new(local.ip().to_canonical(), local.port()).to_string();
        head.fields.set(Name::Host, host.as_bytes());
    }
    lacks_host
}

/// Returns the host that a request is for, and leaves only path and query in its URI. `last` keeps the host for the
/// connection's next request, which usually has the same one.
pub(super) fn take_host<'a>(
    head: &mut RequestHead,
    last: &'a mut Option<Authority>,
) -> Result<&'a Authority, Refusal> {
    if head.method == Method::CONNECT {
        return Err(Refusal::Unsupported("the method CONNECT"));
    }
    // The URI has precedence (RFC 9112, section 3.2.2).
    match (head.uri.authority(), head.fields.get(Name::Host)) {
        _ if head.fields.is_repeated(Name::Host) => return Err(Refusal::Host),
        (Some(host), _) => *last = Some(host.clone()).filter(is_name_and_port),
        (None, Some(host))
            if last
                .as_ref()
                .is_some_and(|last| last.as_str().as_bytes() == host) => {}
        (None, host) => {
            *last = host
                .and_then(|host| Authority::try_from(host).ok())
                .filter(is_name_and_port)
        }
    }
    let host = last.as_ref().ok_or(Refusal::Host)?;
    let path = head.uri.path_and_query().filter(|path| {
        path.path().starts_with('/') || (head.method == Method::OPTIONS && *path == "*")
    });
    let path = path.ok_or(Refusal::Path)?;
    if head.uri.authority().is_some() {
        head.uri = if path.as_str() == "/" {
            Uri::default()
        } else {
            path.clone().into()
        };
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

/// Whether the client waits for `100 Continue` before it sends its body. Some wait even if the body is empty.
pub(super) fn expects_continue(head: &RequestHead) -> bool {
    head.fields.lists(Name::Expect, "100-continue")
        && (head.version == Version::HTTP_11
            || (head.version == Version::HTTP_2 && !head.body.is_empty()))
}

/// Prepares a request for an endpoint.
pub(super) fn to_endpoint(head: &mut RequestHead, origin: &Origin<'_>) {
    let fields = &mut head.fields;
    let upgrade = wanted_upgrade(fields).filter(|_| head.version == Version::HTTP_11);
    // Other headers of this kind are trusted only by name, because load balancers pass them on as their clients sent them.
    let (mut clients, mut protocol) = (None, None);
    if origin.is_trusted {
        let lines = fields
            .all(Name::ForwardedFor)
            .chain([origin.client.as_bytes()]);
        clients = Some(join(lines.filter(|line| !line.is_empty()), ", "));
        protocol = fields
            .all(Name::ForwardedProto)
            .next_back()
            .map(<[u8]>::to_vec);
    }
    remove_hop_by_hop(fields);
    remove_withheld(fields, origin);
    set_upgrade(fields, upgrade);
    // HTTP/2 may split the header, and HTTP/1.1 must not (RFC 9113, section 8.2.3).
    if fields.is_repeated(Name::Cookie) {
        fields.set(Name::Cookie, &join(fields.all(Name::Cookie), "; "));
    }
    let host = origin.host.as_str().as_bytes();
    if fields.get(Name::Host) != Some(host) {
        fields.set(Name::Host, host);
    }
    // Only a trusted proxy's host and prefix can be left.
    if !fields.has(Name::ForwardedHost) {
        fields.append(Name::ForwardedHost, host);
    }
    fields.set(
        Name::ForwardedFor,
        clients.as_deref().unwrap_or(origin.client.as_bytes()),
    );
    let own = if origin.is_tls { "https" } else { "http" };
    fields.set(
        Name::ForwardedProto,
        protocol.as_deref().unwrap_or(own.as_bytes()),
    );
    if let Some(prefix) = origin.prefix {
        let outer = fields.get(Name::ForwardedPrefix).unwrap_or_default();
        let joined = [outer.strip_suffix(b"/").unwrap_or(outer), prefix.as_bytes()].concat();
        fields.set(Name::ForwardedPrefix, &joined);
    }
    head.version = Version::HTTP_11;
}

/// Prepares a response for the client.
pub(super) fn to_client(head: &mut ResponseHead) {
    let needs_date = !head.is_interim();
    let fields = &mut head.fields;
    let upgrade = match head.status {
        StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED
            if fields.has(Name::Upgrade) =>
        {
            Some(join(fields.all(Name::Upgrade), ", "))
        }
        _ => None,
    };
    remove_hop_by_hop(fields);
    set_upgrade(fields, upgrade);
    if needs_date && !fields.has(Name::Date) {
        fields.append(
            Name::Date,
            httpdate::fmt_http_date(SystemTime::now()).as_bytes(),
        );
    }
}

/// Removes the headers that apply to one connection (RFC 9110, section 7.6.1).
pub(super) fn remove_hop_by_hop(fields: &mut Fields) {
    use Name::{Connection, KeepAlive, ProxyConnection, Te, TransferEncoding, Upgrade};
    if fields.has_connection_options() {
        let listed =
            BTreeSet::from_iter(fields.elements(Connection).map(<[u8]>::to_ascii_lowercase));
        fields.remove_if(|_, text| listed.contains(&text.to_ascii_lowercase()));
    }
    fields.remove_all([
        Connection,
        KeepAlive,
        ProxyConnection,
        Te,
        TransferEncoding,
        Upgrade,
    ]);
}

/// Keeps the announced trailers, except for those that a recipient needs before the body (RFC 9110, section 6.5.1).
pub(super) fn keep_announced(trailers: &mut Fields, announced: &[Vec<u8>]) {
    use Name::{Authorization, CacheControl, ContentType, Host, SetCookie, Trailer};
    trailers.remove_if(|name, text| {
        matches!(
            name,
            Authorization | CacheControl | ContentType | Host | SetCookie | Trailer
        ) || ["Content-Encoding", "Content-Range", "Max-Forwards"]
            .iter()
            .any(|early| text.eq_ignore_ascii_case(early.as_bytes()))
            || !announced
                .iter()
                .any(|known| known.eq_ignore_ascii_case(text))
    });
}

pub(super) fn join<'a>(values: impl Iterator<Item = &'a [u8]>, separator: &str) -> Vec<u8> {
    Vec::from_iter(values).join(separator.as_bytes())
}

/// Whether the authority has nothing else, such as a user. Applications build links from it.
fn is_name_and_port(host: &Authority) -> bool {
    if !name(host)
        .bytes()
        .any(|byte| matches!(byte, b':' | b'@' | b'['))
    {
        return true;
    }
    let rest = host.as_str().strip_prefix(host.host());
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port))
}

/// An upgrade to HTTP/2 or TLS is ignored: the client could then send requests with forged headers.
fn wanted_upgrade(fields: &Fields) -> Option<Vec<u8>> {
    let upgrade = fields.get(Name::Upgrade).filter(|value| value.is_ascii())?;
    let protocols = str::from_utf8(upgrade).ok()?.to_ascii_lowercase();
    let carries_http = ["h2", "http/", "tls/"]
        .iter()
        .any(|one| protocols.contains(one));
    (fields.lists(Name::Connection, "upgrade") && !carries_http).then(|| upgrade.to_vec())
}

fn set_upgrade(fields: &mut Fields, upgrade: Option<Vec<u8>>) {
    if let Some(upgrade) = upgrade {
        fields.append(Name::Connection, b"Upgrade");
        fields.append(Name::Upgrade, &upgrade);
    }
}

/// Removes the headers of a client that must not reach the endpoint.
fn remove_withheld(fields: &mut Fields, origin: &Origin<'_>) {
    use Name::{Forwarded, ForwardedFor, ForwardedHost, ForwardedPrefix, ForwardedProto, OtherX};
    fields.remove_all([Name::Expect, Name::Trailer, Name::ProxyAuthorization]);
    let suspects = [
        Forwarded,
        ForwardedFor,
        ForwardedHost,
        ForwardedPrefix,
        ForwardedProto,
        OtherX,
    ];
    if !origin.trust_headers.is_empty() || fields.has_any(suspects) {
        fields.remove_if(|name, text| is_untrusted(name, text, origin));
    }
}

fn is_untrusted(name: Name, text: &[u8], origin: &Origin<'_>) -> bool {
    let is_spelling = |named: &&String| named.len() == text.len() && begins_with_words(text, named);
    match origin.trust_headers.iter().find(is_spelling) {
        Some(named) => !origin.is_trusted || !text.eq_ignore_ascii_case(named.as_bytes()),
        None if matches!(text, [b'X' | b'x', ..]) => {
            begins_with_words(text, "x-forwarded") || begins_with_words(text, "x-real-ip")
        }
        None => name == Name::Forwarded,
    }
}

/// All separators are equal here: CGI and its successors do not tell `X_Real_IP` from `X-Real-IP`.
fn begins_with_words(name: &[u8], words: &str) -> bool {
    let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric();
    let mut found = name.split(is_separator);
    words.as_bytes().split(is_separator).all(|word| {
        found
            .next()
            .is_some_and(|found| found.eq_ignore_ascii_case(word))
    })
}
