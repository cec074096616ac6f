//! The HTTP side of a client's connection: its requests in progress, and when it ends.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use hyper::{
    Request,
    body::{Body, Incoming},
    header::HeaderValue,
    server::conn::{http1, http2},
    service::service_fn,
    upgrade::OnUpgrade,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};

use super::{
    backlog::{Backlog, CONNECTION_WINDOW, STREAM_WINDOW},
    client::Client,
    escaped::Escaped,
    forward,
    handshake::Protocol,
    lock,
    pool::Link,
    seldom::seldom,
    tunnel,
    wire::{Stream, Wire, until_lost},
};
use crate::{access::End, proxy::Addresses, room::Permit};

/// Limit of hyper's buffers, and so of the head of a message. Common servers allow 8 to 32 KiB.
pub(super) const BUFFER_LEN: usize = 64 * 1024;
/// Concurrent requests of an HTTP/2 client: a gRPC channel with a thousand streams has room for further calls.
const MAX_STREAMS: u32 = 1_280;
/// Interval at which a waiting request checks for a spare descriptor, as the engines do.
const ROOM_PAUSE: Duration = Duration::from_millis(100);

/// What the requests of one connection share.
pub(super) struct Session {
    pub(super) client: Arc<Client>,
    pub(super) addresses: Addresses,
    pub(super) forwarded_for: HeaderValue,
    /// Set by the request that ends HTTP on this connection.
    pub(super) upgrade: Mutex<Option<Upgrade>>,
    /// The one descriptor for an endpoint that the client's permit includes.
    descriptor: Arc<Semaphore>,
    activity: Mutex<Activity>,
    /// Present in HTTP/2.
    backlog: Option<Backlog>,
}

struct Activity {
    requests: usize,
    last_end: Instant,
}

/// An upgrade, such as to WebSocket, that the endpoint has accepted.
pub(super) struct Upgrade {
    pub(super) client: OnUpgrade,
    pub(super) endpoint: OnUpgrade,
    pub(super) link: Link,
}

/// A request in progress, and its permission to use one descriptor.
pub(super) struct Turn {
    pub(super) session: Arc<Session>,
    _own: Option<OwnedSemaphorePermit>,
    _spare: Option<Permit>,
}

/// Serves requests until the connection ends.
pub(super) async fn serve(
    client: &Arc<Client>,
    addresses: Addresses,
    protocol: Protocol,
    stream: Stream,
    wire: &Wire,
) -> End {
    let source = addresses.source.ip().to_canonical().to_string();
    let session = Arc::new(Session {
        client: Arc::clone(client),
        addresses,
        forwarded_for: source.try_into().expect("an IP address is ASCII"),
        upgrade: Mutex::default(),
        backlog: (protocol == Protocol::Http2).then(Backlog::default),
        descriptor: Arc::new(Semaphore::new(1)),
        activity: Mutex::new(Activity {
            requests: 0,
            last_end: Instant::now(),
        }),
    });
    let answer = |request: Request<Incoming>| {
        let backlog = session.backlog.as_ref();
        let entry = backlog
            .filter(|_| !request.body().is_end_stream())
            .map(Backlog::enter);
        forward::answer(Arc::clone(&session), Box::new(request), entry)
    };
    let end = if protocol == Protocol::Http2 {
        // Each request becomes a task, on the way to which its large future would be copied many times.
        let service = service_fn(|request| Box::pin(answer(request)));
        let connection = http2::Builder::new(TokioExecutor::new())
            .max_concurrent_streams(MAX_STREAMS)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_header_list_size(BUFFER_LEN as u32)
            .max_send_buf_size(BUFFER_LEN)
            .serve_connection(TokioIo::new(stream), service);
        session
            .drive(
                Box::pin(connection),
                |one| one.graceful_shutdown(),
                protocol,
                wire,
            )
            .await
    } else {
        let connection = http1::Builder::new()
            .title_case_headers(true)
            .max_buf_size(BUFFER_LEN)
            .header_read_timeout(None)
            .serve_connection(TokioIo::new(Escaped::new(stream)), service_fn(answer))
            .with_upgrades();
        session
            .drive(
                Box::pin(connection),
                |one| one.graceful_shutdown(),
                protocol,
                wire,
            )
            .await
    };
    let Some(upgrade) = lock(&session.upgrade).take() else {
        return end;
    };
    let (Ok(near), Ok(far)) = (upgrade.client.await, upgrade.endpoint.await) else {
        return End::Reset;
    };
    let (near, far) = (Box::new(TokioIo::new(near)), Box::new(TokioIo::new(far)));
    tunnel::relay((near, wire), (far, &upgrade.link.wire), &client.worker).await
}

impl Session {
    /// Begins a request. If descriptors are scarce, the requests of a connection take turns.
    pub(super) async fn turn(self: &Arc<Self>) -> Turn {
        let descriptor = || Arc::clone(&self.descriptor);
        let (mut own, mut spare) = (descriptor().try_acquire_owned().ok(), None);
        while own.is_none() {
            // The next step of a login needs the link of the last one, which may still take an upload.
            if self.backlog.is_some() || !self.client.has_login.load(Ordering::Relaxed) {
                spare = self.client.worker.shared.room.take_spare();
            }
            if spare.is_some() {
                break;
            }
            let waited = timeout(ROOM_PAUSE, descriptor().acquire_owned()).await;
            own = waited.ok().and_then(Result::ok);
        }
        lock(&self.activity).requests += 1;
        Turn {
            session: Arc::clone(self),
            _own: own,
            _spare: spare,
        }
    }

    /// Runs hyper's connection. `close` makes it end after the requests in progress.
    async fn drive<C: Future<Output = hyper::Result<()>>>(
        &self,
        mut connection: Pin<Box<C>>,
        close: fn(Pin<&mut C>),
        protocol: Protocol,
        wire: &Wire,
    ) -> End {
        let (worker, wires) = (&self.client.worker, [wire]);
        let mut lost = pin!(seldom(until_lost(&wires, worker)));
        let mut is_closing = false;
        let ended = loop {
            let served = poll_fn(|cx| {
                let polled = connection.as_mut().poll(cx);
                if let Some(backlog) = &self.backlog {
                    backlog.update(wire.take_received(), &self.client);
                }
                polled
            });
            tokio::select! {
                biased;
                ended = served => break ended,
                () = &mut lost => return End::Reset,
                () = seldom(self.until_unwanted(protocol)), if !is_closing => {
                    close(connection.as_mut());
                    is_closing = true;
                }
                // The client does not complete a head, or ignores the close.
                () = self.until_idle(worker.shared.timeouts.request), if is_closing => return End::Reset,
            }
        };
        let Err(error) = ended else {
            return End::Closed;
        };
        tracing::debug!(port = %self.client.gate.port.listen(), ?error, "connection failed");
        // hyper has answered a malformed request, or the client has left without `close_notify`.
        if wire.is_half_closed() && !error.is_user() {
            End::Closed
        } else {
            End::Reset
        }
    }

    async fn until_unwanted(&self, protocol: Protocol) {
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
        if worker.parting.run_until_cancelled(idle).await.is_none() && protocol == Protocol::Http1 {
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

impl Drop for Turn {
    fn drop(&mut self) {
        let mut activity = lock(&self.session.activity);
        activity.requests -= 1;
        activity.last_end = Instant::now();
    }
}
