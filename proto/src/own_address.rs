//! Tells the addresses of this machine from others.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};

/// Whether an interface of this machine has the address, and it can be used.
///
/// `bind` alone cannot tell: with `ip_nonlocal_bind`, which is usual with keepalived, it accepts every address. The list
/// alone would include IPv6 addresses that the kernel is still checking for duplicates.
#[must_use]
pub fn is_own(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_refused =
        UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable);
    let is_unlisted =
        || getifaddrs().is_ok_and(|mut all| all.all(|found| address(&found) != Some(ip)));
    !is_refused && (ip.is_loopback() || ip.is_unspecified() || !is_unlisted())
}

fn address(found: &InterfaceAddress) -> Option<IpAddr> {
    let address = found.address.as_ref()?;
    let ipv4 = address.as_sockaddr_in().map(|socket| socket.ip().into());
    ipv4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
}
