//! Limits the kernel memory of connections whose receiver has stopped reading, such as paused videos and stalled uploads.
//!
//! The kernel fills the buffers of all sockets on the way: up to 4 MiB for sending and 6 to 32 MiB for receiving. Fixed
//! small buffers would slow down distant peers. So only the unsent part of a send buffer is limited, and not the bytes in
//! flight. A receive buffer depends on its sender:
//!
//! | the sender | its buffer grows | up to |
//! |---|---|---|
//! | is distant | as the kernel sees fit; it is fixed only while it is too large | its share of the [budget](crate::budget) |
//! | is nearby | by half of the bytes that are read | its share, and [`NEARBY_BUFFER_LEN`] |
//!
//! The kernel would enlarge a buffer tenfold within one read, and a nearby sender can fill it before that read returns.
//!
//! A buffer fills only while the process does not read it. So it is reserved from a read until the process waits for the
//! sender again, and idle connections reserve nothing, however large their buffers are.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd},
    sync::{Arc, LazyLock},
    time::Duration,
};

use rustix::net::{AddressFamily, SocketType, socket, sockopt};
use socket2::SockRef;
use swarmlet_sockets::options;

use crate::budget::{Budget, Distance, Reservation};

/// Enough for a millisecond at 1 Gbit/s, in which the process can add more.
const MAX_UNSENT: u32 = 128 * 1024;
/// What the send queue of the other socket holds during a stall. The kernel completes the last packet, of up to 64 KiB.
const UNSENT_LEN: usize = MAX_UNSENT as usize + 64 * 1024;
/// Zones of a region are closer than this. [`NEARBY_BUFFER_LEN`] gives a peer at this distance at least 2 Gbit/s.
const NEARBY_ROUND_TRIP: Duration = Duration::from_millis(5);
/// The receive buffer for a peer on a nearby machine. The kernel may keep half of it for its own data.
const NEARBY_BUFFER_LEN: usize = 2500 * 1024;
/// The receive buffer for a peer on this machine. A connection through the relay has this, a nearby buffer, two queues of
/// unsent bytes and a pipe on one host, and all of them must fit into 3 MiB.
const LOCAL_BUFFER_LEN: usize = 256 * 1024;
/// The size with which the kernel begins. A buffer may keep it even if the budget is used up.
const INITIAL_BUFFER_LEN: usize = 128 * 1024;
/// The size of a buffer is checked after this many bytes. The kernel enlarges it only while the process reads.
const CHECK_AFTER: usize = 32 * 1024;

/// The value of `net.core.rmem_max` that [`ReceiveLimit`] needs. The kernel doubles what a process asks for. With its
/// usual value, a limited buffer has only 416 KiB, which slows down the zones of a region.
pub const NEEDED_RMEM_MAX: usize = NEARBY_BUFFER_LEN / 2;

/// Without [`NEEDED_RMEM_MAX`], the kernel sizes the buffers for nearby senders too, until they exceed their limit.
static CAN_SIZE_BUFFERS: LazyLock<bool> = LazyLock::new(|| {
    let granted = socket(AddressFamily::UNIX, SocketType::STREAM, None).and_then(|socket| {
        sockopt::set_socket_recv_buffer_size(&socket, NEEDED_RMEM_MAX)?;
        sockopt::socket_recv_buffer_size(&socket)
    });
    !granted.is_ok_and(|len| len < NEARBY_BUFFER_LEN)
});

/// Limits the receive buffer of one socket. Short connections need no system call for it.
#[derive(Debug)]
pub struct ReceiveLimit {
    reservation: Reservation,
    /// Bytes received since the last check.
    unchecked: usize,
    /// `None` until the first check.
    buffer: Option<Box<ReceiveBuffer>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReceiveBuffer {
    len: usize,
    distance: Distance,
    sizing: Sizing,
}

/// Who chooses the size of a buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sizing {
    Kernel,
    /// The kernel had chosen `wanted`, which is not allowed.
    Limit {
        wanted: usize,
    },
    /// `wanted` follows the bytes that were read.
    Steps {
        wanted: usize,
    },
    /// See [`limit_local_receive_buffer`].
    Preset,
}

impl ReceiveLimit {
    /// A limit for a new socket.
    #[must_use]
    pub fn new(budget: &Arc<Budget>) -> Self {
        Self {
            reservation: Reservation::new(budget),
            unchecked: 0,
            buffer: None,
        }
    }

