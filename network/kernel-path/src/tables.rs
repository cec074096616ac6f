//! Decides which fronts are carried, and what the maps of the plan must contain.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use crate::host::Host;
use crate::label::{self, front_number, target_number};
use crate::layout::{self, Address, Ip, Label, Prefix, Turn, TurnKey};
use crate::{Carriage, Front, FrontAddress, Key, Network, Obstacle, Place, Plan, Target};

const THIS_HOST: Ip = [0; 4];

/// The fields are named after the maps of program/maps.h.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Tables {
    pub(crate) key: Option<Key>,
    /// All that exist.
    pub(crate) devices: BTreeSet<u32>,
    pub(crate) uplinks: BTreeMap<u32, u32>,
    pub(crate) addresses: BTreeMap<Ip, u32>,
    pub(crate) networks: BTreeMap<Prefix, u32>,
    pub(crate) peers: BTreeMap<Ip, layout::Peer>,
    pub(crate) containers: BTreeMap<Ip, layout::Container>,
    pub(crate) open_ports: BTreeMap<Address, u32>,
    pub(crate) published: BTreeMap<u32, Turn>,
    pub(crate) fronts: BTreeMap<Address, layout::Front>,
    pub(crate) turns: BTreeMap<TurnKey, Turn>,
    pub(crate) labels: BTreeMap<u64, Label>,
    pub(crate) cursors: BTreeSet<u64>,
    /// For each front of the plan.
    pub(crate) carriages: Vec<Carriage>,
}

impl Tables {
    pub(crate) fn new(plan: &Plan, host: &Host, answering: &BTreeSet<Ipv4Addr>) -> Self {
        let networks: BTreeSet<Network> = plan
            .networks
            .iter()
            .map(|network| network.normalized())
            .collect();
        let prefix = |network: &Network| Prefix {
            len: network.prefix_len.into(),
            ip: network.base.octets(),
        };
        let mut tables = Self {
            key: plan.key,
            devices: host.devices.clone(),
            uplinks: host
                .uplinks
                .iter()
                .map(|(&device, &mss)| (device, mss.into()))
                .collect(),
            addresses: host
                .addresses
                .iter()
                .map(|address| (address.ip.octets(), 1))
                .collect(),
            networks: networks
                .iter()
                .chain(&host.bridged)
                .map(|network| (prefix(network), 1))
                .collect(),
            ..Self::default()
        };
        tables.add_peers(host, answering);
        tables.add_containers(plan, host, &networks);
        if let Some(excess) = tables.excess() {
            let carriage = Carriage::Stack(Obstacle::TooLarge(excess));
            return Self {
                carriages: vec![carriage; plan.fronts.len()],
                ..Self::default()
            };
        }
        // A front for one address comes before one for all addresses, also if it is not carried.
        let mut taken = BTreeSet::new();
        for front in &plan.fronts {
            if let FrontAddress::Published { ip: Some(ip), port } = front.address {
                taken.insert(Address::new(ip, port));
            }
        }
        for front in &plan.fronts {
            let carriage = match tables.add_front(front, host, &networks, &taken) {
                Ok(()) => Carriage::Kernel,
                Err(obstacle) => Carriage::Stack(obstacle),
            };
            tables.carriages.push(carriage);
        }
        tables.protect_ports(plan);
        tables
    }

    fn add_peers(&mut self, host: &Host, answering: &BTreeSet<Ipv4Addr>) {
        for (peer, way) in &host.ways {
            let entry = layout::Peer {
                source: way.source.octets(),
                device: way.device,
                mss: way.mss,
                is_reachable: (self.key.is_some() && answering.contains(peer)).into(),
            };
            self.peers.insert(peer.octets(), entry);
            self.cursors
                .insert(u32::from_ne_bytes(peer.octets()).into());
        }
    }

