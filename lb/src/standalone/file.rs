//! The configuration file: its format, and the positions of its errors.

use std::{
    fmt::Display,
    io::{self, Read},
    net::{IpAddr, SocketAddr},
    num::{NonZeroU16, NonZeroU32, NonZeroU64, NonZeroUsize},
    path::{Path, PathBuf},
    time::Duration,
};

use serde::Deserialize;
use toml::Spanned;

use super::{FileError, config_error, page};
use crate::{
    access::AccessLog,
    https::check_certificate,
    network::Network,
    proxy,
    run::Config,
    settings::{Settings, SilenceLimits},
    sources::SourceLimits,
    table::{
        Certificate, Endpoint, EndpointState, ListenAddress, Listener, Policy, Route, Table,
        TableError, Tls,
    },
};

/// Room for about a million endpoints. A larger file is a wrong path, such as that of a disk image.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// A valid file.
#[derive(Debug)]
pub(super) struct File {
    pub(super) fixed: Fixed,
    pub(super) settings: Settings,
    /// Address of the Prometheus page.
    pub(super) metrics: Option<SocketAddr>,
    /// Whether the key is missing, as in a file that was cut off. `listeners = []` is deliberate.
    pub(super) lacks_listeners: bool,
    table: Table,
}

/// The settings that only apply at the start.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Fixed {
    pub(super) control: Option<PathBuf>,
    ingress: Option<Vec<IpAddr>>,
    threads: Option<NonZeroUsize>,
    drain_timeout_ms: Option<u64>,
    timeouts: RawTimeouts,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    control: Option<PathBuf>,
    ingress: Option<Vec<IpAddr>>,
    threads: Option<NonZeroUsize>,
    max_connections: Option<NonZeroUsize>,
    max_buffered: Option<NonZeroUsize>,
    max_connections_per_source: Option<NonZeroU32>,
    max_rate_per_source: Option<NonZeroU32>,
    idle_timeout_ms: Option<NonZeroU64>,
    half_closed_timeout_ms: Option<NonZeroU64>,
    drain_timeout_ms: Option<u64>,
    access_log: Option<AccessLog>,
    #[serde(default, deserialize_with = "page::address")]
    metrics: Option<Spanned<SocketAddr>>,
    #[serde(default)]
    timeouts: RawTimeouts,
    listeners: Option<Vec<Spanned<RawListener>>>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawTimeouts {
    connect_ms: Option<u64>,
    /// The earlier name of `half_closed_timeout_ms`, which takes precedence.
    half_closed_ms: Option<u64>,
    /// The earlier name of `idle_timeout_ms`, which takes precedence.
    idle_ms: Option<u64>,
    proxy_header_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawListener {
    port: NonZeroU16,
    listen_address: Option<IpAddr>,
    #[serde(default)]
    service: String,
    #[serde(default)]
    policy: Policy,
    #[serde(default)]
    prefer_local: bool,
    outlier_detection: Option<bool>,
    proxy_protocol: Option<proxy::Version>,
    #[serde(default)]
    accept_proxy: Vec<Network>,
    tls: Option<RawTls>,
    route: Option<RawRoute>,
    #[serde(default)]
    endpoints: Vec<Spanned<RawEndpoint>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawTls {
    names: Vec<String>,
    certificate: Option<Spanned<PathBuf>>,
    #[serde(default)]
    raw: bool,
    #[serde(default)]
    passthrough: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RawRoute {
    hosts: Vec<String>,
    path: String,
    strip_path: bool,
    trust_proxy: Vec<Network>,
    cookie: bool,
    response_timeout_ms: Option<NonZeroU64>,
    trust_headers: Vec<String>,
    http1_only: bool,
    no_keepalive: bool,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawEndpoint {
    address: SocketAddr,
    id: Option<String>,
    #[serde(default = "one")]
    weight: u32,
    #[serde(default)]
    local: bool,
    proxy_protocol: Option<proxy::Version>,
    #[serde(default)]
    draining: bool,
}

impl RawListener {
    fn listen(&self) -> ListenAddress {
        ListenAddress {
            ip: self.listen_address,
            ..self.port.get().into()
        }
    }

    /// Describes keys that contradict each other, or a missing one.
    fn flaw(&self) -> Option<&'static str> {
        if let Some(tls) = &self.tls {
            if tls.passthrough && (tls.raw || tls.certificate.is_some() || self.route.is_some()) {
                return Some(
                    "passthrough does not terminate TLS: remove certificate, raw and route, or remove passthrough",
                );
            }
            if !tls.passthrough && tls.certificate.is_none() {
                return Some("certificate is missing: a path, in quotes");
            }
        }
        let route = self
            .route
            .as_ref()
            .filter(|route| !route.trust_headers.is_empty())?;
        let is_name = |name: &String| {
            !name.is_empty()
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if !route.trust_headers.iter().all(is_name) {
            return Some(
                "trust_headers: expected letters, digits and hyphens, as in [\"X-Forwarded-User\"]",
            );
        }
        route
            .trust_proxy
            .is_empty()
            .then_some("trust_headers needs the network of the proxy: add trust_proxy")
    }
}

impl RawTls {
    fn names(&self) -> Vec<String> {
        self.names.iter().map(|name| name.to_lowercase()).collect()
    }

    /// Reads and checks the certificate's file. An error has its offset and description.
    fn certificate(&self, file: &Spanned<PathBuf>) -> Result<Certificate, (usize, String)> {
        let (path, at) = (file.get_ref(), file.span().start);
        let flaw = |reason: &dyn Display| (at, format!("certificate = {path:?}: {reason}"));
        let pem = read_text(path).map_err(|error| flaw(&error))?;
        check_certificate(&pem).map_err(|error| flaw(&error))?;
        let names = self.names();
        Ok(Certificate { names, pem })
    }
}

fn one() -> u32 {
    1
}

impl File {
    pub(super) fn read(path: &Path) -> Result<Self, FileError> {
        let text = read_text(path).map_err(|source| FileError::Read {
            path: path.to_owned(),
            source,
        })?;
        Self::parse(&text).map_err(|(at, reason)| FileError::Flaw {
            path: path.to_owned(),
            line: line_of(&text, at),
            reason,
        })
    }

    /// Parses the file. An error has its offset and description.
    fn parse(text: &str) -> Result<Self, (usize, String)> {
        let mut raw: RawFile =
            toml::from_str(text).map_err(|error| config_error::of(text, &error))?;
        let written = raw.listeners.as_deref().unwrap_or_default();
        if let Some(flaw) = written
            .iter()
            .find_map(|one| Some((one.span().start, one.get_ref().flaw()?.to_owned())))
        {
            return Err(flaw);
        }
        let listeners: Vec<Listener> = written.iter().map(listener).collect();
        let secured = written.iter().flat_map(|one| &one.get_ref().tls);
        let certificates =
            secured.filter_map(|tls| Some(tls.certificate(tls.certificate.as_ref()?)));
        let table = Table {
            version: 0,
            listeners: listeners.clone(),
            certificates: certificates.collect::<Result<_, _>>()?,
            ..Table::default()
        };
        table
            .validate()
            .map_err(|error| (place_of(&error, written), in_a_file(&error)))?;
        for listener in written {
            not_shared(
                listener.get_ref().listen(),
                raw.ingress.as_deref(),
                &listeners,
            )
            .map_err(|reason| (listener.span().start, reason))?;
        }
        if let Some(page) = &raw.metrics {
            apart(*page.get_ref(), raw.ingress.as_deref(), &listeners)
                .map_err(|reason| (page.span().start, reason))?;
        }
        // These two can be reloaded, so they must not stay among the fixed settings.
        let limit = |ms: Option<NonZeroU64>, earlier: &mut Option<u64>| {
            let earlier = earlier.take().map(|ms| ms.max(1));
            ms.map(NonZeroU64::get).or(earlier)
        };
        let silence = SilenceLimits {
            half_closed_ms: limit(raw.half_closed_timeout_ms, &mut raw.timeouts.half_closed_ms),
            idle_ms: limit(raw.idle_timeout_ms, &mut raw.timeouts.idle_ms),
        };
        Ok(Self {
            metrics: raw.metrics.map(Spanned::into_inner),
            fixed: Fixed {
                control: raw.control,
                ingress: raw.ingress,
                threads: raw.threads,
                drain_timeout_ms: raw.drain_timeout_ms,
                timeouts: raw.timeouts,
            },
            settings: Settings {
                max_connections: raw.max_connections.map(NonZeroUsize::get),
                max_buffered: raw.max_buffered.map(NonZeroUsize::get),
                per_source: SourceLimits {
                    connections: raw.max_connections_per_source.map(NonZeroU32::get),
                    rate: raw.max_rate_per_source.map(NonZeroU32::get),
                },
                silence,
                access_log: raw.access_log,
            },
            lacks_listeners: raw.listeners.is_none(),
            table,
        })
    }

    pub(super) fn config(&self) -> Config {
        let (fixed, settings) = (&self.fixed, &self.settings);
        let mut config = Config::new(fixed.control.clone().unwrap_or_default());
        if let Some(ingress) = &fixed.ingress {
            config.ingress.clone_from(ingress);
        }
        config.threads = fixed.threads.map(NonZeroUsize::get);
        config.max_connections = settings.max_connections;
        config.max_buffered = settings.buffered();
        config.per_source = settings.per_source;
        config.silence = settings.silence;
        config.access_log.clone_from(&settings.access_log);
        let set = |timeout: &mut Duration, ms: Option<u64>| {
            if let Some(ms) = ms {
                *timeout = Duration::from_millis(ms);
            }
        };
        set(&mut config.drain_timeout, fixed.drain_timeout_ms);
        let timeouts = &mut config.timeouts;
        set(&mut timeouts.connect, fixed.timeouts.connect_ms);
        set(&mut timeouts.proxy_header, fixed.timeouts.proxy_header_ms);
        config
    }

    pub(super) fn table(&self, version: u64) -> Table {
        Table {
            version,
            ..self.table.clone()
        }
    }
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1);
    if file.read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "it is larger than {} MiB: check the path",
            MAX_FILE_BYTES >> 20
        )));
    }
    String::from_utf8(bytes)
        .map_err(|_| io::Error::other("it has another encoding: save it as UTF-8"))
}

