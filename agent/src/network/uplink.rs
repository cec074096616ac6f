//! Finds the MTU of this host's way to the outside.
//!
//! The engine gives a bridge the MTU of Ethernet, whatever the uplink has. With a smaller uplink, a container then
//! announces a segment size that does not fit, and its connections hang wherever ICMP is dropped.

use std::io;

use swarmlet_netlink::{DUMP, Netlink, attribute, number, number_attribute, records};

/// The engine's default.
const ETHERNET_MTU: u32 = 1500;

// linux/rtnetlink.h, linux/if_link.h
const RTM_GETLINK: u16 = 18;
const RTM_GETROUTE: u16 = 26;
const RTN_UNICAST: u8 = 1;
const RTA_OIF: u16 = 4;
const RTA_MULTIPATH: u16 = 9;
const IFLA_MTU: u16 = 4;
/// `struct ifinfomsg`.
const LINK_HEADER_LEN: usize = 16;
/// `struct rtmsg`.
const ROUTE_HEADER_LEN: usize = 12;
/// The offset of the interface in `struct ifinfomsg` and in `struct rtnexthop`.
const INDEX_AT: usize = 4;

/// The smallest MTU among the interfaces of default routes; `None` if none is below the engine's default.
///
/// Routes of IPv4 and IPv6 count, in all tables: `wg-quick` has its own. `/proc/net/route` shows only the main table of
/// IPv4, and `/sys/class/net` may show another network namespace.
///
/// # Errors
///
/// If the routes or the interfaces cannot be read.
pub(crate) fn small_mtu() -> io::Result<Option<u32>> {
    let netlink = Netlink::route()?;
    let uplinks = netlink
        .query(RTM_GETROUTE, DUMP, &[0; ROUTE_HEADER_LEN], uplinks)?
        .concat();
    let mtus = netlink.query(RTM_GETLINK, DUMP, &[0; LINK_HEADER_LEN], |link| {
        let mtu = number_attribute(link.get(LINK_HEADER_LEN..)?, IFLA_MTU)?;
        uplinks.contains(&number(link, INDEX_AT)?).then_some(mtu)
    })?;
    Ok(mtus.into_iter().min().filter(|mtu| *mtu < ETHERNET_MTU))
}

/// The interfaces of a default route. VPNs split such a route into two halves.
fn uplinks(route: &[u8]) -> Option<Vec<u32>> {
    let (&[_, prefix, _, _, _, _, _, kind, ..], attributes) =
        route.split_first_chunk::<ROUTE_HEADER_LEN>()?;
    let hops = records(attribute(attributes, RTA_MULTIPATH).unwrap_or_default());
    let interfaces = hops
        .filter_map(|hop| number(hop, INDEX_AT))
        .chain(number_attribute(attributes, RTA_OIF));
    (prefix <= 1 && kind == RTN_UNICAST).then(|| interfaces.collect())
}

#[cfg(test)]
mod tests {
    use swarmlet_netlink::encode;
    use swarmlet_test_support::isolated::{isolated, run};

    use super::*;

    #[test]
    fn uplinks_have_a_default_route_or_half_of_one() {
        let route = |prefix, kind| {
            let header = [2, prefix, 0, 0, 0, 0, 0, kind, 0, 0, 0, 0];
            uplinks(&[&header[..], &encode(RTA_OIF, &5u32.to_ne_bytes())].concat())
        };
        assert_eq!([route(0, 1), route(1, 1)], [Some(vec![5]), Some(vec![5])]);
        assert_eq!([route(24, 1), route(0, 7)], [None, None]);
    }

    #[test]
    fn as_root_default_routes_of_both_families_and_all_tables_count() {
        isolated(|| {
            run("ip link add small mtu 1420 type veth peer name large");
            run("ip link set small up");
            run("ip link set large up");
            for (route, expected) in [
                ("0.0.0.0/0 dev large", None),
                ("10.0.0.0/8 dev small", None),
                ("unreachable ::/0", None),
                ("128.0.0.0/1 dev small", Some(1420)),
                ("0.0.0.0/0 dev small table 51820", Some(1420)),
                ("::/0 dev small", Some(1420)),
            ] {
                run(&format!("ip route add {route}"));
                assert_eq!(small_mtu().unwrap(), expected, "{route}");
                run(&format!("ip route delete {route}"));
            }
        });
    }
}
