//! Start and shutdown of the balancer.
//!
//! ```text
//! forwarding --SIGTERM, Shutdown, Retire--> draining --no connection left--> ended
//!                                              |
//!                                              +--second SIGTERM, deadline--> rest reset, ended
//! ```

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub use crate::control::server::SocketError;
use crate::{
    access::AccessLog,
    balancer,
    choice::Chooser,
    control::server::{ControlSocket, Service},
    end::End,
    engine::{Epoll, Workers},
    extension::Extension,
    settings::{Settings, SilenceLimits},
    shared::Shared,
    sources::SourceLimits,
    timeouts::Timeouts,
};

/// Configuration of a balancer.
#[derive(Debug, Clone)]
pub struct Config {
    /// Path of the control socket. The directory must exist.
    pub control: PathBuf,
    /// Permissions of the control socket.
    pub control_mode: u32,
    /// Addresses to listen on. An unspecified IPv6 address means IPv6 only and is skipped on a
    /// machine without IPv6.
    pub ingress: Vec<IpAddr>,
    /// How long existing connections may continue after shutdown was requested.
    pub drain_timeout: Duration,
    /// Number of threads that forward. `None`: one for each core.
    pub threads: Option<usize>,
    /// The least number of receives and sends that go to io_uring together. Fewer are faster with plain calls.
    pub min_batch: usize,
    /// Maximum number of client connections; more wait in the kernel's queue. `None`: as many as
    /// the limit of open files allows.
    pub max_connections: Option<usize>,
    /// Maximum number of bytes that one side has sent and the other has not taken, over all
    /// connections. Above this limit, the connections that hold the most are reset.
    pub max_buffered: usize,
    /// Limits for each source.
    pub per_source: SourceLimits,
    /// How long connections may be silent.
    pub silence: SilenceLimits,
    /// Destination of the access log; `None` disables it.
    pub access_log: Option<AccessLog>,
    /// All other timeouts.
    pub timeouts: Timeouts,
}

/// Why the balancer could not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The control socket cannot be opened.
    #[error("cannot open the control socket")]
    Control(#[from] SocketError),
    /// Signal handlers cannot be installed.
    #[error("cannot install signal handlers")]
    Signals(#[source] io::Error),
    /// The threads that forward cannot be started.
    #[error("cannot start the engine threads")]
    Engine(#[source] io::Error),
    /// The access log cannot be written.
    #[error("cannot open the access log {}", path.display())]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The list of addresses to listen on is empty.
    #[error("no ingress address: specify at least one")]
    NoIngress,
}

impl Config {
    /// The defaults: listen on all addresses, drain for half a minute.
    #[must_use]
    pub fn new(control: impl Into<PathBuf>) -> Self {
        Self {
            control: control.into(),
            control_mode: 0o600,
            ingress: vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()],
            drain_timeout: Duration::from_secs(30),
            threads: None,
            min_batch: 2,
            max_connections: None,
            max_buffered: Settings::default_max_buffered(),
            per_source: SourceLimits::default(),
            silence: SilenceLimits::default(),
            access_log: None,
            timeouts: Timeouts::default(),
        }
    }
}

impl Config {
    /// Checks everything that can be checked without side effects.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.ingress.is_empty() {
            return Err(Error::NoIngress);
        }
        let Some(target) = &self.access_log else {
            return Ok(());
        };
        target.check().map_err(|source| Error::AccessLog {
            path: target.path.clone(),
            source,
        })
    }

    /// The settings that can change while the balancer runs.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            max_connections: self.max_connections,
            max_buffered: Some(self.max_buffered),
            per_source: self.per_source,
            silence: self.silence,
            access_log: self.access_log.clone(),
        }
    }
}

/// Runs a balancer on the caller's tokio runtime until SIGTERM or a request on the control
/// socket ends it. Raises the process's soft limit of open files to the hard limit.
///
/// Forwarding uses separate threads. The runtime only handles the tables, the control socket and
/// the probes, for which one thread is enough.
///
/// # Errors
///
/// Only before forwarding starts; see [`Error`].
pub async fn run(config: Config) -> Result<(), Error> {
    run_with(config, |_| None).await
}