fn listener(raw: &Spanned<RawListener>) -> Listener {
    let raw = raw.get_ref();
    let passthrough = raw.tls.as_ref().filter(|tls| tls.passthrough);
    Listener {
        listen: raw.listen(),
        service: raw.service.clone(),
        policy: raw.policy,
        prefer_local: raw.prefer_local,
        outlier_detection: raw.outlier_detection.unwrap_or(true),
        expects_endpoint: false,
        opens_on_request: false,
        follows_primary: false,
        accept_proxy: raw.accept_proxy.clone(),
        endpoints: raw
            .endpoints
            .iter()
            .map(|endpoint| Endpoint {
                proxy_protocol: endpoint.get_ref().proxy_protocol.or(raw.proxy_protocol),
                ..self::endpoint(endpoint)
            })
            .collect(),
        tls: raw.tls.as_ref().map(|tls| Tls {
            names: tls.names(),
            raw: tls.raw,
        }),
        route: raw.route.as_ref().map(route).or(passthrough.map(|_| Route {
            passthrough: true,
            ..Route::default()
        })),
    }
}

fn route(raw: &RawRoute) -> Route {
    let lower = |names: &[String]| names.iter().map(|name| name.to_lowercase()).collect();
    Route {
        hosts: lower(&raw.hosts),
        path: raw.path.trim_end_matches('/').to_owned(),
        strip_path: raw.strip_path,
        trust_proxy: raw.trust_proxy.clone(),
        cookie: raw.cookie,
        response_timeout_ms: raw.response_timeout_ms.map(u64::from),
        trust_headers: lower(&raw.trust_headers),
        http1_only: raw.http1_only,
        no_keepalive: raw.no_keepalive,
        ..Route::default()
    }
}