    /// Call this after each read that has returned bytes. It may be the last one for a long time.
    #[inline]
    pub fn note_read(&mut self, socket: impl AsFd, len: usize) {
        self.unchecked += len;
        if self.unchecked >= CHECK_AFTER {
            self.check(socket.as_fd());
        } else if self
            .buffer
            .as_ref()
            .is_some_and(|buffer| buffer.len > INITIAL_BUFFER_LEN)
        {
            self.reserve(socket.as_fd());
        }
    }

    /// Call this when the next bytes will be read at once, or none are expected.
    #[inline]
    pub fn note_waiting(&mut self) {
        self.reservation.set(0);
    }

    /// Asks the kernel for the size of the buffer, limits it, and reserves it. A failed call costs only memory or speed.
    pub(crate) fn check(&mut self, socket: BorrowedFd<'_>) {
        let read = std::mem::take(&mut self.unchecked);
        let len = || sockopt::socket_recv_buffer_size(socket).unwrap_or(0);
        match self.buffer.as_deref_mut() {
            Some(buffer) => match &mut buffer.sizing {
                Sizing::Kernel => buffer.len = len(),
                Sizing::Steps { wanted } => *wanted = wanted.saturating_add(read / 2),
                Sizing::Limit { .. } | Sizing::Preset => {}
            },
            None => self.buffer = Some(Box::new(ReceiveBuffer::inspect(socket, len()))),
        }
        self.reserve(socket);
    }

    /// The sender's distance and the size of the buffer, once they are known. The kernel keeps the buffer for a distant
    /// sender at two to four times the bytes of a round trip.
    pub(crate) fn buffer_len(&self) -> Option<(Distance, usize)> {
        self.buffer
            .as_ref()
            .map(|buffer| (buffer.distance, buffer.len))
    }

    fn reserve(&mut self, socket: BorrowedFd<'_>) {
        let Some(buffer) = self.buffer.as_deref_mut() else {
            return;
        };
        let next = buffer.within(self.reservation.allowed(buffer.distance));
        if next != *buffer {
            // This also fixes the size. The kernel drops what does not fit, and the peer sends it again.
            let _ = sockopt::set_socket_recv_buffer_size(socket, next.len / 2);
            let _ = match next.sizing {
                Sizing::Kernel => options::unlock_buffers(socket),
                _ if next.len > buffer.len => options::set_window_clamp(socket, next.len),
                _ => Ok(()),
            };
            *buffer = next;
        }
        self.reservation.set(next.len + UNSENT_LEN);
    }
}

impl ReceiveBuffer {
    fn inspect(socket: BorrowedFd<'_>, len: usize) -> Self {
        let round_trip = options::shortest_round_trip(socket).unwrap_or_default();
        let distance = if round_trip < NEARBY_ROUND_TRIP {
            Distance::Nearby
        } else {
            Distance::Distant
        };
        let (len, sizing) =
            if options::is_receive_buffer_locked(socket).unwrap_or(len == LOCAL_BUFFER_LEN) {
                (len, Sizing::Preset)
            } else if distance == Distance::Nearby && *CAN_SIZE_BUFFERS {
                // The first step fixes the size. It must not take back a window that the peer already has.
                (
                    0,
                    Sizing::Steps {
                        wanted: len.next_power_of_two(),
                    },
                )
            } else {
                (len, Sizing::Kernel)
            };
        Self {
            len,
            distance,
            sizing,
        }
    }

