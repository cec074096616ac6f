//! Networks in CIDR notation.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A network such as `10.0.0.0/8`. A single address is a network with one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cidr {
    /// An address in the network.
    address: IpAddr,
    /// Number of leading bits that all its addresses share.
    prefix: u8,
}

/// The error for a text that is not a network.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid network {0:?}: expected an address or a CIDR block, as in 10.0.0.0/8")]
pub struct InvalidCidr(pub String);

impl Cidr {
    /// Creates a network. Returns `None` if the prefix is longer than the address.
    #[must_use]
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        let (_, width) = bits(address);
        (u32::from(prefix) <= width).then_some(Self { address, prefix })
    }

    /// An address in the network.
    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Number of leading bits that all its addresses share.
    #[must_use]
    pub fn prefix(&self) -> u8 {
        self.prefix
    }

    /// Whether it is larger than any private network, of which `fc00::/7` is the largest.
    #[must_use]
    pub fn is_vast(&self) -> bool {
        self.prefix < 7
    }

    /// Whether the network contains an address. An IPv4-mapped IPv6 address counts as IPv4.
    #[must_use]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.shares_prefix(address.to_canonical())
    }

    /// The first address and the number of addresses of an IPv4 block; `None` for IPv6.
    #[must_use]
    pub fn ipv4_block(&self) -> Option<(u32, u32)> {
        let IpAddr::V4(address) = self.address() else {
            return None;
        };
        let host_bits = 32 - u32::from(self.prefix());
        let size = 1u32.checked_shl(host_bits).unwrap_or(u32::MAX);
        Some((address.to_bits() & !size.wrapping_sub(1), size))
    }

    /// Whether two blocks have an address in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.shares_prefix(other.address()) || other.shares_prefix(self.address())
    }

    fn shares_prefix(&self, address: IpAddr) -> bool {
        let (ours, width) = bits(self.address);
        let (theirs, other_width) = bits(address);
        // `checked_shr` fails for a shift by the whole width, which means that no bits are compared.
        let shift = width - u32::from(self.prefix);
        let differ = (ours ^ theirs).checked_shr(shift).unwrap_or(0);
        width == other_width && differ == 0
    }
}

fn bits(address: IpAddr) -> (u128, u32) {
    match address {
        IpAddr::V4(v4) => (u128::from(v4.to_bits()), u32::BITS),
        IpAddr::V6(v6) => (v6.to_bits(), u128::BITS),
    }
}

impl FromStr for Cidr {
    type Err = InvalidCidr;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidCidr(text.to_owned());
        let (base, prefix) = match text.split_once('/') {
            Some((base, prefix)) => (base, Some(prefix)),
            None => (text, None),
        };
        let address: IpAddr = base.parse().map_err(|_| invalid())?;
        let longest: u8 = if address.is_ipv4() { 32 } else { 128 };
        let prefix = match prefix {
            None => longest,
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
                digits.parse().map_err(|_| invalid())?
            }
            Some(_) => return Err(invalid()),
        };
        Self::new(address, prefix).ok_or_else(invalid)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

impl TryFrom<String> for Cidr {
    type Error = InvalidCidr;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Cidr> for String {
    fn from(network: Cidr) -> Self {
        network.to_string()
    }
}

/// Whether hosts of the internet can have a route to the address.
#[must_use]
pub fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        // 100.64.0.0/10 is for carriers and for Tailscale.
        IpAddr::V4(v4) if matches!(v4.octets(), [100, 64..128, ..]) => false,
        IpAddr::V4(v4) => !(v4.is_private() || v4.is_loopback() || v4.is_link_local()),
        IpAddr::V6(v6) => !(v6.is_unique_local() || v6.is_loopback() || v6.is_unicast_link_local()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn blocks_that_overlap() {
        let check = |one: &str, other: &str, expected: bool| {
            let (one, other): (Cidr, Cidr) = (one.parse().unwrap(), other.parse().unwrap());
            assert_eq!(one.overlaps(&other), expected, "{one} and {other}");
            assert_eq!(other.overlaps(&one), expected, "{other} and {one}");
        };
        check("10.0.0.0/8", "10.5.0.0/16", true);
        check("10.5.0.0/16", "10.5.255.0/24", true);
        check("10.5.0.0/16", "10.6.0.0/16", false);
        check("0.0.0.0/0", "10.6.0.0/16", true);
        check("::/0", "10.6.0.0/16", false);
    }

    #[test]
    fn the_addresses_of_a_block() {
        let block = |text: &str| text.parse::<Cidr>().unwrap().ipv4_block();
        let base = Ipv4Addr::new(10, 5, 0, 0).to_bits();
        assert_eq!(block("10.5.0.0/24"), Some((base, 256)));
        assert_eq!(block("10.5.0.9/24"), Some((base, 256)));
        assert_eq!(block("10.5.0.0/32"), Some((base, 1)));
        assert_eq!(block("0.0.0.0/0"), Some((0, u32::MAX)));
        assert_eq!(block("fd00::/64"), None);
    }

    #[test]
    fn texts_that_are_networks_and_texts_that_are_not() {
        for (text, shown) in [
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("10.1.2.3", "10.1.2.3/32"),
            ("::/0", "::/0"),
            ("2001:DB8::1", "2001:db8::1/128"),
        ] {
            let network: Cidr = text.parse().unwrap();
            assert_eq!(network.to_string(), shown);
            assert_eq!(format!("{}/{}", network.address(), network.prefix()), shown);
            assert_eq!(shown.parse(), Ok(network));
            let json = serde_json::to_value(network).unwrap();
            assert_eq!(json, shown);
            assert_eq!(serde_json::from_value::<Cidr>(json).unwrap(), network);
        }
        for text in [
            "",
            "10.0.0.0/33",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "10.0.0/8",
            "host/8",
        ] {
            assert_eq!(text.parse::<Cidr>(), Err(InvalidCidr(text.to_owned())));
        }
    }

    #[test]
    fn what_is_in_a_network() {
        let check = |network: &str, address: &str, expected: bool| {
            let network: Cidr = network.parse().unwrap();
            let found = network.contains(address.parse().unwrap());
            assert_eq!(found, expected, "{address} in {network}");
        };
        check("10.0.0.0/8", "10.255.0.1", true);
        check("10.0.0.0/8", "11.0.0.1", false);
        check("10.0.0.0/8", "fd00::1", false);
        check("10.0.0.0/8", "::ffff:10.1.2.3", true);
        check("10.1.2.3", "10.1.2.2", false);
        check("10.1.2.3/31", "10.1.2.2", true);
        check("0.0.0.0/0", "::1", false);
        check("0.0.0.0/0", "203.0.113.9", true);
        check("::/0", "2001:db8::1", true);
        check("2001:db8::/33", "2001:db8:8000::1", false);
    }
}
