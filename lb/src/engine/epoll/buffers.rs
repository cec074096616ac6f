//! Buffers for bytes in transit.
//!
//! All connections of a thread share one buffer: received bytes are sent from it
//! immediately. Only the bytes that the other side does not take are copied, so
//! an idle connection owns no buffer. Bulk data goes through a pipe instead.

use std::{ops::Range, sync::Arc};

use rustix::{
    io::{Errno, retry_on_intr},
    net::SendFlags,
    pipe::SpliceFlags,
};

use super::pipe::{Pipe, PipeFactory};
use crate::{
    budget::{Budget, Charge},
    connection::{MAX_RECEIVE, MIN_RECEIVE},
    socket::Socket,
    syscall::send,
};

/// Maximum number of remainders kept for reuse.
const POOL: usize = 64;
/// Larger buffers are freed instead of reused: one slow reader of bulk data must
/// not leave half a megabyte allocated.
const POOLED_LEN: usize = 128 * 1024;

/// Maximum number of connections in a batch.
pub(super) const PARTS: usize = 64;
/// The distance between two parts. Without the odd rest, all parts would compete for the same lines of the cache.
const PART_STRIDE: usize = MIN_RECEIVE as usize + 320;

/// The part of the shared buffer for the connection with this number in a batch.
pub(super) fn part(number: usize) -> Range<usize> {
    let start = MAX_RECEIVE + number * PART_STRIDE;
    start..start + MIN_RECEIVE as usize
}

/// The buffers that all connections of a thread share.
pub(super) struct Buffers {
    /// The shared receive buffer: room for one receive, and then the [parts](part). Unused pages take no memory.
    pub(super) scratch: Box<[u8]>,
    /// Boxed, because a connection stores only a pointer.
    #[allow(
        clippy::vec_box,
        reason = "they move between here and connections as boxes"
    )]
    pool: Vec<Box<Remainder>>,
    /// Empty pipes for reuse.
    #[allow(clippy::vec_box, reason = "as above")]
    pipes: Vec<Box<Remainder>>,
    pipe_factory: PipeFactory,
    budget: Arc<Budget>,
}

/// Received bytes that the other side has not taken yet.
#[derive(Debug)]
pub(super) struct Remainder {
    place: Place,
    /// The remainder's share of the budget. Pooled remainders have none.
    charge: Option<Charge>,
}

#[derive(Debug)]
enum Place {
    Memory { bytes: Vec<u8>, sent: usize },
    Pipe(Pipe),
}

impl Buffers {
    pub(super) fn new(budget: Arc<Budget>) -> Self {
        Self {
            scratch: vec![0; part(PARTS).start].into_boxed_slice(),
            pool: Vec::new(),
            pipes: Vec::new(),
            pipe_factory: PipeFactory::default(),
            budget,
        }
    }

    /// The engine's own bytes, which are sent before others.
    pub(super) fn own(bytes: Vec<u8>) -> Box<Remainder> {
        Box::new(Remainder::new(Place::Memory { bytes, sent: 0 }))
    }

    /// Receives into a pipe. Returns nothing if there is no pipe or nothing to
    /// receive; then receiving into memory finds the reason.
    ///
    /// # Errors
    ///
    /// The error of the socket. The kernel reports it only once: after a reset
    /// was reported here, receiving into memory would show an orderly end.
    pub(super) fn receive_into_pipe(
        &mut self,
        source: &Socket,
        limit: usize,
    ) -> Result<Option<(Box<Remainder>, usize)>, Errno> {
        let Some(mut remainder) = self.empty_pipe() else {
            return Ok(None);
        };
        let Place::Pipe(pipe) = &mut remainder.place else {
            return Ok(None);
        };
        match pipe.fill(source, limit) {
            Ok(moved) if moved > 0 => {
                remainder.charge = Some(self.budget.charge(moved));
                return Ok(Some((remainder, moved)));
            }
            // The kernel, or a sandbox around this process, does not allow this
            // call.
            Err(error @ (Errno::INVAL | Errno::NOSYS | Errno::PERM | Errno::ACCESS)) => {
                self.pipe_factory.give_up(error);
            }
            Ok(_) | Err(Errno::AGAIN | Errno::NOMEM | Errno::NOBUFS) => self.pipes.push(remainder),
            Err(error) => {
                self.pipes.push(remainder);
                return Err(error);
            }
        }
        Ok(None)
    }

