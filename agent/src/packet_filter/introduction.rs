//! Lets a node prove that a source address is its own, on the connection with which it tests another node's task ports.
//!
//! ```text
//! prober ── connects ──▶ last task port        a known source: the connection is closed
//!        ◀── "?" ──────                        any other source
//!        ══ TLS, with both certificates ══▶    the source is admitted
//! ```
//!
//! The port is in the range of the task ports, so its connections meet the same firewalls and the same NAT.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::model::NodeId;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::tls;
use swarmlet_proto::transport::IdentityStore;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const CHALLENGE: u8 = b'?';

/// A handshake takes two round trips. The next test repeats one that has failed.
const DEADLINE: Duration = Duration::from_secs(3);

/// Asks a client for its certificate, and returns its node.
pub(super) async fn demand(
    mut stream: TcpStream,
    identities: &IdentityStore,
) -> io::Result<NodeId> {
    let handshake = async {
        stream.write_all(&[CHALLENGE]).await?;
        // Scanners and nodes of version 0.6 end here, before any work for TLS.
        if stream.peek(&mut [0]).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let config = tls::relay_server_config(&identities.identity()).map_err(io::Error::other)?;
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let peer = PeerIdentity::from_certificates(chain).map_err(io::Error::other)?;
        Ok(peer.node)
    };
    timeout(DEADLINE, handshake).await?
}

/// Shows this node's certificate to `node`, if that asks for it.
pub(crate) async fn introduce(
    stream: &mut TcpStream,
    node: &NodeId,
    identities: &IdentityStore,
) -> io::Result<()> {
    let handshake = async {
        if stream.read(&mut [0]).await? == 0 {
            return Ok(());
        }
        let config = tls::relay_client_config(&identities.identity()).map_err(io::Error::other)?;
        let name = ServerName::try_from(node.to_string()).map_err(io::Error::other)?;
        let mut stream = TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await?;
        // The server reads the certificate last, and then closes the connection without a word.
        drop(stream.read(&mut [0]).await);
        Ok(())
    };
    timeout(DEADLINE, handshake).await?
}
