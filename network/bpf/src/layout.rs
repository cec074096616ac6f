//! The keys and values of the maps in `program/steer.c`.

use std::net::Ipv4Addr;

use crate::address::{Open, Protocol, Range};

/// The value of this host's own addresses in the map of ranges. The value of a network is the
/// first address of its range.
pub(crate) const THIS_HOST: [u8; 4] = [0; 4];

const IPPROTO_TCP: u8 = 6;
const IPPROTO_UDP: u8 = 17;

/// The length of the prefix, and the address.
pub(crate) fn range_key(range: Range) -> [u8; 8] {
    let mut key = [0; 8];
    key[..4].copy_from_slice(&u32::from(range.prefix).to_ne_bytes());
    key[4..].copy_from_slice(&range.base.octets());
    key
}

pub(crate) fn address_key(address: Ipv4Addr) -> [u8; 8] {
    range_key(Range {
        base: address,
        prefix: 32,
    })
}

/// Address, port (0: all of them) and protocol.
pub(crate) fn open_key(open: &Open) -> [u8; 8] {
    let protocol = match open.protocol {
        Protocol::Tcp => IPPROTO_TCP,
        Protocol::Udp => IPPROTO_UDP,
    };
    let mut key = [0; 8];
    key[..4].copy_from_slice(&open.address.octets());
    key[4..6].copy_from_slice(&open.port.unwrap_or(0).to_ne_bytes());
    key[6..].copy_from_slice(&u16::from(protocol).to_ne_bytes());
    key
}

/// The key of the socket for TCP ports that are not listed as open.
pub(crate) const UNLISTED_SOCKET: u32 = 2;

/// The key of a protocol's socket.
pub(crate) fn socket_key(protocol: Protocol) -> u32 {
    match protocol {
        Protocol::Tcp => 0,
        Protocol::Udp => 1,
    }
}
