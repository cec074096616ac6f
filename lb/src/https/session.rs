//! The HTTP side of a client's connection: its requests in progress, and when it ends.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, ready},
    time::Duration,
};

use hyper::Method;
use tokio::{
    io::AsyncWriteExt,
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout},
};

use super::{
    backlog::Backlog,
    client::Client,
    corked::Corked,
    forward::{self, Answered},
    handshake::Protocol,
    http1::Http1Peer,
    http2, lock,
    peer::{Peer, PeerError},
    refusal::Refusal,
    seldom::unless,
    tunnel,
    window::{CONNECTION_WINDOW, INITIAL_WINDOW},
    wire::{Stream, Wire, until_lost},
};
use crate::{access::End, framing::MAX_HEAD_LEN, proxy::Addresses, room::Permit};

/// Concurrent requests of an HTTP/2 client: a gRPC channel with a thousand streams has room for further calls.
const MAX_STREAMS: u32 = 1_280;
/// Interval at which a waiting request checks for a spare descriptor, as the engines do.
const ROOM_PAUSE: Duration = Duration::from_millis(100);

/// What the requests of one connection share.
pub(super) struct Session {
    pub(super) client: Arc<Client>,
    pub(super) addresses: Addresses,
    pub(super) forwarded_for: String,
    protocol: Protocol,
    /// The one descriptor for an endpoint that the client's permit includes. Only streams of HTTP/2 compete for it.
    descriptor: Semaphore,
    activity: Mutex<Activity>,
    /// The connection ends after the requests in progress. Only its own task sets this, so it needs no wake.
    is_closing: AtomicBool,
}

struct Activity {
    requests: usize,
    last_end: Instant,
}

/// A request in progress, and its permission to use one descriptor.
pub(super) struct Turn<'a> {
    session: &'a Session,
    _own: Option<SemaphorePermit<'a>>,
    _spare: Option<Permit>,
}

/// How HTTP has ended on a connection.
enum HttpEnd {
    Closed,
    /// The client has left, or has broken the protocol.
    Abandoned,
    Reset,
    Upgraded {
        client: Stream,
        endpoint: Wire,
    },
}

/// Serves requests until the connection ends.
pub(super) async fn serve(
    client: &Arc<Client>,
    addresses: Addresses,
    protocol: Protocol,
    stream: Stream,
    wire: &Wire,
) -> End {
    let session = Arc::new(Session {
        client: Arc::clone(client),
        addresses,
        forwarded_for: addresses.source.ip().to_canonical().to_string(),
        protocol,
        descriptor: Semaphore::new(1),
        activity: Mutex::new(Activity {
            requests: 0,
            last_end: Instant::now(),
        }),
        is_closing: AtomicBool::new(false),
    });
    // Boxed, so that a connection reserves no memory for the other protocol.
    let served = async {
        if protocol == Protocol::Http2 {
            Box::pin(session.serve_http2(stream, wire))
                .await
                .map_or(HttpEnd::Abandoned, |()| HttpEnd::Closed)
        } else {
            Box::pin(session.serve_http1(stream, wire)).await
        }
    };
    let end = unless(session.watch(wire), pin!(served)).await;
    let end = end.unwrap_or(HttpEnd::Reset);
    match end {
        HttpEnd::Closed => End::Closed,
        // Many clients leave without `close_notify`.
        HttpEnd::Abandoned if wire.is_half_closed() => End::Closed,
        HttpEnd::Abandoned | HttpEnd::Reset => End::Reset,
        HttpEnd::Upgraded {
            client: near,
            endpoint,
        } => {
            tunnel::relay(
                (near, wire),
                (Box::new(endpoint.clone()), &endpoint),
                &client.worker,
            )
            .await
        }
    }
}

