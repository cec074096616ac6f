//! Connects to an address on tokio, mostly to see whether it answers.

use std::{net::SocketAddr, time::Duration};

use rustix::io::Errno;
use tokio::{io::AsyncWriteExt, net::TcpStream};

use crate::{
    extension::Connecting,
    proxy,
    socket::{ConnectError, reset_when_closed},
};

/// Connects and closes the connection immediately. If the endpoint expects a PROXY header, sends
/// one of the version `greeting` and closes in order.
pub(crate) async fn connect(
    address: SocketAddr,
    greeting: Option<proxy::Version>,
    timeout: Duration,
) -> Result<(), ConnectError> {
    let stream = open(address, timeout).await?;
    leave(stream, greeting).await;
    Ok(())
}

/// Does the same with a connection through the extension.
pub(crate) async fn connect_through(
    connecting: Connecting,
    greeting: Option<proxy::Version>,
    timeout: Duration,
) -> Result<(), ConnectError> {
    let stream = open_through(connecting, timeout).await?;
    leave(stream, greeting).await;
    Ok(())
}

/// Connects and keeps the connection.
pub(crate) async fn open(
    address: SocketAddr,
    timeout: Duration,
) -> Result<TcpStream, ConnectError> {
    let stream = tokio::time::timeout(timeout, TcpStream::connect(address))
        .await
        .map_err(|_| ConnectError::TimedOut(timeout))?
        .map_err(|error| match Errno::from_io_error(&error) {
            Some(errno) => errno.into(),
            None => ConnectError::Unreachable(error),
        })?;
    if stream.local_addr().is_ok_and(|local| local == address) {
        // No process listens there: the kernel has connected the socket to itself.
        return Err(ConnectError::Refused);
    }
    Ok(stream)
}

/// Does the same through the extension.
pub(crate) async fn open_through(
    connecting: Connecting,
    timeout: Duration,
) -> Result<TcpStream, ConnectError> {
    let socket = tokio::time::timeout(timeout, connecting)
        .await
        .map_err(|_| ConnectError::TimedOut(timeout))??;
    TcpStream::from_std(socket.into()).map_err(ConnectError::Local)
}

async fn leave(mut stream: TcpStream, greeting: Option<proxy::Version>) {
    match greeting {
        // A few bytes fit into any socket's buffer, so this does not block. If the endpoint has
        // closed the connection meanwhile, it did accept it.
        Some(version) => {
            let _ = stream.write_all(proxy::own_header(version)).await;
        }
        // A reset avoids a socket in TIME_WAIT for each probe. With a header the connection
        // closes in order instead, because the endpoint might see the reset before the header.
        None => {
            let _ = reset_when_closed(&stream);
        }
    }
}
