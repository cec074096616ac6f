//! Sockets to and from containers.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use swarmlet_lb::choice::Failure;
use swarmlet_lb::socket_buffers::{limit_local_receive_buffer, limit_unsent};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::seldom::Seldom;

/// For a connect to a container of this host. The kernel sends a lost SYN again after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1200);
/// For a connection over loopback. It takes microseconds, unless the processors are busy, or another
/// program has filled the queue: the kernel then tries again after a second.
const PAIR_TIMEOUT: Duration = Duration::from_secs(3);
/// After a failed accept, which usually means that there are no descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A container can vanish without closing its connections, when its network is removed first.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(25);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Connects to a container of this host. With a source, the container sees the address of its
/// client, which no interface of this host has; without one it sees the bridge's.
///
/// # Errors
///
/// What the failure says about the container.
pub(crate) async fn connect(
    source: Option<SocketAddrV4>,
    destination: SocketAddr,
) -> Result<TcpStream, Failure> {
    let socket = match source {
        None if destination.is_ipv6() => TcpSocket::new_v6(),
        None => TcpSocket::new_v4(),
        Some(source) => bound_to(source).or_else(|error| match error.kind() {
            // The client's port is in use here, by a program of this host or by an earlier
            // connection. The address matters to the container, the port hardly ever.
            io::ErrorKind::AddrInUse => bound_to(SocketAddrV4::new(*source.ip(), 0)),
            _ => Err(error),
        }),
    };
    let connected = async {
        let socket = socket?.connect(destination).await?;
        prepare(&socket)?;
        Ok::<_, io::Error>(socket)
    };
    let connected = timeout(CONNECT_TIMEOUT, connected).await;
    match connected.map_err(|_| Failure::Unanswered)? {
        Ok(socket) => Ok(socket),
        // The exact port is taken by a connection between the same ends that is not over yet.
        Err(error)
            if error.kind() == io::ErrorKind::AddrNotAvailable
                && source.is_some_and(|source| source.port() != 0) =>
        {
            let address = source.map(|source| SocketAddrV4::new(*source.ip(), 0));
            Box::pin(connect(address, destination)).await
        }
        Err(error) => Err(failure(&error)),
    }
}

/// Whether a container of this host listens on a port. Its program, which may accept only once, sees nothing.
///
/// # Errors
///
/// What the failure says about the container.
pub(crate) async fn probe(destination: SocketAddr) -> Result<(), Failure> {
    let connected = async {
        let socket = TcpSocket::new_v4()?;
        // The kernel then holds back the last packet of the handshake, and the reset takes its place.
        SockRef::from(&socket).set_tcp_quickack(false)?;
        socket.connect(destination).await.map(reset)
    };
    let connected = timeout(CONNECT_TIMEOUT, connected).await;
    let connected = connected.map_err(|_| Failure::Unanswered)?;
    connected.map_err(|error| failure(&error))
}

fn bound_to(source: SocketAddrV4) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    // Without this permission, binding fails unless the address belongs to this host.
    let _ = SockRef::from(&socket).set_ip_transparent_v4(true);
    socket.bind(source.into())?;
    Ok(socket)
}

fn failure(error: &io::Error) -> Failure {
    static WARNING: Seldom = Seldom::new();
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Failure::Refused,
        io::ErrorKind::TimedOut
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::NetworkUnreachable
        | io::ErrorKind::ConnectionReset => Failure::Unanswered,
        _ => {
            if WARNING.is_due(Instant::now()) {
                tracing::warn!(%error, "cannot connect to a container");
            }
            Failure::Local
        }
    }
}

/// Sets the options of a connection with a container.
pub(crate) fn prepare(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    limit_unsent(socket)?;
    limit_local_receive_buffer(socket)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_AFTER)
        .with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// Makes TCP connections over loopback. Unlike a pair of Unix sockets, they can pass on a reset.
#[derive(Debug, Default)]
pub(crate) struct Pairs(Mutex<Option<TcpListener>>);

