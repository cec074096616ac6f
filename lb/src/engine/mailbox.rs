//! Messages from the rest of the process, including other engine threads, to one
//! engine thread.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Instant,
};

use rustix::event::{EventfdFlags, eventfd};
use tokio::sync::watch;

use super::{Snapshot, slab::Key};
use crate::{
    https::Gate,
    room::Permit,
    socket::{ConnectError, Socket},
};

/// A client that another thread has accepted.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) client: OwnedFd,
    pub(super) gate: Arc<Gate>,
    pub(super) permit: Permit,
}

/// The result of a connect through the extension.
#[derive(Debug)]
pub(super) struct Bypassed {
    /// The connection that waits for it.
    pub(super) key: Key,
    /// When the endpoint was chosen. This identifies the attempt, because the connection may have
    /// given it up.
    pub(super) begun: Instant,
    pub(super) connected: Result<Socket, ConnectError>,
}

/// Everything that arrived since the engine last checked.
#[derive(Debug, Default)]
pub(super) struct Post {
    /// A new snapshot, which the engine must apply and then acknowledge.
    pub(super) snapshot: Option<Arc<Snapshot>>,
    pub(super) arrivals: Vec<Arrival>,
    pub(super) bypassed: Vec<Bypassed>,
    pub(super) ended: bool,
}

/// The mailbox of one engine thread.
#[derive(Debug)]
pub(super) struct Mailbox {
    /// Readable when there is something new.
    wake: OwnedFd,
    inbox: Mutex<Inbox>,
    /// Generation of the snapshot that the engine uses.
    acknowledged: watch::Sender<u64>,
    /// Number of the engine's connections.
    load: AtomicUsize,
}

#[derive(Debug, Default)]
struct Inbox {
    snapshot: Arc<Snapshot>,
    is_taken: bool,
    arrivals: Vec<Arrival>,
    bypassed: Vec<Bypassed>,
    ended: bool,
}

impl Mailbox {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            wake: eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?,
            inbox: Mutex::default(),
            acknowledged: watch::Sender::new(0),
            load: AtomicUsize::new(0),
        })
    }

    // === what others call ===

    pub(super) fn post_snapshot(&self, snapshot: Arc<Snapshot>) {
        let before = {
            let mut inbox = self.lock();
            inbox.is_taken = false;
            std::mem::replace(&mut inbox.snapshot, snapshot)
        };
        // This may be the last reference to a socket, so it is closed outside of
        // the lock.
        drop(before);
        self.wake();
    }

    pub(super) fn post_arrival(&self, arrival: Arrival) {
        self.lock().arrivals.push(arrival);
        self.wake();
    }

    pub(super) fn post_bypassed(&self, bypassed: Bypassed) {
        self.lock().bypassed.push(bypassed);
        self.wake();
    }

    pub(super) fn post_end(&self) {
        self.lock().ended = true;
        self.wake();
    }

    pub(super) async fn until_acknowledged(&self, generation: u64) {
        let mut acknowledged = self.acknowledged.subscribe();
        // The sender lives as long as the mailbox.
        let _ = acknowledged.wait_for(|seen| *seen >= generation).await;
    }

    /// Number of the engine's connections, slightly delayed.
    pub(super) fn load(&self) -> usize {
        self.load.load(Ordering::Relaxed)
    }

    // === what its engine calls ===

    /// The descriptor that becomes readable when there are new messages.
    pub(super) fn wake_fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }

    pub(super) fn collect(&self) -> Post {
        // Reset before reading, so that later messages wake the engine again. It
        // may already be reset, which is fine.
        let _ = rustix::io::read(&self.wake, &mut [0_u8; 8]);
        let mut inbox = self.lock();
        let snapshot = (!inbox.is_taken).then(|| Arc::clone(&inbox.snapshot));
        inbox.is_taken = true;
        Post {
            snapshot,
            arrivals: std::mem::take(&mut inbox.arrivals),
            bypassed: std::mem::take(&mut inbox.bypassed),
            ended: inbox.ended,
        }
    }

    pub(super) fn acknowledge(&self, generation: u64) {
        self.acknowledged.send_replace(generation);
    }

    pub(super) fn set_load(&self, connections: usize) {
        self.load.store(connections, Ordering::Relaxed);
    }

    /// Prepares the mailbox for an engine that replaces a failed one: the
    /// current snapshot counts as new.
    pub(super) fn begin_anew(&self) {
        self.lock().is_taken = false;
        self.wake();
    }

    pub(super) fn is_ended(&self) -> bool {
        self.lock().ended
    }

    fn wake(&self) {
        // This fails only if the counter is at its maximum, and then the
        // descriptor is already readable.
        let _ = rustix::io::write(&self.wake, &1_u64.to_ne_bytes());
    }

    /// No code that can panic leaves an inbox half changed, so a poisoned lock
    /// is safe to use.
    fn lock(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
