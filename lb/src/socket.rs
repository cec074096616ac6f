//! Socket options, and the interpretation of socket errors.

use std::{
    io,
    net::SocketAddr,
    ops::RangeInclusive,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{AddressFamily, SocketFlags, SocketType, ipproto, sockopt},
};

use crate::{
    connection::ConnectFailure, extension::Failure, health::Outcome, socket_buffers::limit_unsent,
    syscall,
};

/// Silence after which the kernel sends the first keepalive probe. After three
/// unanswered probes, a vanished peer is detected after 55 s; the goal is less than a
/// minute.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(25);
/// Interval between two keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Number of unanswered keepalive probes after which the peer counts as dead.
const KEEPALIVE_COUNT: u32 = 3;

/// Sets the options of long-lived connections, for the sockets on both sides.
///
/// `TCP_USER_TIMEOUT` is deliberately not set. It also ends connections whose peer is
/// alive and answers but has not read for that long: a slow reader is not dead. The
/// engine detects dead peers itself.
pub(crate) fn set_lasting_options(socket: impl AsFd) -> io::Result<()> {
    let socket = socket.as_fd();
    sockopt::set_tcp_nodelay(socket, true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_COUNT)?;
    limit_unsent(socket)
}

/// Makes closing the socket send RST instead of FIN.
pub(crate) fn reset_when_closed(socket: impl AsFd) -> io::Result<()> {
    Ok(sockopt::set_socket_linger(socket, Some(Duration::ZERO))?)
}

/// A connection's socket. Dropping it resets the connection, so that a panic or an
/// early return cannot look like the end of the data. Only [`Socket::close_in_order`]
/// ends the connection cleanly.
///
/// If the process is killed, no value is dropped and the kernel closes the sockets.
/// Then the socket option decides: accepted sockets inherit from their listener that
/// closing resets the connection. Sockets created here get the option with their
/// second message or shortly after, which saves two system calls for short
/// connections.
#[derive(Debug)]
pub(crate) struct Socket {
    fd: OwnedFd,
    /// Whether closing resets the connection without further calls.
    resets: bool,
    in_order: bool,
    /// See [`Opening::WithBytes`].
    holds_acknowledgements: bool,
}

/// How the handshake of a connect ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// With a separate packet. The server may be the first to speak.
    Alone,
    /// With the first bytes, which saves a packet and a wake-up of the server. The caller must
    /// send them at once, and then call [`Socket::release_acknowledgements`].
    WithBytes,
}

impl Socket {
    /// Wraps a socket accepted from a listener that has [`reset_when_closed`].
    pub(crate) fn accepted(fd: OwnedFd) -> Self {
        Self {
            fd,
            resets: true,
            in_order: false,
            holds_acknowledgements: false,
        }
    }

    /// Wraps a connected, non-blocking socket without any options.
    pub(crate) fn connected(fd: OwnedFd) -> Self {
        Self {
            fd,
            resets: false,
            in_order: false,
            holds_acknowledgements: false,
        }
    }

