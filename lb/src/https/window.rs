//! The window of HTTP/2's streams: what a peer may send ahead on each of them.
//!
//! A distant peer needs the bytes of a round trip. The kernel measures these for the socket's receive buffer, so the
//! window follows that buffer, within the connection's share of the memory budget. A setting changes the window of all
//! streams at once, so it shrinks when many bodies arrive at the same time.

use std::sync::Arc;

use h2::FlowControl;
use slab::Slab;

use crate::budget::{Budget, Distance, Reservation};

/// The window at first: 2 Gbit/s with a round trip of 1 ms.
pub(super) const INITIAL_WINDOW: u32 = 256 * 1024;
/// The window for all streams of a connection. Browsers open at most 256.
pub(super) const CONNECTION_WINDOW: u32 = 256 * INITIAL_WINDOW;

/// The window of one connection's streams.
pub(super) struct StreamWindow {
    len: u32,
    /// The bodies that are arriving.
    bodies: Slab<FlowControl>,
    /// The largest window that one of these bodies may have had.
    peak: u32,
    has_shrunk: bool,
    reservation: Reservation,
}

impl StreamWindow {
    pub(super) fn new(budget: &Arc<Budget>) -> Self {
        Self {
            len: INITIAL_WINDOW,
            bodies: Slab::new(),
            peak: INITIAL_WINDOW,
            has_shrunk: false,
            reservation: Reservation::new(budget),
        }
    }

    /// Adds a body, and returns the key for [`StreamWindow::remove`].
    pub(super) fn insert(&mut self, body: FlowControl) -> usize {
        self.bodies.insert(body)
    }

    pub(super) fn remove(&mut self, key: usize) {
        self.bodies.remove(key);
        if self.bodies.is_empty() {
            self.peak = self.len;
        }
        self.reserve();
    }

    pub(super) fn bodies(&self) -> usize {
        self.bodies.len()
    }

    /// The most that this many bodies can have sent ahead.
    pub(super) fn capacity(&self, bodies: usize) -> usize {
        (bodies * self.peak as usize).min(CONNECTION_WINDOW as usize)
    }

    /// Call this after each turn of the connection. `announce` sends the setting, and fails while the last one is not
    /// acknowledged. Returns whether the connection needs another turn.
    pub(super) fn adapt(
        &mut self,
        buffer_len: impl FnOnce() -> Option<(Distance, usize)>,
        announce: impl FnOnce(u32) -> Result<(), h2::Error>,
    ) -> bool {
        if self.bodies.is_empty() {
            return false;
        }
        if self.has_shrunk {
            // h2 grants more only when bytes are taken. A sender whose window has become negative would wait for ever.
            for (_, body) in &mut self.bodies {
                // This fails only for more bytes than were received.
                let _ = body.release_capacity(0);
            }
        }
        let (distance, buffer_len) = buffer_len().unwrap_or((Distance::Nearby, 0));
        let len = window_len(
            distance,
            buffer_len,
            self.reservation.allowed(distance),
            self.bodies.len(),
        );
        let is_announced = len != self.len && announce(len).is_ok();
        if is_announced {
            self.has_shrunk |= len < self.len;
            (self.len, self.peak) = (len, self.peak.max(len));
        }
        self.reserve();
        is_announced
    }

    /// Initial windows are left out. A thousand idle streams of gRPC would otherwise take the whole budget.
    fn reserve(&mut self) {
        let growth = (self.len - INITIAL_WINDOW) as usize;
        self.reservation.set(growth * self.bodies.len());
    }
}

/// A nearby sender's bodies share the size of its buffer, which lasts while the receiver pauses for a moment. A distant one gets four
/// times as much, because it doubles its rate with each round trip, and learns of a window one later.
///
/// The windows of all bodies leave half of the connection's window to later ones.
fn window_len(distance: Distance, buffer_len: usize, share: usize, bodies: usize) -> u32 {
    let wanted = match distance {
        Distance::Nearby => buffer_len / bodies,
        Distance::Distant => (4 * buffer_len).next_power_of_two(),
    };
    let allowed = share.min(CONNECTION_WINDOW as usize / 2) / bodies;
    1 << wanted.min(allowed).max(INITIAL_WINDOW as usize).ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_buffer_within_its_share() {
        use Distance::{Distant, Nearby};
        for (distance, buffer_kib, share_kib, bodies, expected_kib) in [
            (Nearby, 0, 65_536, 1, 256),
            (Nearby, 512, 65_536, 1, 512),
            (Nearby, 2_500, 65_536, 1, 2_048),
            (Nearby, 2_500, 65_536, 8, 256),
            (Nearby, 2_500, 0, 1, 256),
            (Distant, 128, 65_536, 1, 512),
            (Distant, 700, 65_536, 1, 4_096),
            (Distant, 32_768, 65_536, 1, 32_768),
            (Distant, 32_768, 65_536, 3, 8_192),
            (Distant, 32_768, 65_536, 1_000, 256),
            (Distant, 32_768, 3_000, 1, 2_048),
            (Distant, 32_768, 0, 1, 256),
        ] {
            let len = window_len(distance, buffer_kib << 10, share_kib << 10, bodies);
            assert_eq!(
                len >> 10,
                expected_kib,
                "{distance:?}, {buffer_kib}, {share_kib}, {bodies}"
            );
        }
    }

    /// The sender has used more than the new window, but too little of the old one for h2 to renew it.
    #[tokio::test(start_paused = true)]
    async fn an_upload_continues_after_its_window_has_shrunk() {
        use std::{future::poll_fn, task::Poll, time::Duration};

        let (near, far) = tokio::io::duplex(1 << 20);
        let client = async {
            let (mut sender, connection) = h2::client::handshake(far).await.unwrap();
            tokio::spawn(connection);
            let request = hyper::Request::post("http://a/").body(()).unwrap();
            let (response, mut body) = sender.send_request(request, false).unwrap();
            for is_last in [false, true] {
                tokio::time::sleep(Duration::from_secs(2)).await;
                body.send_data(vec![7; 1 << 20].into(), is_last).unwrap();
            }
            (response, body)
        };
        let server = async {
            let mut builder = h2::server::Builder::new();
            builder
                .initial_window_size(INITIAL_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW);
            let mut connection = builder.handshake::<_, bytes::Bytes>(near).await.unwrap();
            let (request, _respond) = connection.accept().await.unwrap().unwrap();
            let (mut body, mut window) = (request.into_body(), StreamWindow::new(&Arc::default()));
            window.insert(body.flow_control().clone());
            let mut received = 0;
            poll_fn(|cx| {
                let _ = connection.poll_accept(cx);
                while let Poll::Ready(Some(data)) = body.poll_data(cx) {
                    let len = data.unwrap().len();
                    body.flow_control().release_capacity(len).unwrap();
                    received += len;
                }
                let buffer_len = || (received < 1 << 20).then_some((Distance::Distant, 4 << 20));
                if window.adapt(buffer_len, |len| connection.set_initial_window_size(len)) {
                    cx.waker().wake_by_ref();
                }
                if body.is_end_stream() {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
            (received, window.peak, window.len)
        };
        let both = tokio::time::timeout(Duration::from_secs(9), async {
            tokio::join!(client, server).1
        });
        assert_eq!(both.await, Ok((2 << 20, 16 << 20, INITIAL_WINDOW)));
    }
}
