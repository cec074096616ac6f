//! A connection that stays accessible while rustls or h2 use it: to count its bytes, to
//! watch its silence, and to decide how it closes.

use std::{
    future::{pending, poll_fn},
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::{Pin, pin},
    sync::{Arc, Mutex},
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::maybe_done;
use rustix::net::{RecvFlags, recv};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
    time::{Instant, sleep},
};

use super::{client::Client, linger::linger, lock, worker::Worker};
use crate::{
    budget::{Budget, Distance},
    clock::CoarseInstant,
    connection::{Finding, Moved},
    delayed_reset::DelayedReset,
    extension::Transport,
    port::{Endpoint, Lease, Presence},
    proxy::Addresses,
    socket_buffers::ReceiveLimit,
};

/// Up to this length, a copy of a message's parts costs less than `writev` does.
const JOINED_LEN: usize = 2048;
/// The bytes that one read discards: a TLS record.
const DISCARDED_LEN: usize = 16 * 1024;

/// Any stream of bytes. With a single type, h2 is in the program only once.
pub(super) type Stream = Box<dyn Duplex>;

pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Dropping the last clone resets the connection, except after [`Wire::close_in_order`].
#[derive(Clone)]
pub(super) struct Wire(Arc<Mutex<State>>);

/// The socket is dropped before the lease, whose end reports the endpoint as drained.
struct State {
    socket: Box<dyn Transport>,
    /// `None` for the connection of a client.
    endpoint: Option<Arc<Endpoint>>,
    /// The present user of a connection to an endpoint.
    user: Option<(Lease, Arc<Client>)>,
    put_back: Bytes,
    active_at: CoarseInstant,
    /// Current only with `times_sends`.
    sent_at: Instant,
    times_sends: bool,
    received: usize,
    has_answered: bool,
    is_half_closed: bool,
    /// The kernel reports a reset only once. If a write or an inspection has taken it, a read finds an orderly end.
    has_failed: bool,
    /// Unused if the transport has its own.
    receive_limit: ReceiveLimit,
}

impl Wire {
    /// The socket must have [`reset_when_closed`](crate::socket::reset_when_closed).
    pub(super) fn new(socket: Box<dyn Transport>, budget: &Arc<Budget>) -> Self {
        Self(Arc::new(Mutex::new(State {
            socket,
            endpoint: None,
            user: None,
            put_back: Bytes::new(),
            active_at: CoarseInstant::now(),
            sent_at: Instant::now(),
            times_sends: false,
            received: 0,
            has_answered: false,
            is_half_closed: false,
            has_failed: false,
            receive_limit: ReceiveLimit::new(budget),
        })))
    }

    /// A wire that is lost once its endpoint is fenced.
    pub(super) fn to_endpoint(
        socket: Box<dyn Transport>,
        endpoint: &Arc<Endpoint>,
        budget: &Arc<Budget>,
    ) -> Self {
        let wire = Self::new(socket, budget);
        lock(&wire.0).endpoint = Some(Arc::clone(endpoint));
        wire
    }

    pub(super) fn addresses(&self) -> io::Result<Addresses> {
        let state = lock(&self.0);
        let socket = state.socket.socket();
        Ok(Addresses {
            source: socket.peer_addr()?,
            destination: socket.local_addr()?,
        })
    }

    pub(super) fn presence(&self) -> Presence {
        Presence::of(lock(&self.0).socket.socket())
    }

    /// Makes the next read begin with these bytes.
    pub(super) fn put_back(&self, bytes: &[u8]) {
        let mut state = lock(&self.0);
        state.put_back = [bytes, &state.put_back[..]].concat().into();
    }

    /// Counts the following bytes for this endpoint and client.
    pub(super) fn lend(&self, lease: Lease, client: &Arc<Client>) {
        let endpoint = lease.endpoint();
        client.log(|entry| entry.note_connected(&endpoint.id, endpoint.address));
        let mut state = lock(&self.0);
        state.user = Some((lease, Arc::clone(client)));
        state.has_answered = false;
    }

    /// Ends the lease.
    pub(super) fn release(&self) {
        let mut state = lock(&self.0);
        state.user = None;
        state.receive_limit().note_waiting();
    }

    /// See [`ReceiveLimit::buffer_len`].
    pub(super) fn buffer_len(&self) -> Option<(Distance, usize)> {
        lock(&self.0).receive_limit().buffer_len()
    }

