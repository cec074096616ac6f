//! Sends single HTTP requests to servers outside the cluster: certificate authorities and AWS.
//!
//! This crate does not know what a request means. Start reading at [`HttpClient`].

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use hickory_resolver::TokioResolver;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::handshake;
use hyper::header::HOST;
use hyper::{Request, Response};
use hyper_util::client::legacy::connect::{HttpConnector, dns::Name};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use swarmlet_primitives::drill;
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_util::either::Either;
use tokio_util::io::{InspectReader, InspectWriter};
use tokio_util::task::AbortOnDropHandle;
use tower::{ServiceExt, service_fn};

/// Answers have a few kilobytes.
const MAX_BODY_BYTES: usize = 1 << 20;

type AnyError = Box<dyn Error + Send + Sync>;

/// Opens a connection for each request, because requests are rare. By default, it trusts the roots of the host.
#[derive(Clone, Default)]
pub struct HttpClient(Arc<OnceCell<TlsConnector>>);

/// The extension of a request that changes nothing, and tells no one anything. A drill sends no other request. The method
/// does not say so: AWS reads with `POST`, and a monitoring ping is a `GET`.
#[derive(Debug, Clone, Copy)]
pub struct OnlyReads;

/// A request got no complete answer. The server may have carried it out.
#[derive(Debug, thiserror::Error)]
#[error("cannot reach {host}: {reason}")]
pub struct Unreachable {
    host: String,
    reason: String,
}

impl Unreachable {
    /// The cause alone, for callers whose URL is a secret. Causes of DNS and TLS may still name the host.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

impl HttpClient {
    /// A client that trusts only the certificates in `pem`; `None` if there are none.
    #[must_use]
    pub fn trusting(pem: &str) -> Option<Self> {
        let roots = CertificateDer::pem_slice_iter(pem.as_bytes());
        let tls = connector(roots.collect::<Result<_, _>>().ok()?)?;
        Some(Self(Arc::new(tls.into())))
    }

    /// Sends a request with an absolute URL, in TLS unless its scheme is `http`. Redirects are not followed.
    ///
    /// # Errors
    /// No answer of any status arrived within the deadline.
    pub async fn send(
        &self,
        request: Request<Bytes>,
        deadline: Duration,
    ) -> Result<Response<Bytes>, Unreachable> {
        self.send_limited(request, deadline, MAX_BODY_BYTES).await
    }

    /// As [`send`](Self::send), for an answer of up to `limit_bytes`.
    ///
    /// # Errors
    /// No answer of any status arrived within the deadline, or it is larger.
    pub async fn send_limited(
        &self,
        request: Request<Bytes>,
        deadline: Duration,
        limit_bytes: usize,
    ) -> Result<Response<Bytes>, Unreachable> {
        self.send_counted(request, deadline, limit_bytes, Arc::default())
            .await
    }

    /// As [`send_limited`](Self::send_limited). `transferred` rises to the number of bytes that the connection has sent and
    /// received, so a further attempt changes it only by getting further.
    ///
    /// # Errors
    /// As [`send_limited`](Self::send_limited).
    pub async fn send_counted(
        &self,
        request: Request<Bytes>,
        deadline: Duration,
        limit_bytes: usize,
        transferred: Arc<AtomicU64>,
    ) -> Result<Response<Bytes>, Unreachable> {
        let host = request.uri().host().unwrap_or_default();
        let host = host.trim_matches(['[', ']']).to_owned();
        if drill::current().is_some() && request.extensions().get::<OnlyReads>().is_none() {
            let reason = drill::REFUSAL.to_owned();
            return Err(Unreachable { host, reason });
        }
        let exchange = self.exchange(&host, request, deadline, limit_bytes, transferred);
        let reason = match tokio::time::timeout(deadline, exchange).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => root_cause(&*error),
            Err(_) => format!("no response within {deadline:?}"),
        };
        Err(Unreachable { host, reason })
    }

    async fn exchange(
        &self,
        host: &str,
        mut request: Request<Bytes>,
        deadline: Duration,
        limit_bytes: usize,
        transferred: Arc<AtomicU64>,
    ) -> Result<Response<Bytes>, AnyError> {
        let url = std::mem::take(request.uri_mut());
        if let (Some(path), Some(authority)) = (url.path_and_query(), url.authority()) {
            *request.uri_mut() = path.clone().into();
            request
                .headers_mut()
                .insert(HOST, authority.as_str().parse()?);
        }
        let mut connector = HttpConnector::new_with_resolver(service_fn(resolve));
        connector.enforce_http(false);
        // The addresses of a name share this time. Without it, one silent address would use up the deadline.
        connector.set_connect_timeout(Some(deadline / 2));
        let socket = connector.oneshot(url.clone()).await?.into_inner();
        let stream = if url.scheme_str() == Some("http") {
            Either::Left(socket)
        } else {
            let tls = self.0.get_or_try_init(host_connector).await?;
            Either::Right(
                tls.connect(ServerName::try_from(host.to_owned())?, socket)
                    .await?,
            )
        };
        let own = Arc::new(AtomicU64::new(0));
        let count = move |bytes: &[u8]| {
            let length = bytes.len() as u64;
            transferred.fetch_max(own.fetch_add(length, Relaxed) + length, Relaxed);
        };
        let stream = InspectReader::new(InspectWriter::new(stream, count.clone()), count);
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
        // Its errors also reach the request.
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (parts, body) = sender
            .send_request(request.map(Full::new))
            .await?
            .into_parts();
        let body = Limited::new(body, limit_bytes).collect().await?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}

async fn host_connector() -> Result<TlsConnector, AnyError> {
    let loaded = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await?;
    Ok(connector(loaded.certs)
        .ok_or("the host has no trusted root certificates: install the package ca-certificates")?)
}

fn connector(certificates: Vec<CertificateDer<'_>>) -> Option<TlsConnector> {
    let mut roots = RootCertStore::empty();
    let (usable, _) = roots.add_parsable_certificates(certificates);
    let config = ClientConfig::builder().with_root_certificates(roots);
    (usable > 0).then(|| Arc::new(config.with_no_client_auth()).into())
}

async fn resolve(name: Name) -> Result<std::vec::IntoIter<SocketAddr>, String> {
    let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
    let resolver = resolver.map_err(|error| format!("invalid /etc/resolv.conf: {error}"))?;
    let found = resolver.lookup_ip(name.as_str()).await.map_err(|error| {
        match error.is_no_records_found() {
            true => "unknown host".to_owned(),
            false => format!("cannot resolve the name: {error}"),
        }
    })?;
    // The connector sets the port.
    let addresses: Vec<_> = found.iter().map(|ip| SocketAddr::new(ip, 0)).collect();
    Ok(addresses.into_iter())
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}
