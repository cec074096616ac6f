//! Reads devices, addresses and routes.

use std::io;
use std::net::Ipv4Addr;

use swarmlet_netlink::{ACK, DUMP, Netlink, attribute, encode, number, number_attribute, records};

use crate::Network;

// linux/rtnetlink.h, if_link.h, if_addr.h, if_arp.h and if.h
const RTM_GETLINK: u16 = 18;
const RTM_GETADDR: u16 = 22;
const RTM_GETROUTE: u16 = 26;
const IFLA_ADDRESS: u16 = 1;
const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_EXT_MASK: u16 = 29;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_INFO_KIND: u16 = 1;
const RTEXT_FILTER_SKIP_STATS: u32 = 8;
const IFA_LOCAL: u16 = 2;
const IFA_TARGET_NETNSID: u16 = 10;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_PREFSRC: u16 = 7;
const RTA_METRICS: u16 = 8;
const RTA_MULTIPATH: u16 = 9;
const RTAX_MTU: u16 = 2;
const RTN_UNICAST: u8 = 1;
const AF_INET: u8 = 2;
const ARPHRD_ETHER: u16 = 1;
const IFF_LOWER_UP: u32 = 0x10000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) mtu: u32,
    pub(crate) is_ethernet: bool,
    pub(crate) hardware_address: [u8; 6],
    pub(crate) is_bridge: bool,
    pub(crate) master: Option<u32>,
    /// Of a veth that is up at both ends, and leads to another namespace.
    pub(crate) other_end: Option<OtherEnd>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OtherEnd {
    /// The number by which this namespace knows the other one.
    pub(crate) namespace: u32,
    pub(crate) index: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkAddress {
    pub(crate) device: u32,
    pub(crate) ip: Ipv4Addr,
    pub(crate) prefix_len: u8,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) devices: Vec<u32>,
    pub(crate) source: Option<Ipv4Addr>,
    pub(crate) mtu: Option<u32>,
}

impl LinkAddress {
    pub(crate) fn subnet(&self) -> Network {
        Network {
            base: self.ip,
            prefix_len: self.prefix_len,
        }
        .normalized()
    }
}

pub(crate) fn links(netlink: &Netlink) -> io::Result<Vec<Link>> {
    let mask = encode(IFLA_EXT_MASK, &RTEXT_FILTER_SKIP_STATS.to_ne_bytes());
    netlink.query(
        RTM_GETLINK,
        DUMP,
        &[&[0; 16], &mask[..]].concat(),
        parse_link,
    )
}

/// The IPv4 addresses of this namespace, or of another one.
pub(crate) fn addresses(netlink: &Netlink, namespace: Option<u32>) -> io::Result<Vec<LinkAddress>> {
    let mut request = vec![AF_INET, 0, 0, 0, 0, 0, 0, 0];
    if let Some(namespace) = namespace {
        request.extend(encode(IFA_TARGET_NETNSID, &namespace.to_ne_bytes()));
    }
    netlink.query(RTM_GETADDR, DUMP, &request, |body| {
        Some(LinkAddress {
            device: number(body, 4)?,
            ip: ip_attribute(body.get(8..)?, IFA_LOCAL)?,
            prefix_len: body[1],
        })
    })
}

/// Those of all tables: a second network card often has its default route in another table.
pub(crate) fn default_routes(netlink: &Netlink) -> io::Result<Vec<Route>> {
    netlink.query(RTM_GETROUTE, DUMP, &route_header(0), |body| {
        parse_route(body).filter(|_| body[1] == 0)
    })
}

/// `None` if the address is unreachable, or is one of this host.
pub(crate) fn route_to(netlink: &Netlink, ip: Ipv4Addr) -> Option<Route> {
    let request = [&route_header(32), &encode(RTA_DST, &ip.octets())[..]].concat();
    netlink
        .query(RTM_GETROUTE, ACK, &request, parse_route)
        .ok()?
        .pop()
}

fn route_header(prefix_len: u8) -> [u8; 12] {
    [AF_INET, prefix_len, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]
}

fn parse_link(body: &[u8]) -> Option<Link> {
    let (header, attributes) = body.split_first_chunk::<16>()?;
    let index = number(header, 4)?;
    let kind =
        attribute(attributes, IFLA_LINKINFO).and_then(|info| attribute(info, IFLA_INFO_KIND));
    let is_live_veth = kind == Some(b"veth\0") && number(header, 8)? & IFF_LOWER_UP != 0;
    let namespace = number_attribute(attributes, IFLA_LINK_NETNSID).filter(|_| is_live_veth);
    Some(Link {
        hardware_address: attribute(attributes, IFLA_ADDRESS)
            .and_then(|it| it.try_into().ok())
            .unwrap_or_default(),
        index,
        mtu: number_attribute(attributes, IFLA_MTU)?,
        is_ethernet: u16::from_ne_bytes([header[2], header[3]]) == ARPHRD_ETHER,
        is_bridge: kind == Some(b"bridge\0"),
        master: number_attribute(attributes, IFLA_MASTER),
        other_end: namespace.map(|namespace| OtherEnd {
            namespace,
            index: number_attribute(attributes, IFLA_LINK).unwrap_or(index),
        }),
    })
}

fn parse_route(body: &[u8]) -> Option<Route> {
    let (header, attributes) = body.split_first_chunk::<12>()?;
    let hops = records(attribute(attributes, RTA_MULTIPATH).unwrap_or_default());
    let devices = hops.filter_map(|hop| number(hop, 4));
    (header[7] == RTN_UNICAST).then(|| Route {
        devices: devices
            .chain(number_attribute(attributes, RTA_OIF))
            .collect(),
        source: ip_attribute(attributes, RTA_PREFSRC),
        mtu: attribute(attributes, RTA_METRICS)
            .and_then(|metrics| number_attribute(metrics, RTAX_MTU)),
    })
}

fn ip_attribute(attributes: &[u8], kind: u16) -> Option<Ipv4Addr> {
    Some(Ipv4Addr::from(
        *attribute(attributes, kind)?.first_chunk::<4>()?,
    ))
}
