//! What the command and the containers of a self-test say to each other.
//!
//! A *server* is the main process of each container. A TCP client sends a line with the run's token and a verb. The
//! server answers with a line that names its task, and then echoes all bytes. A datagram that begins with the token is
//! echoed. Without the token, a client gets nothing.
//!
//! A *probe* runs in such a container through `exec`. It reads one line with a list of [`Step`]s, prints [`STARTED`],
//! runs the steps at the same time, and prints one line with their [`Outcome`]s.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The TCP and UDP port of each server.
pub(crate) const PORT: u16 = 7000;

/// The variable with the identifier of a container's task.
pub(crate) const TASK_VARIABLE: &str = "SELFTEST_TASK";

/// The mount point of the volume.
pub(crate) const VOLUME_PATH: &str = "/data";

/// The first line of a probe's output.
pub(crate) const STARTED: &str = "started\n";

/// The verb of an ordinary connection.
pub(crate) const ECHO: &str = "echo";

/// The verb that makes a server exit at once, without closing its other connections first.
pub(crate) const CRASH: &str = "crash";

/// A lost SYN is repeated after 1 and 3 s.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest line that either side reads.
const MAX_LINE_BYTES: usize = 128;

/// A server, as a probe reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Server {
    /// `None` for the address at which the balancer of the probe's host listens.
    pub(crate) address: Option<IpAddr>,
    pub(crate) port: u16,
    /// The task that must answer; `None` for any.
    pub(crate) task: Option<String>,
}

/// One measurement of a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Step {
    /// Finds which of these ports no program of the host uses.
    FreePorts(Vec<u16>),
    Connect(SocketAddr),
    /// Connects to a task port of the probe's host as a client outside the cluster.
    ConnectAsStranger(u16),
    /// Exchanges messages of growing size with a health page. This needs no container on the other host.
    LargePackets(SocketAddr),
    Resolve(String),
    /// Asks a server for its task, once.
    Greet(Server),
    /// Echoes payloads around the usual MTUs by TCP.
    Stream(Server),
    /// Echoes payloads around the usual MTUs by UDP, and then a burst.
    Datagrams(Server),
    /// Echoes this many bytes by TCP, or fewer if that takes too long.
    Bulk(Server, u64),
    /// Uses a connection before and after a silence.
    Idle(Server, Duration),
    /// Opens one connection after the other until standard input ends. Fails if that takes longer than this.
    Load(Server, Duration),
    Crash(Server),
    Secret,
    WriteVolume,
    ReadVolume,
    HostRole,
    /// Reads from a node's metrics how many connections to a service the kernel path has carried. Waits briefly for
    /// the count to reach `expected`.
    KernelConnections {
        page: SocketAddr,
        service: String,
        network: String,
        expected: u64,
    },
}

/// The result of a [`Step`].
pub(crate) type Outcome = Result<Measurement, Fault>;

/// What a step that has worked reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Measurement {
    Done,
    Ports(Vec<u16>),
    Addresses(Vec<IpAddr>),
    Task(String),
    BitsPerSecond(u64),
    LostPercent(u64),
    Requests {
        answered: u64,
        failed: u64,
        first_fault: Option<Fault>,
    },
    Digest(String),
    /// Whether the host's IAM role is available; `None` outside EC2.
    Role(Option<bool>),
    IsDropped(bool),
    Count(u64),
}

/// Why a step has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) text: String,
    /// The largest payload that has arrived before; zero if none has.
    pub(crate) passed_bytes: usize,
}

/// How a step has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FaultKind {
    Timeout,
    /// An answer has other bytes than were sent, or comes from another task.
    WrongAnswer,
    Other,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind, text: impl Into<String>) -> Self {
        Self {
            kind,
            text: text.into(),
            passed_bytes: 0,
        }
    }

    pub(crate) fn no_answer() -> Self {
        Self::new(FaultKind::Timeout, "no answer")
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        let text = match error.kind() {
            ErrorKind::TimedOut => return Self::no_answer(),
            ErrorKind::UnexpectedEof => "connection closed".to_owned(),
            kind if error.raw_os_error().is_some() && kind.to_string() != "uncategorized error" => {
                kind.to_string()
            }
            _ => error.to_string(),
        };
        Self::new(FaultKind::Other, text)
    }
}

/// Gives I/O a time limit.
pub(crate) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, Fault> {
    Ok(timeout(limit, work)
        .await
        .map_err(|_| Fault::no_answer())??)
}

/// Sends the first line of a connection, and returns the server's task.
pub(crate) async fn greet(
    stream: &mut TcpStream,
    token: &str,
    verb: &str,
) -> Result<String, Fault> {
    stream.set_nodelay(true)?;
    stream
        .write_all(format!("{token} {verb}\n").as_bytes())
        .await?;
    within(CONNECT_TIMEOUT, read_line(stream)).await
}

/// Reads a line, and no byte after it.
pub(crate) async fn read_line(stream: &mut TcpStream) -> io::Result<String> {
    let mut line = Vec::new();
    while line.len() < MAX_LINE_BYTES {
        match stream.read_u8().await? {
            b'\n' => return Ok(String::from_utf8_lossy(&line).into_owned()),
            byte => line.push(byte),
        }
    }
    Err(io::Error::other("the line is too long"))
}

/// The SHA-256 of a content, in hexadecimal digits.
pub(crate) fn digest(content: &[u8]) -> String {
    swarmlet_proto::blobs::digest_of(content).hex()
}

/// Random bytes from the system.
pub(crate) fn random_bytes(count: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; count];
    let filled = ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes);
    filled.map_err(|_| io::Error::other("the system random number generator failed"))?;
    Ok(bytes)
}