    /// Whether bytes have arrived since [`Wire::lend`].
    pub(super) fn has_answered(&self) -> bool {
        lock(&self.0).has_answered
    }

    /// The number of bytes that have arrived since the last call.
    pub(super) fn take_received(&self) -> usize {
        std::mem::take(&mut lock(&self.0).received)
    }

    /// Waits until nothing was sent for this long, from now on.
    pub(super) async fn until_nothing_is_sent(self, limit: Duration) {
        lock(&self.0).times_sends = true;
        let mut left = limit;
        while !left.is_zero() {
            sleep(left).await;
            left = limit.saturating_sub(lock(&self.0).sent_at.elapsed());
        }
    }

    /// Whether nothing has arrived on an idle connection, not even its end. A silent one needs no system call.
    pub(super) fn is_silent(&self) -> bool {
        lock(&self.0).socket.is_silent()
    }

    /// Whether at least one side has sent its FIN.
    pub(super) fn is_half_closed(&self) -> bool {
        lock(&self.0).is_half_closed
    }

    /// Lets the kernel deliver the unsent bytes and a FIN when the wire is dropped.
    pub(super) fn close_in_order(&self) {
        lock(&self.0).socket.close_in_order();
    }

    /// Discards what the peer still sends, and closes in order. A close with unread bytes is a
    /// reset, which could destroy an early response such as 413.
    pub(super) async fn linger(mut self) {
        self.close_in_order();
        linger(|cx| {
            let mut room = [MaybeUninit::uninit(); DISCARDED_LEN];
            let mut room = ReadBuf::uninit(&mut room);
            let read = ready!(Pin::new(&mut self).poll_read(cx, &mut room));
            Poll::Ready(read.is_ok() && !room.filled().is_empty())
        })
        .await;
    }

    /// Whether the peer has reset the connection. Its earlier bytes can still be read.
    pub(super) fn has_failed(&self) -> bool {
        lock(&self.0).has_failed
    }

    /// Waits until `rest` has written its bytes to this wire, and the peer has taken them or has stopped reading.
    pub(super) async fn until_delivered(&self, rest: impl Future<Output = ()>, worker: &Worker) {
        let mut rest = pin!(maybe_done(rest));
        let mut reset = DelayedReset::new(worker.shared.timeouts.unacknowledged);
        poll_fn(|cx| {
            let written = rest.as_mut().poll(cx);
            reset.poll(cx, lock(&self.0).socket.socket(), written)
        })
        .await;
    }

    /// Waits until the wire's endpoint is no longer the primary; for a client, for ever.
    pub(super) async fn until_fenced(&self) {
        let endpoint = lock(&self.0).endpoint.clone();
        match endpoint {
            Some(endpoint) => endpoint.fence.until_raised().await,
            None => pending().await,
        }
    }

    fn inspect(&self, worker: &Worker) -> Finding {
        let mut state = lock(&self.0);
        // No read reports the error of a socket whose peer has already sent its FIN.
        if !matches!(state.socket.socket().take_error(), Ok(None)) {
            state.has_failed = true;
            return Finding::Dead;
        }
        let socket = state.socket.socket();
        let limit = worker.shared.timeouts.unacknowledged;
        let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        lock(&worker.tcp_info).inspect([socket].into_iter(), limit_ms)
    }
}

/// Waits until the peer of a wire is dead or fenced, or all wires together exceed a silence limit. An endpoint's
/// wire is the last one.
pub(super) async fn until_lost(wires: &[&Wire], worker: &Worker) {
    let Some(last) = wires.last() else { return };
    tokio::select! {
        biased;
        () = last.until_fenced() => {}
        () = until_dead_or_silent(wires, worker) => {}
    }
}

async fn until_dead_or_silent(wires: &[&Wire], worker: &Worker) {
    let limits = || {
        let silence = worker.shared.silence();
        [silence.idle_ms, silence.half_closed_ms]
            .map(|ms| ms.map_or(Duration::MAX, Duration::from_millis))
    };
    let mut silent = Duration::ZERO;
    loop {
        let left = limits().map(|limit| limit.checked_sub(silent).unwrap_or(limit));
        sleep(
            left.into_iter()
                .fold(worker.shared.timeouts.inspect, Duration::min),
        )
        .await;
        let times = wires.iter().map(|wire| lock(&wire.0).active_at.elapsed());
        silent = times.min().unwrap_or_default();
        let findings: Vec<_> = wires.iter().map(|wire| wire.inspect(worker)).collect();
        let [idle, half_closed] = limits();
        // The answers of a slow reader are a sign of life.
        let is_abandoned = silent >= half_closed
            && wires.iter().any(|wire| wire.is_half_closed())
            && !findings.contains(&Finding::Slow);
        if silent >= idle || is_abandoned || findings.contains(&Finding::Dead) {
            return;
        }
    }
}

