//! The API on a TCP port. Client certificates are always required.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// A port that accepts clients with a certificate of the user's own authority.
pub struct TlsPort {
    pub(crate) listener: TcpListener,
    pub(crate) acceptor: TlsAcceptor,
}

/// A file or the address cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use {what} for the Docker API")]
pub struct TlsError {
    what: String,
    source: Box<dyn Error + Send + Sync>,
}

impl TlsPort {
    /// `directory` has the files that dockerd would use: `ca.pem` for clients, and the server's `cert.pem` and `key.pem`.
    pub async fn bind(address: SocketAddr, directory: &Path) -> Result<Self, TlsError> {
        let [authority, chain, key] =
            ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name));
        let certificates = |path: &Path| {
            let read = CertificateDer::pem_file_iter(path)
                .and_then(Iterator::collect::<Result<Vec<_>, _>>);
            read.map_err(about(path.display()))
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&authority)?);
        let verifier = WebPkiClientVerifier::builder(roots.into())
            .build()
            .map_err(about(authority.display()))?;
        let key = PrivateKeyDer::from_pem_file(&key).map_err(about(key.display()))?;
        let config = ServerConfig::builder().with_client_cert_verifier(verifier);
        let config = config
            .with_single_cert(certificates(&chain)?, key)
            .map_err(about(chain.display()))?;
        Ok(Self {
            listener: TcpListener::bind(address).await.map_err(about(address))?,
            acceptor: Arc::new(config).into(),
        })
    }
}

fn about<E: Error + Send + Sync + 'static>(what: impl ToString) -> impl FnOnce(E) -> TlsError {
    move |error| TlsError {
        what: what.to_string(),
        source: error.into(),
    }
}
