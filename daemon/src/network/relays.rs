//! Connections to the relays, which run in the balancers' processes.
//!
//! They are separate from the connections for published ports, so that a relay that hangs delays no
//! table of the balancer.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_lb::control::{Client, ClientError};
use swarmlet_network::relay::Status;
use swarmlet_network::table::Table;
use tokio::time::timeout;

/// Time for a relay to take sockets and a table. This takes milliseconds unless the machine is busy.
const DEADLINE: Duration = Duration::from_secs(1);

/// A running process of the balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Generation {
    pub(crate) pid: u32,
    /// The current path of its control socket.
    pub(crate) control: PathBuf,
}

/// The relays of all running balancers.
#[derive(Default)]
pub(super) struct Relays {
    known: BTreeMap<u32, Relay>,
    /// Duplicates of the listening relay's sockets, by name. While no relay runs, connections wait in
    /// their queues.
    sockets: BTreeMap<String, Arc<OwnedFd>>,
}

/// The relay of one process.
struct Relay {
    client: Client,
    /// The last table that it got from this daemon.
    table: Option<Arc<Table>>,
    /// Whether it can still take the sockets of an earlier relay.
    is_new: bool,
}

/// Why a relay could not be updated.
#[derive(Debug, thiserror::Error)]
pub(super) enum RelayError {
    #[error("the balancer is down")]
    NoBalancer,
    #[error(
        "the running balancer has no proxy for the container network, so containers cannot reach containers on \
         other hosts: on that node, run `swarmlet lb restart`"
    )]
    NoRelay,
    #[error("the container network proxy did not respond within {} s", DEADLINE.as_secs())]
    TimedOut,
    #[error("cannot update the container network proxy")]
    Client(#[from] ClientError),
    #[error("cannot exchange data with the container network proxy")]
    Json(#[from] serde_json::Error),
}

impl Relays {
    /// Updates the relays of all processes. The first process is the one that listens. Returns the
    /// status of its relay.
    ///
    /// # Errors
    /// The listening relay could not be updated. Others are ignored: they only finish their
    /// connections.
    pub(super) async fn update(
        &mut self,
        processes: &[Generation],
        table: Option<&Arc<Table>>,
    ) -> Result<Status, RelayError> {
        self.known
            .retain(|pid, _| processes.iter().any(|process| process.pid == *pid));
        let mut last = Err(RelayError::NoBalancer);
        // During a hand-over, the earlier relay still has the sockets that its successor needs.
        for process in processes.iter().rev() {
            let updated = timeout(DEADLINE, self.update_one(process, table)).await;
            last = updated.unwrap_or(Err(RelayError::TimedOut));
            if let Err(error) = &last {
                tracing::debug!(pid = process.pid, %error, "a relay was not updated");
                self.known.remove(&process.pid);
            }
        }
        last
    }

    /// A socket of the listening relay.
    pub(super) fn socket(&self, name: &str) -> Option<&Arc<OwnedFd>> {
        self.sockets.get(name)
    }

    async fn update_one(
        &mut self,
        process: &Generation,
        table: Option<&Arc<Table>>,
    ) -> Result<Status, RelayError> {
        let relay = match self.known.entry(process.pid) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(Relay::connect(process).await?),
        };
        if relay.is_new && !self.sockets.is_empty() {
            let sockets = self.sockets.clone().into_iter().collect();
            relay.client.inherit_extension(sockets).await?;
            relay.is_new = false;
        }
        if let Some(table) = table
            && !matches!(&relay.table, Some(known) if Arc::ptr_eq(known, table))
        {
            relay.client.extend(serde_json::to_value(&**table)?).await?;
            relay.is_new = false;
            relay.table = Some(table.clone());
        }
        let sockets = relay.client.extension_sockets().await?;
        // A relay that was replaced has none, and a new one opens them with its first table.
        if !sockets.is_empty() {
            let shared = sockets.into_iter().map(|(name, one)| (name, Arc::new(one)));
            self.sockets = shared.collect();
        }
        let status = relay.client.summary().await?.extension;
        Ok(serde_json::from_value(status.ok_or(RelayError::NoRelay)?)?)
    }
}

impl Relay {
    async fn connect(process: &Generation) -> Result<Self, RelayError> {
        let mut client = Client::connect(&process.control).await?;
        let status = client.status().await?;
        // During a hand-over, the path may already belong to another process.
        if status.pid != process.pid {
            return Err(RelayError::NoBalancer);
        }
        let status: Status = serde_json::from_value(status.extension.ok_or(RelayError::NoRelay)?)?;
        Ok(Self {
            client,
            table: None,
            is_new: status.version == 0,
        })
    }
}
