//! One connection's sockets and buffers. Executes the operations that the state machine
//! asks for.

mod connecting;
mod relaying;

use std::{io, ops::Range, sync::Arc};

use rustix::{event::epoll::EventFlags, io::Errno, net::Shutdown};
use swarmlet_sockets::Direction;

pub(super) use self::relaying::{Transfer, Turn};
use super::{
    buffers::Remainder,
    round::Traffic,
    tools::{Awaited, Tools},
};
use crate::{
    access::{End, Entry},
    connection::{Connection, Event, Operation, Side},
    engine::{mailbox::Arrival, slab::Key},
    extension::Failure,
    port::{Lease, Port, Wait},
    proxy::Addresses,
    room::Permit,
    select::EndpointKey,
    socket::{ConnectError, Socket},
    socket_buffers::ReceiveLimit,
    sources::{Ticket, TooMany},
    syscall::{finish_call, shutdown},
};

/// A connection of this engine. The fields are dropped in this order: the sockets before
/// the lease, because an endpoint counts as drained once its last lease is dropped.
pub(super) struct Slot {
    machine: Connection,
    /// `None` only at the end.
    client: Option<Socket>,
    endpoint: Option<Socket>,
    lease: Option<Lease>,
    port: Arc<Port>,
    /// Bytes that the client, and the endpoint, have not taken yet.
    to_client: Option<Box<Remainder>>,
    to_endpoint: Option<Box<Remainder>>,
    /// Set only after a failed connect, and during one through the extension.
    tried: Option<Box<Tried>>,
    /// The addresses of the connection from the client's PROXY header.
    told: Option<Box<Addresses>>,
    /// Set only if sources are limited.
    ticket: Option<Box<Ticket>>,
    /// For the sockets of the client and the endpoint. Set only after a large receive or a blocked send.
    receive_limits: Option<Box<[ReceiveLimit; 2]>>,
    /// Set only if there is an access log.
    entry: Option<Box<Entry>>,
    _permit: Permit,
    pub(super) traffic: Traffic,
    /// The slot waits for its turn: in the queue of bulk connections, or for this round's batches.
    pub(super) is_queued: bool,
    /// The slot is in the queue of connections with uncounted bytes.
    is_uncounted: bool,
    /// The socket has urgent bytes. A receive stops before them, although this is not the
    /// end.
    is_urgent: bool,
    /// Number of messages sent to the endpoint: none, one, or more.
    messages: u8,
}

/// Why [`Slot::drive`] has returned.
pub(super) enum Progress {
    /// The turn continues after [`Slot::complete`].
    Deferred(Transfer),
    /// For an event, or in the queue.
    Waiting,
    /// The connection has ended.
    Over,
}

/// An idle connection takes little more memory than this. The total must stay below 256
/// bytes.
const _: () = assert!(size_of::<Slot>() <= 224);

/// The initial state machine. It expects a PROXY header if the client's network must send
/// one.
fn machine(port: &Port, client: &Socket, now_ms: u64) -> Connection {
    let edge = port.edge();
    let trusted = &edge.accept_proxy;
    // Without trusted networks there is no need to ask for the peer's address.
    let is_trusted = !trusted.is_empty()
        && client.peer().is_some_and(|peer| {
            let ip = peer.ip();
            trusted.iter().any(|network| network.contains(ip))
        });
    if is_trusted {
        Connection::expecting_header(now_ms)
    } else {
        Connection::new(now_ms)
    }
}

/// Results of earlier connect attempts.
#[derive(Default)]
struct Tried {
    /// The present attempt, if it goes through the extension.
    awaited: Option<Awaited>,
    failed: Vec<EndpointKey>,
    refused: Vec<EndpointKey>,
    error: Option<ConnectError>,
    wait: Wait,
}

impl Slot {
    /// Returns `None` if the client's source has too many connections; the client is then
    /// reset.
    pub(super) fn new(arrival: Arrival, tools: &Tools) -> Option<Self> {
        let client = Socket::accepted(arrival.client);
        let machine = machine(&arrival.gate.port, &client, tools.now_ms);
        let shared = tools.shared();
        let mut entry = shared.access.load_full().map(|log| {
            let port = Arc::clone(&arrival.gate.port);
            Box::new(Entry::new(log, port, client.peer()))
        });
        let mut ticket = None;
        // A client that must send a PROXY header is a proxy, so its own address is not the
        // source. Without limits, the system call for the address is saved.
        if !machine.expects_header()
            && !shared.sources.limits().is_none()
            && let Some(peer) = client.peer()
        {
            match shared.sources.admit(peer.ip()) {
                Ok(admitted) => ticket = admitted.map(Box::new),
                Err(TooMany) => {
                    arrival.gate.port.count_refused();
                    if let Some(entry) = &mut entry {
                        entry.note_end(End::Refused);
                    }
                    return None;
                }
            }
        }
        Some(Self {
            machine,
            client: Some(client),
            endpoint: None,
            lease: None,
            port: Arc::clone(&arrival.gate.port),
            to_client: None,
            to_endpoint: None,
            tried: None,
            told: None,
            ticket,
            receive_limits: None,
            entry,
            _permit: arrival.permit,
            traffic: Traffic::Small,
            is_queued: false,
            is_uncounted: false,
            is_urgent: false,
            messages: 0,
        })
    }

