//! Starts `swarmlet credential-server` for tasks in the host's network, whose packets pass no bridge of the relay.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Mutex;
use std::{fs, io};

use crate::runtime::socket_relay::spawn_server;

/// The file with the server's port. Running tasks have this port in a variable.
const PORT: &str = "port";

/// Several tasks may start at once.
static STARTING: Mutex<()> = Mutex::new(());

/// Starts the server unless it runs, and returns its address.
pub(super) fn ensure(directory: &Path) -> io::Result<SocketAddr> {
    let _turn = STARTING.lock();
    let known = fs::read_to_string(directory.join(PORT))
        .ok()
        .and_then(|text| text.parse().ok());
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, known.unwrap_or(0)));
    let listener = match TcpListener::bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && known.is_some() => {
            return Ok(address);
        }
        bound => bound?,
    };
    let address = listener.local_addr()?;
    fs::write(directory.join(PORT), address.port().to_string())?;
    spawn_server("credential-server", directory, OwnedFd::from(listener))?;
    Ok(address)
}

/// Replaces a server that has died.
pub(super) fn revive(directory: &Path) -> io::Result<()> {
    match directory.join(PORT).exists() {
        true => ensure(directory).map(drop),
        false => Ok(()),
    }
}