impl Pairs {
    /// Both ends of a new connection. The first one has only a limit of its buffer.
    pub(crate) async fn connect(&self) -> io::Result<(OwnedFd, TcpStream)> {
        let mut listener = self.0.lock().await;
        let connected = timeout(PAIR_TIMEOUT, connect_pair(&mut listener)).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if connected.is_err() {
            // Another program may fill the queue again and again.
            *listener = None;
        }
        let (near, far) = connected?;
        prepare(&far)?;
        limit_local_receive_buffer(&near)?;
        Ok((near, far))
    }
}

async fn connect_pair(listener: &mut Option<TcpListener>) -> io::Result<(OwnedFd, TcpStream)> {
    let listener = match listener {
        Some(listener) => listener,
        // One listener for all connections: a port for each would soon leave none.
        None => listener.insert(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?),
    };
    let near = Socket::new(
        Domain::IPV4,
        Type::STREAM.nonblocking(),
        Some(Protocol::TCP),
    )?;
    match near.connect(&listener.local_addr()?.into()) {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let own = near.local_addr()?.as_socket();
    loop {
        let (far, from) = listener.accept().await?;
        // Other programs of this host can connect to the listener, too. Their connections must not stay
        // in its queue.
        if Some(from) == own {
            return Ok((near.into(), far));
        }
    }
}

/// Closes a connection so that its other end sees a reset.
pub(crate) fn reset(socket: TcpStream) {
    // Fails only if the connection has ended already.
    let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
}

/// The next connection. No error ends an accept loop.
pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept, pausing");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Opens the socket that gets all connections of containers. It accepts on addresses that no
/// interface has, and is itself reachable from this host only.
///
/// An accepted connection occupies the port that the container has asked for, until its `TIME_WAIT` is
/// over. The host can publish that port meanwhile only if the connection has inherited `SO_REUSEADDR`.
pub(crate) fn listen_for_containers() -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    SockRef::from(&socket).set_ip_transparent_v4(true)?;
    socket.bind(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0).into())?;
    socket.listen(BACKLOG)
}

/// Opens the socket that gets all datagrams of containers, like [`listen_for_containers`].
pub(crate) fn open_for_datagrams() -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    SockRef::from(&socket).set_ip_transparent_v4(true)?;
    swarmlet_bpf::report_destinations(socket.as_fd())?;
    adopt_datagrams(socket.into())
}

/// Uses a socket of [`open_for_datagrams`] that an earlier relay has opened.
pub(crate) fn adopt_datagrams(socket: OwnedFd) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::from(socket);
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Uses a listening socket of an earlier relay.
pub(crate) fn adopt(socket: OwnedFd) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::from(socket);
    listener.set_nonblocking(true)?;
    // A relay of version 0.1.0 has not set it: see `listen_for_containers`.
    SockRef::from(&listener).set_reuse_address(true)?;
    TcpListener::from_std(listener)
}

/// Opens the socket for the relays of other nodes.
pub(crate) fn listen_for_peers(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// All containers of a host share one queue. The kernel lowers this to `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// The kernel drops the first packet of the connection, and sends it again after a second.
    #[tokio::test]
    async fn a_full_queue_delays_a_pair_and_does_not_fail_it() {
        let listener = TcpSocket::new_v4().unwrap();
        listener.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let listener = listener.listen(1).unwrap();
        let address = listener.local_addr().unwrap().into();
        let strangers = [(); 4].map(|()| {
            let stranger = Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None).unwrap();
            // In progress.
            let _ = stranger.connect(&address);
            stranger
        });
        let pairs = Pairs(Mutex::new(Some(listener)));
        let (near, mut far) = pairs.connect().await.unwrap();
        drop(strangers);
        let near = std::net::TcpStream::from(near);
        let mut near = TcpStream::from_std(near).unwrap();
        near.write_u8(7).await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), 7);
    }
}
