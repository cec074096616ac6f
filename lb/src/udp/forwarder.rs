//! Moves datagrams between the published sockets and the sockets of flows.
//!
//! Nothing waits or is queued here. A datagram that the kernel does not take is dropped, as a router would drop it.

use std::{
    collections::HashMap,
    io,
    mem::MaybeUninit,
    net::{SocketAddr, UdpSocket},
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::event::{
    Timespec,
    epoll::{self, CreateFlags, EventData, EventFlags},
};

use super::{
    FlowLabel, HandedFlows,
    buffers::LargeBuffers,
    flows::{FlowId, Flows},
    socket::{self, Ends},
};
use crate::{
    connection::{MAX_TRIES, Moved},
    engine::Listening,
    health::Outcome,
    port::{Affinity, Lease, Port, Visitor},
    room::Permit,
    select::EndpointKey,
    shared::Shared,
};

/// Larger than any datagram.
const BUFFER: usize = 1 << 16;

/// Sockets in one round, and datagrams of one socket, so that no socket and no command waits for long.
const BATCH: usize = 64;

/// So many answers that wait at once are a burst. A small buffer has room for about 90 of full size.
const BURST: usize = 8;

/// Each flow takes one of the machine's 28,000 ephemeral ports. Two balancers must leave some for other programs.
const MAX_FLOWS: usize = 8192;

/// A larger first datagram is not kept for a second attempt. This bounds the memory of all flows to 16 MiB.
const MAX_KEPT: usize = 2048;

/// Marks the tokens of published sockets. The other tokens are ids of flows.
const PUBLISHED: u64 = 1 << 63;

/// Added to the id of a flow, the token of its branch.
const BRANCH: u64 = 1 << 62;

/// How long the published sockets are left to a successor that has taken the flows. It normally needs milliseconds.
const HAND_OVER: Duration = Duration::from_secs(3);

const BELL: u64 = u64::MAX;

pub(super) struct Forwarder {
    shared: Arc<Shared>,
    epoll: OwnedFd,
    bell: Arc<OwnedFd>,
    published: HashMap<u32, Arc<Listening>>,
    flows: Flows<(u32, Ends), Flow>,
    large_buffers: LargeBuffers,
    swept_at: Instant,
    /// Set while the published sockets are left to a successor.
    resume_at: Option<Instant>,
    buffer: Vec<u8>,
}

/// A client, and the socket at which it arrived.
#[derive(Clone)]
struct Client {
    published: Arc<Listening>,
    ends: Ends,
}

struct Flow {
    client: Client,
    socket: Arc<UdpSocket>,
    /// Where the socket sends to. `None` until the relay of a new process has a tunnel to a private endpoint.
    target: Option<SocketAddr>,
    /// Another socket of the task, and the socket that stands for it towards the client.
    branch: Option<(SocketAddr, UdpSocket)>,
    /// Whether the client has sent a datagram since the branch was opened. A task that has answered a repeated request
    /// twice must not replace the branch that the client uses.
    may_branch: bool,
    lease: Lease,
    /// The flow's only datagram so far, and the endpoints that refused it. If this endpoint refuses as well, the
    /// datagram was not delivered, so it can go to another one.
    first: Option<(Vec<u8>, Vec<EndpointKey>)>,
    _permit: Permit,
}

#[derive(PartialEq, Eq)]
enum Unsent {
    /// The endpoint has refused an earlier datagram.
    Refused,
    Dropped,
}

impl Forwarder {
    /// A write to the eventfd `bell` ends the wait of a round.
    pub(super) fn new(shared: Arc<Shared>, bell: Arc<OwnedFd>) -> io::Result<Self> {
        let forwarder = Self {
            shared,
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            bell,
            published: HashMap::new(),
            flows: Flows::new(),
            large_buffers: LargeBuffers::default(),
            swept_at: Instant::now(),
            resume_at: None,
            buffer: vec![0; BUFFER],
        };
        forwarder.watch(&forwarder.bell, BELL)?;
        Ok(forwarder)
    }

    /// Reads from exactly these sockets. The flows of other sockets end, because they would keep their ports bound.
    /// So do those of fenced endpoints.
    pub(super) fn listen(&mut self, sockets: Vec<Arc<Listening>>) {
        let listed: HashMap<_, _> = sockets.into_iter().map(|one| (one.id, one)).collect();
        let closed = self.unwatch(|id| !listed.contains_key(&id));
        self.flows.remove_if(|flow| {
            closed.contains(&flow.client.published.id) || flow.lease.endpoint().fence.is_raised()
        });
        for (id, published) in listed {
            if self.published.contains_key(&id) {
                continue;
            }
            match self.watch(&published.socket, PUBLISHED | u64::from(id)) {
                // A table may have added the socket while a hand-over paused the others.
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                    let port = published.gate.port.listen();
                    tracing::error!(%port, %error, "cannot wait for datagrams before the next table");
                }
                _ => drop(self.published.insert(id, published)),
            }
        }
    }

    /// Stops reading from the published sockets. The flows still pass answers on.
    pub(super) fn part(&mut self) {
        self.unwatch(|_| true);
        self.flows.retire_if(|_| true);
    }

    /// Gives away at most `limit` flows. Their clients' datagrams wait in the published sockets for the successor.
    pub(super) fn release(&mut self, limit: usize) -> HandedFlows {
        self.resume_at = Some(Instant::now() + HAND_OVER);
        for published in self.published.values() {
            // It fails after the first call.
            let _ = epoll::delete(&self.epoll, &published.socket);
        }
        let flows = self.flows.take(limit, |flow| flow.branch.is_none());
        let label = |flow: Flow| {
            // Closing is not enough, because the successor gets a duplicate.
            epoll::delete(&self.epoll, &flow.socket).ok()?;
            let label = FlowLabel {
                published: address_of(&flow.client.published)?,
                ends: flow.client.ends,
                endpoint: Affinity::to(flow.lease.endpoint(), None).endpoint,
            };
            Some((label, Arc::into_inner(flow.socket)?.into()))
        };
        flows.into_iter().filter_map(label).collect()
    }

    /// Continues a flow of the predecessor. Returns `None` if its port or its endpoint is gone, or there is no room.
    pub(super) fn adopt(&mut self, label: FlowLabel, socket: OwnedFd) -> Option<()> {
        let (ends, endpoint, now) = (label.ends, label.endpoint, Instant::now());
        let all = self.published.values();
        let mut all = all.filter(|one| one.gate.port.listen().port == label.published.port());
        let published = Arc::clone(all.find(|one| address_of(one) == Some(label.published))?);
        let visitor = Visitor {
            cohort: 0,
            round: 0,
        };
        let lease = published
            .gate
            .port
            .choose_by(Affinity { endpoint, visitor })?;
        let (key, permit) = ((published.id, ends), self.shared.room.take()?);
        self.watch(&socket, self.flows.next_id()).ok()?;
        let (client, target) = (
            Client { published, ends },
            self.shared.datagrams_for(lease.endpoint()),
        );
        let flow = Flow::new(client, socket.into(), target, lease, permit);
        self.large_buffers
            .grant(&flow.socket, self.shared.budget.limit());
        self.flows.insert(key, flow, now);
        Some(())
    }

    /// Waits for datagrams, and forwards some of them.
    pub(super) fn round(&mut self) {
        // Hosts are not found lost more often.
        let sweep_every = self.shared.timeouts.host_round;
        let patience = Timespec::try_from(sweep_every).ok();
        let patience = patience.filter(|_| !self.flows.is_empty() || self.resume_at.is_some());
        let mut events = [MaybeUninit::uninit(); BATCH];
        let Ok((events, _)) = epoll::wait(&self.epoll, &mut events, patience.as_ref()) else {
            // Only a signal can interrupt the call.
            return;
        };
        let (now, mut buffer) = (Instant::now(), std::mem::take(&mut self.buffer));
        for event in events.iter().copied() {
            let (token, flags) = (event.data.u64(), event.flags);
            match token {
                // The read resets the counter, and cannot fail while the counter is set.
                BELL => _ = rustix::io::read(&self.bell, &mut [0; 8]),
                PUBLISHED.. => self.pass_requests(token as u32, &mut buffer, now),
                BRANCH.. => _ = self.pass_branch(token - BRANCH, &mut buffer, now),
                flow => self.pass_answers(flow, flags, &mut buffer, now),
            }
        }
        self.buffer = buffer;
        if self.resume_at.take_if(|at| now >= *at).is_some() {
            // Sockets are left only if no successor has taken over.
            let sockets = std::mem::take(&mut self.published);
            self.listen(sockets.into_values().collect());
        }
        if now >= self.swept_at + sweep_every {
            self.swept_at = now;
            self.sweep(now);
        }
    }

    /// Retires the flows of endpoints that are draining or lost, and ends the silent ones.
    fn sweep(&mut self, now: Instant) {
        self.flows.retire_if(|flow| {
            let endpoint = flow.lease.endpoint();
            endpoint.note_use();
            endpoint.is_leaving() || endpoint.host().is_some_and(|host| host.is_lost())
        });
        let timeouts = &self.shared.timeouts;
        self.flows
            .expire(now, timeouts.flow_idle, timeouts.flow_linger);
    }

    fn pass_requests(&mut self, id: u32, buffer: &mut [u8], now: Instant) {
        let Some(published) = self.published.get(&id).cloned() else {
            return;
        };
        for _ in 0..BATCH {
            let (length, ends) = match socket::receive(&published.socket, buffer) {
                Ok(Some(received)) => received,
                Ok(None) => continue,
                Err(_) => return,
            };
            let datagram = &buffer[..length];
            if !self.continue_flow((id, ends), datagram, now) {
                published.gate.port.count_accepted();
                let published = Arc::clone(&published);
                self.open_flow(Client { published, ends }, datagram, Vec::new(), now);
            }
        }
    }

    /// Sends a datagram by the client's flow. Returns `false` if the datagram needs a new flow.
    fn continue_flow(&mut self, client: (u32, Ends), datagram: &[u8], now: Instant) -> bool {
        let Some((id, flow)) = self.flows.of_client(&client, now) else {
            return false;
        };
        if flow.lease.endpoint().is_leaving() {
            self.flows.retire(id);
            return false;
        }
        let tunnel = || self.shared.datagrams_for(flow.lease.endpoint());
        (flow.target, flow.may_branch) = (flow.target.or_else(tunnel), true);
        match flow.send(datagram) {
            Err(Unsent::Refused) => {
                self.refused(id, now);
                self.continue_flow(client, datagram, now)
            }
            Ok(()) | Err(Unsent::Dropped) => {
                flow.first = None;
                true
            }
        }
    }

    fn open_flow(
        &mut self,
        client: Client,
        datagram: &[u8],
        refused: Vec<EndpointKey>,
        now: Instant,
    ) {
        let port = Arc::clone(&client.published.gate.port);
        let has_tries = refused.len() < usize::from(MAX_TRIES);
        let source = || Some(client.ends.client.ip());
        let Some(lease) = has_tries.then(|| port.choose(&refused, source)).flatten() else {
            return port.count_unserved();
        };
        let room = &self.shared.room;
        self.flows.make_room(MAX_FLOWS.min(room.limit() / 4));
        let Some(permit) = room.take() else {
            return port.count_refused();
        };
        let target = self.shared.datagrams_for(lease.endpoint());
        let socket = match self.open_socket(target) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::debug!(port = %port.listen(), %error, "cannot open a flow");
                lease.count_failure();
                if lease.endpoint().is_private() {
                    self.eject(&port, lease.endpoint().key);
                }
                return port.count_unserved();
            }
        };
        let mut flow = Flow::new(client, socket, target, lease, permit);
        self.large_buffers
            .grant(&flow.socket, self.shared.budget.limit());
        flow.first = (datagram.len() <= MAX_KEPT).then(|| (datagram.to_vec(), refused));
        // A refusal comes later, as an error of the socket.
        let _ = flow.send(datagram);
        let key = (flow.client.published.id, flow.client.ends);
        let (id, is_parting) = (self.flows.next_id(), self.published.is_empty());
        self.flows.insert(key, flow, now);
        if is_parting {
            self.flows.retire(id);
        }
    }

    /// Opens the socket of the next flow.
    fn open_socket(&self, target: Option<SocketAddr>) -> io::Result<UdpSocket> {
        let socket = socket::for_flow(target.ok_or(io::ErrorKind::HostUnreachable)?)?;
        self.watch(&socket, self.flows.next_id())?;
        Ok(socket)
    }

    fn pass_answers(&mut self, id: FlowId, events: EventFlags, buffer: &mut [u8], now: Instant) {
        let Some(flow) = self.flows.touch(id, now) else {
            return;
        };
        for count in 0..BATCH {
            if count == BURST {
                self.large_buffers
                    .grant(&flow.socket, self.shared.budget.limit());
            }
            match flow.socket.recv_from(buffer) {
                Ok((length, from)) if Some(from) == flow.target => flow.answer(&buffer[..length]),
                Ok((length, from)) => {
                    flow.answer_by_branch(&self.epoll, id, from, &buffer[..length]);
                }
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock
                        && !events.contains(EventFlags::ERR) =>
                {
                    return;
                }
                Err(error) if flow.is_refused(&error) => return self.refused(id, now),
                // Other ICMP errors are transient, and the probes notice a lost host.
                Err(_) => return,
            }
        }
    }

    /// Passes a client's datagram to the socket of the task that has answered it.
    fn pass_branch(&mut self, id: FlowId, buffer: &mut [u8], now: Instant) -> Option<usize> {
        let flow = self.flows.touch(id, now)?;
        let (task, branch) = flow.branch.as_ref()?;
        let length = branch.recv(buffer).ok()?;
        let sent = flow.send_to(&buffer[..length], *task);
        if sent == Err(Unsent::Refused) {
            self.refused(id, now);
        }
        sent.ok()
    }

    /// Ends a flow whose endpoint does not listen, and gives its only datagram to another endpoint.
    fn refused(&mut self, id: FlowId, now: Instant) {
        let Some(flow) = self.flows.remove(id) else {
            return;
        };
        let key = flow.lease.endpoint().key;
        flow.lease.count_failure();
        flow.lease.endpoint().compare_reset();
        self.eject(&flow.client.published.gate.port, key);
        if let Some((datagram, mut refused)) = flow.first {
            refused.push(key);
            self.open_flow(flow.client, &datagram, refused, now);
        }
    }

    /// Ejects an endpoint for a while. No probe fits every protocol, so the next clients find out whether it listens.
    fn eject(&self, port: &Arc<Port>, key: EndpointKey) {
        let Some(target) = port.observe(key, Outcome::Refused, "port unreachable") else {
            return;
        };
        let (port, pause) = (Arc::clone(port), self.shared.timeouts.probe_max);
        self.shared.runtime.spawn(async move {
            tokio::time::sleep(pause).await;
            port.readmit(&target);
        });
    }

    fn watch(&self, socket: impl AsFd, token: u64) -> io::Result<()> {
        let token = EventData::new_u64(token);
        Ok(epoll::add(&self.epoll, socket, token, EventFlags::IN)?)
    }

    /// Stops reading from some published sockets, and returns their ids.
    fn unwatch(&mut self, is_closed: impl Fn(u32) -> bool) -> Vec<u32> {
        let closed = self.published.extract_if(|id, _| is_closed(*id));
        closed
            .map(|(id, published)| {
                // Closing is not enough, because the daemon has a duplicate. The call fails only for unknown sockets.
                let _ = epoll::delete(&self.epoll, &published.socket);
                id
            })
            .collect()
    }
}