    /// The buffer that follows from this share of the budget. The share is rounded down to a power of two, so that not
    /// every change of the budget costs a system call.
    fn within(self, share: usize) -> Self {
        let mut allowed = 1 << share.max(INITIAL_BUFFER_LEN).ilog2();
        if self.distance == Distance::Nearby {
            allowed = NEARBY_BUFFER_LEN.min(allowed);
        }
        let wanted = match self.sizing {
            Sizing::Kernel => self.len,
            Sizing::Limit { wanted } => wanted,
            Sizing::Steps { wanted } => {
                let len = allowed.min(1 << wanted.ilog2());
                return Self { len, ..self };
            }
            Sizing::Preset => return self,
        };
        // Back at the size that it has chosen, the kernel continues as if it had never been interrupted.
        let (len, sizing) = if wanted <= allowed {
            (wanted, Sizing::Kernel)
        } else {
            (allowed, Sizing::Limit { wanted })
        };
        Self {
            len,
            sizing,
            ..self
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
    use super::{Distance::*, *};

    #[test]
    fn a_buffer_is_fixed_only_while_it_exceeds_its_share() {
        let limit = |kib: usize| Sizing::Limit { wanted: kib << 10 };
        let steps = |kib: usize| Sizing::Steps { wanted: kib << 10 };
        for (distance, (kib, sizing), share_kib, expected) in [
            (
                Distant,
                (32_768, Sizing::Kernel),
                65_536,
                (32_768, Sizing::Kernel),
            ),
            (
                Distant,
                (32_768, Sizing::Kernel),
                5_000,
                (4_096, limit(32_768)),
            ),
            (Distant, (300, Sizing::Kernel), 0, (128, limit(300))),
            (Distant, (128, Sizing::Kernel), 0, (128, Sizing::Kernel)),
            (Distant, (128, limit(300)), 299, (256, limit(300))),
            (Distant, (128, limit(300)), 512, (300, Sizing::Kernel)),
            (
                Nearby,
                (2_000, Sizing::Kernel),
                65_536,
                (2_000, Sizing::Kernel),
            ),
            (
                Nearby,
                (6_000, Sizing::Kernel),
                65_536,
                (2_500, limit(6_000)),
            ),
            (Nearby, (2_500, limit(6_000)), 65_536, (2_500, limit(6_000))),
            (Nearby, (2_500, limit(6_000)), 600, (512, limit(6_000))),
            (Nearby, (128, steps(300)), 65_536, (256, steps(300))),
            (Nearby, (2_048, steps(4_096)), 65_536, (2_500, steps(4_096))),
            (Nearby, (2_500, steps(9_000)), 0, (128, steps(9_000))),
            (Nearby, (256, Sizing::Preset), 0, (256, Sizing::Preset)),
        ] {
            let buffer = ReceiveBuffer {
                len: kib << 10,
                distance,
                sizing,
            };
            let next = buffer.within(share_kib << 10);
            assert_eq!(
                (next.len >> 10, next.sizing),
                expected,
                "{buffer:?}, {share_kib}"
            );
        }
    }

    #[test]
    fn the_buffer_for_a_nearby_sender_grows_in_steps_up_to_its_limit() {
        let (socket, _peer) = crate::socket::pair();
        if !*CAN_SIZE_BUFFERS {
            return eprintln!("skipped: net.core.rmem_max is too low");
        }
        let mut limit = ReceiveLimit::new(&Arc::new(Budget::new(256 << 20)));
        let first = sockopt::socket_recv_buffer_size(&socket)
            .unwrap()
            .next_power_of_two();
        let lens = [CHECK_AFTER, 2 * first, 1 << 30].map(|read| {
            limit.note_read(&socket, read);
            sockopt::socket_recv_buffer_size(&socket).unwrap()
        });
        assert_eq!(
            lens,
            [first, 2 * first, usize::MAX].map(|len| len.min(NEARBY_BUFFER_LEN))
        );
        assert_eq!(limit.buffer_len(), Some((Nearby, NEARBY_BUFFER_LEN)));
    }

    #[test]
    fn a_buffer_shrinks_while_the_budget_is_used_up_and_then_returns_to_the_kernel() {
        let (socket, _peer) = crate::socket::pair();
        let socket = socket.as_fd();
        sockopt::set_socket_recv_buffer_size(socket, 200 << 10).unwrap();
        if options::unlock_buffers(socket).is_err() {
            return eprintln!("skipped: this kernel cannot unlock a buffer");
        }
        let state = || {
            let kib = sockopt::socket_recv_buffer_size(socket).unwrap() >> 10;
            (kib, options::is_receive_buffer_locked(socket).unwrap())
        };
        let budget = Arc::new(Budget::new(16 << 20));
        let (mut limit, mut other) = (ReceiveLimit::new(&budget), Reservation::new(&budget));
        limit.buffer = Some(Box::new(ReceiveBuffer {
            len: 0,
            distance: Distant,
            sizing: Sizing::Kernel,
        }));
        limit.note_read(socket, CHECK_AFTER);
        assert_eq!(
            (state(), limit.buffer_len()),
            ((400, false), Some((Distant, 400 << 10)))
        );
        assert_eq!(other.allowed(Distant) >> 10, (16_384 - 400 - 192) / 4);
        limit.note_waiting();
        assert_eq!(other.allowed(Distant), 4 << 20);

        other.set(16 << 20);
        limit.note_read(socket, 1);
        assert_eq!(state(), (128, true));
        drop(other);
        limit.note_read(socket, CHECK_AFTER);
        assert_eq!(state(), (400, false));
    }
}
