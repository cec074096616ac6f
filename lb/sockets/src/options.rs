//! Socket options that rustix and socket2 lack.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd},
    time::Duration,
};

use libc::{c_int, socklen_t};

/// `SOCK_RCVBUF_LOCK` of linux/socket.h.
const RECEIVE_LOCK: u32 = 2;
/// The place of `tcpi_min_rtt` in `struct tcp_info`, in words of 32 bits.
const MIN_RTT_AT: usize = std::mem::offset_of!(libc::tcp_info, tcpi_min_rtt) / size_of::<u32>();

/// The shortest round trip of a TCP connection, its handshake included. Unlike the mean, it has no time spent in queues.
///
/// # Errors
///
/// The socket is not one for TCP.
pub fn shortest_round_trip(socket: BorrowedFd<'_>) -> io::Result<Duration> {
    let info: [u32; MIN_RTT_AT + 1] = get(socket, libc::IPPROTO_TCP, libc::TCP_INFO)?;
    Ok(Duration::from_micros(info[MIN_RTT_AT].into()))
}

/// Whether the size of the receive buffer was set, so that the kernel no longer adapts it.
///
/// # Errors
///
/// The kernel is older than Linux 5.14.
pub fn is_receive_buffer_locked(socket: BorrowedFd<'_>) -> io::Result<bool> {
    let [locks] = get(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK)?;
    Ok(locks & RECEIVE_LOCK != 0)
}

/// Lets the kernel adapt the sizes of both buffers again.
///
/// # Errors
///
/// The kernel is older than Linux 5.14.
pub fn unlock_buffers(socket: BorrowedFd<'_>) -> io::Result<()> {
    set(socket, libc::SOL_SOCKET, libc::SO_BUF_LOCK, 0)
}

/// Sets the largest window that a socket offers. Most kernels raise it only when they enlarge the buffer themselves.
///
/// # Errors
///
/// The socket is not one for TCP.
pub fn set_window_clamp(socket: BorrowedFd<'_>, bytes: usize) -> io::Result<()> {
    set(
        socket,
        libc::IPPROTO_TCP,
        libc::TCP_WINDOW_CLAMP,
        bytes.try_into().unwrap_or(c_int::MAX),
    )
}

fn set(socket: BorrowedFd<'_>, level: c_int, name: c_int, number: c_int) -> io::Result<()> {
    let (value, len) = (
        (&raw const number).cast(),
        size_of_val(&number) as socklen_t,
    );
    // SAFETY: the descriptor is open, and `value` points to `len` bytes, which the kernel only reads.
    check(unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, value, len) })
}

/// The first words of an option. Those that the kernel does not have are 0.
fn get<const N: usize>(socket: BorrowedFd<'_>, level: c_int, name: c_int) -> io::Result<[u32; N]> {
    let mut words = [0; N];
    let mut len = size_of_val(&words) as socklen_t;
    let value = words.as_mut_ptr().cast();
    // SAFETY: the descriptor is open, the kernel writes at most `len` bytes to `value`, and any bytes are valid words.
    check(unsafe { libc::getsockopt(socket.as_raw_fd(), level, name, value, &raw mut len) })?;
    Ok(words)
}

fn check(result: c_int) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}