fn address_of(published: &Listening) -> Option<SocketAddr> {
    rustix::net::getsockname(&published.socket)
        .ok()?
        .try_into()
        .ok()
}

impl Flow {
    fn new(
        client: Client,
        socket: UdpSocket,
        target: Option<SocketAddr>,
        lease: Lease,
        permit: Permit,
    ) -> Self {
        lease.count_connected();
        Self {
            client,
            socket: Arc::new(socket),
            target,
            branch: None,
            may_branch: true,
            lease,
            first: None,
            _permit: permit,
        }
    }

    /// Takes the socket's oldest error. Returns whether it says that the endpoint does not listen.
    fn is_refused(&self, error: &io::Error) -> bool {
        let destination = socket::take_error(&self.socket);
        error.kind() == io::ErrorKind::ConnectionRefused && destination == self.target
    }

    /// Passes on an answer from another socket of the task. Drops the datagrams of strangers.
    fn answer_by_branch(
        &mut self,
        epoll: &OwnedFd,
        id: FlowId,
        from: SocketAddr,
        datagram: &[u8],
    ) -> Option<usize> {
        let endpoint = self.lease.endpoint();
        if self.branch.as_ref().is_none_or(|(task, _)| *task != from) {
            if !self.may_branch || endpoint.is_private() || from.ip() != endpoint.address.ip() {
                return None;
            }
            let branch = socket::connect(self.client.ends).ok()?;
            epoll::add(
                epoll,
                &branch,
                EventData::new_u64(BRANCH + id),
                EventFlags::IN,
            )
            .ok()?;
            (self.branch, self.may_branch, self.first) = (Some((from, branch)), false, None);
        }
        self.branch.as_ref()?.1.send(datagram).ok()
    }

    /// The kernel reports the refusal of an earlier datagram instead of sending this one. If another socket of the task
    /// has refused, the call is repeated.
    fn send_to(&self, datagram: &[u8], to: SocketAddr) -> Result<usize, Unsent> {
        for _ in 0..BATCH {
            match self.socket.send_to(datagram, to) {
                Ok(sent) => return Ok(sent),
                Err(error) if self.is_refused(&error) => return Err(Unsent::Refused),
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(_) => break,
            }
        }
        Err(Unsent::Dropped)
    }

    fn send(&self, datagram: &[u8]) -> Result<(), Unsent> {
        let sent = self.send_to(datagram, self.target.ok_or(Unsent::Dropped)?)?;
        self.lease.count_moved(Moved {
            to_endpoint: sent as u64,
            to_client: 0,
        });
        Ok(())
    }

    fn answer(&mut self, datagram: &[u8]) {
        self.first = None;
        if let Some(host) = self.lease.endpoint().host() {
            host.note_answer();
        }
        let Client { published, ends } = &self.client;
        if socket::answer(&published.socket, datagram, *ends).is_ok() {
            self.lease.count_moved(Moved {
                to_endpoint: 0,
                to_client: datagram.len() as u64,
            });
        }
    }
}
