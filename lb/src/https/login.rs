//! Keeps a connection that has carried an NTLM or Negotiate login for its client.
//!
//! These schemes log in a connection, not a request. A link gets an [`Owner`] when its request has such a login or its
//! response has such a challenge. Between requests it then waits here, and not among the links that all clients share.
//!
//! # Invariants
//!
//! - A link with an owner serves no other client, and closes with its owner.
//! - A proxy may send the requests of many users on one connection. Its link is kept only between the steps of a login, so
//!   that each request logs in again.
//! - An idle link has no lease, so it delays no drain.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the endpoint drains, fails or closes the link; descriptors are scarce | the client gets another link, and logs in again |
//! | an HTTP/2 client sends a request while its link is busy | the same, because a long response must not block other streams |

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Instant,
};

use hyper::{StatusCode, Version};

use super::{client::Client, lock, pool::Link};
use crate::{
    framing::{Fields, Name, ResponseHead},
    port::{Affinity, Lease, Port},
    room::Permit,
};

/// WinRM uses the last two.
const SCHEMES: [&[u8]; 5] = [b"ntlm", b"negotiate", b"nego2", b"kerberos", b"credssp"];
/// Idle links of one client: enough for the routes of a site, and far below the number of its streams.
const MAX_LINKS: usize = 32;

/// What a request says about logins.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    pub(super) has_login: bool,
    /// No server could take its `Authorization` for anything but a step of a login.
    has_token: bool,
    is_from_proxy: bool,
}

/// The only client that may use a link.
#[derive(Clone, Copy)]
pub(super) struct Owner {
    client: usize,
    since: Instant,
    keeps_link: bool,
}

/// The idle links with an owner, by [`Client::id`]. The oldest is first, so that a client stays on one link.
#[derive(Default)]
pub(super) struct Logins(Mutex<BTreeMap<usize, IdleLinks>>);

type IdleLinks = Vec<(Box<Link>, Permit)>;

impl Claim {
    /// Takes the headers as the client has sent them.
    pub(super) fn of(headers: &Fields, is_trusted: bool) -> Self {
        let has_login = has_scheme(headers, Name::Authorization);
        Self {
            has_login,
            has_token: has_login && headers.elements(Name::Authorization).all(is_step),
            is_from_proxy: is_trusted || headers.has(Name::ForwardedFor),
        }
    }

    /// Gives the link to the client if this exchange was part of a login.
    pub(super) fn settle(self, link: &mut Link, client: &Client, response: &ResponseHead) {
        if link.owner.is_some()
            || self.has_login
            || has_scheme(&response.fields, Name::WwwAuthenticate)
        {
            // A 401 without a token may come from the application, after a login that has succeeded.
            let is_between_steps = self.has_token
                && response.status == StatusCode::UNAUTHORIZED
                && response.fields.elements(Name::WwwAuthenticate).any(is_step);
            client.has_login.store(true, Ordering::Relaxed);
            link.owner = Some(Owner {
                client: client.id(),
                since: link.owner.map_or_else(Instant::now, |owner| owner.since),
                keeps_link: !self.is_from_proxy || is_between_steps,
            });
        }
    }
}

impl Logins {
    /// The client's link to an endpoint of this port that may get the request.
    pub(super) fn take(
        &self,
        client: &Client,
        claim: Claim,
        port: &Arc<Port>,
        version: Version,
    ) -> Option<(Lease, Box<Link>)> {
        if !client.has_login.load(Ordering::Relaxed) || (claim.is_from_proxy && !claim.has_token) {
            return None;
        }
        let mut idle = lock(&self.0);
        let links = idle.get_mut(&client.id())?;
        links.retain(|(link, _)| link.is_open());
        let (index, lease) = links.iter().enumerate().find_map(|(index, (link, _))| {
            let lease = port.choose_by(Affinity::of(client.id(), &link.endpoint))?;
            let fits = Arc::ptr_eq(lease.endpoint(), &link.endpoint) && link.key.1 == version;
            fits.then_some((index, lease))
        })?;
        Some((lease, links.remove(index).0))
    }

    /// Keeps or closes a link whose response is complete. The owner must still exist.
    pub(super) fn put(
        &self,
        link: Box<Link>,
        owner: Owner,
        admit: impl FnOnce(&Link) -> Option<Permit>,
    ) {
        link.wire.release();
        // The check is under the lock, so that a sweep for a new table cannot miss the link.
        let mut idle = lock(&self.0);
        let links = idle.entry(owner.client).or_default();
        if owner.keeps_link
            && links.len() < MAX_LINKS
            && let Some(permit) = admit(&link)
        {
            links.push((link, permit));
            links.sort_by_key(|(link, _)| link.owner.map(|owner| owner.since));
        } else {
            link.wire.close_in_order();
        }
    }

    pub(super) fn retain(&self, is_wanted: impl Fn(&Link) -> bool) {
        for links in lock(&self.0).values_mut() {
            close(links.extract_if(.., |(link, _)| !is_wanted(link)));
        }
    }

    pub(super) fn close_all_of(&self, client: &Client) {
        if client.has_login.load(Ordering::Relaxed) {
            close(lock(&self.0).remove(&client.id()).into_iter().flatten());
        }
    }
}

fn close(links: impl Iterator<Item = (Box<Link>, Permit)>) {
    links.for_each(|(link, _)| link.wire.close_in_order());
}

/// Whether an element of a header is one of the schemes with a token.
fn is_step(element: &[u8]) -> bool {
    let mut words = element.split(|byte| *byte == b' ');
    let first = words.next().unwrap_or_default();
    SCHEMES
        .iter()
        .any(|scheme| first.eq_ignore_ascii_case(scheme))
        && words.next().is_some()
}

fn has_scheme(headers: &Fields, name: Name) -> bool {
    headers.has(name)
        && headers.elements(name).any(|element| {
            SCHEMES.iter().any(|scheme| {
                let start = element.get(..scheme.len());
                start.is_some_and(|start| start.eq_ignore_ascii_case(scheme))
            })
        })
}
