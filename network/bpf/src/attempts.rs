//! Shows the first packet of each TCP connection that arrives at an interface.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::net::netdevice::name_to_index;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use socket2::{SockFilter, SockRef};

use crate::syscall;

/// Enough for the longest headers of IP and TCP.
pub const ATTEMPT_LEN: usize = 128;

/// Opens a non-blocking socket from which each packet that opens a TCP connection can be read, from
/// its IP header on. The kernel handles the packet as well. Reading fails once the interface is gone.
///
/// # Errors
///
/// If there is no such interface, or without CAP_NET_RAW.
pub fn connection_attempts(interface: &str) -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    // Without a protocol, nothing arrives before the filter is attached.
    let socket = socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, None)?;
    SockRef::from(&socket).attach_filter(&filter())?;
    let index = name_to_index(&socket, interface)?;
    syscall::bind_to_interface(&socket, index)?;
    Ok(socket)
}

/// Makes a listening TCP socket drop every SYN that has not come through loopback. Recent kernels ask for CAP_NET_ADMIN.
pub(crate) fn admit_only_loopback(listener: BorrowedFd<'_>) -> io::Result<()> {
    const INTERFACE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_IFINDEX).cast_unsigned();
    let program = [
        // Packets begin with the TCP header. Accepted sockets inherit the filter, so all but SYNs pass.
        SockFilter::new(0x30, 0, 0, 13),
        SockFilter::new(0x45, 0, 2, 0x02),
        // Loopback is the first interface of every network namespace.
        SockFilter::new(0x20, 0, 0, INTERFACE),
        SockFilter::new(0x15, 0, 1, 1),
        SockFilter::new(0x06, 0, 0, u32::MAX),
        SockFilter::new(0x06, 0, 0, 0),
    ];
    SockRef::from(&listener).attach_filter(&program)
}

/// A classic BPF program: code, relative jumps if true and if false, operand.
fn filter() -> [SockFilter; 12] {
    const PACKET_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE).cast_unsigned();
    [
        // For this host. A bridge in promiscuous mode also shows connections between containers.
        (0x30, 0, 0, PACKET_TYPE),
        (0x15, 0, 9, libc::PACKET_HOST.into()),
        // TCP, and no later fragment.
        (0x30, 0, 0, 9),
        (0x15, 0, 7, libc::IPPROTO_TCP.cast_unsigned()),
        (0x28, 0, 0, 6),
        (0x45, 5, 0, 0x1fff),
        // After the IP header: the flags are SYN without ACK.
        (0xb1, 0, 0, 0),
        (0x50, 0, 0, 13),
        (0x54, 0, 0, 0x12),
        (0x15, 0, 1, 0x02),
        (0x06, 0, 0, ATTEMPT_LEN as u32),
        (0x06, 0, 0, 0),
    ]
    .map(|(code, if_true, if_false, operand)| SockFilter::new(code, if_true, if_false, operand))
}
