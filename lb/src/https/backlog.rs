//! Counts in the memory budget what an HTTP/2 client has uploaded, and endpoints have not taken yet.
//!
//! The connection's window has room for many stalled uploads, so that they block no other stream. h2 does not say how
//! much of it is filled. The estimate is what has arrived and was not passed on, at most a window for each stalled upload.

use std::sync::{Arc, Mutex};

use super::{
    client::{Client, Share},
    lock,
};

/// What a client may send ahead on one stream: 5 MB/s with a round trip of 50 ms.
pub(super) const STREAM_WINDOW: u32 = 256 * 1024;
/// The same for all streams of a connection. Browsers open at most 256.
pub(super) const CONNECTION_WINDOW: u32 = 256 * STREAM_WINDOW;

/// The uploads of one connection.
#[derive(Clone, Default)]
pub(super) struct Backlog(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    open: usize,
    stalled: usize,
    bytes: usize,
    share: Option<Share>,
}

/// One upload. It counts as stalled unless it waits for the client.
pub(super) struct Entry {
    backlog: Backlog,
    is_stalled: bool,
}

impl Backlog {
    pub(super) fn enter(&self) -> Entry {
        let mut state = lock(&self.0);
        state.open += 1;
        state.stalled += 1;
        Entry {
            backlog: self.clone(),
            is_stalled: true,
        }
    }

    /// Call this after each turn of the connection, with the number of bytes that it has read.
    pub(super) fn update(&self, received: usize, client: &Arc<Client>) {
        let windows =
            |count: usize| (count * STREAM_WINDOW as usize).min(CONNECTION_WINDOW as usize);
        let mut state = lock(&self.0);
        let earlier = state.bytes.min(windows(state.stalled));
        state.bytes = (earlier + received).min(windows(state.open));
        // Both shares together might exceed the budget.
        state.share = None;
        state.share = (state.bytes > 0).then(|| client.charge(state.bytes));
    }
}

impl Entry {
    /// The length of the part that was passed on; `None` if h2 had no part.
    pub(super) fn note_taken(&mut self, len: Option<usize>) {
        let mut state = lock(&self.backlog.0);
        state.stalled -= usize::from(self.is_stalled);
        self.is_stalled = len.is_some();
        state.stalled += usize::from(self.is_stalled);
        state.bytes = state.bytes.saturating_sub(len.unwrap_or(0));
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut state = lock(&self.backlog.0);
        state.open -= 1;
        state.stalled -= usize::from(self.is_stalled);
        if state.open == 0 {
            (state.bytes, state.share) = (0, None);
        }
    }
}
