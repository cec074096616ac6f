//! Functions that all clients share.

use std::{io, net::SocketAddr, os::fd::OwnedFd};

use rustix::{
    io::Errno,
    net::{
        AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, connect, recv, send,
        socket_with, sockopt,
    },
};

use super::{MESSAGE, poller::Poller};

/// Starts a connect. The poller reports its end with `key`.
pub(crate) fn begin(poller: &Poller, target: SocketAddr, key: usize) -> io::Result<OwnedFd> {
    let family = match target {
        SocketAddr::V4(_) => AddressFamily::INET,
        SocketAddr::V6(_) => AddressFamily::INET6,
    };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = socket_with(family, SocketType::STREAM, flags, None)?;
    match connect(&socket, &target) {
        Ok(()) | Err(Errno::INPROGRESS) => {}
        Err(error) => return Err(error.into()),
    }
    poller.add(&socket, key)?;
    Ok(socket)
}

/// Starts a connect for a long-lived connection. Small messages are sent
/// immediately.
pub(crate) fn begin_lasting(
    poller: &Poller,
    target: SocketAddr,
    key: usize,
) -> io::Result<OwnedFd> {
    let socket = begin(poller, target, key)?;
    sockopt::set_tcp_nodelay(&socket, true)?;
    Ok(socket)
}

/// Sends a request.
pub(crate) fn ask(socket: &OwnedFd, request: u8) -> Result<(), String> {
    let mut message = [b'.'; MESSAGE];
    message[0] = request;
    match send(socket, &message, SendFlags::NOSIGNAL) {
        Ok(MESSAGE) => Ok(()),
        Ok(sent) => Err(format!("sent {sent} bytes of a request")),
        Err(error) => Err(format!("send: {error}")),
    }
}

/// Result of a receive.
pub(crate) enum Received {
    /// This number of bytes was received.
    Bytes(usize),
    /// The other side has closed the connection.
    End,
    /// No bytes are available for now.
    Nothing,
    /// The connection failed.
    Broken(String),
}

/// Receives the available bytes.
pub(crate) fn receive(socket: &OwnedFd, buffer: &mut [u8]) -> Received {
    match recv(socket, buffer, RecvFlags::empty()) {
        Ok((0, _)) => Received::End,
        Ok((count, _)) => Received::Bytes(count),
        Err(Errno::AGAIN | Errno::INTR) => Received::Nothing,
        Err(error) => Received::Broken(format!("receive: {error}")),
    }
}