    fn add_containers(&mut self, plan: &Plan, host: &Host, networks: &BTreeSet<Network>) {
        let veth = |ip: &Ipv4Addr| host.veths.get(ip).copied().unwrap_or(0);
        for container in &plan.containers {
            let Some(network) = network_of(networks, container.address) else {
                continue;
            };
            let entry = match container.host {
                Some(peer) => layout::Container {
                    network,
                    host: peer.octets(),
                    device: 0,
                },
                None => layout::Container {
                    network,
                    host: THIS_HOST,
                    device: veth(&container.address),
                },
            };
            self.containers.insert(container.address.octets(), entry);
            let ports = container
                .open
                .iter()
                .map(|&port| (Address::new(container.address, port), 1));
            self.open_ports.extend(ports);
        }
        for published in &plan.published {
            let (ip, port) = (published.address.ip(), published.address.port());
            let turn = Turn {
                device: veth(ip),
                address: Address::new(*ip, port),
                ..Turn::default()
            };
            self.published.insert(published.task_port.into(), turn);
        }
    }

    fn excess(&self) -> Option<String> {
        let sizes = [
            (self.uplinks.len(), layout::MAX_UPLINKS, "uplinks"),
            (
                self.addresses.len(),
                layout::MAX_ADDRESSES,
                "addresses of the host",
            ),
            (self.networks.len(), layout::MAX_NETWORKS, "networks"),
            (self.peers.len(), layout::MAX_PEERS, "other hosts"),
            (self.containers.len(), layout::MAX_CONTAINERS, "containers"),
            (self.open_ports.len(), layout::MAX_OPEN_PORTS, "open ports"),
            (
                self.published.len(),
                layout::MAX_PUBLISHED,
                "published ports of tasks",
            ),
        ];
        sizes
            .into_iter()
            .find_map(|(len, max, what)| (len > max).then(|| format!("{max} {what}")))
    }

    fn add_front(
        &mut self,
        front: &Front,
        host: &Host,
        networks: &BTreeSet<Network>,
        taken: &BTreeSet<Address>,
    ) -> Result<(), Obstacle> {
        let cursor = front_number(&front.address);
        check_room(
            self.labels.len() + front.targets.len(),
            layout::MAX_TARGETS,
            "endpoints",
        )?;
        for target in &front.targets {
            self.labels.insert(
                target_number(cursor, target),
                Label::new(&front.address, &target.id),
            );
        }
        if front.turns.is_empty() || front.targets.is_empty() {
            return Err(Obstacle::NoTurns);
        }
        self.cursors.insert(cursor);
        let network = match front.address {
            FrontAddress::Published { .. } => None,
            // No target is in a network that does not exist.
            FrontAddress::Service { ip, .. } => Some(network_of(networks, ip).unwrap_or_default()),
        };
        let mut targets = BTreeMap::new();
        for index in front.turns.iter().copied().collect::<BTreeSet<u16>>() {
            let target = front.targets.get(usize::from(index));
            let target = target.ok_or_else(|| Obstacle::Unknown(format!("number {index}")))?;
            let turn = Turn {
                target: target_number(cursor, target),
                ..self.reach(target, network)?
            };
            targets.insert(index, turn);
        }
        let keys = keys(&front.address, host, taken)?;
        let round = front.turns.iter().map(|index| &targets[index]);
        let turns: Vec<Turn> = round.chain(targets.values()).copied().collect();
        check_room(
            self.turns.len() + turns.len(),
            layout::MAX_TURNS,
            "turns of all rotations",
        )?;
        check_room(
            self.fronts.len() + keys.len(),
            layout::MAX_FRONTS,
            "addresses with ports",
        )?;

        // A changed schedule has another number, so the program sees all of the old one or all of the new one.
        let schedule = label::number(&turns.iter().flat_map(bytes_of).collect::<Vec<u8>>());
        let entry = layout::Front {
            cursor,
            schedule,
            turns: front.turns.len() as u32,
            targets: targets.len() as u32,
            network: network.unwrap_or_default(),
            has_remote: turns.iter().any(|turn| turn.host != THIS_HOST).into(),
        };
        self.turns
            .extend((0..).map(|index| TurnKey { schedule, index }).zip(turns));
        self.fronts.extend(keys.into_iter().map(|key| (key, entry)));
        Ok(())
    }

