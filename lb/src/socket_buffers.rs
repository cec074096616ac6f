//! Limits the kernel memory of a connection whose receiver has stopped reading, such as a paused video.
//!
//! The kernel fills the buffers of all sockets on the way: up to 4 MiB for sending and 6 to 32 MiB for receiving. Fixed
//! small buffers would slow down distant peers. So only the unsent part of a send buffer is limited, and not the bytes in
//! flight. A receive buffer grows as usual, and is fixed once it is large.

use std::{io, os::fd::AsFd, sync::LazyLock};

use rustix::net::{AddressFamily, SocketType, socket, sockopt};
use socket2::SockRef;

/// Enough for a millisecond at 1 Gbit/s, in which the process can add more.
const MAX_UNSENT: u32 = 128 * 1024;
/// The receive buffer for a peer on another machine. 200 Mbit/s with a round trip of 50 ms need a window of 1.2 MiB, and
/// the kernel may keep half of the buffer for its own data.
const REMOTE_BUFFER_LEN: usize = 2500 * 1024;
/// The receive buffer for a peer on this machine. A connection through the relay has this, a remote buffer, two queues of
/// unsent bytes and a pipe on one host, and all of them must fit into 3 MiB.
const LOCAL_BUFFER_LEN: usize = 256 * 1024;
/// A receive buffer is checked after this many KiB. The kernel enlarges it only while the process reads.
const CHECK_AFTER_KIB: u8 = 128;
/// A receive buffer of this size is checked after every read, because one more step of growth may pass the limit.
const NEAR_LIMIT_LEN: usize = 512 * 1024;

/// The value of `net.core.rmem_max` that [`ReceiveLimit`] needs. The kernel doubles what a process asks for.
pub const NEEDED_RMEM_MAX: usize = REMOTE_BUFFER_LEN / 2;

/// With a lower `net.core.rmem_max`, the kernel would fix the buffer at a size that slows down distant peers.
static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
    let granted = socket(AddressFamily::UNIX, SocketType::STREAM, None).and_then(|socket| {
        sockopt::set_socket_recv_buffer_size(&socket, NEEDED_RMEM_MAX)?;
        sockopt::socket_recv_buffer_size(&socket)
    });
    let is_refused = granted.is_ok_and(|len| len < REMOTE_BUFFER_LEN);
    if is_refused {
        tracing::warn!(
            "cannot limit the receive buffers of paused connections: set net.core.rmem_max to {NEEDED_RMEM_MAX} or more, \
             and restart the balancer"
        );
    }
    !is_refused
});

/// Limits the receive buffer of one socket. Short connections need no system call for it.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReceiveLimit {
    /// Received since the last check; [`u8::MAX`] once no check is needed.
    unchecked_kib: u8,
}

impl ReceiveLimit {
    /// Counts a read, and returns whether [`ReceiveLimit::apply`] must follow.
    #[inline]
    pub fn is_due(&mut self, received: usize) -> bool {
        if self.unchecked_kib == u8::MAX {
            return false;
        }
        let kib = usize::from(self.unchecked_kib) + received.div_ceil(1024);
        self.unchecked_kib =
            u8::try_from(kib).map_or(CHECK_AFTER_KIB, |kib| kib.min(CHECK_AFTER_KIB));
        self.unchecked_kib == CHECK_AFTER_KIB
    }

    /// Fixes the buffer once it has reached the limit. The window of a fixed buffer stops growing, so fixing it earlier
    /// would keep a distant peer at a small window.
    pub fn apply(&mut self, socket: impl AsFd) {
        self.unchecked_kib = match sockopt::socket_recv_buffer_size(&socket) {
            Ok(..NEAR_LIMIT_LEN) => 0,
            Ok(NEAR_LIMIT_LEN..REMOTE_BUFFER_LEN) => CHECK_AFTER_KIB,
            _ => u8::MAX,
        };
        if self.unchecked_kib == u8::MAX && *IS_ALLOWED {
            // A failure costs only memory.
            let _ = sockopt::set_socket_recv_buffer_size(&socket, NEEDED_RMEM_MAX);
        }
    }
}

/// Limits the bytes that wait for the peer's window. Accepted sockets inherit this from their listener.
///
/// # Errors
///
/// The socket is not one for TCP.
pub fn limit_unsent(socket: impl AsFd) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_notsent_lowat(MAX_UNSENT)
}

/// Limits the receive buffer of a socket whose peer is on this machine.
///
/// # Errors
///
/// The descriptor is not a socket.
pub fn limit_local_receive_buffer(socket: impl AsFd) -> io::Result<()> {
    Ok(sockopt::set_socket_recv_buffer_size(
        socket,
        LOCAL_BUFFER_LEN / 2,
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_follow_the_received_bytes_until_the_buffer_is_large() {
        let (socket, _peer) = crate::socket::pair();
        let mut limit = ReceiveLimit::default();
        assert_eq!(
            [100_000, 1, 100_000].map(|len| limit.is_due(len)),
            [false, false, true]
        );
        limit.apply(&socket);
        assert!(!limit.is_due(1) && limit.is_due(usize::from(u16::MAX) << 8));
        // A buffer below the limit is left to grow.
        sockopt::set_socket_recv_buffer_size(&socket, REMOTE_BUFFER_LEN / 3).unwrap();
        let len = sockopt::socket_recv_buffer_size(&socket).unwrap();
        limit.apply(&socket);
        assert_eq!(sockopt::socket_recv_buffer_size(&socket).unwrap(), len);
        assert_eq!(limit.is_due(1), len >= NEAR_LIMIT_LEN);
        sockopt::set_socket_recv_buffer_size(&socket, 4 * REMOTE_BUFFER_LEN).unwrap();
        limit.apply(&socket);
        assert!(sockopt::socket_recv_buffer_size(&socket).unwrap() <= REMOTE_BUFFER_LEN);
        assert_eq!(limit.is_due(1 << 20), !*IS_ALLOWED);
    }
}
