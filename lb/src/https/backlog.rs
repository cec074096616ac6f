//! Counts in the memory budget what an HTTP/2 client has uploaded, and endpoints have not taken yet.
//!
//! The connection's window has room for many stalled uploads, so that they block no other stream. h2 does not say how
//! much of it is filled. The estimate is what has arrived and was not passed on, at most a window for each stalled upload.
//!
//! Connections to endpoints use only the [window](super::window).

use std::{
    sync::{Arc, Mutex},
    task::Context,
};

use h2::FlowControl;

use super::{
    client::{Client, Share},
    lock,
    window::StreamWindow,
    wire::Wire,
};
use crate::budget::Budget;

/// The bodies that arrive on one connection.
#[derive(Clone)]
pub(super) struct Backlog(Arc<Mutex<State>>);

struct State {
    window: StreamWindow,
    stalled: usize,
    bytes: usize,
    share: Option<Share>,
}

/// One body. It counts as stalled unless it waits for the sender.
pub(super) struct Entry {
    backlog: Backlog,
    key: usize,
    is_stalled: bool,
}

impl Backlog {
    pub(super) fn new(budget: &Arc<Budget>) -> Self {
        Self(Arc::new(Mutex::new(State {
            window: StreamWindow::new(budget),
            stalled: 0,
            bytes: 0,
            share: None,
        })))
    }

    pub(super) fn enter(&self, body: FlowControl) -> Entry {
        let mut state = lock(&self.0);
        state.stalled += 1;
        Entry {
            backlog: self.clone(),
            key: state.window.insert(body),
            is_stalled: true,
        }
    }

    /// See [`StreamWindow::adapt`].
    pub(super) fn adapt_window(
        &self,
        cx: &Context<'_>,
        wire: &Wire,
        announce: impl FnOnce(u32) -> Result<(), h2::Error>,
    ) {
        if lock(&self.0).window.adapt(|| wire.buffer_len(), announce) {
            cx.waker().wake_by_ref();
        }
    }

    /// Call this after each turn of the connection, with the number of bytes that it has read.
    pub(super) fn update(&self, received: usize, client: &Arc<Client>) {
        let mut state = lock(&self.0);
        let window = &state.window;
        let earlier = state.bytes.min(window.capacity(state.stalled));
        state.bytes = (earlier + received).min(window.capacity(window.bodies()));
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
        state.window.remove(self.key);
        state.stalled -= usize::from(self.is_stalled);
        if state.window.bodies() == 0 {
            (state.bytes, state.share) = (0, None);
        }
    }
}