fn endpoint(raw: &Spanned<RawEndpoint>) -> Endpoint {
    let raw = raw.get_ref();
    Endpoint {
        id: raw.id.clone().unwrap_or_else(|| raw.address.to_string()),
        address: raw.address,
        weight: raw.weight,
        local: raw.local,
        proxy_protocol: raw.proxy_protocol,
        state: if raw.draining {
            EndpointState::Draining
        } else {
            EndpointState::Ready
        },
        host: None,
        is_private: false,
        version: 0,
    }
}

/// Checks that a listener with its own address does not share it with a listener on all
/// addresses. The kernel refuses the second one.
fn not_shared(
    listen: ListenAddress,
    ingress: Option<&[IpAddr]>,
    listeners: &[Listener],
) -> Result<(), String> {
    let Some(own) = listen.ip else {
        return Ok(());
    };
    let includes =
        |ip: &IpAddr| *ip == own || (ip.is_unspecified() && ip.is_ipv4() == own.is_ipv4());
    let everywhere = ListenAddress { ip: None, ..listen };
    if listeners.iter().any(|one| one.listen == everywhere)
        && ingress.is_none_or(|ingress| ingress.iter().any(includes))
    {
        return Err(format!(
            "listen_address = \"{own}\": another listener has port {} on all addresses",
            listen.port
        ));
    }
    Ok(())
}