    fn empty_pipe(&mut self) -> Option<Box<Remainder>> {
        match self.pipes.pop() {
            Some(remainder) => Some(remainder),
            None => Some(Box::new(Remainder::new(Place::Pipe(
                self.pipe_factory.make()?,
            )))),
        }
    }

    /// Closes the empty pipes, because there may be no more bulk data.
    pub(super) fn drop_pipes(&mut self) {
        self.pipes.clear();
    }

    /// Copies a part of the shared buffer.
    pub(super) fn keep(&mut self, from: usize, to: usize) -> Box<Remainder> {
        let mut remainder = self.pool.pop().unwrap_or_else(|| Self::own(Vec::new()));
        if let Place::Memory { bytes, .. } = &mut remainder.place {
            bytes.extend_from_slice(&self.scratch[from..to]);
        }
        remainder.charge = Some(self.budget.charge(to - from));
        remainder
    }

    /// Returns a completely sent remainder to the pool.
    pub(super) fn give_back(&mut self, mut remainder: Box<Remainder>) {
        remainder.charge = None;
        match &mut remainder.place {
            Place::Memory { bytes, sent } => {
                if self.pool.len() < POOL && bytes.capacity() <= POOLED_LEN {
                    bytes.clear();
                    *sent = 0;
                    self.pool.push(remainder);
                }
            }
            Place::Pipe(_) => self.pipes.push(remainder),
        }
    }
}

impl Remainder {
    fn new(place: Place) -> Self {
        Self {
            place,
            charge: None,
        }
    }

    /// Number of unsent bytes.
    pub(super) fn len(&self) -> usize {
        match &self.place {
            Place::Memory { bytes, sent } => bytes.len() - sent,
            Place::Pipe(pipe) => pipe.held(),
        }
    }

    /// Copies the unsent bytes to the beginning of a buffer, so that more can
    /// follow them. Returns their number. Never called for a pipe, which holds
    /// no bytes of the engine's own.
    pub(super) fn copy_to(&self, buffer: &mut [u8]) -> usize {
        match &self.place {
            Place::Memory { bytes, sent } => {
                let unsent = &bytes[*sent..];
                buffer[..unsent.len()].copy_from_slice(unsent);
                unsent.len()
            }
            Place::Pipe(_) => 0,
        }
    }

    /// Sends as many bytes as the socket accepts. Returns their number.
    pub(super) fn send_to(&mut self, sink: &Socket, flags: SendFlags) -> Result<usize, Errno> {
        match &mut self.place {
            Place::Memory { bytes, sent } => {
                let count = match retry_on_intr(|| send(sink, &bytes[*sent..], flags)) {
                    Ok(count) => count,
                    Err(Errno::AGAIN) => 0,
                    Err(error) => return Err(error),
                };
                *sent += count;
                Ok(count)
            }
            Place::Pipe(pipe) => {
                let more = if flags.contains(SendFlags::MORE) {
                    SpliceFlags::MORE
                } else {
                    SpliceFlags::empty()
                };
                pipe.drain(sink, more)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::{
        event::{PollFd, PollFlags, Timespec, poll},
        net::RecvFlags,
    };

    use super::*;
    use crate::{
        socket::{pair, reset_when_closed},
        syscall::recv,
    };

    fn until_readable(socket: &Socket) {
        let patience = Timespec {
            tv_sec: 20,
            tv_nsec: 0,
        };
        let mut asked = [PollFd::new(socket, PollFlags::IN)];
        assert_eq!(poll(&mut asked, Some(&patience)), Ok(1));
    }

    #[test]
    fn a_reset_is_told_and_not_taken_for_an_end() {
        let mut buffers = Buffers::new(Arc::new(Budget::new(1 << 20)));
        let (near, far) = pair();
        let piped = buffers.receive_into_pipe(&near, MAX_RECEIVE);
        assert!(piped.unwrap().is_none(), "nothing is there yet");
        reset_when_closed(&far).unwrap();
        drop(far);
        until_readable(&near);
        let error = buffers.receive_into_pipe(&near, MAX_RECEIVE).unwrap_err();
        assert_eq!(error, Errno::CONNRESET);
        // A second receive would report this as the end.
        let again = recv(&near, &mut [0; 9], RecvFlags::empty());
        assert_eq!(again.map(|(count, _)| count), Ok(0));

        let (near, far) = pair();
        drop(far);
        until_readable(&near);
        let piped = buffers.receive_into_pipe(&near, MAX_RECEIVE);
        assert!(piped.unwrap().is_none(), "to receive into memory tells");
        assert_eq!(buffers.pipes.len(), 1);
    }
}
