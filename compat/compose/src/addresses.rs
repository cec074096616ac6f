//! Fixed addresses: `ipv4_address` and `ipv6_address`.
//!
//! Tasks get their addresses from the cluster. That does no harm if services find each other by name, so the key is
//! only a note. If the address stands anywhere else, a program would connect to nothing, and the file is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use crate::item::Item;
use crate::project::Stack;

/// Reports the fixed addresses of the active services.
pub(crate) fn check(services: &[Item<'_>], stack: &Stack) {
    let mut fixed: Vec<(IpAddr, &str, Item<'_>)> = Vec::new();
    for service in services {
        let networks = service.entry("networks").filter(Item::is_map);
        for network in networks.iter().flat_map(Item::entries) {
            for field in ["ipv4_address", "ipv6_address"].map(|key| network.entry(key)) {
                let Some(field) =
                    field.filter(|field| field.text().is_some_and(|text| !text.is_empty()))
                else {
                    continue;
                };
                let address = field.parsed(|text| {
                    let address = text.parse::<IpAddr>();
                    address.map_err(|_| format!("invalid address {text:?}: remove the key"))
                });
                fixed.extend(address.map(|address| (address, service.name, field)));
            }
        }
    }
    if fixed.is_empty() {
        return;
    }
    let wanted = fixed.iter().map(|(address, ..)| *address).collect();
    let uses = uses(&wanted, services, stack);
    for (address, service, field) in fixed {
        match uses.get(&address) {
            Some(place) => field.error(format!(
                "fixed addresses are not supported, and {place} uses {address}: {}",
                advice(place, service)
            )),
            None => field.ignore("the cluster assigns task addresses: use service names instead"),
        }
    }
}

/// What to write at a place instead of the address of a service.
fn advice(place: &str, service: &str) -> String {
    match place.rsplit('.').next() {
        Some("dns") => format!(
            "publish 53:53/udp and 53:53 in service {service}, and use a node's address as the DNS server"
        ),
        Some("extra_hosts") => format!(
            "remove that entry, and add its name to the aliases of {service} in the network"
        ),
        _ => format!(
            "to connect to {service}, use its name, or else publish its port and use a node's address; in a list of \
             trusted proxies, write the subnet of the network, which `swarmlet network ls` shows"
        ),
    }
}

/// The first place that contains each of the addresses.
fn uses(
    wanted: &BTreeSet<IpAddr>,
    services: &[Item<'_>],
    stack: &Stack,
) -> BTreeMap<IpAddr, String> {
    let mut uses = BTreeMap::new();
    let mut search = |text: &str, place: &str| {
        for address in addresses(text).filter(|address| wanted.contains(address)) {
            uses.entry(address).or_insert_with(|| place.to_owned());
        }
    };
    for field in services.iter().flat_map(Item::entries) {
        if field.name != "networks" {
            field.visit_texts(&mut |text| search(text, &field.path));
        }
    }
    for service in &stack.services {
        let place = format!("the environment of {}", service.spec.name);
        for entry in service.spec.task.containers.iter().flat_map(|one| &one.env) {
            search(entry, &place);
        }
    }
    for file in stack.configs.iter().chain(&stack.secrets) {
        let place = format!("the file {}", file.name);
        search(&String::from_utf8_lossy(&file.content.0), &place);
    }
    uses
}

/// The addresses in a text. `10.0.0.1` is not in `10.0.0.12`.
fn addresses(text: &str) -> impl Iterator<Item = IpAddr> {
    let v4 = text.split(|c: char| !c.is_ascii_digit() && c != '.');
    let v4 = v4.filter_map(|word| word.trim_matches('.').parse::<IpAddr>().ok());
    let v6 = text.split(|c: char| !c.is_ascii_hexdigit() && c != ':');
    v4.chain(v6.filter_map(|word| word.parse::<Ipv6Addr>().ok().map(IpAddr::V6)))
}
