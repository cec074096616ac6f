//! The socket between the command line and the daemon on the same machine.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::future::Future;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use hyper_util::rt::TokioIo;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::connection::Connection;
use super::server::{self, ServeError};

/// Only the owner and the group may control the daemon.
const MODE: u32 = 0o660;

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
    Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector)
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
    let accept = accept(listener, closing.clone(), sender);
    server::run(routes, accepted, accept, closing, shutdown).await
}

async fn accept(
    listener: UnixListener,
    closing: CancellationToken,
    sender: mpsc::Sender<Connection<UnixStream, ()>>,
) -> Infallible {
    loop {
        let (stream, _) = server::next(|context| listener.poll_accept(context)).await;
        let connection = Connection::new(stream, (), closing.clone().cancelled_owned());
        // Sending fails only while the server shuts down. The connection is then closed as well.
        drop(sender.send(connection).await);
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
