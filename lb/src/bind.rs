//! Creates all listening sockets, or takes them over from an earlier balancer.
//!
//! Options that accepted connections need (no delay, keepalive, linger) are set
//! on the listener, because accepted sockets inherit them on Linux. This saves
//! half a dozen system calls for each connection, and the options apply from the
//! first moment.

use std::{io, net::SocketAddr, os::fd::OwnedFd};

use rustix::net::SocketType;
use socket2::{Domain, Socket, Type};

use crate::{
    socket::{reset_when_closed, set_lasting_options},
    table::Protocol,
    udp,
};

/// Maximum number of connections that wait to be accepted. The kernel lowers it
/// to `net.core.somaxconn`, 4096 by default since Linux 5.4.
const BACKLOG: i32 = 4096;

/// Listens on an address. Returns `None` for the unspecified IPv6 address on a
/// machine without IPv6; this is not an error, because no client could use it.
///
/// # Errors
///
/// The errors of creating, binding or listening.
pub(crate) fn listen(protocol: Protocol, address: SocketAddr) -> io::Result<Option<OwnedFd>> {
    let bound = match protocol {
        Protocol::Tcp => try_listen(address),
        Protocol::Udp => udp::socket::bind(address),
    };
    match bound {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if is_missing_ipv6(address, &error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn try_listen(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        // Without this option [::] would also claim IPv4 and conflict with
        // 0.0.0.0.
        socket.set_only_v6(true)?;
    }
    // Connections of an earlier process in TIME_WAIT must not keep the port.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    set_lasting_options(&socket)?;
    reset_when_closed(&socket)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Takes over a listening socket of an earlier balancer, including the
/// connections in its queue.
///
/// # Errors
///
/// The socket does not listen on this address, or a system call failed.
pub(crate) fn take_over(address: SocketAddr, socket: &OwnedFd) -> io::Result<Protocol> {
    let local = SocketAddr::try_from(rustix::net::getsockname(socket)?)?;
    let protocol = protocol_of(socket)?;
    let listens = match protocol {
        Protocol::Tcp => rustix::net::sockopt::socket_acceptconn(socket)?,
        Protocol::Udp => rustix::net::getpeername(socket).is_err(),
    };
    if local != address || !listens {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // A balancer of another version may have set other options.
    rustix::io::ioctl_fionbio(socket, true)?;
    match protocol {
        Protocol::Tcp => set_lasting_options(socket).and(reset_when_closed(socket))?,
        Protocol::Udp => udp::socket::report_local_address(socket, address)?,
    }
    Ok(protocol)
}

/// # Errors
///
/// The descriptor is not a socket for TCP or UDP.
pub(crate) fn protocol_of(socket: &OwnedFd) -> io::Result<Protocol> {
    match rustix::net::sockopt::socket_type(socket)? {
        SocketType::STREAM => Ok(Protocol::Tcp),
        SocketType::DGRAM => Ok(Protocol::Udp),
        _ => Err(io::ErrorKind::InvalidInput.into()),
    }
}

fn is_missing_ipv6(address: SocketAddr, error: &io::Error) -> bool {
    use rustix::io::Errno;
    address.is_ipv6()
        && address.ip().is_unspecified()
        && matches!(
            Errno::from_io_error(error),
            Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL)
        )
}

#[cfg(test)]
mod tests {
    use std::{
        net::{Ipv6Addr, TcpListener, TcpStream},
        time::Duration,
    };

    use socket2::SockRef;

    use super::*;

    fn listener(address: &str) -> TcpListener {
        let fd = listen(Protocol::Tcp, address.parse().unwrap()).unwrap();
        let listener = TcpListener::from(fd.expect("there is IPv4"));
        listener.set_nonblocking(false).unwrap();
        listener
    }

    #[test]
    fn accepted_connections_inherit_what_the_listener_has() {
        let listener = listener("127.0.0.1:0");
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        let accepted = SockRef::from(&accepted);
        assert!(accepted.tcp_nodelay().unwrap());
        assert!(accepted.keepalive().unwrap());
        assert_eq!(
            accepted.tcp_keepalive_time().unwrap(),
            Duration::from_secs(25)
        );
        assert_eq!(accepted.tcp_keepalive_retries().unwrap(), 3);
        assert_eq!(accepted.tcp_user_timeout().unwrap(), None);
        assert_eq!(accepted.linger().unwrap(), Some(Duration::ZERO));
    }

    #[test]
    fn both_families_bind_one_port() {
        let v4 = listener("0.0.0.0:0");
        let port = v4.local_addr().unwrap().port();
        // Returns `None` on a machine without IPv6, but never an error.
        listen(
            Protocol::Tcp,
            SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
        )
        .unwrap();
    }

    #[test]
    fn only_what_listens_there_is_taken_over() {
        let fd = listen(Protocol::Tcp, "127.0.0.1:0".parse().unwrap())
            .unwrap()
            .unwrap();
        let address = TcpListener::from(fd.try_clone().unwrap())
            .local_addr()
            .unwrap();
        let other = SocketAddr::new(address.ip(), address.port() ^ 1);
        take_over(other, &fd).unwrap_err();
        let client = TcpStream::connect(address).unwrap();
        take_over(client.local_addr().unwrap(), &client.into()).unwrap_err();
        let udp = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        udp.connect(address).unwrap();
        take_over(udp.local_addr().unwrap(), &udp.into()).unwrap_err();
        // Includes the client that waits in the socket's queue.
        assert_eq!(take_over(address, &fd).unwrap(), Protocol::Tcp);
        TcpListener::from(fd).accept().unwrap();
    }

    #[test]
    fn a_taken_port_is_an_error() {
        let first = listener("127.0.0.1:0");
        let error = listen(Protocol::Tcp, first.local_addr().unwrap()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