impl Session {
    /// Begins a request. If descriptors are scarce, the requests of a connection take turns.
    pub(super) async fn turn(&self) -> Turn<'_> {
        let (mut own, mut spare) = (None, None);
        while self.protocol == Protocol::Http2 && own.is_none() {
            own = self.descriptor.try_acquire().ok();
            spare = own
                .is_none()
                .then(|| self.client.worker.shared.room.take_spare())
                .flatten();
            if own.is_some() || spare.is_some() {
                break;
            }
            let waited = Box::pin(timeout(ROOM_PAUSE, self.descriptor.acquire())).await;
            own = waited.ok().and_then(Result::ok);
        }
        lock(&self.activity).requests += 1;
        Turn {
            session: self,
            _own: own,
            _spare: spare,
        }
    }

    /// Whether the next response must announce the end of the connection. HTTP/2 has GOAWAY for that.
    pub(super) fn is_ending(&self) -> bool {
        self.protocol == Protocol::Http1
            && (self.is_closing() || self.client.worker.pool.is_parting())
    }

    fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }

    async fn serve_http1(&self, stream: Stream, wire: &Wire) -> HttpEnd {
        let (mut peer, mut last_host) = (
            Http1Peer::new(stream, &self.client.worker.shared.budget),
            None,
        );
        loop {
            let mut next = poll_fn(|cx| match peer.poll_request(cx) {
                Poll::Pending if self.is_closing() && !peer.has_input() => Poll::Ready(Ok(None)),
                polled => polled,
            })
            .await;
            let answered = match &mut next {
                Ok(Some(head)) => forward::answer(self, head, &mut peer, &mut last_host).await,
                Ok(None) => break,
                Err(PeerError::Framing(error)) => {
                    forward::send_page(self, Refusal::Head(*error).page(), &Method::GET, &mut peer)
                }
                Err(_) => return HttpEnd::Abandoned,
            };
            if matches!(answered, Answered::BrokenOff) {
                if !peer.is_sending() {
                    return HttpEnd::Abandoned;
                }
                let rest = poll_fn(|cx| peer.poll_flush(cx).map(drop));
                Box::pin(wire.until_delivered(rest, &self.client.worker)).await;
                return HttpEnd::Reset;
            }
            if poll_fn(|cx| peer.poll_flush(cx)).await.is_err() {
                return HttpEnd::Reset;
            }
            if let Answered::Upgraded(endpoint) = answered {
                return HttpEnd::Upgraded {
                    client: peer.into_stream(),
                    endpoint,
                };
            }
            poll_fn(|cx| peer.poll_skip_body(cx)).await;
            if !peer.end_request() {
                break;
            }
        }
        peer.into_stream()
            .shutdown()
            .await
            .map_or(HttpEnd::Abandoned, |()| HttpEnd::Closed)
    }

    async fn serve_http2(self: &Arc<Self>, stream: Stream, wire: &Wire) -> Result<(), PeerError> {
        let (stream, backlog) = (
            Corked::new(stream),
            Backlog::new(&self.client.worker.shared.budget),
        );
        let mut served = pin!(self.accept_streams(stream.clone(), wire, &backlog));
        poll_fn(|cx| {
            let polled = served.as_mut().poll(cx);
            backlog.update(wire.take_received(), &self.client);
            if polled.is_pending() {
                ready!(stream.poll_send(cx))?;
            }
            polled
        })
        .await
    }

    /// Each stream has a task, which ends when the connection is dropped.
    async fn accept_streams(
        self: &Arc<Self>,
        stream: Corked,
        wire: &Wire,
        backlog: &Backlog,
    ) -> Result<(), PeerError> {
        let mut connection = Box::pin(
            h2::server::Builder::new()
                .max_concurrent_streams(MAX_STREAMS)
                .initial_window_size(INITIAL_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .max_header_list_size(MAX_HEAD_LEN as u32)
                .max_send_buffer_size(http2::SEND_BUFFER_LEN)
                .handshake(stream),
        )
        .await?;
        let mut has_sent_goaway = false;
        poll_fn(|cx| {
            if self.is_closing() && !std::mem::replace(&mut has_sent_goaway, true) {
                connection.graceful_shutdown();
            }
            while let Poll::Ready(accepted) = connection.poll_accept(cx) {
                let Some((request, respond)) = accepted.transpose()? else {
                    return Poll::Ready(Ok(()));
                };
                let (mut head, mut peer) = http2::accept(request, respond, backlog);
                let session = Arc::clone(self);
                // Without the box, tokio would copy the large future several times.
                tokio::spawn(Box::pin(async move {
                    // The reset of a stream may have arrived together with its head.
                    if poll_fn(|cx| Poll::Ready(peer.poll_gone(cx)))
                        .await
                        .is_pending()
                        && matches!(
                            forward::answer(&session, &mut head, &mut peer, &mut None).await,
                            Answered::Completely
                        )
                    {
                        peer.linger().await;
                    }
                }));
            }
            backlog.adapt_window(cx, wire, |len| connection.set_initial_window_size(len));
            Poll::Pending
        })
        .await
    }

    /// Closes a connection that is no longer wanted, and returns if it must be reset.
    async fn watch(&self, wire: &Wire) {
        let (worker, wires) = (&self.client.worker, [wire]);
        let overdue = async {
            self.until_unwanted().await;
            self.is_closing.store(true, Ordering::Relaxed);
            // The client does not complete a head, or ignores the close.
            self.until_idle(worker.shared.timeouts.request).await;
        };
        tokio::select! {
            () = until_lost(&wires, worker) => {}
            () = overdue => {}
        }
    }

    async fn until_unwanted(&self) {
        let worker = &self.client.worker;
        let timeouts = &worker.shared.timeouts;
        let idle = async {
            self.until_idle(timeouts.request).await;
            if self.client.gate.trusts(self.addresses.source.ip()) {
                self.until_idle(timeouts.proxy_idle).await;
            }
        };
        // HTTP/2 can close without losing a request. With HTTP/1.1 a request may be on its way,
        // so the next response announces the close, and only a silent client is closed without.
        if worker.parting.run_until_cancelled(idle).await.is_none()
            && self.protocol == Protocol::Http1
        {
            self.until_idle(timeouts.parting).await;
        }
    }

    /// Waits until no request was in progress for this long, from now on.
    async fn until_idle(&self, limit: Duration) {
        let mut left = limit;
        while !left.is_zero() {
            sleep(left).await;
            let activity = lock(&self.activity);
            left = match activity.requests {
                0 => limit.saturating_sub(activity.last_end.elapsed()),
                _ => limit,
            };
        }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut activity = lock(&self.session.activity);
        activity.requests -= 1;
        activity.last_end = Instant::now();
    }
}
