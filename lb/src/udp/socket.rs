//! System calls for datagrams.
//!
//! A published socket usually has no address. An answer must come from the address that the client used, or the client
//! drops it. The kernel tells and takes this address in a control message (`IP_PKTINFO`).

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::fd::{AsRawFd, OwnedFd},
};

use nix::{
    libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg,
        setsockopt, sockopt,
    },
};
use rustix::net::{RecvFlags, recvfrom};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

/// Bytes that wait in a published socket during a burst, or while no balancer runs. The kernel lowers it to
/// `net.core.rmem_max`.
pub(super) const RECEIVE_BUFFER: usize = 4 << 20;

/// The two ends of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Ends {
    pub(super) client: SocketAddr,
    /// The address of this machine that the client used.
    pub(super) local: IpAddr,
}

/// Room for one control message, aligned like its header.
#[repr(align(8))]
struct Control([u8; 64]);

/// Binds a published socket. Without `SO_REUSEADDR`, which would let two programs share a UDP port.
pub(crate) fn bind(address: SocketAddr) -> io::Result<OwnedFd> {
    let socket = open(address)?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    let socket = OwnedFd::from(socket);
    report_local_address(&socket, address)?;
    rustix::net::bind(&socket, &address)?;
    Ok(socket)
}

/// Asks the kernel for the local address of each datagram.
pub(crate) fn report_local_address(socket: &OwnedFd, address: SocketAddr) -> io::Result<()> {
    match address {
        SocketAddr::V4(_) => Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?),
        SocketAddr::V6(_) => Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?),
    }
}

/// Opens the socket of a flow. It is not connected, because a task may answer from any port. It must therefore ask for
/// ICMP errors, and stays ready until [`take_error`] has removed them.
pub(super) fn for_flow(endpoint: SocketAddr) -> io::Result<UdpSocket> {
    let socket = open(endpoint)?;
    match endpoint {
        SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?,
        SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvErr, &true)?,
    }
    Ok(socket.into())
}

/// Removes the oldest error of a flow's socket, and returns the destination of the datagram that has caused it.
pub(super) fn take_error(socket: &UdpSocket) -> Option<SocketAddr> {
    let (.., destination) = recvfrom(socket, &mut [0_u8; 1], RecvFlags::ERRQUEUE).ok()?;
    destination?.try_into().ok()
}

/// Connects a free port of the address that a client has used to that client.
pub(super) fn connect(ends: Ends) -> io::Result<UdpSocket> {
    let socket = open(ends.client)?;
    socket.bind(&SocketAddr::new(ends.local, 0).into())?;
    socket.connect(&ends.client.into())?;
    Ok(socket.into())
}

fn open(family_of: SocketAddr) -> io::Result<Socket> {
    Socket::new(
        Domain::for_address(family_of),
        Type::DGRAM.nonblocking(),
        None,
    )
}

/// Receives a client's datagram from a published socket, and returns its length. Returns `None` for a broadcast or a
/// multicast: every node would forward it.
pub(super) fn receive(socket: &OwnedFd, buffer: &mut [u8]) -> io::Result<Option<(usize, Ends)>> {
    let mut control = Control([0; 64]);
    let mut parts = [IoSliceMut::new(buffer)];
    let (fd, flags) = (socket.as_raw_fd(), MsgFlags::empty());
    let message = recvmsg::<SockaddrStorage>(fd, &mut parts, Some(&mut control.0), flags)?;
    let client = message.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
    });
    let local = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            let (destination, interface) = (info.ipi_addr.s_addr, info.ipi_spec_dst.s_addr);
            (destination == interface).then(|| IpAddr::from(destination.to_ne_bytes()))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            Some(IpAddr::from(info.ipi6_addr.s6_addr)).filter(|ip| !ip.is_multicast())
        }
        _ => None,
    });
    let ends = client
        .zip(local)
        .map(|(client, local)| Ends { client, local });
    Ok(ends.map(|ends| (message.bytes, ends)))
}

/// Sends a datagram to a client, from the address that it used.
pub(super) fn answer(socket: &OwnedFd, datagram: &[u8], ends: Ends) -> io::Result<()> {
    let send = |source| {
        let (fd, client) = (socket.as_raw_fd(), SockaddrStorage::from(ends.client));
        let parts = [IoSlice::new(datagram)];
        sendmsg(fd, &parts, &[source], MsgFlags::empty(), Some(&client))
    };
    match ends.local {
        IpAddr::V4(local) => send(ControlMessage::Ipv4PacketInfo(&source_v4(local)))?,
        IpAddr::V6(local) => send(ControlMessage::Ipv6PacketInfo(&source_v6(local)))?,
    };
    Ok(())
}

fn source_v4(local: Ipv4Addr) -> in_pktinfo {
    in_pktinfo {
        ipi_ifindex: 0,
        ipi_spec_dst: in_addr {
            s_addr: u32::from_ne_bytes(local.octets()),
        },
        ipi_addr: in_addr { s_addr: 0 },
    }
}

fn source_v6(local: Ipv6Addr) -> in6_pktinfo {
    in6_pktinfo {
        ipi6_addr: in6_addr {
            s6_addr: local.octets(),
        },
        ipi6_ifindex: 0,
    }
}
