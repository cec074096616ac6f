//! A small HTTP server that answers with its host name. The demo and the tests run it as their service.
//!
//! | path | answer |
//! |---|---|
//! | any | host name, and the received request |
//! | `/health` | `ok`, with the status that was set last |
//! | `/health?set=N&ms=M` | `ok`; then `/health` has status N for M milliseconds, or gives no answer if N is 0 |
//! | `/status?code=N` | the same as any other path, with status N |
//! | `/slow?ms=N` | the same as any other path, after N milliseconds |
//! | `/print?lines=N` | the same as any other path, after N lines on standard output and one on standard error |
//! | `/exit?code=N` | none: the process exits with code N |
//!
//! On SIGTERM the server accepts no more connections, finishes its current requests, and exits. A keep-alive
//! connection is not cut while its client may be sending a request. Instead, the next response on it says
//! `Connection: close`. Only a connection that stays silent is closed without this.

use std::convert::Infallible;
use std::env;
use std::future::pending;
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const DEFAULT_PORT: u16 = 80;

/// Default time limit for open requests after SIGTERM. It is shorter than Docker's grace period of 10 s, after which
/// the process is killed.
pub const FINISH_WITHIN: Duration = Duration::from_secs(9);

/// How long a keep-alive connection may stay silent after SIGTERM before it is closed. This is longer than the pauses
/// of a busy client, so that such a client does not send a request to a connection that is being closed.
const SILENCE: Duration = Duration::from_secs(2);

/// Maximum delay of `/slow`. A mistyped number must not hold a connection for days.
const MAX_DELAY: Duration = Duration::from_secs(600);

/// Maximum number of lines of `/print`.
const MAX_LINES: u64 = 1_000_000;

/// Pause after an accept error that will not disappear immediately, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves until SIGTERM or SIGINT. Open requests then have `finish_within` to end.
///
/// The port is `port`, or the environment variable `PORT`, or 80. The address is the environment variable
/// `SWARMLET_ADDRESS`, or all addresses.
///
/// # Errors
/// The port is not a number or cannot be bound.
pub async fn serve(port: Option<u16>, finish_within: Duration) -> io::Result<()> {
    let port = match (port, env::var("PORT")) {
        (Some(port), _) => port,
        (None, Ok(text)) => text.parse().map_err(|_| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("invalid PORT {text:?}: expected 1 to 65535"),
            )
        })?,
        (None, Err(_)) => DEFAULT_PORT,
    };
    let address = env::var("SWARMLET_ADDRESS")
        .ok()
        .and_then(|text| text.parse().ok());
    // Subscribed before the server listens, so that no signal is missed.
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    let listener = listen(address, port)?;
    writeln!(io::stdout(), "{} listens on port {port}", hostname())?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    serve_on(listener, hostname(), finish_within, stop).await;
    Ok(())
}

/// Progress of the shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// All requests are served.
    Open,
    /// Each response is the last one on its connection.
    Last,
    /// Connections without a request are closed.
    Closing,
}

/// State shared by all connections.
#[derive(Clone)]
struct Server {
    hostname: String,
    /// The status of `/health`.
    status: Arc<AtomicU16>,
    phase: watch::Receiver<Phase>,
}

/// Serves on `listener` until `stop` is cancelled, then finishes open requests within `finish_within`.
pub async fn serve_on(
    listener: TcpListener,
    hostname: String,
    finish_within: Duration,
    stop: impl Future<Output = ()>,
) {
    let (phase, watched) = watch::channel(Phase::Open);
    let server = Server {
        hostname,
        status: Arc::new(AtomicU16::new(200)),
        phase: watched,
    };
    let mut connections = JoinSet::new();
    let mut stop = std::pin::pin!(stop);
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => drop(connections.spawn(server.clone().keep(stream, peer))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            // Removes connections that have ended.
            Some(_) = connections.join_next() => {}
            () = &mut stop => break,
        }
    }
    let end = Instant::now() + finish_within;
    phase.send_replace(Phase::Last);
    // Accepts clients that the kernel has already connected. Closing the listener would reset them.
    while let Ok(Ok((stream, peer))) = timeout(Duration::ZERO, listener.accept()).await {
        connections.spawn(server.clone().keep(stream, peer));
    }
    drop(listener);
    let silent_until = end.min(Instant::now() + SILENCE);
    if !all_ended(&mut connections, silent_until).await {
        phase.send_replace(Phase::Closing);
        if !all_ended(&mut connections, end).await {
            tracing::warn!("exiting while requests are still in progress");
        }
    }
}

/// Waits until all connections have ended or the deadline has passed. Returns whether all have ended.
async fn all_ended(connections: &mut JoinSet<()>, deadline: Instant) -> bool {
    let ends = async { while connections.join_next().await.is_some() {} };
    timeout_at(deadline, ends).await.is_ok()
}

