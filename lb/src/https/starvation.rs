//! Closes idle connections to an endpoint while requests on new connections wait for it.
//!
//! Apache with mod_php and Puma 5 keep a worker on each idle connection, and accept no other connection meanwhile. The
//! balancer cannot see that. It only sees a new connection that has no response after the time in which an idle one got
//! its last response. Each such request may close one idle connection, which frees one worker. If the endpoint is merely
//! slow, this costs a connect.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::time::sleep;

use super::{lock, worker::Worker};

/// A request waits this much longer than the idle connection's last one: the time for an accept. It is also the interval
/// of the checks, and each worker of the endpoint idles about this long between two requests.
const GRACE: Duration = Duration::from_millis(2);
/// The freed worker may have gone to another request, so a request that still waits may close another connection.
const RETRY: Duration = Duration::from_millis(50);
/// After this long without a new request or a close, only long polls are left. Checks then have the interval [`RETRY`].
const CALM_AFTER: Duration = Duration::from_secs(1);

/// The requests of all threads that wait on new connections.
#[derive(Default)]
pub(super) struct Starvation {
    queue: Mutex<Queue>,
    /// Whether a task checks the idle connections. Changed only under the lock.
    is_watched: AtomicBool,
    workers: Mutex<Vec<Weak<Worker>>>,
}

/// Dropping it ends the wait.
pub(super) struct Waiting<'a> {
    starvation: &'a Starvation,
    key: (SocketAddr, u64),
}

/// Several ports and routes can lead to one server, so requests are sorted by its address, and then by their arrival.
#[derive(Default)]
struct Queue {
    requests: BTreeMap<(SocketAddr, u64), Request>,
    count: u64,
    active_at: Option<Instant>,
}

struct Request {
    sent_at: Instant,
    may_close_at: Instant,
}

impl Starvation {
    pub(super) fn add_worker(&self, worker: &Arc<Worker>) {
        lock(&self.workers).push(Arc::downgrade(worker));
    }

    /// Records a request on a new connection.
    pub(super) fn begin_wait(self: &Arc<Self>, address: SocketAddr, now: Instant) -> Waiting<'_> {
        let mut queue = lock(&self.queue);
        if !self.is_watched.swap(true, Ordering::Relaxed) {
            tokio::spawn(Arc::clone(self).watch());
        }
        Waiting {
            starvation: self,
            key: queue.push(address, now),
        }
    }

    /// Whether a connection must be closed for a waiting request. `latency` is that of its last request.
    pub(super) fn claims(
        &self,
        address: SocketAddr,
        latency: impl Fn() -> Duration,
        now: Instant,
    ) -> bool {
        self.is_watched.load(Ordering::Relaxed) && lock(&self.queue).claims(address, latency(), now)
    }

    async fn watch(self: Arc<Self>) {
        while let Some(pause) = self.next_pause() {
            sleep(pause).await;
            let workers = Vec::from_iter(lock(&self.workers).iter().filter_map(Weak::upgrade));
            for worker in workers {
                worker.pool.close_claimed();
            }
        }
    }

    fn next_pause(&self) -> Option<Duration> {
        let queue = lock(&self.queue);
        if queue.requests.is_empty() {
            self.is_watched.store(false, Ordering::Relaxed);
            return None;
        }
        let is_calm = queue.active_at.is_none_or(|at| at.elapsed() >= CALM_AFTER);
        Some(if is_calm { RETRY } else { GRACE })
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(&self.starvation.queue).requests.remove(&self.key);
    }
}

impl Queue {
    fn push(&mut self, address: SocketAddr, now: Instant) -> (SocketAddr, u64) {
        (self.count, self.active_at) = (self.count + 1, Some(now));
        let request = Request {
            sent_at: now,
            may_close_at: now,
        };
        self.requests.insert((address, self.count), request);
        (address, self.count)
    }

    fn claims(&mut self, address: SocketAddr, latency: Duration, now: Instant) -> bool {
        let requests = self.requests.range_mut((address, 0)..=(address, u64::MAX));
        let found = requests
            .map(|(_, request)| request)
            .take_while(|request| now.saturating_duration_since(request.sent_at) >= latency + GRACE)
            .find(|request| request.may_close_at <= now);
        let Some(request) = found else {
            return false;
        };
        (request.may_close_at, self.active_at) = (now + RETRY, Some(now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_overtaken_request_closes_one_connection_at_a_time() {
        let (begun, ms) = (Instant::now(), Duration::from_millis);
        let [server, other] = [1, 2].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let mut queue = Queue::default();
        queue.push(server, begun);
        queue.push(server, begun + ms(1));
        let mut claims =
            |address, latency_ms, at_ms| queue.claims(address, ms(latency_ms), begun + ms(at_ms));
        assert!(
            !claims(server, 10, 11),
            "they may be served as fast as the last request"
        );
        assert!(!claims(other, 10, 20));
        assert_eq!(
            [20, 20, 20, 69, 70].map(|at_ms| claims(server, 10, at_ms)),
            [true, true, false, false, true]
        );
    }
}
