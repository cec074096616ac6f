//! A host of endpoints, as ports and probes see it.

use std::{
    net::SocketAddr,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};

use tokio::sync::{Notify, watch};

use crate::proxy;

/// Reason reported for endpoints whose host is lost.
pub(crate) const REASON: &str = "its host is unreachable";

/// A host, shared by its endpoints and its prober.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) id: String,
    /// The address that is probed.
    pub(crate) probe: SocketAddr,
    lost: AtomicBool,
    /// It owes an answer to a probe, so retries prefer other hosts.
    is_suspect: AtomicBool,
    /// A client was sent to it since its last round.
    is_used: AtomicBool,
    has_failed: AtomicBool,
    /// Wakes its prober.
    wanted: Notify,
    /// New connections go through the extension.
    is_bypassed: AtomicBool,
    answers: AtomicU64,
    created: Instant,
    /// When a client's connect last succeeded, in microseconds after `created`.
    connected_us: AtomicU64,
    /// Endpoints that accept connections.
    witnesses: Mutex<Vec<Witness>>,
    /// The endpoint that last failed to accept a direct connection.
    doubted: watch::Sender<Option<Witness>>,
}

/// An endpoint that can be probed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Witness {
    pub(crate) id: String,
    pub(crate) address: SocketAddr,
    /// The version of the PROXY header that the endpoint expects.
    pub(crate) greeting: Option<proxy::Version>,
    /// It never accepts direct connections.
    pub(crate) is_private: bool,
}

impl Host {
    pub(crate) fn new(id: &str, probe: SocketAddr) -> Self {
        Self {
            id: id.to_owned(),
            probe,
            lost: AtomicBool::new(false),
            is_suspect: AtomicBool::new(false),
            is_used: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            wanted: Notify::new(),
            is_bypassed: AtomicBool::new(false),
            answers: AtomicU64::new(0),
            created: Instant::now(),
            connected_us: AtomicU64::new(0),
            witnesses: Mutex::default(),
            doubted: watch::Sender::new(None),
        }
    }

    /// Records that a client is sent to the host. This writes at most once a round.
    pub(crate) fn note_use(&self) {
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
            self.visit();
        }
    }

    pub(crate) fn take_use(&self) -> bool {
        self.is_used.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn note_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_failure(&self) -> bool {
        self.has_failed.swap(false, Ordering::Relaxed)
    }

    /// Asks for a round of probes.
    pub(crate) fn visit(&self) {
        self.wanted.notify_one();
    }

    /// Waits until a round is asked for.
    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Asks for a round, and distrusts the host until it answers.
    pub(crate) fn suspect(&self) {
        self.set_suspect(true);
        self.visit();
    }

    pub(crate) fn set_suspect(&self, is_suspect: bool) {
        self.is_suspect.store(is_suspect, Ordering::Relaxed);
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }

    /// Marks the host as lost or present.
    pub(crate) fn set_lost(&self, lost: bool) {
        self.lost.store(lost, Ordering::Relaxed);
    }

    /// Whether the host is marked as lost.
    pub(crate) fn is_lost(&self) -> bool {
        self.lost.load(Ordering::Relaxed)
    }

    /// Sets whether new connections go through the extension. Returns whether this is a change.
    pub(crate) fn set_bypassed(&self, is_bypassed: bool) -> bool {
        self.is_bypassed.swap(is_bypassed, Ordering::Relaxed) != is_bypassed
    }

    /// Whether new connections go through the extension.
    pub(crate) fn is_bypassed(&self) -> bool {
        self.is_bypassed.load(Ordering::Relaxed)
    }

    /// Records that a connect was answered, even by a refusal.
    pub(crate) fn note_answer(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of connects that the host answered.
    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }

    /// Records that an endpoint has accepted a connection.
    pub(crate) fn note_connected(&self) {
        let now = self.microseconds(Instant::now());
        self.connected_us.store(now, Ordering::Relaxed);
    }

    /// Records that an endpoint did not accept a direct connect, which began at this time. If another
    /// connect to the host has succeeded since then, the host accepts direct connections, and only the
    /// endpoint has a problem, or a packet was lost.
    pub(crate) fn doubt(&self, endpoint: Witness, begun: Instant) {
        let connected_us = self.connected_us.load(Ordering::Relaxed);
        if !self.is_bypassed() && connected_us <= self.microseconds(begun) {
            self.doubted.send_replace(Some(endpoint));
        }
    }

    /// Reports each endpoint that is doubted from now on.
    pub(crate) fn doubts(&self) -> watch::Receiver<Option<Witness>> {
        self.doubted.subscribe()
    }

    /// The endpoint to probe in this round.
    pub(crate) fn witness(&self, round: usize) -> Option<Witness> {
        let witnesses = self.lock_witnesses();
        (!witnesses.is_empty()).then(|| witnesses[round % witnesses.len()].clone())
    }

    pub(crate) fn lock_witnesses(&self) -> MutexGuard<'_, Vec<Witness>> {
        // No code that can panic leaves the list half changed, so a poisoned
        // lock is safe to use.
        self.witnesses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn microseconds(&self, at: Instant) -> u64 {
        let age = at.saturating_duration_since(self.created);
        u64::try_from(age.as_micros()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_failure_is_no_doubt_if_the_host_has_accepted_another_connection_since() {
        let host = Host::new("h", "10.0.0.1:2378".parse().unwrap());
        let is_doubted = |begun| {
            let endpoint = Witness {
                id: "a".to_owned(),
                address: "10.0.0.1:20000".parse().unwrap(),
                greeting: None,
                is_private: false,
            };
            let doubts = host.doubts();
            host.doubt(endpoint, begun);
            doubts.has_changed().unwrap()
        };
        let pause = || {
            std::thread::sleep(Duration::from_millis(1));
            Instant::now()
        };
        let before = pause();
        assert!(is_doubted(before));
        pause();
        host.note_connected();
        assert!(!is_doubted(before));
        assert!(is_doubted(pause()));
        host.set_bypassed(true);
        assert!(!is_doubted(pause()));
    }
}
