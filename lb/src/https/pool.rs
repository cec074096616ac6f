//! Connections to endpoints, and the idle ones that wait for another request.

use std::{
    collections::BTreeMap,
    future::{pending, poll_fn},
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use futures_util::FutureExt;
use hyper::Version;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    http1::Http1Peer,
    http2, lock,
    login::{Logins, Owner},
    peer::{PeerError, Upstream},
    seldom::seldom,
    starvation::Starvation,
    wire::{Wire, until_lost},
    worker::Worker,
};
use crate::{clock::now_ms, port::Endpoint, room::Permit, select::EndpointKey, shared::Shared};

/// A replaced relay on the other host waits for its connections, and resets them in the end. So a connection through the
/// relays must end even if it is never idle.
const RELAYED_LIFETIME: Duration = Duration::from_secs(10);

/// An endpoint, a version of HTTP and a PROXY header. A connection that began with a header serves
/// only that client.
pub(super) type Key = (EndpointKey, Version, Vec<u8>);

/// One connection to an endpoint. Dropping it resets the connection.
pub(super) struct Link {
    pub(super) sender: Box<dyn Upstream>,
    pub(super) wire: Wire,
    /// It was opened because the endpoint may not keep connections open. One such connection is kept to find that out.
    pub(super) is_trial: bool,
    /// It does not return to the pool: the endpoint may have left bytes on it, or the route has `no-keepalive`.
    pub(super) is_spent: bool,
    /// When its latest request was sent.
    pub(super) sent_at: std::time::Instant,
    /// Present after a login.
    pub(super) owner: Option<Owner>,
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) key: Key,
    /// From then on, it is no longer shared between requests.
    expires_at: Option<Instant>,
    /// Sleeps until the endpoint is lost, so that no request needs a timer. It also runs a connection of HTTP/2.
    watchdog: AbortOnDropHandle<()>,
}

/// The idle connections of one thread. They have no lease, so they do not delay a drain.
pub(super) struct Pool {
    shared: Arc<Shared>,
    /// Each request reads this, which costs less than asking a token.
    is_parting: AtomicBool,
    /// The newest is last and is used first, so that surplus connections expire. Comparing keys costs less
    /// than hashing them.
    idle: Mutex<BTreeMap<Key, Vec<Idle>>>,
    filled: Notify,
    pub(super) logins: Logins,
    pub(super) starvation: Arc<Starvation>,
}

struct Idle {
    link: Box<Link>,
    since: Instant,
    _permit: Permit,
}

impl Link {
    pub(super) async fn new(
        wire: Wire,
        endpoint: Arc<Endpoint>,
        key: Key,
        worker: Arc<Worker>,
    ) -> Result<Self, PeerError> {
        let (watched, budget) = (wire.clone(), Arc::clone(&worker.shared.budget));
        let lost = async move { until_lost(&[&watched], &worker).await };
        let (sender, watchdog): (Box<dyn Upstream>, _) = if key.1 == Version::HTTP_2 {
            let (sender, connection) = http2::connect(wire.clone(), budget).await?;
            // The request may still have to read what has arrived before the end of the connection.
            let connection = connection.then(|_| pending());
            let task = tokio::spawn(async move {
                tokio::select! {
                    biased;
                    () = seldom(lost) => {}
                    () = connection => {}
                }
            });
            (Box::new(sender), task)
        } else {
            (
                Box::new(Http1Peer::new(Box::new(wire.clone()), &budget)),
                tokio::spawn(lost),
            )
        };
        Ok(Self {
            expires_at: (endpoint.is_private() || endpoint.bypassed_host().is_some())
                .then(|| Instant::now() + RELAYED_LIFETIME),
            sender,
            wire,
            is_trial: false,
            is_spent: false,
            sent_at: std::time::Instant::now(),
            owner: None,
            endpoint,
            key,
            watchdog: AbortOnDropHandle::new(watchdog),
        })
    }

    /// Resets the connection once the endpoint has the complete request of a client that has left.
    pub(super) async fn deliver_request(mut self, worker: Arc<Worker>) {
        let rest = poll_fn(|cx| self.sender.poll_flush(cx).map(drop));
        tokio::select! {
            biased;
            () = self.wire.until_fenced() => {}
            () = self.wire.until_delivered(rest, &worker) => {}
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.watchdog.is_finished() || self.endpoint.fence.is_raised()
    }

    pub(super) fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.is_lost() {
            return Poll::Ready(());
        }
        Pin::new(&mut self.watchdog).poll(cx).map(drop)
    }

    /// Whether an idle link can take a request. In HTTP/1.1, any byte before that request is an error.
    pub(super) fn is_open(&self) -> bool {
        self.sender.is_reusable()
            && !self.is_lost()
            && (self.key.1 == Version::HTTP_2 || self.wire.is_silent())
    }

