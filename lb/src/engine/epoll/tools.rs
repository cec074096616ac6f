//! What the connections and listeners of one thread share.

use std::{collections::VecDeque, io, os::fd::OwnedFd, sync::Arc, time::Instant};

use tokio::task::AbortHandle;

use super::{buffers::Buffers, round::Round};
use crate::{
    connection::{Limits, Side},
    engine::{
        Context,
        mailbox::{Bypassed, Mailbox},
        slab::{GENERATIONS, Key},
        wheel::Wheel,
    },
    extension::Connecting,
    shared::Shared,
    socket::Socket,
    syscall::epoll,
    tcp_info::TcpInfoReader,
};

/// Generations of tokens that do not belong to connections.
const LISTENER: u32 = u32::MAX;
const MAILBOX: u32 = u32::MAX - 1;
const _: () = assert!(MAILBOX >= GENERATIONS && MAILBOX < LISTENER);

/// Everything that is needed to drive a connection, except the connection.
pub(super) struct Tools {
    pub(super) context: Context,
    pub(super) epoll: OwnedFd,
    pub(super) limits: Limits,
    pub(super) started: Instant,
    pub(super) now_ms: u64,
    pub(super) wheel: Wheel,
    pub(super) buffers: Buffers,
    pub(super) tcp_info: TcpInfoReader,
    /// Connections with bulk data that wait for their turn.
    pub(super) runnable: VecDeque<Key>,
    /// Connections whose moved bytes are not in the counters yet. Updating the
    /// counters for each message would cost more than moving it.
    pub(super) uncounted: Vec<Key>,
    pub(super) uncounted_since_ms: u64,
    pub(super) connections: usize,
    pub(super) round: Round,
}

/// A connect through the extension. Dropping this value ends the attempt, so that others can have its
/// place in the extension's queue.
pub(super) struct Awaited(AbortHandle);

impl Drop for Awaited {
    fn drop(&mut self) {
        // No effect if there is a result.
        self.0.abort();
    }
}

/// The subject of an event, as returned by the kernel.
pub(super) enum Token {
    Mailbox,
    Listener(u32),
    Connection(Key, Side),
}

impl Context {
    pub(super) fn mailbox(&self) -> &Mailbox {
        &self.mailboxes[self.number]
    }
}

impl Tools {
    pub(super) fn new(context: Context, epoll: OwnedFd) -> Self {
        Self {
            limits: Limits::new(&context.shared.timeouts, context.shared.silence()),
            epoll,
            started: Instant::now(),
            now_ms: 0,
            wheel: Wheel::new(),
            buffers: Buffers::new(Arc::clone(&context.shared.budget)),
            tcp_info: TcpInfoReader::opened(),
            runnable: VecDeque::new(),
            uncounted: Vec::new(),
            uncounted_since_ms: 0,
            connections: 0,
            round: Round::default(),
            context,
        }
    }

    pub(super) fn mailbox(&self) -> &Mailbox {
        self.context.mailbox()
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.context.shared
    }

    pub(super) fn read_clock(&mut self) {
        self.now_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
    }

    /// Waits for a connect through the extension, for a connection that has chosen its endpoint at
    /// `begun`.
    pub(super) fn await_bypass(&self, connecting: Connecting, key: Key, begun: Instant) -> Awaited {
        let context = self.context.clone();
        let awaiting = self.shared().runtime.spawn(async move {
            let connected = connecting.await;
            context.mailbox().post_bypassed(Bypassed {
                key,
                begun,
                connected: connected.map(Socket::connected).map_err(Into::into),
            });
        });
        Awaited(awaiting.abort_handle())
    }

    pub(super) fn set_connections(&mut self, connections: usize) {
        self.connections = connections;
        self.mailbox().set_load(connections);
    }

    pub(super) fn register(
        &self,
        socket: impl std::os::fd::AsFd,
        key: Key,
        side: Side,
    ) -> io::Result<()> {
        use epoll::EventFlags;
        let flags =
            EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::PRI | EventFlags::ET;
        let token = Token::Connection(key, side).encode();
        Ok(epoll::add(&self.epoll, socket, token, flags)?)
    }
}

impl Token {
    pub(super) fn encode(&self) -> epoll::EventData {
        let (high, low) = match self {
            Self::Mailbox => (MAILBOX, 0),
            Self::Listener(id) => (LISTENER, *id),
            Self::Connection(key, side) => {
                let side = u32::from(*side == Side::Endpoint);
                (key.generation, key.index << 1 | side)
            }
        };
        epoll::EventData::new_u64(u64::from(high) << 32 | u64::from(low))
    }

    pub(super) fn decode(data: u64) -> Self {
        let [a, b, c, d, e, f, g, h] = data.to_be_bytes();
        let (high, low) = (
            u32::from_be_bytes([a, b, c, d]),
            u32::from_be_bytes([e, f, g, h]),
        );
        match high {
            MAILBOX => Self::Mailbox,
            LISTENER => Self::Listener(low),
            generation => {
                let side = if low & 1 == 0 {
                    Side::Client
                } else {
                    Side::Endpoint
                };
                let index = low >> 1;
                Self::Connection(Key { index, generation }, side)
            }
        }
    }
}
