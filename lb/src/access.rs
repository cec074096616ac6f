//! The access log: one line for each connection and each HTTP request, written when it ends.
//!
//! Engine threads put records into a queue of fixed size and never wait; a separate thread
//! writes them. If the disk or the reader of a pipe is too slow, records are dropped and
//! counted. The balancer's own log reports how many.

mod request;
mod text;
mod writer;

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc::{SyncSender, sync_channel},
    },
    time::{Instant, SystemTime},
};

pub(crate) use self::request::RequestRecord;
use self::writer::Writer;
pub use crate::settings::{AccessLog, Format};
use crate::{connection::Moved, port::Port, table::ListenAddress};

/// Maximum number of queued records: about one second of a busy node, roughly 5 MiB.
const QUEUE: usize = 16_384;

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// Both sides closed the connection in order.
    Closed,
    /// One side reset the connection, a timeout expired, or the balancer ended.
    Reset,
    /// No endpoint could be connected to.
    Unserved,
    /// The balancer refused the client because of what the client did.
    Refused,
    /// Reset because the connection held too much memory.
    Shed,
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Record {
    began: SystemTime,
    duration_ms: u64,
    connect_ms: Option<u64>,
    listen: ListenAddress,
    service: String,
    client: Option<SocketAddr>,
    /// The trusted proxy whose PROXY header named the client.
    proxy: Option<SocketAddr>,
    endpoint: Option<(String, SocketAddr)>,
    moved: Moved,
    end: End,
}

#[derive(Debug)]
enum Queued {
    Connection(Record),
    Request(RequestRecord),
}

/// The handle to the access log and its writer thread.
#[derive(Debug)]
pub(crate) struct Log {
    target: AccessLog,
    queue: SyncSender<Queued>,
    /// Number of records that could not be written, including those of earlier logs.
    dropped: Arc<AtomicU64>,
    trouble: Trouble,
}

/// Why the log cannot be written at present; shared with the writer thread.
#[derive(Debug, Clone, Default)]
struct Trouble(Arc<Mutex<Option<String>>>);

impl Trouble {
    fn set(&self, reason: Option<String>) {
        // The text is replaced as a whole, so that a panic elsewhere cannot leave it half
        // written.
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }

    fn get(&self) -> Option<String> {
        let reason = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reason.clone()
    }
}

impl AccessLog {
    /// Checks whether the log can be written, for callers that must not start without it.
    ///
    /// # Errors
    ///
    /// The error of the system.
    pub(crate) fn check(&self) -> std::io::Result<()> {
        writer::open(&self.path).map(drop)
    }
}

impl Log {
    /// Starts the thread, which opens the file and retries if that fails. The thread ends
    /// once the log is dropped and all records are written.
    pub(crate) fn start(target: &AccessLog, dropped: Arc<AtomicU64>) -> Self {
        let (queue, records) = sync_channel(QUEUE);
        let trouble = Trouble::default();
        let writer = Writer::new(target, Arc::clone(&dropped), trouble.clone());
        let spawned = std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || writer.run(&records));
        if let Err(error) = spawned {
            // The queue has no reader, so that each record counts as dropped.
            tracing::error!(%error, "cannot start the thread of the access log");
            trouble.set(Some(format!("cannot start its thread: {error}")));
        }
        Self {
            target: target.clone(),
            queue,
            dropped,
            trouble,
        }
    }

    pub(crate) fn target(&self) -> &AccessLog {
        &self.target
    }

    /// Why the log cannot be written at present.
    pub(crate) fn error(&self) -> Option<String> {
        self.trouble.get()
    }

    pub(crate) fn put_request(&self, record: RequestRecord) {
        self.put(Queued::Request(record));
    }

    fn put(&self, record: Queued) {
        if self.queue.try_send(record).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Data of a connection for its log record. Dropping the entry writes the record, so that
/// each connection gets one, however it ends.
#[derive(Debug)]
pub(crate) struct Entry {
    log: Arc<Log>,
    port: Arc<Port>,
    began: SystemTime,
    since: Instant,
    connect_ms: Option<u64>,
    client: Option<SocketAddr>,
    proxy: Option<SocketAddr>,
    endpoint: Option<(String, SocketAddr)>,
    moved: Moved,
    end: End,
}

impl Entry {
    pub(crate) fn new(log: Arc<Log>, port: Arc<Port>, client: Option<SocketAddr>) -> Self {
        Self {
            log,
            port,
            began: SystemTime::now(),
            since: Instant::now(),
            connect_ms: None,
            client,
            proxy: None,
            endpoint: None,
            moved: Moved::default(),
            end: End::Reset,
        }
    }

    /// Records the client address from the PROXY header of a trusted proxy.
    pub(crate) fn note_told(&mut self, source: SocketAddr) {
        self.proxy = self.client.replace(source);
    }

    /// Records the listener that the client's server name has selected.
    pub(crate) fn note_port(&mut self, port: Arc<Port>) {
        self.port = port;
    }

    /// With several HTTP requests, the record has the first time and the last endpoint.
    pub(crate) fn note_connected(&mut self, id: &str, address: SocketAddr) {
        self.connect_ms.get_or_insert(self.elapsed_ms());
        self.endpoint = Some((id.to_owned(), address));
    }

    pub(crate) fn note_moved(&mut self, moved: Moved) {
        self.moved.to_endpoint += moved.to_endpoint;
        self.moved.to_client += moved.to_client;
    }

    pub(crate) fn note_end(&mut self, end: End) {
        self.end = end;
    }

    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.log.put(Queued::Connection(Record {
            began: self.began,
            duration_ms: self.elapsed_ms(),
            connect_ms: self.connect_ms,
            listen: self.port.listen(),
            service: self.port.edge().service.clone(),
            client: self.client,
            proxy: self.proxy,
            endpoint: self.endpoint.take(),
            moved: self.moved,
            end: self.end,
        }));
    }
}
