//! HTTPS requests to the authority. The library's own client resolves names with glibc, which a static binary cannot do.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hickory_resolver::TokioResolver;
use http_body_util::{BodyExt, Limited};
use hyper::header::{HOST, RETRY_AFTER};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::connect::{HttpConnector, dns::Name};
use hyper_util::rt::TokioIo;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use swarmlet_core::model::AcmeAuthority;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;
use tower::{ServiceExt, service_fn};

use super::error::{AcmeError, detail};

/// Limit for a whole request. An authority may sign a certificate before it answers.
const DEADLINE: Duration = Duration::from_secs(30);

/// Limit for all addresses of a name together. Without it, one silent address would use up the deadline.
const CONNECT: Duration = Duration::from_secs(10);

/// Answers have a few kilobytes.
const MAX_BODY_BYTES: usize = 1 << 20;

type AnyError = Box<dyn Error + Send + Sync>;

/// Opens a connection for each request: there are a dozen for a name in two months.
#[derive(Clone)]
pub(super) struct Http(TlsConnector);

impl Http {
    pub(super) async fn new(authority: &AcmeAuthority) -> Result<Self, AcmeError> {
        // The library panics on an invalid URL.
        let url = &authority.directory;
        host(&url.parse().map_err(|_| AcmeError::Url(url.clone()))?)?;
        let config = ClientConfig::builder().with_root_certificates(roots(authority).await?);
        Ok(Self(Arc::new(config.with_no_client_auth()).into()))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, AcmeError> {
        let host = host(request.uri())?;
        let exchanged = tokio::time::timeout(DEADLINE, self.exchange(&host, request)).await;
        let exchanged =
            exchanged.unwrap_or_else(|_| Err(format!("no answer within {DEADLINE:?}").into()));
        let response = exchanged.map_err(|error| AcmeError::Unreachable {
            host,
            reason: root_cause(&*error),
        })?;
        if let Some(error) = failure(&response, OffsetDateTime::now_utc()) {
            return Err(error);
        }
        let (parts, body) = response.into_parts();
        let body = Box::new(body);
        Ok(BytesResponse { parts, body })
    }

    async fn exchange(
        &self,
        host: &str,
        mut request: Request<BodyWrapper<Bytes>>,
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
        connector.set_connect_timeout(Some(CONNECT));
        let socket = connector.oneshot(url).await?.into_inner();
        let stream = self
            .0
            .connect(ServerName::try_from(host.to_owned())?, socket)
            .await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // Its errors also reach the request.
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let (parts, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await?;
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}

impl HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let sent = self.clone().send(request);
        Box::pin(async {
            sent.await
                .map_err(|error| instant_acme::Error::Other(error.into()))
        })
    }
}

fn host(url: &Uri) -> Result<String, AcmeError> {
    let host = url.host().filter(|_| url.scheme_str() == Some("https"));
    let host = host.ok_or_else(|| AcmeError::Url(url.to_string()))?;
    Ok(host.trim_matches(['[', ']']).to_owned())
}

async fn roots(authority: &AcmeAuthority) -> Result<RootCertStore, AcmeError> {
    let (found, error) = if authority.roots.is_empty() {
        let loaded = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
        (loaded.map(|loaded| loaded.certs).ok(), AcmeError::NoRoots)
    } else {
        let given = CertificateDer::pem_slice_iter(authority.roots.as_bytes());
        (given.map(Result::ok).collect(), AcmeError::InvalidRoots)
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.unwrap_or_default());
    if roots.is_empty() {
        Err(error)
    } else {
        Ok(roots)
    }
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

/// The errors that the library would report without their status or their `Retry-After`.
fn failure(response: &Response<Bytes>, now: OffsetDateTime) -> Option<AcmeError> {
    let status = response.status();
    let reason = || {
        let problem = serde_json::from_slice::<Problem>(response.body());
        problem.map_or_else(|_| format!("HTTP {status}"), |problem| detail(&problem))
    };
    if status == StatusCode::NOT_FOUND {
        // Authorities forget old orders, and some then send no problem document.
        return Some(AcmeError::NotFound(reason()));
    }
    let asked = || {
        let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
        let until = || {
            (OffsetDateTime::parse(text, &Rfc2822).ok()? - now)
                .try_into()
                .ok()
        };
        text.parse().ok().map(Duration::from_secs).or_else(until)
    };
    (status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS).then(|| {
        AcmeError::Unavailable {
            reason: reason(),
            retry_after: asked().unwrap_or_default(),
        }
    })
}

#[cfg(test)]
mod tests {
    use swarmlet_core::certificates::Setback;

    use super::*;

    #[test]
    fn a_busy_authority_says_when_to_come_back() {
        let check = |status: u16, retry_after: &str| {
            let response = Response::builder()
                .status(status)
                .header(RETRY_AFTER, retry_after);
            let error = failure(
                &response.body(Bytes::new()).unwrap(),
                OffsetDateTime::UNIX_EPOCH,
            );
            error.map(|error| error.setback())
        };
        let wait = |seconds| Some(Setback::Interrupted(Duration::from_secs(seconds)));
        assert_eq!(check(429, "120"), wait(120));
        assert_eq!(check(503, "Thu, 01 Jan 1970 01:00:00 GMT"), wait(3600));
        assert_eq!(check(500, "soon"), wait(0));
        assert_eq!(check(404, "1"), Some(Setback::NotFound));
        assert_eq!(check(400, "1"), None);
        assert_eq!(check(200, "1"), None);
    }
}
