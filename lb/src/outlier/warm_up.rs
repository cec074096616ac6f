//! Gives a slow endpoint a trickle of requests, so that its compiler and its caches can warm up.
//!
//! An overloaded endpoint needs rest, and a cold one needs requests. So the rest comes first. Each request of the trickle
//! is a probe, and follows only if the last one was answered.

use std::time::Duration;

use super::Reply;

/// About the time of the first three probes.
const REST: Duration = Duration::from_secs(20);
/// On a busy port, this keeps the trickle out of the 99th percentile.
const INTERVAL: Duration = Duration::from_millis(750);
/// On a quiet port, the peers answer this many requests for each one of the trickle.
const PEER_REQUESTS: u32 = 10;
/// An endpoint that is still slow after this many is not cold.
const MAX_REQUESTS: u32 = 1_000;

#[derive(Debug, Default)]
pub(super) struct WarmUp {
    granted: u32,
    /// When the latest probe was sent, if it was answered and no other has followed.
    probed_at: Option<Duration>,
    peer_requests: u32,
}

impl WarmUp {
    pub(super) fn note_probe(&mut self, sent_at: Duration, reply: Reply) {
        (self.probed_at, self.peer_requests) = ((reply == Reply::Good).then_some(sent_at), 0);
    }

    /// The factor for the good probes that end an avoidance. Among many probes, a few in a row pass by chance.
    pub(super) fn strictness(&self) -> u8 {
        if self.granted > 0 { 2 } else { 1 }
    }

    /// Call it for each other reply. Returns whether the next probe is due.
    pub(super) fn takes_turn(&mut self, avoided_since: Duration, now: Duration) -> bool {
        self.peer_requests = self.peer_requests.saturating_add(1);
        let is_allowed = now >= avoided_since + REST
            && self.peer_requests >= PEER_REQUESTS
            && self.granted < MAX_REQUESTS;
        let is_due = self
            .probed_at
            .take_if(|at| is_allowed && now >= *at + INTERVAL)
            .is_some();
        self.granted += u32::from(is_due);
        is_due
    }
}