    pub(super) fn client(&self) -> &Socket {
        self.client
            .as_ref()
            .expect("the client's socket is taken only when the slot is closed")
    }

    pub(super) fn tell(&mut self, event: Event, tools: &Tools) {
        self.machine.handle(event, tools.now_ms, &tools.limits);
    }

    /// Translates the kernel's events for one socket. Events cannot belong to an earlier
    /// connect attempt: its socket is closed before the next one is created, and one batch
    /// has at most one event for each socket.
    pub(super) fn note_ready(&mut self, side: Side, flags: EventFlags, tools: &Tools) {
        if side == Side::Endpoint && self.machine.is_connecting() {
            match self.connected(flags, tools) {
                None => return,
                Some(Ok(())) => self.note_connected(tools),
                Some(Err(error)) => {
                    self.note_connect_error(error, tools);
                    return;
                }
            }
        } else if flags.contains(EventFlags::OUT) {
            self.tell(Event::Writable(side), tools);
        }
        self.is_urgent |= flags.contains(EventFlags::PRI);
        if flags.intersects(EventFlags::RDHUP | EventFlags::HUP) {
            self.tell(Event::HungUp(side), tools);
        } else if flags.contains(EventFlags::IN) {
            self.tell(Event::Readable(side), tools);
        }
        if flags.contains(EventFlags::ERR) {
            self.tell(Event::Failing(side), tools);
        }
    }

    /// Records that the timer has fired.
    pub(super) fn note_timer(&mut self, tools: &Tools) {
        if self.machine.is_connecting()
            && let Some(endpoint) = &self.endpoint
            && endpoint.is_connected()
        {
            // Under a burst, the event of the connected socket may still wait behind many
            // others.
            self.note_ready(Side::Endpoint, EventFlags::OUT, tools);
        }
        self.tell(Event::Timer, tools);
    }

    /// Begins a turn, with its own part of the shared buffer if it belongs to a batch.
    pub(super) fn begin_turn(&self, part: Option<Range<usize>>, tools: &Tools) -> Turn {
        Turn::new(tools.round.turn(self.traffic), part)
    }

    /// Runs the state machine until it blocks, uses up its quota, or needs a transfer that can wait for a batch.
    pub(super) fn drive(&mut self, key: Key, turn: &mut Turn, tools: &mut Tools) -> Progress {
        loop {
            match self.operate(key, turn, tools) {
                Progress::Deferred(transfer) if turn.may_defer(&transfer) => {
                    return Progress::Deferred(transfer);
                }
                Progress::Deferred(transfer) => {
                    let result = finish_call(&self.call(&transfer), &mut tools.buffers.scratch);
                    self.complete(&transfer, result, turn, tools);
                }
                end => {
                    self.traffic = tools.round.note(self.traffic, turn.given - turn.left);
                    return end;
                }
            }
        }
    }

    /// Executes operations up to the next transfer.
    fn operate(&mut self, key: Key, turn: &mut Turn, tools: &mut Tools) -> Progress {
        while !turn.is_over() {
            let Some(operation) = self.machine.next(tools.now_ms, &tools.limits) else {
                return Progress::Waiting;
            };
            let mut transfer = None;
            match operation {
                Operation::ReceiveHeader => self.receive_header(tools),
                Operation::Connect => self.connect(key, tools),
                Operation::Abandon(failure) => self.abandon(failure, tools),
                Operation::Wait => self.wait(tools),
                Operation::Receive { from, limit } => {
                    self.note_uncounted(key, tools);
                    transfer = self.receive(from, limit, turn, tools);
                }
                Operation::Send { to } => transfer = self.send(to, Direction::Send, turn, tools),
                // Delayed, if possible, so that the next bytes can go out in the same packet. The kernel sends the delayed
                // bytes at the latest with the FIN or the close.
                Operation::SendLast { to } => {
                    transfer = self.send(to, Direction::SendMore, turn, tools)
                }
                Operation::ShutDown(side) => self.shut_down(side, tools),
                Operation::Settle => self.settle(tools),
                Operation::ArmTimer { at_ms } => tools.wheel.arm(key.index, at_ms),
                Operation::Inspect => self.inspect(tools),
                Operation::InspectQueue(side) => self.inspect_queue(side, tools),
                Operation::Close => {
                    self.close();
                    return Progress::Over;
                }
                Operation::Reset => {
                    if !self.machine.was_tried() {
                        self.port.count_refused();
                        self.note_end(End::Refused);
                    } else if self.endpoint.is_none() {
                        self.port.count_unserved();
                        self.note_end(End::Unserved);
                    }
                    self.count();
                    return Progress::Over;
                }
            }
            if let Some(transfer) = transfer {
                return Progress::Deferred(transfer);
            }
        }
        self.queue(key, tools);
        Progress::Waiting
    }

