//! Keeps duplicates of the listening sockets outside of the balancer.

use std::{collections::BTreeMap, net::SocketAddr, os::fd::OwnedFd, sync::Arc};

use super::{
    client::{Client, ClientError},
    wire::MAX_PER_FRAME,
};
use crate::{
    balancer::Inherited,
    bind::protocol_of,
    table::{ListenAddress, Protocol, Table},
};

/// Holds duplicates of a balancer's listening sockets, so that no port closes
/// when the balancer ends. Clients wait in the sockets' queues until the next
/// balancer gets the sockets from here and accepts.
///
/// A port is closed only when all duplicates are closed. So call
/// [`Keeper::keep_only`] before each new table; otherwise the port of a removed
/// service would still accept clients that no process serves, and the balancer
/// could not bind a port that moves to another address.
#[derive(Debug, Default)]
pub struct Keeper {
    held: BTreeMap<(Protocol, SocketAddr), Held>,
    /// Highest socket id that the current balancer has reported.
    newest: u32,
    /// The held sockets come from an earlier balancer, and the current one was
    /// not queried yet.
    is_of_earlier: bool,
}

#[derive(Debug)]
struct Held {
    listen: ListenAddress,
    socket: Arc<OwnedFd>,
}

impl Keeper {
    /// Creates a keeper without sockets.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of held sockets.
    #[must_use]
    pub fn len(&self) -> usize {
        self.held.len()
    }

    /// Whether no socket is held.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Releases the sockets whose listener is not in this table.
    pub fn keep_only(&mut self, table: &Table) {
        let listed = table.addresses();
        self.held.retain(|_, held| listed.contains(&held.listen));
    }

    /// Marks the held sockets as those of an earlier balancer: the next
    /// [`Keeper::update`] fetches all sockets.
    pub fn begin_anew(&mut self) {
        self.is_of_earlier = true;
    }

    /// Fetches the sockets that the balancer has opened since the last call. Call
    /// this after each new table, and when a port that could not be bound is
    /// bound.
    ///
    /// # Errors
    ///
    /// Errors of the connection. The sockets held before are kept.
    pub async fn update(&mut self, balancer: &mut Client) -> Result<(), ClientError> {
        let mut newest = if self.is_of_earlier { 0 } else { self.newest };
        let mut fetched = BTreeMap::new();
        loop {
            let sockets = balancer.sockets(newest).await?;
            let is_last = sockets.len() < MAX_PER_FRAME;
            for (label, socket) in sockets {
                newest = newest.max(label.id);
                let protocol = protocol_of(&socket).map_err(ClientError::Io)?;
                let held = Held {
                    listen: ListenAddress {
                        port: label.address.port(),
                        protocol,
                        ip: label.listen_address,
                    },
                    socket: Arc::new(socket),
                };
                fetched.insert((protocol, label.address), held);
            }
            if is_last {
                break;
            }
        }
        if self.is_of_earlier {
            self.held.clear();
        }
        self.held.extend(fetched);
        self.newest = newest;
        self.is_of_earlier = false;
        Ok(())
    }

    /// Releases the sockets to the caller, which listens on them from now on.
    pub(crate) fn into_sockets(self) -> Inherited {
        self.held
            .into_iter()
            // This is the only reference: calls that send the sockets borrow the
            // keeper.
            .filter_map(|(address, held)| Some((address, Arc::into_inner(held.socket)?)))
            .collect()
    }

    /// Offers all sockets to a balancer before it gets its first table. The
    /// balancer keeps the sockets that the table names and closes the others.
    ///
    /// # Errors
    ///
    /// Errors of the connection, and [`ClientError::Refused`] if a descriptor is
    /// not the expected listening socket. The keeper still holds all sockets.
    pub async fn hand_over(&mut self, successor: &mut Client) -> Result<(), ClientError> {
        self.begin_anew();
        let all: Vec<_> = self.held.iter().collect();
        for some in all.chunks(MAX_PER_FRAME) {
            let addresses = some.iter().map(|((_, address), _)| *address).collect();
            let sockets = some
                .iter()
                .map(|(_, held)| Arc::clone(&held.socket))
                .collect();
            successor.inherit(addresses, sockets).await?;
        }
        Ok(())
    }
}
