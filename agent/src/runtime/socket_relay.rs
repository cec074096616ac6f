//! The process that connects containers to the daemon's Docker socket.
//!
//! A bind mount keeps the inode of a socket, and a restarted daemon creates another one. The relay's socket stays.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::UnixListener as BlockingListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_proto::transport::{Quota, tunnel};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use crate::runtime::Scope;

/// The relay's socket, and a link to the daemon's. Both are in the relay's working directory.
const SOCKET: &str = "api.sock";
const DAEMON: &str = "daemon.sock";

/// How long a client waits for a daemon that restarts.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pause after a failed connect or accept.
const RETRY: Duration = Duration::from_millis(100);

/// How often the relay checks that it is still wanted.
const CHECK: Duration = Duration::from_secs(1);

/// Half of what the daemon allows the relay.
const PER_PROCESS: usize = 256;

/// Several tasks may start at once.
static STARTING: Mutex<()> = Mutex::const_new(());

/// Serves the listener that is its standard input, until the file of the socket is removed.
///
/// # Errors
/// The agent has not started this process.
pub async fn run() -> io::Result<()> {
    let listener = BlockingListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    let own = fs::metadata(SOCKET)?.ino();
    listener.set_nonblocking(true)?;
    let listener = UnixListener::from_std(listener)?;
    let quota = Quota::new(PER_PROCESS, 2 * PER_PROCESS);
    while fs::metadata(SOCKET).is_ok_and(|found| found.ino() == own) {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                // The client learns of a failure when its connection closes.
                Ok((client, _)) => {
                    if let Some(permit) = quota.admit(client.peer_cred().ok().map(|peer| peer.pid())) {
                        tokio::spawn(relay(client, permit));
                    }
                }
                Err(_) => sleep(RETRY).await,
            },
            () = sleep(CHECK) => {}
        }
    }
    Ok(())
}

async fn relay(client: UnixStream, _permit: Arc<()>) -> io::Result<()> {
    let begun = Instant::now();
    loop {
        match UnixStream::connect(DAEMON).await {
            Ok(daemon) => return tunnel(client, daemon).await,
            Err(error) if begun.elapsed() > PATIENCE => return Err(error),
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// The socket for containers.
pub(crate) fn socket(scope: &Scope) -> PathBuf {
    directory(scope).join(SOCKET)
}

/// Starts the relay unless it runs. `engine` is the path of the engine's socket, if it has one.
pub(crate) async fn ensure(scope: &Scope, engine: Option<&Path>) -> io::Result<()> {
    let _turn = STARTING.lock().await;
    let (directory, socket) = (directory(scope), socket(scope));
    match UnixStream::connect(&socket).await {
        Err(error)
            if [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused]
                .contains(&error.kind()) =>
        {
            stop(scope)?
        }
        other => return other.map(drop),
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory)?;
    symlink(
        std::path::absolute(&scope.docker_socket)?,
        directory.join(DAEMON),
    )?;
    let listener = BlockingListener::bind(&socket)?;
    // Containers without root join the engine's group. The directory keeps the host's members of that group out.
    fs::set_permissions(&socket, Permissions::from_mode(0o660))?;
    chown(
        &socket,
        None,
        engine
            .map(fs::metadata)
            .transpose()?
            .map(|engine| engine.gid()),
    )?;
    spawn_server("socket-relay", &directory, listener.into())
}

/// Starts a command of this program that outlives the daemon, with a listener as its standard input.
pub(crate) fn spawn_server(command: &str, directory: &Path, listener: OwnedFd) -> io::Result<()> {
    // This path still works after an upgrade has replaced the program's file.
    Command::new("/proc/self/exe")
        .arg0("swarmlet")
        .arg(command)
        .current_dir(directory)
        .stdin(listener)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map(drop)
}

/// Makes the relay exit within a second, if it runs.
///
/// # Errors
/// Its directory cannot be removed.
pub fn stop(scope: &Scope) -> io::Result<()> {
    swarmlet_removal::remove_tree(directory(scope))
}

fn directory(scope: &Scope) -> PathBuf {
    scope.dir.with_file_name("docker")
}
