//! What can be steered: ranges of addresses, and the open ports in them.

use std::net::{Ipv4Addr, SocketAddrV4};

use serde::{Deserialize, Serialize};

/// Where the SDKs of AWS ask for credentials. As a range, this address is open to all other ranges.
pub const CREDENTIALS: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(169, 254, 170, 2), 80);

/// The addresses of one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Range {
    /// The first address: all bits after the prefix are 0.
    pub base: Ipv4Addr,
    /// The number of leading bits that all addresses share, at most 32.
    pub prefix: u8,
}

impl Range {
    /// Whether the address is in the range.
    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        (address.to_bits() ^ self.base.to_bits()) & self.mask() == 0
    }

    /// The last address: the network's broadcast address.
    #[must_use]
    pub fn last(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.base.to_bits() | !self.mask())
    }

    fn mask(self) -> u32 {
        let host_bits = 32_u32.saturating_sub(self.prefix.into());
        u32::MAX.checked_shl(host_bits).unwrap_or(0)
    }
}

/// A transport protocol that can be steered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// Connections.
    Tcp,
    /// Datagrams.
    Udp,
}

/// An address, and a port on it, that the relay serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Open {
    /// An address in one of the ranges.
    pub address: Ipv4Addr,
    /// The protocol of the port.
    pub protocol: Protocol,
    /// The open port; `None` opens all of them.
    pub port: Option<u16>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_ends_with_its_prefix() {
        let check = |prefix, last: [u8; 4], outside: [u8; 4]| {
            let range = Range {
                base: Ipv4Addr::new(10, 208, 0, 0),
                prefix,
            };
            assert_eq!(range.last(), Ipv4Addr::from(last));
            assert!(range.contains(range.base) && range.contains(range.last()));
            assert!(!range.contains(outside.into()), "/{prefix}");
        };
        check(12, [10, 223, 255, 255], [10, 224, 0, 0]);
        check(20, [10, 208, 15, 255], [10, 207, 255, 255]);
        check(32, [10, 208, 0, 0], [10, 208, 0, 1]);
    }
}
