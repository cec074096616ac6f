//! The stand-alone balancer: a configuration file replaces the daemon.
//!
//! SIGHUP reloads the file. Its listeners and endpoints are applied like a table, together with its
//! limits, access log and page, without interrupting connections. If the file has an error, the
//! balancer reports the line and the reason and keeps the previous configuration. SIGTERM drains
//! the connections and then ends the process; a second SIGTERM ends it immediately.
//!
//! A second process can replace the first one ([`Start::TakeOver`]), to change the program's
//! version or settings that need a restart.

mod config_error;
mod file;
mod page;
mod reload;
mod takeover;

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use tokio::signal::unix::{SignalKind, signal};

use self::{
    file::File,
    page::{Page, Place, Taken},
    reload::Reloading,
    takeover::Predecessor,
};
use crate::{
    balancer::Handle,
    control::{ClientError, server::ControlSocket},
    run::{self, Running},
};

/// Why the configuration file was refused.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The content is invalid.
    #[error("{}, line {line}: {reason}", path.display())]
    Flaw {
        /// The file.
        path: PathBuf,
        /// Line of the error, starting at 1.
        line: usize,
        /// Description of the error.
        reason: String,
    },
    /// The file has no listeners, probably by accident, and would replace one that has some.
    #[error("{} has no listeners, which would close every port: add [[listeners]], or write listeners = []", .0.display())]
    NoListeners(PathBuf),
    /// The file changes a setting that only applies at the start.
    #[error(
        "{}: control, ingress, threads, drain_timeout_ms and timeouts cannot change while the \
         balancer runs: start a new balancer with --takeover, or restore the previous values",
        path.display()
    )]
    Restart {
        /// The file.
        path: PathBuf,
    },
    /// The access log named in the file cannot be written.
    #[error("{}: cannot open the access log {}", path.display(), log.display())]
    AccessLog {
        /// The file.
        path: PathBuf,
        /// The access log.
        log: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The server for the Prometheus page cannot listen on its configured address.
    #[error(
        "{}: metrics = \"{address}\": cannot listen on this address: specify a free address of \
         this machine",
        path.display()
    )]
    Page {
        /// The file.
        path: PathBuf,
        /// The configured address.
        address: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// The balancer refused the table from the file.
    #[error("{}: {reason}", path.display())]
    NotInForce {
        /// The file.
        path: PathBuf,
        /// The balancer's reason.
        reason: String,
    },
}

