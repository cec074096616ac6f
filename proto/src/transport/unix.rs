//! The socket between the command line and the daemon on the same machine.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::future::Future;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, Chain, Join};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::channel::FRAME_BYTES;
use super::connection::Connection;
use super::server::{self, ServeError};
use crate::user::User;

/// Only the owner and the group may control the daemon.
const MODE: u32 = 0o660;

/// HTTP/2's window for a whole connection. It exceeds the windows of all streams of `swarmlet forward` together, so a
/// stream that is not read delays no other one.
const WINDOW_BYTES: u32 = 1 << 30;

/// `dial-stdio` extends the socket over SSH, where a ping waits behind about 2.5 MB of a download. This allows for
/// 350 kbit/s. Without pings, a client that has vanished would keep the tasks of its backup stopped.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection whose first bytes were read already.
type Stream = Join<Chain<io::Cursor<Vec<u8>>, OwnedReadHalf>, OwnedWriteHalf>;

/// The settings of a command's channel to a daemon.
#[must_use]
pub fn command_endpoint() -> Endpoint {
    Endpoint::from_static("http://localhost")
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
}

/// Creates a channel to the daemon that listens on a socket. It connects at the first call.
#[must_use]
pub fn unix_channel(path: &Path) -> Channel {
    let path = path.to_owned();
    let connector = service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    // Both ends are on the same machine. If the daemon dies, the kernel closes the socket. Keepalive would only
    // report a debugger's breakpoint as a failure.
    command_endpoint().connect_with_connector_lazy(connector)
}

/// Serves the routes on a socket until `shutdown` is ready, and then removes the socket.
///
/// A socket left by a dead daemon is replaced. A socket that is still in use is not replaced, and neither is any
/// other kind of file.
///
/// # Errors
/// [`ServeError`] if the socket cannot be created, or if the HTTP server fails.
pub async fn serve_unix(
    path: &Path,
    routes: Routes,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let (listener, _file) = listen_unix(path)
        .await
        .map_err(|source| ServeError::Socket {
            path: path.display().to_string(),
            source,
        })?;
    let (sender, accepted) = mpsc::channel(1);
    let closing = CancellationToken::new();
    let owner = fs::metadata(path).map_or(0, |socket| socket.uid());
    let accept = accept(listener, owner, closing.clone(), sender);
    server::run(
        routes,
        Some(WINDOW_BYTES),
        KEEPALIVE_TIMEOUT,
        accepted,
        accept,
        closing,
        shutdown,
    )
    .await
}

async fn accept(
    listener: UnixListener,
    owner: u32,
    closing: CancellationToken,
    sender: mpsc::Sender<Connection<Stream, User>>,
) -> Infallible {
    loop {
        let (mut stream, _) = server::next(|context| listener.poll_accept(context)).await;
        let (sender, end) = (sender.clone(), closing.clone().cancelled_owned());
        tokio::spawn(closing.clone().run_until_cancelled_owned(async move {
            // Commands also connect only to see whether the daemon runs.
            let Ok((user, first)) = User::of_connection(&mut stream, owner).await else {
                return;
            };
            let (reader, writer) = stream.into_split();
            let stream = tokio::io::join(io::Cursor::new(first).chain(reader), writer);
            // Sending fails only while the server shuts down. The connection is then closed as well.
            drop(sender.send(Connection::new(stream, user, end)).await);
        }));
    }
}

/// Creates a socket for the daemon's user and group.
///
/// # Errors
/// The path is in use, or cannot be written.
pub async fn listen_unix(path: &Path) -> io::Result<(UnixListener, SocketFile)> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "a file with this name exists and is not a socket",
            ));
        }
        Ok(_) if UnixStream::connect(path).await.is_ok() => {
            return Err(io::Error::new(
                io::ErrorKind::AddrInUse,
                "another daemon already listens on it",
            ));
        }
        Ok(_) => {}
    }
    // The socket is created under another name, and renamed after its mode is set. Otherwise, only the umask would
    // decide who may connect between `bind` and `chmod`.
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&new)?;
    fs::set_permissions(&new, Permissions::from_mode(MODE))?;
    fs::rename(&new, path)?;
    Ok((listener, SocketFile(path.to_owned())))
}

/// Removes the file of a socket when it is dropped.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::debug!(path = %self.0.display(), %error, "the socket was already removed");
        }
    }
}
