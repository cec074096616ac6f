//! Waits for socket events.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};

use rustix::{
    buffer::spare_capacity,
    event::{Timespec, epoll},
    io::Errno,
};

/// Maximum number of events to fetch at a time.
const BATCH: usize = 256;

/// A change of a socket's state.
#[derive(Clone, Copy)]
pub(crate) struct Event {
    /// The key that the socket was added with.
    pub(crate) key: usize,
    flags: epoll::EventFlags,
}

impl Event {
    /// Whether the socket accepts bytes, or its connect has ended.
    pub(crate) fn writable(self) -> bool {
        self.flags
            .intersects(epoll::EventFlags::OUT | epoll::EventFlags::ERR | epoll::EventFlags::HUP)
    }

    /// Whether there is something to receive, including an end or an error.
    pub(crate) fn readable(self) -> bool {
        self.flags.intersects(
            epoll::EventFlags::IN
                | epoll::EventFlags::RDHUP
                | epoll::EventFlags::ERR
                | epoll::EventFlags::HUP,
        )
    }

    /// Whether the other side has sent its last byte. Then a short receive does not mean
    /// that the end was reached.
    pub(crate) fn ended(self) -> bool {
        self.flags
            .intersects(epoll::EventFlags::RDHUP | epoll::EventFlags::HUP)
    }
}

/// An epoll instance.
pub(crate) struct Poller {
    epoll: OwnedFd,
    events: Vec<epoll::Event>,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            events: Vec::with_capacity(BATCH),
        })
    }

    /// Reports each change of a socket once (edge-triggered).
    pub(crate) fn add(&self, socket: impl AsFd, key: usize) -> io::Result<()> {
        let flags = epoll::EventFlags::IN
            | epoll::EventFlags::OUT
            | epoll::EventFlags::RDHUP
            | epoll::EventFlags::ET;
        self.register(socket, key, flags)
    }

    /// Reports as long as there is something to receive or accept (level-triggered).
    pub(crate) fn add_source(&self, source: impl AsFd, key: usize) -> io::Result<()> {
        self.register(source, key, epoll::EventFlags::IN)
    }

    fn register(&self, source: impl AsFd, key: usize, flags: epoll::EventFlags) -> io::Result<()> {
        let data = epoll::EventData::new_u64(key as u64);
        Ok(epoll::add(&self.epoll, source, data, flags)?)
    }

    /// Waits for events or until `timeout`, and returns the events.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Vec<Event>> {
        let timeout = timeout.map(|timeout| Timespec {
            tv_sec: timeout.as_secs() as i64,
            tv_nsec: timeout.subsec_nanos().into(),
        });
        self.events.clear();
        match epoll::wait(
            &self.epoll,
            spare_capacity(&mut self.events),
            timeout.as_ref(),
        ) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let event = |event: &epoll::Event| Event {
            key: event.data.u64() as usize,
            flags: event.flags,
        };
        Ok(self.events.iter().map(event).collect())
    }
}