    /// Starts a non-blocking connect to an address.
    ///
    /// # Errors
    ///
    /// Errors that occur immediately.
    pub(crate) fn connect(address: SocketAddr, opening: Opening) -> Result<Self, ConnectError> {
        let family = match address {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let fd = syscall::socket_with(family, SocketType::STREAM, flags, Some(ipproto::TCP))
            .map_err(|errno| ConnectError::Local(errno.into()))?;
        let mut socket = Self::connected(fd);
        socket.holds_acknowledgements =
            opening == Opening::WithBytes && sockopt::set_tcp_quickack(&socket.fd, false).is_ok();
        match syscall::connect(&socket.fd, &address) {
            Ok(()) | Err(Errno::INPROGRESS | Errno::INTR) => Ok(socket),
            Err(errno) => Err(ConnectError::from(errno)),
        }
    }

    /// Acknowledges received bytes at once again, as every new connection does. A server that
    /// writes its answer in parts, with Nagle's algorithm, would otherwise wait for 40 ms.
    pub(crate) fn release_acknowledgements(&mut self) {
        if std::mem::take(&mut self.holds_acknowledgements) {
            // A failure costs only time.
            let _ = sockopt::set_tcp_quickack(&self.fd, true);
        }
    }

    /// Whether received bytes wait to be read.
    pub(crate) fn has_bytes(&self) -> bool {
        rustix::io::ioctl_fionread(&self.fd).is_ok_and(|bytes| bytes > 0)
    }

    /// Why a connect failed.
    pub(crate) fn connect_error(&self) -> ConnectError {
        match sockopt::socket_error(&self.fd) {
            Ok(Err(errno)) | Err(errno) => errno.into(),
            // The connection was established and already lost again.
            Ok(Ok(())) => Errno::CONNRESET.into(),
        }
    }

    /// The peer's address while connected.
    pub(crate) fn peer(&self) -> Option<SocketAddr> {
        let peer = rustix::net::getpeername(&self.fd).ok()??;
        SocketAddr::try_from(peer).ok()
    }

    /// The local address.
    pub(crate) fn local(&self) -> Option<SocketAddr> {
        let local = rustix::net::getsockname(&self.fd).ok()?;
        SocketAddr::try_from(local).ok()
    }

    /// Whether the socket has a peer.
    pub(crate) fn is_connected(&self) -> bool {
        rustix::net::getpeername(&self.fd).is_ok_and(|peer| peer.is_some())
    }

    /// Sets the options of a long-lived connection; see [`set_lasting_options`].
    pub(crate) fn settle(&mut self) -> io::Result<()> {
        set_lasting_options(&self.fd)?;
        self.reset_when_closed()
    }

    /// Sets the options that matter from the second message on.
    pub(crate) fn settle_messages(&mut self) -> io::Result<()> {
        sockopt::set_tcp_nodelay(&self.fd, true)?;
        limit_unsent(&self.fd)?;
        self.reset_when_closed()
    }

    fn reset_when_closed(&mut self) -> io::Result<()> {
        if !self.resets {
            reset_when_closed(&self.fd)?;
            self.resets = true;
        }
        Ok(())
    }

    /// Closes the socket. The kernel still delivers the unsent bytes and then the
    /// FIN.
    pub(crate) fn close_in_order(mut self) {
        if !self.resets || sockopt::set_socket_linger(&self.fd, None).is_ok() {
            self.in_order = true;
        }
    }

    /// Whether the socket is connected to itself. A connect to an unused port of the
    /// same machine can pick that port as its own source port and then succeed, by
    /// TCP's simultaneous open. Only ports in the kernel's source port range need
    /// this check.
    pub(crate) fn is_connected_to_itself(&self, address: SocketAddr) -> bool {
        self.local() == Some(address)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if !self.in_order && !self.resets {
            // If setting the option fails, the socket has no connection to reset.
            let _ = reset_when_closed(&self.fd);
        }
    }
}

/// Why a connect failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    /// The other host refused: no process listens on the port.
    #[error("connection refused")]
    Refused,
    /// No answer within this time.
    #[error("no response within {} ms", .0.as_millis())]
    TimedOut(Duration),
    /// The network is unreachable, or another network error occurred.
    #[error("{0}")]
    Unreachable(io::Error),
    /// This machine has no descriptors, memory or source ports left. This says
    /// nothing about the endpoint.
    #[error("cannot connect from this machine: {0}")]
    Local(io::Error),
}

impl ConnectError {
    pub(crate) fn failure(&self) -> ConnectFailure {
        match self {
            Self::Refused => ConnectFailure::Refused,
            Self::TimedOut(_) | Self::Unreachable(_) => ConnectFailure::Unanswered,
            Self::Local(_) => ConnectFailure::Local,
        }
    }

    /// What the error says about the endpoint, if anything.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        match self.failure() {
            ConnectFailure::Refused => Some(Outcome::Refused),
            ConnectFailure::Unanswered => Some(Outcome::Unanswered),
            ConnectFailure::Local => None,
        }
    }
}

/// The result of a connect through an extension.
impl From<Failure> for ConnectError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused => Self::Refused,
            Failure::Unanswered => Self::Unreachable(io::Error::other(failure)),
            Failure::Local => Self::Local(io::Error::other(failure)),
        }
    }
}

impl From<Errno> for ConnectError {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::CONNREFUSED => Self::Refused,
            Errno::MFILE
            | Errno::NFILE
            | Errno::NOBUFS
            | Errno::NOMEM
            | Errno::ADDRNOTAVAIL
            | Errno::AGAIN => Self::Local(errno.into()),
            _ => Self::Unreachable(errno.into()),
        }
    }
}

/// How an accept loop must react to an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AcceptAdvice {
    /// No client is waiting.
    Wait,
    /// Only this connection is lost, or the call was interrupted; the next accept may
    /// succeed.
    AgainAtOnce,
    /// A resource is exhausted, or the error is unknown: an immediate retry would
    /// cause a busy loop.
    Pause,
}