/// Why the balancer could not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration file was refused.
    #[error(transparent)]
    File(#[from] FileError),
    /// The balancer cannot run with this configuration.
    #[error(transparent)]
    Run(#[from] run::Error),
    /// The running balancer cannot be reached, because the file names no control socket.
    #[error("{} does not specify a control socket, which is required to take over from a running balancer", .0.display())]
    NoControl(PathBuf),
    /// The running balancer does not hand over. It continues to run.
    #[error("cannot take over from the running balancer")]
    TakeOver(#[source] ClientError),
}

/// What happens to a balancer that already uses the file's control socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// It continues to run, and starting another one is an error.
    Alone,
    /// The new balancer takes over the listening sockets, including the clients in their queues.
    /// The old balancer keeps its connections and exits when they have ended, or when the drain
    /// timeout of the new file has expired. It is not an error if no balancer runs.
    TakeOver,
}

/// Runs a balancer with a configuration file, on the caller's tokio runtime, until SIGTERM. The
/// file is in TOML:
///
/// ```toml
/// # Everything except the listeners is optional.
/// max_connections = 10000       # default: as many as the limit of open files allows
/// max_buffered = 268435456      # bytes
/// max_connections_per_source = 1000
/// max_rate_per_source = 200
/// idle_timeout_ms = 3600000     # resets connections after this much silence
/// half_closed_timeout_ms = 30000  # the same after one side has closed
/// access_log = { path = "/var/log/lb-access.log", format = "json" }
/// metrics = "127.0.0.1:9900"    # a page for Prometheus; default: none
///
/// # These settings and the timeouts apply only at the start.
/// ingress = ["0.0.0.0", "::"]   # addresses to listen on
/// control = "/run/lb.sock"      # a control socket, for status and takeover
/// threads = 4                   # threads that forward; default: one for each core
/// drain_timeout_ms = 30000
///
/// [timeouts]
/// connect_ms = 250
/// proxy_header_ms = 5000
///
/// [[listeners]]
/// port = 80
/// listen_address = "10.0.0.9"   # only this address; default: those of ingress
/// service = "web"               # a label for logs and status
/// policy = "round_robin"        # or "least_conn", "source_hash"
/// proxy_protocol = "v2"         # sends endpoints a PROXY header; default: none
/// accept_proxy = ["10.0.0.0/8"] # clients that must send a PROXY header; default: none
///
/// [[listeners.endpoints]]
/// address = "10.0.0.1:8080"
/// id = "first"                  # default: the address
/// weight = 1
/// proxy_protocol = "v1"         # default: the listener's
/// draining = false
/// ```
///
/// # Errors
///
/// Only before forwarding starts; see [`Error`].
pub async fn run(path: impl Into<PathBuf>, start: Start) -> Result<(), Error> {
    let path = path.into();
    let file = File::read(&path)?;
    // Everything that can fail comes before the running balancer frees its control socket. Without
    // a successor, that balancer could no longer be found.
    let config = file.config();
    config.check()?;
    let refused = |taken| FileError::page(&path, taken);
    let mut place = Place::take(file.metrics, start).await.map_err(refused)?;
    let predecessor = match (start, &file.fixed.control) {
        (Start::Alone, _) => None,
        (Start::TakeOver, Some(control)) => {
            if file.lacks_listeners && Predecessor::has_listeners(control).await {
                return Err(FileError::NoListeners(path).into());
            }
            Predecessor::find(control).await?
        }
        (Start::TakeOver, None) => return Err(Error::NoControl(path)),
    };
    if predecessor.is_none() {
        place = place.or_never().await.map_err(refused)?;
    }
    if file.lacks_listeners {
        tracing::warn!(path = %path.display(), "the file has no listeners: add [[listeners]], and send SIGHUP");
    }
    let patience = config.drain_timeout;
    let listen = |kind| signal(kind).map_err(run::Error::Signals);
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    let socket = match &file.fixed.control {
        Some(control) => Some(
            ControlSocket::bind(control, config.control_mode)
                .await
                .map_err(run::Error::from)?,
        ),
        None => None,
    };
    let running = Running::start(config)?;
    let balancer = running.balancer.clone();
    let retiring = match predecessor {
        Some(predecessor) => Some(predecessor.hand_over(&balancer).await),
        None => None,
    };
    put_in_force(&balancer, &path, &file, 1).await?;
    if let Some(retiring) = retiring {
        retiring.retire(patience).await;
    }
    let control = file.fixed.control.clone();
    let page = Page::new(balancer.clone(), control, running.end.clone(), place);
    let reloading = Reloading::new(path, file, balancer, page);
    tokio::select! {
        () = running.until_ended(socket, &mut terminate) => {}
        () = reloading.forever(&mut hangup) => {}
    }
    Ok(())
}

async fn put_in_force(
    balancer: &Handle,
    path: &Path,
    file: &File,
    version: u64,
) -> Result<(), FileError> {
    // The balancer logs ports that cannot be bound, and retries them.
    match balancer.set_table(file.table(version)).await {
        Ok(Ok(_)) => Ok(()),
        // The balancer is shutting down and needs no table any more.
        Err(_) => Ok(()),
        // Another client has applied a newer table over the control socket.
        Ok(Err(error)) => Err(FileError::NotInForce {
            path: path.to_owned(),
            reason: error.to_string(),
        }),
    }
}

impl FileError {
    /// The page cannot be served on the configured address.
    fn page(path: &Path, taken: Taken) -> Self {
        Self::Page {
            path: path.to_owned(),
            address: taken.address,
            source: taken.source,
        }
    }
}
