//! Decides which connections are allowed. Pure: the security of the container network depends
//! on these functions.
//!
//! Each connection between hosts is judged twice, by the relay on the client's host and by the
//! relay on the task's host, each with its own table. So a compromised node can act only for
//! its own tasks, and only in their networks. A request names both tasks: after an address was
//! given to another task, a stale table on one side cannot lead to the wrong container.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use swarmlet_bpf::Protocol;

use crate::index::{Holder, Index};
use crate::table::{DNS_PORT, Task};

/// One end of a connection, as the relays name it to each other.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct End {
    /// The id of the task.
    pub task: String,
    /// The task's address in the network of the connection, and the port.
    pub address: SocketAddrV4,
}

/// Where a connection leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The [credentials](crate::credentials) in this directory.
    Credentials(std::path::PathBuf),
    /// The resolver of the network.
    Resolver,
    /// A port of a service: one of its tasks must be chosen.
    Service(SocketAddrV4),
    /// A task on another node.
    Task {
        /// The id of the node.
        node: String,
        /// The task and its port.
        end: End,
    },
}

/// Why a connection is not allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The source is no task of the sending node.
    #[error("the source belongs to no task of its node")]
    Source,
    /// The destination cannot be reached this way.
    #[error("the destination belongs to no such task")]
    Destination,
    /// Source and destination are in different networks.
    #[error("source and destination are in different networks")]
    OtherNetwork,
}

/// Judges a connection that a container of this host opens. Returns the client, and where the
/// connection leads.
///
/// # Errors
///
/// [`Denied`] unless the source is a task of this node in the destination's network.
pub fn outgoing(
    index: &Index,
    source: SocketAddrV4,
    destination: SocketAddrV4,
) -> Result<(End, Target), Denied> {
    let node = &index.table().node;
    if let Some(directory) = index
        .table()
        .credentials
        .as_ref()
        .filter(|_| destination == crate::table::CREDENTIALS)
    {
        return match index.holder(*source.ip()) {
            Some((_, Holder::Task(_, task))) if task.node == *node => Ok((
                End::new(task, source.port()),
                Target::Credentials(directory.clone()),
            )),
            _ => Err(Denied::Source),
        };
    }
    let (network, holder) = index.holder(*destination.ip()).ok_or(Denied::Destination)?;
    let client = match index.holder(*source.ip()) {
        Some((from, _)) if from.range != network.range => return Err(Denied::OtherNetwork),
        Some((_, Holder::Task(_, task))) if task.node == *node => End::new(task, source.port()),
        _ => return Err(Denied::Source),
    };
    let target = match holder {
        Holder::Resolver if destination.port() == DNS_PORT => Target::Resolver,
        Holder::Service(_) => Target::Service(destination),
        // Containers reach tasks of their own host directly. The relay would have to use the
        // client's address, and the answers would not come back through the relay.
        Holder::Task(_, task) if task.node != *node => Target::Task {
            node: task.node.clone(),
            end: End::new(task, destination.port()),
        },
        Holder::Resolver | Holder::Bridge | Holder::Task(..) => return Err(Denied::Destination),
    };
    Ok((client, target))
}

/// Judges a connection that the relay of the node `peer` asks for.
///
/// # Errors
///
/// [`Denied`] unless the source is a task of that node, the destination a task of this node, and
/// both are in one network.
pub fn incoming(index: &Index, peer: &str, source: &End, destination: &End) -> Result<(), Denied> {
    let network_of = |end: &End, node: &str| {
        let (network, holder) = index.holder(*end.address.ip())?;
        let is_owner =
            matches!(holder, Holder::Task(_, task) if task.node == node && task.id == end.task);
        is_owner.then_some(network.range)
    };
    let to = network_of(destination, &index.table().node).ok_or(Denied::Destination)?;
    let from = network_of(source, peer).ok_or(Denied::Source)?;
    if from == to {
        Ok(())
    } else {
        Err(Denied::OtherNetwork)
    }
}

/// Judges a connection to a published port that the balancer of the node `peer` asks for. Returns where
/// the task accepts it. `task_port` is the task's port on this node.
///
/// # Errors
///
/// [`Denied`] unless `peer` is another node of the cluster, and this node's balancer itself has the
/// port of this task.
pub fn published(
    index: &Index,
    peer: &str,
    task: &str,
    task_port: u16,
) -> Result<SocketAddr, Denied> {
    if !index.table().peers.iter().any(|known| known.node == peer) {
        return Err(Denied::Source);
    }
    let published = index
        .published(task, task_port)
        .ok_or(Denied::Destination)?;
    Ok(published.address)
}

/// Whether a new connection must be refused with a reset, because the kernel drops it: this host
/// answers for the destination, but the port is closed, or the client is in another network.
#[must_use]
pub fn is_refused(index: &Index, source: Ipv4Addr, destination: SocketAddrV4) -> bool {
    let address = *destination.ip();
    let Some(network) = index.network(address) else {
        return false;
    };
    match index.holder(address) {
        // These answer for themselves.
        Some((_, Holder::Bridge)) => false,
        Some((_, Holder::Task(_, task))) if task.node == index.table().node => false,
        _ => {
            !network.range.contains(source)
                || !index.is_open(address, Protocol::Tcp, destination.port())
        }
    }
}

impl End {
    pub(crate) fn new(task: &Task, port: u16) -> Self {
        Self {
            task: task.id.clone(),
            address: SocketAddrV4::new(task.address, port),
        }
    }
}

#[cfg(test)]
mod tests;
