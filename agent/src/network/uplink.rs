//! Finds the MTU of this host's way to the outside.
//!
//! The engine gives a bridge the MTU of Ethernet, whatever the uplink has. With a smaller uplink, a container then
//! announces a segment size that does not fit, and its connections hang wherever ICMP is dropped.

use std::{fs, io};

use swarmlet_netlink::{ACK, Netlink, encode, number_attribute};

/// The engine's default.
const ETHERNET_MTU: u32 = 1500;

// linux/rtnetlink.h, linux/if_link.h
const RTM_GETLINK: u16 = 18;
const IFLA_IFNAME: u16 = 3;
const IFLA_MTU: u16 = 4;
/// `struct ifinfomsg`.
const LINK_HEADER_LEN: usize = 16;

/// The smallest MTU among the interfaces of default routes; `None` if none is below the engine's default.
///
/// # Errors
///
/// If the routes or one of their interfaces cannot be read.
pub(crate) fn small_mtu() -> io::Result<Option<u32>> {
    let routes = fs::read_to_string("/proc/net/route")?;
    let mtus: io::Result<Vec<u32>> = uplinks(&routes).map(mtu).collect();
    Ok(mtus?.into_iter().min().filter(|mtu| *mtu < ETHERNET_MTU))
}

/// The interfaces of the default routes in `/proc/net/route`. VPNs split such a route into two halves.
fn uplinks(routes: &str) -> impl Iterator<Item = &str> {
    routes.lines().skip(1).filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (interface, mask) = (fields.next()?, fields.nth(6)?);
        let prefix = u32::from_str_radix(mask, 16).ok()?.count_ones();
        // A route that rejects packets has no interface.
        (prefix <= 1 && interface != "*").then_some(interface)
    })
}

/// Asks by netlink, because `/sys/class/net` may show another network namespace.
fn mtu(interface: &str) -> io::Result<u32> {
    let name = encode(IFLA_IFNAME, &[interface.as_bytes(), &[0]].concat());
    let request = [&[0; LINK_HEADER_LEN], &name[..]].concat();
    let parse = |link: &[u8]| number_attribute(link.get(LINK_HEADER_LEN..)?, IFLA_MTU);
    let mtus = Netlink::route()?.query(RTM_GETLINK, ACK, &request, parse);
    mtus.ok()
        .and_then(|mtus| mtus.first().copied())
        .ok_or_else(|| io::Error::other(format!("the kernel reports no MTU for {interface}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uplinks_have_a_default_route_or_half_of_one() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\n\
            ens4\t00000000\t0100000A\t0003\t0\t0\t100\t00000000\t0\n\
            *\t00000000\t00000000\t0201\t0\t0\t900\t00000000\t0\n\
            tun0\t00000080\t0100000A\t0003\t0\t0\t0\t00000080\t0\n\
            wg0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\n";
        assert_eq!(uplinks(routes).collect::<Vec<_>>(), ["ens4", "tun0"]);
    }

    #[test]
    fn the_kernel_reports_the_mtu_of_an_interface() {
        assert_eq!(mtu("lo").unwrap(), 65536);
        mtu("no-such-link").unwrap_err();
    }
}
