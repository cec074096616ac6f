//! Where a name and a path lead.

use std::{net::IpAddr, sync::Arc};

use hyper::{Uri, http::uri::PathAndQuery};

use super::{cookie::Cookie, forwarded, refusal::Refusal, session::Session};
use crate::{
    framing::Fields,
    port::Port,
    route::strip,
    table::{self, Listener},
};

#[derive(Clone)]
pub(super) enum Target {
    Http(Arc<Route>),
    Raw(Arc<Port>),
    Passthrough(Arc<Port>),
    /// To this port, with HTTPS.
    Redirect(u16),
}

/// A listener that gets HTTP requests.
pub(super) struct Route {
    pub(super) port: Arc<Port>,
    /// The prefix, if endpoints get paths without it.
    pub(super) stripped: Option<String>,
    pub(super) settings: table::Route,
    cookies: Option<[Cookie; 2]>,
}

impl Target {
    pub(super) fn new(listener: &Listener, port: &Arc<Port>) -> Self {
        let port = Arc::clone(port);
        if listener.is_passthrough() {
            return Self::Passthrough(port);
        }
        if !listener.is_http() {
            return Self::Raw(port);
        }
        let settings = listener.route.clone().unwrap_or_default();
        let strips = settings.strip_path && !settings.path.is_empty();
        Self::Http(Arc::new(Route {
            port,
            stripped: strips.then(|| settings.path.clone()),
            cookies: settings.cookie.then(|| Cookie::pair(&listener.service)),
            settings,
        }))
    }

    pub(super) fn route(&self) -> Option<&Arc<Route>> {
        match self {
            Self::Http(route) => Some(route),
            Self::Raw(_) | Self::Passthrough(_) | Self::Redirect(_) => None,
        }
    }

    pub(super) fn port(&self) -> Option<&Arc<Port>> {
        match self {
            Self::Http(route) => Some(&route.port),
            Self::Raw(port) | Self::Passthrough(port) => Some(port),
            Self::Redirect(_) => None,
        }
    }
}

impl Route {
    pub(super) fn trusts(&self, client: IpAddr) -> bool {
        let mut networks = self.settings.trust_proxy.iter();
        networks.any(|network| network.contains(client))
    }

    /// See [`forwarded::client`].
    pub(super) fn client(&self, headers: &Fields, peer: IpAddr) -> Option<IpAddr> {
        forwarded::client(headers, peer, |address| self.trusts(address))
    }

    /// Whether the client has used HTTPS, to this balancer or to a trusted proxy.
    pub(super) fn is_https(&self, headers: &Fields, session: &Session) -> bool {
        let told =
            forwarded::is_https(headers).filter(|_| self.trusts(session.addresses.source.ip()));
        told.unwrap_or(session.client.is_tls)
    }

    /// `None` without sticky sessions.
    pub(super) fn cookie(&self, headers: &Fields, session: &Session) -> Option<&Cookie> {
        Some(&self.cookies.as_ref()?[usize::from(self.is_https(headers, session))])
    }

    /// The path and query for the endpoint; `None` if they stay. A route without a prefix has every
    /// path, so it keeps dot segments: they can be part of a name, as in S3.
    pub(super) fn rewrite(&self, uri: &Uri, resolved: &str) -> Result<Option<Uri>, Refusal> {
        let prefix = &self.settings.path;
        let path = match self.stripped {
            Some(_) => strip(resolved, prefix),
            None => resolved,
        };
        if prefix.is_empty() || path == uri.path() {
            return Ok(None);
        }
        let text = match uri.query() {
            Some(query) => format!("{path}?{query}"),
            None => path.to_owned(),
        };
        let rewritten = PathAndQuery::try_from(text).map_err(|_| Refusal::Path)?;
        Ok(Some(rewritten.into()))
    }
}
