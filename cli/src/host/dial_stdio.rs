//! `dial-stdio`: connects standard input and output with this node's daemon, for commands on other machines.
//!
//! After the [`Greeting`] it copies bytes without reading them, so client and daemon may have different versions.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;

use swarmlet_proto::user::{UserRole, introduction, parse_name};

use anyhow::{Context, Result, ensure};
use tokio::runtime::Runtime;

use crate::args::host::UserRoleArg;
use crate::client::Client;
use crate::host::install::settings;
use crate::output::bulk::BulkOutput;
use crate::remote::{Greeting, SocketFrom, Target};

/// Bytes to copy at a time.
const PART: usize = 256 << 10;

/// Connects standard input and output with the daemon until one side closes the connection.
///
/// # Errors
/// The daemon cannot be reached.
pub(crate) fn run(
    name: Option<&str>,
    role: UserRoleArg,
    target: &Target,
    runtime: &Runtime,
) -> Result<()> {
    let socket = socket(target);
    let (greeting, knows_users) = runtime.block_on(greeting(&socket))?;
    let mut daemon = UnixStream::connect(&socket).context("cannot connect to the daemon")?;
    let role = match role {
        UserRoleArg::View => UserRole::Viewer,
        UserRoleArg::Admin => UserRole::Admin,
    };
    ensure!(
        knows_users || role == UserRole::Admin,
        "the daemon of version {} does not support read-only users (viewers): ask an administrator to finish its \
         upgrade",
        greeting.version
    );
    if knows_users {
        let invoker = std::env::var("SUDO_USER")
            .ok()
            .and_then(|it| parse_name(&it).ok());
        let name = name.or(invoker.as_deref());
        daemon.write_all(introduction(role, name).as_bytes())?;
    }
    let mut output = BulkOutput::new(io::stdout())?;
    output.write_all(greeting.to_string().as_bytes())?;
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let to_daemon = daemon.try_clone()?;
    // This thread may wait for input that never comes. It ends with the process.
    thread::spawn(move || {
        copy(input, &to_daemon);
        // The client has gone. This ends the other direction as well.
        let _closed = to_daemon.shutdown(Shutdown::Both);
    });
    copy(daemon, output);
    Ok(())
}

/// The socket of the daemon. `ssh` and `sudo` pass no variables on, so the settings of the daemon's unit count.
fn socket(target: &Target) -> PathBuf {
    let set = (target.socket_from == SocketFrom::Default)
        .then(|| settings::of_daemon("SWARMLET_SOCKET"))
        .flatten();
    set.map_or_else(|| target.socket.clone(), PathBuf::from)
}

/// Asks the daemon about its node, and whether it accepts an introduction.
async fn greeting(socket: &Path) -> Result<(Greeting, bool)> {
    let info = Client::connect(socket).await?.info().await?;
    let role = Some(info.role).filter(|role| !role.is_empty());
    Ok((
        Greeting {
            role: role.unwrap_or(info.state),
            version: info.program_version,
        },
        info.knows_users,
    ))
}

/// Copies until the end. An error is one of the connection, which both sides notice.
fn copy(mut from: impl Read, mut to: impl Write) {
    let mut part = vec![0; PART];
    loop {
        let length = match from.read(&mut part) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Ok(0) | Err(_) => return,
            Ok(length) => length,
        };
        if to.write_all(&part[..length]).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_copied_until_either_side_ends() {
        let bytes: Vec<u8> = (0..=255).cycle().take(3 * PART + 1).collect();
        let mut copied = Vec::new();
        copy(bytes.as_slice(), &mut copied);
        assert!(copied == bytes);
        // A receiver that accepts less ends the copy.
        let mut full = [0; 10];
        copy(bytes.as_slice(), full.as_mut_slice());
        assert_eq!(full, bytes[..10]);
    }
}