    // === the end ===

    fn shut_down(&mut self, side: Side, tools: &Tools) {
        // Update the counters first, so that a peer that sees the end also finds its bytes
        // counted.
        self.count();
        let Some(socket) = self.socket(side) else {
            return;
        };
        if let Err(error) = shutdown(socket, Shutdown::Write) {
            self.fail_to_send(side, error, tools);
        }
    }

    fn close(&mut self) {
        self.count();
        self.note_end(End::Closed);
        for socket in [self.client.take(), self.endpoint.take()]
            .into_iter()
            .flatten()
        {
            socket.close_in_order();
        }
    }

    /// Resets the connection at once.
    fn fail(&mut self, side: Side, error: impl Into<io::Error>, tools: &Tools) {
        self.note_error(side, &error.into());
        self.tell(Event::Failed(side), tools);
    }

    fn fail_to_send(&mut self, to: Side, error: Errno, tools: &Tools) {
        self.note_error(to, &error.into());
        self.tell(Event::Failing(to), tools);
    }

    fn fail_to_receive(&mut self, from: Side, error: Errno, tools: &Tools) {
        self.note_error(from, &error.into());
        self.tell(Event::ReceiveFailed(from), tools);
    }

    fn note_error(&self, side: Side, error: &io::Error) {
        if let Some(lease) = &self.lease {
            let endpoint = lease.endpoint();
            tracing::debug!(
                port = %endpoint.listen,
                endpoint = endpoint.id,
                ?side,
                %error,
                "connection failed"
            );
            // After a timeout, the host is the likely cause.
            let kind = error.kind();
            let is_reset = matches!(
                kind,
                io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
            );
            if is_reset && side == Side::Endpoint {
                endpoint.compare_reset();
                lease.note_endpoint_end();
            }
        }
    }

    pub(super) fn is_fenced(&self) -> bool {
        let lease = self.lease.as_ref();
        lease.is_some_and(|lease| lease.endpoint().fence.is_raised())
    }

    /// Fails the connection, or only its attempt if no byte was forwarded yet.
    pub(super) fn note_fence(&mut self, tools: &Tools) {
        if self.machine.is_connecting() {
            self.note_connect_error(Failure::Local.into(), tools);
        } else {
            self.tell(Event::Failed(Side::Endpoint), tools);
        }
    }

    /// Records that the connection is about to be reset because of the bytes that it
    /// holds.
    pub(super) fn shed(&mut self) {
        self.count();
        self.port.count_shed();
        self.note_end(End::Shed);
    }

    /// Number of bytes that one side has sent and the other has not taken.
    pub(super) fn held(&self) -> usize {
        let remainders = [&self.to_client, &self.to_endpoint];
        let held = remainders.into_iter().flatten();
        held.map(|remainder| remainder.len()).sum()
    }

    fn note_end(&mut self, end: End) {
        if let Some(entry) = &mut self.entry {
            entry.note_end(end);
        }
    }

    // === counting and queueing ===

    /// Adds the bytes moved since the last call to the counters.
    pub(super) fn count(&mut self) {
        self.is_uncounted = false;
        let moved = self.machine.take_moved();
        if let Some(entry) = &mut self.entry {
            entry.note_moved(moved);
        }
        if let Some(lease) = &self.lease {
            lease.count_moved(moved);
        }
    }

    fn note_uncounted(&mut self, key: Key, tools: &mut Tools) {
        if !self.is_uncounted {
            self.is_uncounted = true;
            if tools.uncounted.is_empty() {
                tools.uncounted_since_ms = tools.now_ms;
            }
            tools.uncounted.push(key);
        }
    }

    pub(super) fn queue(&mut self, key: Key, tools: &mut Tools) {
        if !self.is_queued {
            self.is_queued = true;
            tools.runnable.push_back(key);
        }
    }

    fn socket(&self, side: Side) -> Option<&Socket> {
        match side {
            Side::Client => self.client.as_ref(),
            Side::Endpoint => self.endpoint.as_ref(),
        }
    }

    fn remainder(&mut self, to: Side) -> &mut Option<Box<Remainder>> {
        match to {
            Side::Client => &mut self.to_client,
            Side::Endpoint => &mut self.to_endpoint,
        }
    }
}
