//! Finds the devices that a plan needs: uplinks, and the veths of containers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;

use swarmlet_netlink::Netlink;

use crate::links::{self, Link, LinkAddress, Route};
use crate::{FrontAddress, Network, Plan};

/// The IP and TCP headers, which the MTU counts and the MSS does not.
const HEADERS_LEN: u32 = 40;

/// The parts of a plan that decide which devices are needed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    containers: BTreeSet<Ipv4Addr>,
    peers: BTreeSet<Ipv4Addr>,
    published_ips: BTreeSet<Option<Ipv4Addr>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) devices: BTreeSet<u32>,
    pub(crate) addresses: Vec<LinkAddress>,
    /// With their MSS.
    pub(crate) uplinks: BTreeMap<u32, u16>,
    pub(crate) ways: BTreeMap<Ipv4Addr, Way>,
    pub(crate) veths: BTreeMap<Ipv4Addr, u32>,
    /// The subnets of the bridges that are not uplinks.
    pub(crate) bridged: BTreeSet<Network>,
}

/// How packets reach a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Way {
    pub(crate) source: Ipv4Addr,
    pub(crate) device: u32,
    pub(crate) mss: u16,
}

/// What the kernel has said.
#[derive(Debug, Default)]
struct Facts {
    links: BTreeMap<u32, Link>,
    addresses: Vec<LinkAddress>,
    default_routes: Vec<Route>,
    peer_routes: BTreeMap<Ipv4Addr, Route>,
    /// The addresses in other namespaces.
    inside: BTreeMap<u32, Vec<LinkAddress>>,
}

