//! A TLS connection between two relays.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::socket::Watched;

/// How many bytes are encrypted before they are written with one system call.
const MAX_WRITE: usize = 128 * 1024;

/// An established connection. Written bytes are certain to be sent only after a flush.
pub(crate) type Stream = TlsStream<Watched>;

/// Makes the dialler's handshake.
pub(super) async fn connect(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    socket: Watched,
) -> io::Result<Box<Stream>> {
    // Boxed, because the task of each connection would otherwise have room for a handshake.
    let mut stream = Box::pin(TlsConnector::from(config).connect(name, socket)).await?;
    stream.get_mut().1.set_buffer_limit(Some(MAX_WRITE));
    Ok(Box::new(stream.into()))
}

/// Makes the acceptor's handshake.
pub(crate) async fn accept(config: Arc<ServerConfig>, socket: Watched) -> io::Result<Box<Stream>> {
    let mut stream = Box::pin(TlsAcceptor::from(config).accept(socket)).await?;
    stream.get_mut().1.set_buffer_limit(Some(MAX_WRITE));
    Ok(Box::new(stream.into()))
}

/// Whether the other side has sent nothing, not even the end.
pub(super) fn is_silent(stream: &Stream) -> bool {
    let (socket, tls) = stream.get_ref();
    // rustls wants no bytes while it has plain text, or after `close_notify`.
    socket.is_silent() && tls.wants_read()
}

#[cfg(test)]
pub(super) mod tests;
