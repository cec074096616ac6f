//! A balancer with a relay.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use swarmlet_lb::control::Client;
use swarmlet_lb::{Config, run_with};
use swarmlet_network::relay::{self, Relay};

use crate::time_limit::timeout;

/// Longer than any step takes on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Maximum number of connections that containers of the host open at a time.
pub(crate) const MAX_CONNECTIONS: usize = 100;

/// Runs a balancer with a relay in this process. `control` is its control socket, beside the node's
/// certificate. Other relays connect to `listen`.
pub(crate) async fn run_process(control: &Path, listen: SocketAddr) {
    let config = Config {
        threads: Some(1),
        ..Config::new(control)
    };
    let relay = relay::Config {
        certificates: control.parent().unwrap().to_owned(),
        listen,
        max_connections: MAX_CONNECTIONS,
    };
    let start = |chooser| Relay::start(relay, chooser);
    run_with(config, start).await.unwrap();
}

/// Connects to a process that has just been started.
pub(crate) async fn connect(control: &Path) -> Client {
    let connected = async {
        loop {
            match Client::connect(control).await {
                Ok(client) => return client,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(PATIENCE, connected).await.unwrap()
}