impl State {
    fn receive_limit(&mut self) -> &mut ReceiveLimit {
        self.socket
            .receive_limit()
            .unwrap_or(&mut self.receive_limit)
    }

    fn count(&mut self, sent: usize, received: usize) {
        self.active_at = CoarseInstant::now();
        self.received = self.received.saturating_add(received);
        if sent > 0 && self.times_sends {
            self.sent_at = Instant::now();
        }
        if let Some((lease, client)) = &self.user {
            let moved = Moved {
                to_endpoint: sent as u64,
                to_client: received as u64,
            };
            lease.count_moved(moved);
            client.log(|entry| entry.note_moved(moved));
        }
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = lock(&self.0);
        let room = buffer.remaining();
        if !state.put_back.is_empty() {
            let len = room.min(state.put_back.len());
            buffer.put_slice(&state.put_back.split_to(len));
            return Poll::Ready(Ok(()));
        }
        let Poll::Ready(read) = Pin::new(&mut state.socket).poll_read(cx, buffer) else {
            state.receive_limit.note_waiting();
            return Poll::Pending;
        };
        if let (Err(error), Some((lease, _))) = (&read, &state.user)
            && error.kind() == io::ErrorKind::ConnectionReset
        {
            lease.endpoint().compare_reset();
            lease.note_endpoint_end();
        }
        read?;
        let received = room - buffer.remaining();
        if received == 0 && room > 0 && state.has_failed {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if received == 0 {
            state.receive_limit.note_waiting();
        } else if state.socket.receive_limit().is_none() {
            let state = &mut *state;
            state
                .receive_limit
                .note_read(state.socket.socket(), received);
        }
        state.has_answered |= received > 0;
        let is_first_end = received == 0 && room > 0 && !state.is_half_closed;
        state.is_half_closed |= is_first_end;
        if let Some((lease, _)) = state.user.as_ref().filter(|_| is_first_end) {
            lease.note_endpoint_end();
        }
        state.count(0, received);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = lock(&self.0);
        let socket = Pin::new(&mut state.socket);
        // `send` is cheaper than `writev`, which passes the kernel's checks for files.
        let sent = ready!(match slices {
            [only] => socket.poll_write(cx, only),
            _ => match join(slices, &mut [0; JOINED_LEN]) {
                Some(joined) => socket.poll_write(cx, joined),
                None => socket.poll_write_vectored(cx, slices),
            },
        });
        // A broken pipe means that an orderly end has really preceded the reset.
        let sent = sent
            .inspect_err(|error| state.has_failed |= error.kind() != io::ErrorKind::BrokenPipe)?;
        state.count(sent, 0);
        Poll::Ready(Ok(sent))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = lock(&self.0);
        state.is_half_closed = true;
        Pin::new(&mut state.socket).poll_shutdown(cx)
    }
}

impl Transport for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }

    fn is_silent(&self) -> bool {
        let peek = || Ok(recv(self, &mut [0; 1], RecvFlags::PEEK)?);
        matches!(self.try_io(Interest::READABLE, peek), Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }

    fn close_in_order(&mut self) {
        // If this fails, the connection is reset, which is the safe outcome.
        let _ = rustix::net::sockopt::set_socket_linger(&*self, None);
    }
}

/// All slices in one, if they fit into `room`.
fn join<'a>(slices: &[IoSlice<'_>], room: &'a mut [u8]) -> Option<&'a [u8]> {
    let len = slices.iter().map(|slice| slice.len()).sum();
    let joined = room.get_mut(..len)?;
    let mut at = 0;
    for slice in slices {
        joined[at..at + slice.len()].copy_from_slice(slice);
        at += slice.len();
    }
    Some(joined)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_are_joined_completely_or_not_at_all() {
        let slices = [&b"head"[..], b"", b"body"].map(IoSlice::new);
        assert_eq!(join(&slices, &mut [0; 9]), Some(&b"headbody"[..]));
        assert_eq!(join(&slices, &mut [0; 8]), Some(&b"headbody"[..]));
        assert_eq!(join(&slices, &mut [0; 7]), None);
    }
}