impl Needs {
    pub(crate) fn of(plan: &Plan) -> Self {
        let own = plan
            .containers
            .iter()
            .filter(|container| container.host.is_none());
        let published = plan
            .published
            .iter()
            .map(|published| *published.address.ip());
        let published_ips = plan.fronts.iter().filter_map(|front| match front.address {
            FrontAddress::Published { ip, .. } => Some(ip),
            FrontAddress::Service { .. } => None,
        });
        Self {
            containers: own
                .map(|container| container.address)
                .chain(published)
                .collect(),
            peers: plan.peers.iter().map(|peer| peer.address).collect(),
            published_ips: published_ips.collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Host {
    pub(crate) fn survey(netlink: &Netlink, needs: &Needs) -> io::Result<Self> {
        let links = links::links(netlink)?;
        let mut facts = Facts {
            links: links.iter().map(|link| (link.index, *link)).collect(),
            addresses: links::addresses(netlink, None)?,
            ..Facts::default()
        };
        if !needs.published_ips.is_empty() {
            facts.default_routes = links::default_routes(netlink)?;
        }
        let route = |&peer| Some((peer, links::route_to(netlink, peer)?));
        facts.peer_routes = needs.peers.iter().filter_map(route).collect();
        let subnets = facts
            .addresses
            .iter()
            .map(|address| (address.device, address.subnet()));
        let bridges: BTreeSet<u32> = subnets
            .filter(|(_, subnet)| {
                needs
                    .containers
                    .range(subnet.base..)
                    .next()
                    .is_some_and(|&ip| subnet.contains(ip))
            })
            .map(|(device, _)| device)
            .collect();
        let ports = links
            .iter()
            .filter(|link| link.master.is_some_and(|master| bridges.contains(&master)));
        for end in ports.filter_map(|link| link.other_end) {
            // The namespace may have vanished by now.
            let addresses = || links::addresses(netlink, Some(end.namespace)).unwrap_or_default();
            facts.inside.entry(end.namespace).or_insert_with(addresses);
        }
        Ok(Self::from_facts(facts, needs))
    }

    pub(crate) fn lacks_veths(&self, needs: &Needs) -> bool {
        self.veths.len() < needs.containers.len()
    }

    /// The devices that need the program.
    pub(crate) fn used(&self) -> BTreeSet<u32> {
        self.uplinks
            .keys()
            .chain(self.veths.values())
            .copied()
            .collect()
    }

    /// Stops using a device that does not have the program.
    pub(crate) fn give_up(&mut self, device: u32) {
        self.uplinks.remove(&device);
        self.ways.retain(|_, way| way.device != device);
        self.veths.retain(|_, veth| *veth != device);
    }

    fn from_facts(facts: Facts, needs: &Needs) -> Self {
        let ways: BTreeMap<_, _> = facts
            .peer_routes
            .iter()
            .filter_map(|(&peer, route)| {
                let device = *route.devices.first()?;
                Some((
                    peer,
                    Way {
                        source: route.source?,
                        device,
                        mss: facts.mss(device, route.mtu)?,
                    },
                ))
            })
            .collect();
        let named = facts.addresses.iter().filter(|address| {
            needs.published_ips.contains(&Some(address.ip)) && !facts.is_bridge(address.device)
        });
        let others = ways
            .values()
            .map(|way| way.device)
            .chain(named.map(|address| address.device));
        let defaults = facts
            .default_routes
            .iter()
            .flat_map(|route| route.devices.iter().map(|&device| (device, route.mtu)));
        let mut uplinks = BTreeMap::new();
        for (device, mtu) in others.map(|device| (device, None)).chain(defaults) {
            if let Some(mss) = facts.mss(device, mtu) {
                let least = uplinks.entry(device).or_insert(mss);
                *least = mss.min(*least);
            }
        }
        let bridged = facts.addresses.iter().filter(|address| {
            facts.is_bridge(address.device) && !uplinks.contains_key(&address.device)
        });
        Self {
            devices: facts.links.keys().copied().collect(),
            veths: facts.veths(needs),
            bridged: bridged.map(LinkAddress::subnet).collect(),
            addresses: facts.addresses,
            uplinks,
            ways,
        }
    }
}

impl Facts {
    fn is_bridge(&self, device: u32) -> bool {
        self.links.get(&device).is_some_and(|link| link.is_bridge)
    }

    /// `None` if the device cannot be an uplink.
    fn mss(&self, device: u32, route_mtu: Option<u32>) -> Option<u16> {
        let link = self.links.get(&device).filter(|link| link.is_ethernet)?;
        let mtu = link
            .mtu
            .min(route_mtu.unwrap_or(u32::MAX))
            .min(u16::MAX.into());
        Some(mtu.saturating_sub(HEADERS_LEN).max(1) as u16)
    }

    /// A container with `CAP_NET_ADMIN` can give itself any address. It must not get another container's connections.
    fn veths(&self, needs: &Needs) -> BTreeMap<Ipv4Addr, u32> {
        let mut claims: BTreeMap<Ipv4Addr, BTreeSet<u32>> = BTreeMap::new();
        for link in self.links.values() {
            let bridge = link.master.filter(|&master| self.is_bridge(master));
            let Some((bridge, end)) = bridge.zip(link.other_end) else {
                continue;
            };
            for address in self.inside.get(&end.namespace).into_iter().flatten() {
                let is_in_subnet =
                    |own: &LinkAddress| own.device == bridge && own.subnet().contains(address.ip);
                if address.device == end.index
                    && needs.containers.contains(&address.ip)
                    && self.addresses.iter().any(is_in_subnet)
                {
                    claims.entry(address.ip).or_default().insert(link.index);
                }
            }
        }
        let unique = claims.into_iter().filter(|(_, veths)| veths.len() == 1);
        unique
            .filter_map(|(ip, veths)| Some((ip, *veths.first()?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::OtherEnd;

    const ETH: u32 = 2;
    const TUNNEL: u32 = 3;
    const BRIDGE: u32 = 4;

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    fn address(device: u32, text: &str) -> LinkAddress {
        LinkAddress {
            device,
            ip: ip(text),
            prefix_len: 24,
        }
    }

    /// Each container is a veth and the address at its other end.
    fn facts(containers: &[(u32, &str)]) -> Facts {
        let ethernet = Link {
            mtu: 1500,
            is_ethernet: true,
            ..Link::default()
        };
        let mut links = vec![
            Link {
                index: ETH,
                ..ethernet
            },
            Link {
                index: TUNNEL,
                is_ethernet: false,
                ..ethernet
            },
            Link {
                index: BRIDGE,
                is_bridge: true,
                ..ethernet
            },
        ];
        links.extend(containers.iter().map(|&(index, _)| Link {
            index,
            master: Some(BRIDGE),
            other_end: Some(OtherEnd {
                namespace: index,
                index: 9,
            }),
            ..ethernet
        }));
        Facts {
            links: links.into_iter().map(|link| (link.index, link)).collect(),
            addresses: vec![address(ETH, "192.168.0.1"), address(BRIDGE, "10.0.0.1")],
            inside: containers
                .iter()
                .map(|&(index, text)| (index, vec![address(9, text)]))
                .collect(),
            ..Facts::default()
        }
    }

    #[test]
    fn a_veth_counts_only_as_the_single_owner_of_an_address_in_its_subnet() {
        let facts = facts(&[
            (10, "10.0.0.2"),
            (11, "10.0.0.3"),
            (12, "10.0.0.3"),
            (13, "10.0.1.4"),
            (14, "10.0.0.5"),
        ]);
        let needs = Needs {
            containers: ["10.0.0.2", "10.0.0.3", "10.0.1.4"].map(ip).into(),
            ..Needs::default()
        };
        let host = Host::from_facts(facts, &needs);
        assert_eq!(host.veths, [(ip("10.0.0.2"), 10)].into());
        assert!(host.lacks_veths(&needs));
        assert_eq!(
            host.bridged,
            [Network {
                base: ip("10.0.0.0"),
                prefix_len: 24
            }]
            .into()
        );
    }

    #[test]
    fn only_ethernet_devices_lead_to_peers_and_routes_lower_the_mss() {
        let route = |device, mtu| Route {
            devices: vec![device],
            source: Some(ip("192.168.0.1")),
            mtu,
        };
        let mut facts = facts(&[]);
        facts.peer_routes = [
            (ip("192.168.0.2"), route(ETH, Some(1400))),
            (ip("100.64.0.2"), route(TUNNEL, None)),
        ]
        .into();
        facts.default_routes = vec![route(TUNNEL, None)];
        let host = Host::from_facts(facts, &Needs::default());
        assert_eq!(host.uplinks, [(ETH, 1460)].into());
        let way = Way {
            source: ip("192.168.0.1"),
            device: ETH,
            mss: 1360,
        };
        assert_eq!(host.ways, [(ip("192.168.0.2"), way)].into());
    }
}