/// Checks that the Prometheus page does not use a listener's address.
fn apart(
    page: SocketAddr,
    ingress: Option<&[IpAddr]>,
    listeners: &[Listener],
) -> Result<(), String> {
    let is_on = |addresses: &[IpAddr]| {
        let mut addresses = addresses.iter();
        page.ip().is_unspecified() || addresses.any(|ip| ip.is_unspecified() || *ip == page.ip())
    };
    let blocks = |listen: ListenAddress| {
        let own = listen.ip.as_ref().map(std::slice::from_ref);
        listen.port == page.port() && own.or(ingress).is_none_or(is_on)
    };
    if listeners.iter().any(|one| blocks(one.listen)) {
        return Err(format!(
            "metrics = \"{page}\": a listener already uses port {}: choose another port",
            page.port()
        ));
    }
    Ok(())
}

/// The error text for a file, in which services may have no names to
/// distinguish them.
fn in_a_file(error: &TableError) -> String {
    match error {
        TableError::DuplicateListener { listen, .. } => format!(
            "port = {}: an earlier listener has the same port",
            listen.port
        ),
        other => other.to_string(),
    }
}

/// Offset of a table error in the file. If two entries conflict, the later one.
fn place_of(error: &TableError, listeners: &[Spanned<RawListener>]) -> usize {
    let (listen, id) = match error {
        // These errors cannot occur with a file.
        TableError::PortZero { .. }
        | TableError::DuplicateHost { .. }
        | TableError::RedirectPort { .. }
        | TableError::RedirectTarget { .. }
        | TableError::UnknownHost { .. } => return 0,
        TableError::DuplicateListener { listen, .. }
        | TableError::DifferentProxies { listen, .. }
        | TableError::NoName { listen }
        | TableError::InvalidRoute { listen, .. }
        | TableError::DuplicateName { listen, .. } => (*listen, None),
        TableError::WeightZero { listen, id }
        | TableError::AddressWithoutPort { listen, id, .. }
        | TableError::DuplicateEndpoint { listen, id } => (*listen, Some(id)),
    };
    let mut sharing = listeners
        .iter()
        .filter(|one| one.get_ref().listen() == listen);
    let span = match id {
        None => sharing.next_back().map(Spanned::span),
        Some(id) => sharing
            .flat_map(|listener| &listener.get_ref().endpoints)
            .rfind(|one| endpoint(one).id == *id)
            .map(Spanned::span),
    };
    span.map_or(0, |span| span.start)
}

fn line_of(text: &str, at: usize) -> usize {
    let before = text.as_bytes().get(..at).unwrap_or_default();
    1 + before.iter().filter(|byte| **byte == b'\n').count()
}

#[cfg(test)]
mod tests;
