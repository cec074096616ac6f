//! The channel of a joining node.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use swarmlet_core::model::Role;
use tonic::transport::Channel;
use tower::service_fn;

use super::channel::{dial, endpoint};
use crate::tls::{self, WrongDigest};

/// Time for connecting. It is longer than between nodes, because a person waits for the answer, perhaps over a
/// slow network. It is enough for two lost SYNs.
const DEADLINE: Duration = Duration::from_secs(5);

/// Why a node cannot join a cluster at an address.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// Nothing accepts connections at the address.
    #[error(
        "cannot reach a manager at {address}: {cause} (is the address right, and is the port \
         open between the hosts?)"
    )]
    Unreachable {
        /// The address.
        address: SocketAddr,
        /// The system's error. It is not a `source`, because the advice must follow it.
        cause: io::Error,
    },
    /// The server's root certificate does not match the token.
    #[error(
        "the certificate of the swarm at {address} does not match the digest in the join token: to print this swarm's \
         worker token, on that manager run `swarmlet join-token worker`"
    )]
    WrongDigest {
        /// The address.
        address: SocketAddr,
    },
    /// The root certificate matches, but another certificate is invalid.
    #[error("the certificate of the manager at {address} is not valid: {reason}")]
    Certificate {
        /// The address.
        address: SocketAddr,
        /// The error of the TLS library.
        reason: String,
    },
    /// The server is not a manager.
    #[error("the server at {address} is not a swarm manager: {reason}")]
    NotAManager {
        /// The address.
        address: SocketAddr,
        /// The error.
        reason: String,
    },
}

/// Connects to a manager. The caller has no certificate, and only knows the digest of the cluster's root certificate.
///
/// The first connection is made at once. The user must see why it fails, and channels that connect later only
/// report `Unavailable`.
///
/// # Errors
/// [`JoinError`] with the most likely mistake.
pub async fn pinned_channel(
    address: SocketAddr,
    ca_digest: [u8; 32],
) -> Result<Channel, JoinError> {
    let not_a_manager = |reason: String| JoinError::NotAManager { address, reason };
    let config = tls::pinned_config(ca_digest).map_err(|error| not_a_manager(error.to_string()))?;
    let config = Arc::new(config);
    let name = tls::server_name(Role::Manager);
    let first = dial(address, config.clone(), name.clone(), DEADLINE)
        .await
        .map_err(|error| explain(address, error))?;
    let first = Mutex::new(Some(first));
    let connector = service_fn(move |_| {
        let made = first.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (config, name) = (config.clone(), name.clone());
        async move {
            match made {
                Some(stream) => Ok(TokioIo::new(stream)),
                None => dial(address, config, name, DEADLINE)
                    .await
                    .map(TokioIo::new),
            }
        }
    });
    let channel = endpoint().connect_with_connector(connector).await;
    channel.map_err(|error| not_a_manager(error.to_string()))
}

/// Finds the cause of a failed connection in its chain of errors.
fn explain(address: SocketAddr, error: io::Error) -> JoinError {
    let Some(tls) = tls_error(&error) else {
        // The server accepted the connection, but closed it during the handshake.
        if error.kind() == io::ErrorKind::UnexpectedEof {
            let reason = "it closed the connection".to_owned();
            return JoinError::NotAManager { address, reason };
        }
        let cause = innermost(error);
        return JoinError::Unreachable { address, cause };
    };
    match tls {
        rustls::Error::InvalidCertificate(CertificateError::Other(other))
            if other.0.is::<WrongDigest>() =>
        {
            JoinError::WrongDigest { address }
        }
        rustls::Error::InvalidCertificate(reason) => JoinError::Certificate {
            address,
            reason: reason.to_string(),
        },
        other => JoinError::NotAManager {
            address,
            reason: other.to_string(),
        },
    }
}

/// Removes the wrapper of [`dial`], which adds the address: the messages here contain it already.
fn innermost(error: io::Error) -> io::Error {
    let kind = error.kind();
    let Some(source) = error.get_ref().and_then(|inner| inner.source()) else {
        return error;
    };
    io::Error::new(kind, source.to_string())
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    let mut cause: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(current) = cause {
        if let Some(tls) = current.downcast_ref::<rustls::Error>() {
            return Some(tls);
        }
        // `source` of an I/O error skips the inner error, and returns the source of that error.
        cause = match current.downcast_ref::<io::Error>() {
            Some(io) => io.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => current.source(),
        };
    }
    None
}
