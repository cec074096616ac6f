//! What the program must do on one host.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

/// The TCP port to which hosts send each other's connections. No socket listens on it.
pub const PORT: u16 = 2373;

/// Everything that the kernel path of one host needs. A plan is always complete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// `None` until the managers have sent it. Fronts with targets on other hosts are not carried without it.
    pub key: Option<Key>,
    /// The other hosts that may send connections, or get some.
    pub peers: Vec<Peer>,
    /// All container networks, also those that do not use the kernel path.
    pub networks: Vec<Network>,
    /// The containers of all hosts in the networks that use the kernel path.
    pub containers: Vec<Container>,
    /// The ports of this host's containers that are published with the kernel path.
    pub published: Vec<Published>,
    /// The addresses behind which the program balances.
    pub fronts: Vec<Front>,
    /// The fronts whose connections are reset. They must have no turns.
    pub fenced: Vec<FrontAddress>,
}

/// The secret with which the hosts of a cluster sign their options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key(pub [u8; 16]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// Another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// Its advertised address.
    pub address: Ipv4Addr,
}

/// The addresses of a container network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Network {
    /// The first address.
    pub base: Ipv4Addr,
    /// The length of the prefix.
    pub prefix_len: u8,
}

impl Network {
    /// Clears the bits of `base` after the prefix.
    pub(crate) fn normalized(self) -> Self {
        let prefix_len = self.prefix_len.min(32);
        let mask = u32::MAX
            .checked_shl(32 - u32::from(prefix_len))
            .unwrap_or(0);
        Self {
            base: Ipv4Addr::from_bits(self.base.to_bits() & mask),
            prefix_len,
        }
    }

    pub(crate) fn contains(self, ip: Ipv4Addr) -> bool {
        Self { base: ip, ..self }.normalized() == self.normalized()
    }
}

/// A container in one network. Containers of that network on other hosts reach its open ports at its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// Its address, which also names its network.
    pub address: Ipv4Addr,
    /// The peer that runs it; `None` for this host.
    pub host: Option<Ipv4Addr>,
    /// The TCP ports on which it listens; 0 stands for all.
    pub open: Vec<u16>,
}

/// A published port of a container of this host. The container may be in any network of the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Published {
    /// The number by which other hosts know it.
    pub task_port: u16,
    /// The container's address and port.
    pub address: SocketAddrV4,
}

/// An address with its targets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Front {
    /// Where clients connect.
    pub address: FrontAddress,
    /// The endpoints that get connections, and those that only finish theirs.
    pub targets: Vec<Target>,
    /// One round of new connections, as indexes of `targets`. A changed round begins with its first turn. If it
    /// is empty, the host's stack gets them.
    pub turns: Vec<u16>,
}

/// Where the clients of a front connect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FrontAddress {
    /// For clients outside this host.
    Published {
        /// `None` for all addresses of the uplinks.
        ip: Option<Ipv4Addr>,
        /// The published port.
        port: u16,
    },
    /// For this host's containers in the same network. The target gets the connection at the same port.
    Service {
        /// The service address.
        ip: Ipv4Addr,
        /// Its open TCP ports. 0 stands for all that no other front with this address names.
        open: Vec<u16>,
    },
}

/// An endpoint of a front.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// A label that reports repeat: the task's id.
    pub id: String,
    /// How it is reached.
    pub place: Place,
}

/// Where a target is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Place {
    /// One of [`Plan::containers`], for a service address.
    Container(Ipv4Addr),
    /// For a published port: one of [`Plan::published`], on this host or on a peer.
    Published {
        /// `None` for this host.
        host: Option<Ipv4Addr>,
        /// See [`Published::task_port`].
        task_port: u16,
    },
}