/// Maps an error to an [`AcceptAdvice`]. No error ends an accept loop.
pub(crate) fn advise(errno: Errno) -> AcceptAdvice {
    match errno {
        Errno::AGAIN => AcceptAdvice::Wait,
        // All but the first two are errors of the client's connection while it
        // waited; see accept(2).
        Errno::INTR
        | Errno::CONNABORTED
        | Errno::PROTO
        | Errno::NETDOWN
        | Errno::NETUNREACH
        | Errno::HOSTDOWN
        | Errno::HOSTUNREACH
        | Errno::NOPROTOOPT
        | Errno::NONET
        | Errno::OPNOTSUPP
        | Errno::TIMEDOUT => AcceptAdvice::AgainAtOnce,
        _ => AcceptAdvice::Pause,
    }
}

/// The range of ports that the kernel uses as source ports. If the range is unknown,
/// all ports, which only costs an additional check for each connection.
pub(crate) fn ephemeral_ports() -> RangeInclusive<u16> {
    std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
        .ok()
        .and_then(|text| {
            let mut bounds = text.split_whitespace().map(str::parse);
            Some(bounds.next()?.ok()?..=bounds.next()?.ok()?)
        })
        .unwrap_or(0..=u16::MAX)
}

/// A connection for tests: the balancer's end, which is non-blocking, and the peer's
/// end.
#[cfg(test)]
pub(crate) fn pair() -> (Socket, std::net::TcpStream) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let far = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (near, _) = listener.accept().unwrap();
    near.set_nonblocking(true).unwrap();
    (Socket::accepted(near.into()), far)
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    #[test]
    fn errors_of_accept() {
        let check = |errno: Errno, expected| assert_eq!(advise(errno), expected, "{errno:?}");
        check(Errno::AGAIN, AcceptAdvice::Wait);
        check(Errno::CONNABORTED, AcceptAdvice::AgainAtOnce);
        check(Errno::INTR, AcceptAdvice::AgainAtOnce);
        check(Errno::PROTO, AcceptAdvice::AgainAtOnce);
        check(Errno::NETUNREACH, AcceptAdvice::AgainAtOnce);
        check(Errno::MFILE, AcceptAdvice::Pause);
        check(Errno::NFILE, AcceptAdvice::Pause);
        check(Errno::NOBUFS, AcceptAdvice::Pause);
        check(Errno::NOMEM, AcceptAdvice::Pause);
        check(Errno::PERM, AcceptAdvice::Pause);
    }

    #[test]
    fn errors_of_connect() {
        let check = |errno: Errno, expected| {
            assert_eq!(ConnectError::from(errno).outcome(), expected, "{errno:?}");
        };
        check(Errno::CONNREFUSED, Some(Outcome::Refused));
        check(Errno::HOSTUNREACH, Some(Outcome::Unanswered));
        check(Errno::NETUNREACH, Some(Outcome::Unanswered));
        check(Errno::MFILE, None);
        check(Errno::ADDRNOTAVAIL, None);
    }

    #[test]
    fn the_first_bytes_can_complete_the_handshake() {
        use std::io::Read as _;

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let is_prompt = |socket: &Socket| sockopt::tcp_quickack(socket).unwrap();
        let alone = Socket::connect(address, Opening::Alone).unwrap();
        let (mut greeter, _) = listener.accept().unwrap();
        assert!(is_prompt(&alone) && !alone.has_bytes());
        io::Write::write_all(&mut greeter, b"hello").unwrap();
        wait_for(&alone, PollFlags::IN);
        assert!(alone.has_bytes());

        let mut socket = Socket::connect(address, Opening::WithBytes).unwrap();
        assert!(socket.holds_acknowledgements && !alone.holds_acknowledgements);
        wait_for(&socket, PollFlags::OUT);
        rustix::io::write(&socket, b"request").unwrap();
        socket.release_acknowledgements();
        assert!(is_prompt(&socket));
        let mut request = [0; 7];
        let (mut server, _) = listener.accept().unwrap();
        server.read_exact(&mut request).unwrap();
        assert_eq!(&request, b"request");
    }

    fn wait_for(socket: &Socket, flags: PollFlags) {
        poll(&mut [PollFd::new(socket, flags)], None).unwrap();
    }

    #[test]
    fn the_kernel_tells_its_ephemeral_ports() {
        let ports = ephemeral_ports();
        assert!(ports.start() > &0 && ports.start() < ports.end());
    }
}