    /// Records that the endpoint has kept the connection open after a response.
    pub(super) fn note_open(&self) {
        if self.key.1 != Version::HTTP_2 {
            self.endpoint.persistence.note_open(now_ms);
        }
    }

    /// Records that the endpoint has closed the connection, although its last response did not announce that.
    pub(super) fn note_closed(&self) {
        if self.key.1 != Version::HTTP_2 {
            self.endpoint.persistence.note_closed(now_ms());
        }
    }

    fn check_kept(&self) -> bool {
        let is_open = self.is_open();
        if !is_open {
            self.note_closed();
        }
        is_open
    }
}

impl Pool {
    pub(super) fn new(
        shared: Arc<Shared>,
        parting: &CancellationToken,
        starvation: Arc<Starvation>,
    ) -> Self {
        Self {
            starvation,
            shared,
            is_parting: parting.is_cancelled().into(),
            idle: Mutex::default(),
            filled: Notify::new(),
            logins: Logins::default(),
        }
    }

    /// Whether the balancer has stopped listening.
    pub(super) fn is_parting(&self) -> bool {
        self.is_parting.load(Ordering::Relaxed)
    }

    /// Closes all idle connections, and keeps no others.
    pub(super) fn part(&self) {
        self.is_parting.store(true, Ordering::Relaxed);
        self.sweep();
    }

    pub(super) fn take(&self, key: &Key) -> Option<Box<Link>> {
        let mut idle = lock(&self.idle);
        let list = idle.get_mut(key)?;
        std::iter::from_fn(|| list.pop())
            .map(|one| one.link)
            .find(|link| link.check_kept())
    }

    /// Keeps or closes a connection whose request and response are complete.
    pub(super) fn put(&self, mut link: Box<Link>) {
        if let Some(owner) = link.owner {
            let admit = |link: &Link| {
                self.is_wanted(link)
                    .then(|| self.shared.room.take_spare())?
            };
            return self.logins.put(link, owner, admit);
        }
        // The check is under the lock, so that a sweep for a new table cannot miss the link.
        let mut idle = lock(&self.idle);
        let is_surplus = std::mem::take(&mut link.is_trial)
            && idle.get(&link.key).is_some_and(|list| !list.is_empty());
        let now = Instant::now();
        if !is_surplus
            && !link.is_spent
            && !self.is_claimed(&link, now, now)
            && link.expires_at.is_none_or(|at| now < at)
            && self.is_wanted(&link)
            && let Some(permit) = self.shared.room.take_spare()
        {
            link.wire.release();
            if idle.is_empty() {
                self.filled.notify_one();
            }
            let list = match idle.get_mut(&link.key) {
                Some(list) => list,
                None => idle.entry(link.key.clone()).or_default(),
            };
            list.push(Idle {
                link,
                since: now,
                _permit: permit,
            });
        } else {
            link.wire.close_in_order();
        }
    }

    /// Closes the connections that have expired or are no longer wanted.
    pub(super) fn sweep(&self) {
        self.logins.retain(|link| self.is_wanted(link));
        lock(&self.idle).retain(|_, list| {
            list.retain(|Idle { link, since, .. }| {
                let has_expired = since.elapsed() >= self.shared.timeouts.kept;
                if link.check_kept() && has_expired {
                    link.note_open();
                }
                let stays = !has_expired && self.is_wanted(link);
                if !stays {
                    link.wire.close_in_order();
                }
                stays
            });
            !list.is_empty()
        });
    }

    /// Closes the connections that keep requests waiting.
    pub(super) fn close_claimed(&self) {
        let now = Instant::now();
        for list in lock(&self.idle).values_mut() {
            for idle in list.extract_if(.., |idle| self.is_claimed(&idle.link, idle.since, now)) {
                idle.link.wire.close_in_order();
            }
        }
    }

    /// Sweeps regularly while there are idle connections. Never returns.
    pub(super) async fn expire(&self) {
        loop {
            self.filled.notified().await;
            while !lock(&self.idle).is_empty() {
                sleep(self.shared.timeouts.kept / 4).await;
                self.sweep();
            }
        }
    }

    fn is_claimed(&self, link: &Link, idle_since: Instant, now: Instant) -> bool {
        let latency = || {
            idle_since
                .into_std()
                .saturating_duration_since(link.sent_at)
        };
        link.key.1 != Version::HTTP_2
            && self
                .starvation
                .claims(link.endpoint.address, latency, now.into_std())
    }

    fn is_wanted(&self, link: &Link) -> bool {
        link.is_open() && !link.endpoint.is_leaving() && !self.is_parting()
    }
}
