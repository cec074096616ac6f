//! The addresses of this machine's interfaces.

use std::fs;
use std::net::{IpAddr, Ipv6Addr};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use swarmlet_core::model::Cidr;
pub use swarmlet_proto::own_address::is_own;

/// `IFA_F_TEMPORARY` of linux/if_addr.h. The kernel replaces such an address within a day.
const TEMPORARY: u32 = 1;

/// An address of this machine, with the length of its prefix, and its interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Local {
    pub(crate) interface: String,
    pub(crate) network: Cidr,
}

impl Local {
    pub(crate) fn address(&self) -> IpAddr {
        self.network.address()
    }

    /// Whether the interface is the loopback, or a bridge of a container engine or a hypervisor.
    pub(crate) fn is_internal(&self) -> bool {
        let of_others = "lo docker br- veth virbr cni lxc podman flannel cali".split(' ');
        let mut prefixes = of_others.chain([swarmlet_proto::bridge::PREFIX]);
        prefixes.any(|prefix| self.interface.starts_with(prefix))
    }

    fn new(interface: &str, address: IpAddr, prefix: u32) -> Option<Self> {
        let is_link_local = match address {
            IpAddr::V4(address) => address.is_link_local(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        let local = Self {
            interface: interface.to_owned(),
            network: format!("{address}/{prefix}").parse().ok()?,
        };
        (!is_link_local).then_some(local)
    }
}

/// All addresses except link-local and temporary ones, IPv4 first.
pub(crate) fn all() -> Vec<Local> {
    // Unlike `getifaddrs`, this table tells which addresses are temporary.
    let table = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    let first = getifaddrs().into_iter().flatten().filter_map(ipv4);
    first.chain(table.lines().filter_map(ipv6)).collect()
}

fn ipv4(found: InterfaceAddress) -> Option<Local> {
    let address = found.address?.as_sockaddr_in()?.ip();
    let mask = found.netmask?.as_sockaddr_in()?.ip();
    // An address may have a label, such as `eth0:1`.
    let interface = found.interface_name.split(':').next()?;
    Local::new(interface, address.into(), mask.to_bits().count_ones())
}

fn ipv6(line: &str) -> Option<Local> {
    let [address, _, prefix, _, flags, interface] = Vec::from_iter(line.split_whitespace())[..]
    else {
        return None;
    };
    let address = Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?);
    let number = |text| u32::from_str_radix(text, 16).ok();
    let is_lasting = number(flags)? & TEMPORARY == 0;
    Local::new(interface, address.into(), number(prefix)?).filter(|_| is_lasting)
}

/// Reads `INTERFACE=CIDR ...`.
#[cfg(test)]
pub(crate) fn parse(text: &str) -> Vec<Local> {
    let pairs = text.split(' ').filter_map(|word| word.split_once('='));
    Vec::from_iter(pairs.map(|(interface, network)| Local {
        interface: interface.to_owned(),
        network: network.parse().unwrap(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_lists_lasting_addresses() {
        assert!(all().contains(&parse("lo=127.0.0.1/8")[0]));
        let table = "fd000000000000000000000000000002 04 40 00 82   eth0\n\
                     fd000000000000000000000000000003 04 40 00 01   eth0\n\
                     fe800000000000000000000000000001 04 40 20 80   eth0";
        let found = Vec::from_iter(table.lines().filter_map(ipv6));
        assert_eq!(found, parse("eth0=fd00::2/64"));
    }

    #[test]
    fn as_root_an_address_that_can_only_be_bound_is_not_own() {
        use swarmlet_test_support::isolated::{isolated, run};
        isolated(|| {
            run("sysctl net.ipv4.ip_nonlocal_bind=1 net.ipv6.ip_nonlocal_bind=1");
            for address in ["192.0.2.1", "2001:db8::1"] {
                assert!(!is_own(address.parse().unwrap()), "{address}");
                run(&format!("ip address add {address} dev lo"));
                assert!(is_own(address.parse().unwrap()), "{address}");
            }
        });
    }
}
