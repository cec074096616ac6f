//! Reads and writes many sockets with one `io_uring_enter`.
//!
//! Every operation has `MSG_DONTWAIT`, so it completes within the call, with `EAGAIN` if its socket is not ready. The
//! kernel therefore holds neither a buffer nor a descriptor once [`Ring::run`] has returned.

use std::{
    io,
    ops::Range,
    os::fd::{AsRawFd, BorrowedFd},
};

use io_uring::{IoUring, opcode, squeue, types::Fd};

/// A ring that only the thread that has created it may use.
pub struct Ring {
    /// `None` after a failure. Its queue may have entries that point to memory of an earlier call.
    ring: Option<IoUring>,
}

/// One `recv` or `send`.
#[derive(Debug, Clone)]
pub struct Call<'a> {
    /// Stays open until the call has completed.
    pub socket: BorrowedFd<'a>,
    /// Whether the bytes are read or written.
    pub direction: Direction,
    /// The part of the buffer that is filled or sent.
    pub bytes: Range<usize>,
    /// Set by [`Ring::run`]: the number of moved bytes, or the error number.
    pub result: Option<Result<usize, i32>>,
}

/// The kind of a [`Call`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// `recv`.
    Receive,
    /// `send`, without SIGPIPE.
    Send,
    /// `send` with `MSG_MORE`.
    SendMore,
}

impl Ring {
    /// Creates a ring for up to `capacity` calls at a time.
    ///
    /// # Errors
    ///
    /// The kernel is older than Linux 6.1, or io_uring is forbidden.
    pub fn new(capacity: u32) -> io::Result<Self> {
        let mut ring = IoUring::builder();
        ring.setup_single_issuer()
            .setup_defer_taskrun()
            .setup_submit_all();
        Ok(Self {
            ring: Some(ring.build(capacity)?),
        })
    }

    /// Executes the calls that have no result yet, in their order. A call that is left without one was not executed: it
    /// exceeded the capacity, or the kernel has refused the batch.
    ///
    /// # Panics
    ///
    /// A call's bytes are outside the buffer.
    pub fn run(&mut self, buffer: &mut [u8], calls: &mut [Call<'_>]) {
        // Taken, so that a panic drops the ring with its entries.
        let Some(mut ring) = self.ring.take() else {
            return;
        };
        let (start, len) = (buffer.as_mut_ptr(), buffer.len());
        let mut queue = ring.submission();
        for (index, call) in calls
            .iter()
            .enumerate()
            .filter(|(_, call)| call.result.is_none())
        {
            assert!(call.bytes.start <= call.bytes.end && call.bytes.end <= len);
            let entry = call.entry(start).user_data(index as u64);
            // SAFETY: the socket and the buffer are borrowed for this function, and nothing else uses the buffer meanwhile.
            // Before the function returns, the entry has completed, or the ring is dropped without having submitted it.
            if unsafe { queue.push(&entry) }.is_err() {
                break;
            }
        }
        let queued = queue.len();
        drop(queue);
        // The kernel waits only if it has taken all entries. It refuses them for lack of memory, or in a sandbox.
        let submitted = ring.submit_and_wait(queued).unwrap_or(0);
        let mut completed = 0;
        loop {
            for entry in ring.completion() {
                let result = usize::try_from(entry.result()).or(Err(-entry.result()));
                calls[entry.user_data() as usize].result = Some(result);
                completed += 1;
            }
            if completed >= submitted {
                break;
            }
            // SAFETY: this submits nothing, and has no argument that points to memory.
            // Whatever the result, the loop must not end while the kernel may use the buffer.
            let _ = unsafe {
                ring.submitter()
                    .enter::<libc::sigset_t>(0, 1, GET_EVENTS, None)
            };
        }
        self.ring = (submitted == queued).then_some(ring);
    }
}

const GET_EVENTS: u32 = io_uring::EnterFlags::GETEVENTS.bits();

impl Call<'_> {
    fn entry(&self, buffer: *mut u8) -> squeue::Entry {
        let (socket, start) = (
            Fd(self.socket.as_raw_fd()),
            buffer.wrapping_add(self.bytes.start),
        );
        let len = u32::try_from(self.bytes.len()).unwrap_or(u32::MAX);
        let send = |more| {
            let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL | more;
            opcode::Send::new(socket, start, len).flags(flags).build()
        };
        match self.direction {
            Direction::Receive => opcode::Recv::new(socket, start, len)
                .flags(libc::MSG_DONTWAIT)
                .build(),
            Direction::Send => send(0),
            Direction::SendMore => send(libc::MSG_MORE),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        os::{fd::AsFd, unix::net::UnixStream},
    };

    use super::*;

    fn call(socket: &UnixStream, direction: Direction, bytes: Range<usize>) -> Call<'_> {
        Call {
            socket: socket.as_fd(),
            direction,
            bytes,
            result: None,
        }
    }

    #[test]
    fn each_call_gets_its_own_result_and_none_waits() {
        let Ok(mut ring) = Ring::new(4) else {
            return eprintln!("skipped: this machine refuses io_uring");
        };
        // These sockets block, and still no call may.
        let [(silent, _quiet), (ready, mut talker), (broken, _)] =
            [(); 3].map(|()| UnixStream::pair().unwrap());
        talker.write_all(b"abc").unwrap();
        let mut buffer = *b"......xy";
        let mut calls = [
            call(&silent, Direction::Receive, 0..1),
            Call {
                result: Some(Err(libc::EINTR)),
                ..call(&ready, Direction::Receive, 0..1)
            },
            call(&ready, Direction::Receive, 1..6),
            call(&ready, Direction::Send, 6..8),
            call(&broken, Direction::Send, 6..8),
            call(&ready, Direction::Send, 0..8),
        ];
        broken.shutdown(std::net::Shutdown::Write).unwrap();
        ring.run(&mut buffer, &mut calls);
        let expected = [
            Err(libc::EAGAIN),
            Err(libc::EINTR),
            Ok(3),
            Ok(2),
            Err(libc::EPIPE),
        ]
        .map(Some);
        assert_eq!(calls.each_ref().map(|call| call.result)[..5], expected);
        assert_eq!(calls[5].result, None, "beyond the capacity");
        ring.run(&mut buffer, &mut calls);
        let mut sent = [0; 10];
        talker.read_exact(&mut sent).unwrap();
        assert_eq!(&sent, b"xy.abc..xy");
    }
}
