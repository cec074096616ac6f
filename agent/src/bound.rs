//! Addresses of sockets on this machine.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Returns an address at which this machine reaches a socket that is bound to `bound`.
#[must_use]
pub fn reachable(bound: IpAddr) -> IpAddr {
    match bound {
        IpAddr::V4(address) if address.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) if address.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        bound => bound,
    }
}