/// Like [`run`], together with an extension. `start` gets what the extension needs to choose
/// endpoints. The balancer runs without an extension if there is none.
///
/// # Errors
///
/// The same as those of [`run`].
pub async fn run_with(
    config: Config,
    start: impl FnOnce(Chooser) -> Option<Arc<dyn Extension>>,
) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signals)?;
    let socket = ControlSocket::bind(&config.control, config.control_mode).await?;
    let mut running = Running::start(config)?;
    running.extension = start(running.chooser.clone());
    if let Some(extension) = &running.extension {
        running.shared.set_extension(extension);
    }
    running.until_ended(Some(socket), &mut terminate).await;
    Ok(())
}

/// A running balancer.
pub(crate) struct Running {
    pub(crate) balancer: balancer::Handle,
    shared: Arc<Shared>,
    workers: Arc<Workers>,
    chooser: Chooser,
    extension: Option<Arc<dyn Extension>>,
    pub(crate) end: End,
}

impl Running {
    /// Starts forwarding with an empty table.
    pub(crate) fn start(config: Config) -> Result<Self, Error> {
        config.check()?;
        let settings = config.settings();
        let by_file_limit = connections_by_file_limit();
        let shared = Arc::new(Shared::new(config.timeouts, &settings, by_file_limit));
        let max_connections = shared.in_force().max_connections;
        let threads = config.threads.unwrap_or_else(cores);
        let workers =
            Workers::start::<Epoll>(&shared, threads, config.min_batch).map_err(Error::Engine)?;
        let workers = Arc::new(workers);
        let chooser = Chooser::new(Arc::clone(&shared));
        tracing::info!(max_connections, threads, "balancer started");
        Ok(Self {
            balancer: balancer::spawn(
                Arc::clone(&shared),
                Arc::clone(&workers),
                chooser.clone(),
                config.ingress,
            ),
            shared,
            workers,
            chooser,
            extension: None,
            end: End::new(config.drain_timeout),
        })
    }

    /// Serves the control socket, if there is one, until the shutdown is requested and all
    /// connections have ended.
    pub(crate) async fn until_ended(self, socket: Option<ControlSocket>, terminate: &mut Signal) {
        let service = Service {
            balancer: self.balancer.clone(),
            extension: self.extension.clone(),
            events: self.shared.events.clone(),
            end: self.end.clone(),
            ended: self.shared.abort.clone(),
        };
        let serve = async {
            match socket {
                Some(socket) => socket.serve(service).await,
                None => std::future::pending().await,
            }
        };
        let drained = async {
            self.until_drained(terminate).await;
            // Before the control socket closes: the daemon may then remove the log, and a line would create it again.
            tracing::info!("the balancer ends");
        };
        tokio::select! {
            // Cancelled at the end of this block, which also removes the socket's file.
            () = serve => {}
            () = drained => {}
        }
        self.shared.abort.cancel();
        self.workers.end().await;
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }

    async fn until_drained(&self, terminate: &mut Signal) {
        tokio::select! {
            _ = terminate.recv() => self.end.ask(self.end.patience()),
            () = self.end.asked() => {}
        }
        if self.balancer.stop_listening().await.is_err() {
            return;
        }
        if let Some(extension) = &self.extension {
            extension.stop_listening().await;
        }
        let room = &self.shared.room;
        let idle = async {
            room.until_empty().await;
            if let Some(extension) = &self.extension {
                extension.until_idle().await;
            }
        };
        tracing::info!(connections = room.taken(), "draining");
        tokio::select! {
            () = idle => {}
            _ = terminate.recv() => tracing::warn!("second request to stop: resetting the remaining connections"),
            () = self.end.due() => {
                tracing::warn!(connections = room.taken(), "drain timeout: resetting the remaining connections");
            }
        }
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Two descriptors for each connection. An eighth of the limit, at least 64, is reserved for
/// listeners, probes and the control socket.
fn connections_by_file_limit() -> usize {
    let limit = raise_file_limit();
    let files = usize::try_from(limit).unwrap_or(usize::MAX);
    let reserve = (files / 8).max(64);
    (files.saturating_sub(reserve) / 2).max(1)
}

/// The limit of open files after raising the soft limit as far as possible.
fn raise_file_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return limit.current.unwrap_or(u64::MAX);
    }
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum.unwrap_or(u64::MAX),
        Err(error) => {
            tracing::warn!(%error, "cannot raise the limit of open files");
            limit.current.unwrap_or(u64::MAX)
        }
    }
}
