//! The system calls of the data path in one place, so that tests can inject
//! faults between the engine and the kernel.
//!
//! In all other builds these are re-exports of the real calls and cost nothing.
//! In tests, `faulty` does what Linux may do under bad conditions: it runs out
//! of descriptors, memory or ports, interrupts calls, moves fewer bytes than
//! requested, or reports that a peer has gone.

#[cfg(test)]
pub(crate) mod faulty;

#[cfg(test)]
pub(crate) use faulty::{
    accept_with, connect, epoll, open_ring, recv, run_batch, send, shutdown, socket_with, spawn,
    splice_from, splice_to,
};
use rustix::{
    io::{Errno, retry_on_intr},
    net::{RecvFlags, SendFlags},
};
use swarmlet_sockets::{Call, Direction};
#[cfg(not(test))]
pub(crate) use {
    plain::{open_ring, run_batch, spawn, splice_from, splice_to},
    rustix::{
        event::epoll,
        net::{accept_with, connect, recv, send, shutdown, socket_with},
    },
};

/// The result of a call. Unless a ring has completed the call, it is executed now. An interrupted call is repeated: it is
/// not blocked, so no event would follow.
#[inline]
pub(crate) fn finish_call(call: &Call<'_>, buffer: &mut [u8]) -> Result<usize, Errno> {
    let bytes = &mut buffer[call.bytes.clone()];
    match call
        .result
        .map(|result| result.map_err(Errno::from_raw_os_error))
    {
        None | Some(Err(Errno::INTR)) => retry_on_intr(|| match call.direction {
            Direction::Receive => Ok(recv(call.socket, &mut *bytes, RecvFlags::empty())?.0),
            direction => send(call.socket, bytes, send_flags(direction)),
        }),
        Some(result) => result,
    }
}

/// The flags with which a ring would send.
pub(crate) fn send_flags(direction: Direction) -> SendFlags {
    match direction {
        Direction::SendMore => SendFlags::NOSIGNAL | SendFlags::MORE,
        Direction::Send | Direction::Receive => SendFlags::NOSIGNAL,
    }
}

mod plain {
    use std::{
        io,
        os::fd::AsFd,
        thread::{Builder, JoinHandle},
    };

    use rustix::{
        io::Result,
        pipe::{SpliceFlags, splice},
    };
    use swarmlet_sockets::{Call, Ring};

    pub(crate) fn open_ring(capacity: u32) -> io::Result<Ring> {
        Ring::new(capacity)
    }

    pub(crate) fn run_batch(ring: &mut Ring, buffer: &mut [u8], calls: &mut [Call<'_>]) {
        ring.run(buffer, calls);
    }

    /// Moves received bytes of a socket into a pipe.
    #[inline]
    pub(crate) fn splice_from(
        socket: impl AsFd,
        pipe: impl AsFd,
        len: usize,
        flags: SpliceFlags,
    ) -> Result<usize> {
        splice(socket, None, pipe, None, len, flags)
    }

    /// Sends the bytes in a pipe to a socket.
    #[inline]
    pub(crate) fn splice_to(
        socket: impl AsFd,
        pipe: impl AsFd,
        len: usize,
        flags: SpliceFlags,
    ) -> Result<usize> {
        splice(pipe, None, socket, None, len, flags)
    }

    /// Starts a thread that uses these calls.
    pub(crate) fn spawn(
        name: String,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<JoinHandle<()>> {
        Builder::new().name(name).spawn(work)
    }
}

#[cfg(test)]
mod tests;
