//! Accepts clients, and pauses accepting while there is no room for more.

use std::{
    collections::{HashMap, HashSet},
    os::fd::OwnedFd,
    sync::Arc,
};

use rustix::net::SocketFlags;

use super::tools::{Token, Tools};
use crate::{
    engine::{Listening, Snapshot, mailbox::Arrival},
    room::Permit,
    socket::{AcceptAdvice, advise},
    syscall::{accept_with, epoll},
};

/// Maximum number of clients to accept from one socket at a time. More would
/// delay the connected clients.
const MAX_BATCH: usize = 16;
/// Pause after an error that an immediate retry would only repeat, and between
/// two checks for room. Long enough to avoid busy looping, short enough that
/// clients do not give up.
const PAUSE_MS: u64 = 100;
/// Flags of the accepted sockets.
const ACCEPTED: SocketFlags = SocketFlags::NONBLOCK.union(SocketFlags::CLOEXEC);

/// The listening sockets of an engine.
#[derive(Default)]
pub(super) struct Acceptor {
    listening: HashMap<u32, Listener>,
    /// While this is set, no listening socket is registered.
    paused: Option<Pause>,
    /// When to retry the sockets that could not be registered.
    register_at_ms: Option<u64>,
    /// Empty between two calls; kept for its capacity.
    pub(super) accepted: Vec<Arrival>,
}

struct Listener {
    listening: Arc<Listening>,
    /// Number of clients to accept at a time. A number that is too small costs
    /// another event; one that is too large costs a system call that finds no
    /// client.
    batch: usize,
    is_registered: bool,
}

struct Pause {
    until_ms: u64,
    /// The pause is for lack of room, so the end of a connection ends it.
    for_room: bool,
}

impl Acceptor {
    /// Listens on exactly the sockets of the snapshot. Puts the clients that wait
    /// at released sockets into `accepted`.
    pub(super) fn take_over(
        &mut self,
        snapshot: &Snapshot,
        tools: &Tools,
        accepted: &mut Vec<Arrival>,
    ) {
        let wanted: HashSet<u32> = snapshot.listening.iter().map(|one| one.id).collect();
        self.listening.retain(|id, listener| {
            let stays = wanted.contains(id);
            if !stays && listener.is_registered {
                listener.deregister(tools);
                listener.accept_last(tools, accepted);
            }
            stays
        });
        for listening in &snapshot.listening {
            self.listening
                .entry(listening.id)
                .or_insert_with(|| Listener {
                    listening: Arc::clone(listening),
                    batch: 1,
                    is_registered: false,
                });
        }
        if self.paused.is_none() {
            self.register(tools);
        }
    }

    /// Accepts the clients that wait at a listening socket into `accepted`.
    pub(super) fn accept(&mut self, id: u32, tools: &Tools, accepted: &mut Vec<Arrival>) {
        let Some(listener) = self.listening.get_mut(&id) else {
            return;
        };
        let mut tries = 0;
        while tries < listener.batch {
            let Some(permit) = tools.shared().room.take() else {
                self.pause(tools, true);
                return;
            };
            match accept_with(&listener.listening.socket, ACCEPTED) {
                Ok(client) => accepted.push(listener.arrival(client, permit)),
                Err(error) => match advise(error) {
                    AcceptAdvice::AgainAtOnce => {}
                    AcceptAdvice::Wait => {
                        listener.batch = accepted.len().max(1);
                        return;
                    }
                    AcceptAdvice::Pause => {
                        tracing::warn!(%error, "cannot accept, pausing");
                        self.pause(tools, false);
                        return;
                    }
                },
            }
            tries += 1;
        }
        listener.batch = (listener.batch * 2).min(MAX_BATCH);
    }

    pub(super) fn resume_if_due(&mut self, tools: &Tools) {
        if self.due_ms().is_some_and(|at_ms| tools.now_ms >= at_ms) {
            self.resume(tools);
        }
    }

    pub(super) fn resume_if_room(&mut self, tools: &Tools) {
        if let Some(pause) = &self.paused
            && pause.for_room
            && !tools.shared().room.is_full()
        {
            self.resume(tools);
        }
    }

    pub(super) fn resumes_in_ms(&self, tools: &Tools) -> Option<u64> {
        Some(self.due_ms()?.saturating_sub(tools.now_ms))
    }

    /// When the pause ends, or when to retry failed registrations.
    fn due_ms(&self) -> Option<u64> {
        let pause = self.paused.as_ref();
        pause.map_or(self.register_at_ms, |pause| Some(pause.until_ms))
    }

    /// Removes the listening sockets from epoll. They are level-triggered, so
    /// waiting clients would otherwise keep waking the thread.
    fn pause(&mut self, tools: &Tools, for_room: bool) {
        for listener in self.listening.values_mut() {
            listener.deregister(tools);
        }
        self.paused = Some(Pause {
            until_ms: tools.now_ms + PAUSE_MS,
            for_room,
        });
    }

    fn resume(&mut self, tools: &Tools) {
        self.paused = None;
        self.register(tools);
    }

    /// Registers the sockets that are not registered yet and schedules a retry
    /// for failures. Without the retry, an engine without other work would never
    /// notice them.
    fn register(&mut self, tools: &Tools) {
        let mut is_complete = true;
        for listener in self.listening.values_mut() {
            if !listener.is_registered {
                listener.register(tools);
                is_complete &= listener.is_registered;
            }
        }
        self.register_at_ms = (!is_complete).then_some(tools.now_ms + PAUSE_MS);
    }
}

impl Listener {
    /// Exclusive: the kernel wakes one thread for each client instead of all
    /// threads.
    fn register(&mut self, tools: &Tools) {
        let flags = epoll::EventFlags::IN | epoll::EventFlags::EXCLUSIVE;
        let token = Token::Listener(self.listening.id).encode();
        match epoll::add(&tools.epoll, &self.listening.socket, token, flags) {
            Ok(()) => self.is_registered = true,
            // Other threads may still be able to accept.
            Err(error) => {
                tracing::error!(%error, "cannot register a listening socket, trying again");
            }
        }
    }

    /// Accepts the clients in the queue, after [`Listener::deregister`]. The
    /// socket may stay open in another process. The kernel wakes only one waiting
    /// thread for each client, so no other thread knows about a client for which
    /// this thread was woken.
    fn accept_last(&self, tools: &Tools, accepted: &mut Vec<Arrival>) {
        while let Some(permit) = tools.shared().room.take() {
            match accept_with(&self.listening.socket, ACCEPTED) {
                Ok(client) => accepted.push(self.arrival(client, permit)),
                Err(error) if advise(error) == AcceptAdvice::AgainAtOnce => {}
                Err(_) => return,
            }
        }
    }

    fn arrival(&self, client: OwnedFd, permit: Permit) -> Arrival {
        self.listening.gate.port.count_accepted();
        Arrival {
            client,
            gate: Arc::clone(&self.listening.gate),
            permit,
        }
    }

    fn deregister(&mut self, tools: &Tools) {
        // This fails only if the socket is not registered.
        let _ = epoll::delete(&tools.epoll, &self.listening.socket);
        self.is_registered = false;
    }
}