impl Server {
    /// Answers the requests on a connection, one after the other.
    async fn keep(self, stream: TcpStream, peer: SocketAddr) {
        let mut phase = self.phase.clone();
        let service = service_fn(|request| self.answer(request, peer));
        let http = hyper::server::conn::http1::Builder::new();
        let mut connection = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
        let closing = async {
            // The sender is dropped only with the server, and then the remaining connections do not matter.
            if phase
                .wait_for(|phase| *phase == Phase::Closing)
                .await
                .is_err()
            {
                pending::<()>().await;
            }
        };
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = closing => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%peer, %error, "a connection failed");
        }
    }

    async fn answer(
        &self,
        request: Request<Incoming>,
        peer: SocketAddr,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let mut response = answer(request, &self.hostname, peer, &self.status).await;
        if *self.phase.borrow() > Phase::Open {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
        }
        Ok(response)
    }
}

async fn answer(
    request: Request<Incoming>,
    hostname: &str,
    peer: SocketAddr,
    status: &Arc<AtomicU16>,
) -> Response<Full<Bytes>> {
    let number = |name: &str| parameter(request.uri().query().unwrap_or_default(), name);
    match request.uri().path() {
        "/health" => return health(number("set"), number("ms"), status).await,
        "/slow" => {
            let delay = Duration::from_millis(number("ms").unwrap_or(1000));
            sleep(delay.min(MAX_DELAY)).await;
        }
        "/print" => {
            let lines = number("lines").unwrap_or(1).min(MAX_LINES);
            // On a separate thread, because the reader of the output may be slow.
            let host = hostname.to_owned();
            let printed = tokio::task::spawn_blocking(move || print(&host, lines)).await;
            if !matches!(printed, Ok(Ok(()))) {
                tracing::warn!("cannot print all lines");
            }
        }
        "/exit" => {
            let code = number("code").unwrap_or(0);
            std::process::exit(i32::try_from(code & 0xff).unwrap_or(1));
        }
        _ => {}
    }
    let host = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or("-");
    let headers = request.headers().iter();
    let forwarded: String = headers
        .filter(|(name, _)| name.as_str().starts_with("x-forwarded-"))
        .map(|(name, value)| format!("{name}: {}\n", value.as_bytes().escape_ascii()))
        .collect();
    let mut response = text(format!(
        "{hostname}\nHostname: {hostname}\nRemote: {peer}\nHost: {host}\n{forwarded}Request: {} {}\n",
        request.method(),
        request.uri()
    ));
    if request.uri().path() == "/status" {
        let code = number("code").and_then(|code| u16::try_from(code).ok());
        let status = code.and_then(|code| StatusCode::from_u16(code).ok());
        *response.status_mut() = status.unwrap_or(StatusCode::BAD_REQUEST);
    }
    response
}

/// Writes lines to standard output, and then a summary to standard error.
fn print(hostname: &str, lines: u64) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    for line in 1..=lines {
        writeln!(stdout, "{hostname} prints line {line} of {lines}")?;
    }
    stdout.flush()?;
    writeln!(io::stderr(), "{hostname} has printed {lines} lines")
}

/// Answers with the status that was set, so that tests can observe how a health check reacts.
async fn health(
    set: Option<u64>,
    ms: Option<u64>,
    status: &Arc<AtomicU16>,
) -> Response<Full<Bytes>> {
    let mut response = text("ok\n".to_owned());
    if let Some(set) = set {
        status.store(u16::try_from(set).unwrap_or(500), Ordering::Relaxed);
        let time = ms.map_or(MAX_DELAY, Duration::from_millis).min(MAX_DELAY);
        let status = status.clone();
        tokio::spawn(async move {
            sleep(time).await;
            status.store(200, Ordering::Relaxed);
        });
        return response;
    }
    match status.load(Ordering::Relaxed) {
        0 => sleep(MAX_DELAY).await,
        code => *response.status_mut() = StatusCode::from_u16(code).unwrap_or_default(),
    }
    response
}

fn text(body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    response.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    response
}

fn parameter(query: &str, name: &str) -> Option<u64> {
    query.split('&').find_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        (key == name).then(|| value.parse().ok())?
    })
}

/// Returns the container's host name from the environment, which every runtime sets.
fn hostname() -> String {
    env::var("HOSTNAME")
        .ok()
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| {
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned()
        })
}

/// Listens on the address, or on all addresses: IPv6 including IPv4, or IPv4 alone if the machine has no IPv6.
fn listen(address: Option<IpAddr>, port: u16) -> io::Result<TcpListener> {
    match address {
        Some(address) => bind((address, port).into()),
        None => bind((Ipv6Addr::UNSPECIFIED, port).into())
            .or_else(|_| bind((Ipv4Addr::UNSPECIFIED, port).into())),
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(1024)?;
    TcpListener::from_std(socket.into())
}

#[cfg(test)]
#[path = "whoami_tests.rs"]
mod tests;
