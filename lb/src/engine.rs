//! The data path: threads that accept, connect and forward.
//!
//! Each thread runs one engine, which drives the connections' state machines
//! ([`crate::connection`]) on kernel sockets. Engines ask `port` for endpoints
//! and report the outcomes. They know nothing about tables and the control
//! socket.
//!
//! This module has the parts that all engines share: the threads, and how they
//! learn which sockets to listen on. `epoll` is the only engine.
//!
//! There is one thread per core; tokio handles only tables, probes and the control socket. An [`Engine`] is created
//! with the data that all threads share and with a mailbox. It runs until the mailbox tells it to end. It is then
//! dropped, which resets the remaining connections.
//!
//! The set of listening sockets is one immutable snapshot. Each engine replaces it as a whole between two rounds and
//! acknowledges it. The table's settings of a port, apart from its endpoints, are immutable too (`ArcSwap`).
//!
//! The choice among a port's endpoints happens under the port's lock, in the
//! thread that asks. An atomic counter would work for equal weights on a fixed
//! set, but not for weights, ejections and tables that change the set between
//! taking a number and using it. The lock makes all of these exact, and it is
//! held only for the choice and for the result of the connection attempt, never
//! while moving bytes. Threads contend only if they connect through the same port
//! at the same moment.
//!
//! All threads share the listening sockets. One socket for each thread
//! (`SO_REUSEPORT`) would spread connections by hash, which is uneven for few
//! connections. It would also lose the connections in the queue of a closed
//! socket, and would need ports times cores sockets.

mod epoll;
mod mailbox;
mod slab;
mod wheel;

use std::{
    io,
    os::fd::OwnedFd,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

pub(crate) use self::epoll::Epoll;
use self::mailbox::Mailbox;
use crate::{https::Gate, shared::Shared, syscall};

/// Pause before a failed engine is created again.
const PAUSE: Duration = Duration::from_millis(100);

/// A listening socket and its port. The socket closes when the last engine
/// releases it, unless another process holds it, too.
#[derive(Debug)]
pub(crate) struct Listening {
    /// Never reused.
    pub(crate) id: u32,
    pub(crate) socket: Arc<OwnedFd>,
    pub(crate) gate: Arc<Gate>,
}

/// The complete set of listening sockets. Immutable; engines replace it as a
/// whole.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    generation: u64,
    listening: Vec<Arc<Listening>>,
}

/// Everything that an engine needs to run.
#[derive(Debug, Clone)]
pub(crate) struct Context {
    shared: Arc<Shared>,
    /// The mailboxes of all threads.
    mailboxes: Arc<[Mailbox]>,
    /// Index of this thread's mailbox.
    number: usize,
    /// See [`Config::min_batch`](crate::run::Config::min_batch).
    min_batch: usize,
}

/// A way to move bytes, for one thread.
pub(crate) trait Engine: Sized {
    /// Creates the engine and its kernel resources.
    fn new(context: Context) -> io::Result<Self>;

    /// Runs until the mailbox reports the end. Dropping the engine resets the
    /// remaining connections.
    fn run(&mut self);
}

/// The threads that forward.
#[derive(Debug)]
pub(crate) struct Workers {
    mailboxes: Arc<[Mailbox]>,
    generation: AtomicU64,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Workers {
    /// Starts this number of threads, with nothing to listen on.
    pub(crate) fn start<E: Engine + 'static>(
        shared: &Arc<Shared>,
        count: usize,
        min_batch: usize,
    ) -> io::Result<Self> {
        let mailboxes: Arc<[Mailbox]> = (0..count.max(1))
            .map(|_| Mailbox::new())
            .collect::<io::Result<Vec<_>>>()?
            .into();
        let workers = Self {
            mailboxes: Arc::clone(&mailboxes),
            generation: AtomicU64::new(0),
            threads: Mutex::default(),
        };
        for number in 0..mailboxes.len() {
            let context = Context {
                shared: Arc::clone(shared),
                mailboxes: Arc::clone(&mailboxes),
                number,
                min_batch,
            };
            // If a thread cannot be started, dropping the workers ends the threads
            // before it.
            let name = format!("forward-{number}");
            let thread = syscall::spawn(name, move || work::<E>(&context))?;
            workers.lock_threads().push(thread);
        }
        Ok(workers)
    }

    pub(crate) fn count(&self) -> usize {
        self.mailboxes.len()
    }

    /// Makes every thread listen on exactly these sockets. Once this returns,
    /// all threads do, and no operation that they started before is still in
    /// progress.
    pub(crate) async fn publish(&self, listening: Vec<Arc<Listening>>) {
        let generation = self.generation.fetch_add(1, Ordering::SeqCst) + 1;
        let snapshot = Arc::new(Snapshot {
            generation,
            listening,
        });
        for mailbox in self.mailboxes.iter() {
            mailbox.post_snapshot(Arc::clone(&snapshot));
        }
        // Sockets that are no longer used close when the last thread releases
        // them, so this function must not hold them longer.
        drop(snapshot);
        for mailbox in self.mailboxes.iter() {
            mailbox.until_acknowledged(generation).await;
        }
    }

    /// Ends the threads and resets the remaining connections.
    pub(crate) async fn end(&self) {
        self.post_end();
        let threads = std::mem::take(&mut *self.lock_threads());
        let joined = tokio::task::spawn_blocking(move || {
            for thread in threads {
                // A panic of an engine was already caught and logged in its
                // thread.
                let _ = thread.join();
            }
        });
        if let Err(error) = joined.await {
            tracing::error!(%error, "cannot wait for the engine threads");
        }
    }

    fn post_end(&self) {
        for mailbox in self.mailboxes.iter() {
            mailbox.post_end();
        }
    }

    fn lock_threads(&self) -> std::sync::MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.threads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.post_end();
    }
}

/// The main function of a thread. If an engine panics, its connections are reset
/// and a new engine replaces it. One faulty connection must not cost the node a
/// core, or block an acknowledgement that others wait for.
fn work<E: Engine>(context: &Context) {
    let mailbox = &context.mailboxes[context.number];
    while !mailbox.is_ended() {
        let ended = catch_unwind(AssertUnwindSafe(|| -> io::Result<()> {
            mailbox.begin_anew();
            E::new(context.clone())?.run();
            Ok(())
        }));
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "an engine cannot start, trying again");
                std::thread::sleep(PAUSE);
            }
            Err(_) => {
                tracing::error!("an engine has panicked: resetting its connections");
                std::thread::sleep(PAUSE);
            }
        }
    }
    // This thread starts no connection any more, with any table.
    mailbox.acknowledge(u64::MAX);
}

#[cfg(test)]
mod tests;