    /// `network` is that of a service address, and `None` for a published port.
    fn reach(&self, target: &Target, network: Option<Ip>) -> Result<Turn, Obstacle> {
        let unknown = || Obstacle::Unknown(target.id.clone());
        let turn = match (target.place, network) {
            (Place::Container(ip), Some(network)) => {
                let container = self.containers.get(&ip.octets());
                let container = container
                    .filter(|container| container.network == network)
                    .ok_or_else(unknown)?;
                Turn {
                    target: 0,
                    host: container.host,
                    device: container.device,
                    address: Address::new(ip, 0),
                }
            }
            (
                Place::Published {
                    host: None,
                    task_port,
                },
                None,
            ) => *self.published.get(&task_port.into()).ok_or_else(unknown)?,
            (
                Place::Published {
                    host: Some(peer),
                    task_port,
                },
                None,
            ) => Turn {
                host: peer.octets(),
                address: Address::new(Ipv4Addr::UNSPECIFIED, task_port),
                ..Turn::default()
            },
            _ => return Err(unknown()),
        };
        match turn.host {
            THIS_HOST if turn.device == 0 => Err(Obstacle::NoVeth(turn.address.ip.into())),
            THIS_HOST => Ok(turn),
            _ if self.key.is_none() => Err(Obstacle::NoKey),
            peer if self
                .peers
                .get(&peer)
                .is_some_and(|peer| peer.is_reachable != 0) =>
            {
                Ok(turn)
            }
            peer => Err(Obstacle::Unanswered(peer.into())),
        }
    }

    /// A port whose front is not carried must not fall to the front for all other ports. It gets an entry without turns.
    fn protect_ports(&mut self, plan: &Plan) {
        for front in &plan.fronts {
            if let FrontAddress::Service { ip, open } = &front.address
                && let Some(&all) = self.fronts.get(&Address::new(*ip, 0))
            {
                let empty = layout::Front {
                    network: all.network,
                    ..layout::Front::default()
                };
                for &port in open {
                    self.fronts.entry(Address::new(*ip, port)).or_insert(empty);
                }
            }
        }
    }
}

fn keys(
    front: &FrontAddress,
    host: &Host,
    taken: &BTreeSet<Address>,
) -> Result<Vec<Address>, Obstacle> {
    let (wanted, port) = match front {
        FrontAddress::Service { ip, open } => {
            return Ok(open.iter().map(|&port| Address::new(*ip, port)).collect());
        }
        FrontAddress::Published { ip, port } => (*ip, *port),
    };
    if port == crate::PORT {
        return Err(Obstacle::TooLarge(format!("port {port} is reserved")));
    }
    let own = host
        .addresses
        .iter()
        .filter(|address| host.uplinks.contains_key(&address.device));
    let keys: Vec<Address> = own
        .map(|address| Address::new(address.ip, port))
        .filter(|key| wanted.map_or_else(|| !taken.contains(key), |ip| key.ip == ip.octets()))
        .collect();
    if keys.is_empty() {
        return Err(Obstacle::NoUplink);
    }
    Ok(keys)
}

/// The first address of the network that contains `ip`. Networks do not overlap.
fn network_of(networks: &BTreeSet<Network>, ip: Ipv4Addr) -> Option<Ip> {
    let nearest = networks
        .range(
            ..=Network {
                base: ip,
                prefix_len: 32,
            },
        )
        .next_back()?;
    (nearest.contains(ip) && !nearest.base.is_unspecified()).then(|| nearest.base.octets())
}

fn check_room(len: usize, max: usize, what: &str) -> Result<(), Obstacle> {
    if len > max {
        return Err(Obstacle::TooLarge(format!("{max} {what}")));
    }
    Ok(())
}

fn bytes_of(turn: &Turn) -> impl Iterator<Item = u8> {
    let Turn {
        target,
        host,
        device,
        address,
    } = *turn;
    let numbers = target.to_be_bytes().into_iter().chain(device.to_be_bytes());
    numbers.chain(host).chain(address.ip).chain(address.port)
}

#[cfg(test)]
mod tests;
