//! Code that shares the balancer's process: it gets data from the daemon, hands its sockets to its
//! successor, and ends with the balancer.
//!
//! Nothing that an extension does can delay or refuse a table of published ports.

use std::{net::SocketAddr, os::fd::OwnedFd, sync::Arc};

use futures_util::future::BoxFuture;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use crate::socket_buffers::ReceiveLimit;

/// Why a connect to an endpoint failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The endpoint's host refused: no process listens on the port.
    #[error("connection refused")]
    Refused,
    /// No answer in time, or the network is unreachable.
    #[error("no answer")]
    Unanswered,
    /// The cause says nothing about the endpoint, for instance a lack of descriptors.
    #[error("cannot connect from this machine")]
    Local,
}

/// The result of [`Extension::connect`]: a connected, non-blocking TCP socket.
pub type Connecting = BoxFuture<'static, Result<OwnedFd, Failure>>;

/// The result of [`Extension::open`].
pub type Opening = BoxFuture<'static, Result<Box<dyn Transport>, Failure>>;

/// A connection that one of the balancer's threads reads and writes. Dropping it resets the connection.
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin {
    /// The socket that carries it, for questions to the kernel.
    fn socket(&self) -> &TcpStream;

    /// Whether there is nothing to read, not even the end.
    fn is_silent(&self) -> bool;

    /// Lets the drop end the connection without a reset.
    fn close_in_order(&mut self);

    /// The limit of the socket's buffer, if the transport applies it itself.
    fn receive_limit(&mut self) -> Option<&mut ReceiveLimit> {
        None
    }
}

/// Code that shares the balancer's process.
pub trait Extension: Send + Sync + 'static {
    /// Uses this data from now on. There is no error: an extension keeps what it has and reports
    /// its problems in its status.
    fn apply(&self, data: serde_json::Value) -> BoxFuture<'_, ()>;

    /// Connects to an endpoint of a host that does not accept direct connections. Returns `None` if
    /// the extension cannot reach the host.
    ///
    /// There is a socket only once the endpoint has accepted the connection, so that a failed connect
    /// can be repeated with another endpoint. The extension limits the time of each connect. It ends an
    /// attempt whose future is dropped.
    fn connect(&self, host: &str, endpoint: &str, address: SocketAddr) -> Option<Connecting>;

    /// Like [`Extension::connect`], but the bytes pass no further socket or thread. The connection belongs to the runtime
    /// that polls the future. After `None`, the balancer tries `connect`.
    fn open(&self, _host: &str, _endpoint: &str, _address: SocketAddr) -> Option<Opening> {
        None
    }

    /// An address of this machine that passes datagrams to a private endpoint, and returns its answers to each
    /// sender. Returns `None` if the extension cannot reach the host.
    fn tunnel(&self, _host: &str, _endpoint: &str, _address: SocketAddr) -> Option<SocketAddr> {
        None
    }

    /// The sockets that a successor needs, by name. The daemon keeps duplicates.
    fn sockets(&self) -> BoxFuture<'_, Vec<(String, Arc<OwnedFd>)>>;

    /// Takes the sockets of an earlier process, before the first data.
    fn inherit(&self, sockets: Vec<(String, OwnedFd)>) -> BoxFuture<'_, ()>;

    /// What a successor should remember. The extension continues to use it.
    fn export_state(&self) -> serde_json::Value {
        serde_json::Value::Null
    }

    /// Takes the state of an earlier process, which may be of another version, before the first data.
    fn import_state(&self, _state: serde_json::Value) {}

    /// Stops accepting connections. Existing ones continue.
    fn stop_listening(&self) -> BoxFuture<'_, ()>;

    /// Waits until the last connection has ended.
    fn until_idle(&self) -> BoxFuture<'_, ()>;

    /// For the daemon.
    fn status(&self) -> serde_json::Value;
}
