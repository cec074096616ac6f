//! The networks of a service, and its names in them.

use swarmlet_core::model::{Attachment, EngineNetwork};

use crate::definitions::{DEFAULT_NETWORK, Definition, Kind};
use crate::item::Item;
use crate::service::Draft;
use crate::sidecars;

const KEYS: [&str; 8] = [
    "aliases",
    "ipv4_address",
    "ipv6_address",
    "link_local_ips",
    "mac_address",
    "driver_opts",
    "priority",
    "gw_priority",
];

/// Attaches the service to its networks, unless `network_mode` has done so.
pub(crate) fn attach(service: &Item<'_>, draft: &mut Draft<'_>) {
    if sidecars::named(service).is_some() {
        return;
    }
    let field = service.entry("networks").filter(|field| !field.is_empty());
    if let Some(network) = draft.spec.task.engine_network() {
        if let Some(field) = field {
            field.error(format!(
                "network_mode: {} excludes networks: remove one of the two keys",
                network.name()
            ));
        }
        return;
    }
    let networks: Vec<(String, Item<'_>)> = match field {
        Some(field) if field.is_list() => {
            let items = field.items().into_iter();
            items
                .filter_map(|item| Some((item.text()?.to_owned(), item)))
                .collect()
        }
        Some(field) => {
            let entries = field.entries().into_iter();
            entries
                .map(|entry| (entry.name.to_owned(), entry))
                .collect()
        }
        None => Vec::new(),
    };
    if networks.is_empty() {
        let network = draft
            .project
            .definitions
            .find(Kind::Network, DEFAULT_NETWORK, service);
        return network
            .into_iter()
            .for_each(|network| attach_to(network, service, Vec::new(), draft));
    }
    for (key, item) in networks {
        let Some(network) = draft.project.definitions.find(Kind::Network, &key, &item) else {
            continue;
        };
        let options = if item.is_map() {
            item.entries()
        } else {
            Vec::new()
        };
        let mut aliases = Vec::new();
        for option in options {
            match option.name {
                "aliases" => aliases.extend(option.texts()),
                // `addresses` checks them once the whole stack is known.
                "ipv4_address" | "ipv6_address" => {}
                "priority" | "gw_priority" => {
                    option.ignore("the priority of networks has no effect")
                }
                "interface_name" => option.warn_ignored(
                    "the engine names the interfaces eth0, eth1 and so on: use these names, and remove the key",
                ),
                "link_local_ips" | "mac_address" | "driver_opts" => {
                    option.error("the option is not supported: remove the key");
                }
                crate::definitions::FORWARD => option.warn(
                    "the key has no effect here: move it to the network at the top of the file",
                ),
                _ => option.unknown(&KEYS),
            }
        }
        attach_to(network, &item, aliases, draft);
    }
}

fn attach_to(
    network: &Definition<'_>,
    item: &Item<'_>,
    aliases: Vec<String>,
    draft: &mut Draft<'_>,
) {
    if network.external && EngineNetwork::named(&network.name).is_some() {
        for alias in aliases {
            item.warn(format!(
                "the alias {alias} has no effect in network {}",
                network.name
            ));
        }
        draft.spec.task.networks.push(Attachment {
            network: network.name.clone(),
            aliases: Vec::new(),
        });
        return;
    }
    let mut names = vec![draft.name.to_owned()];
    for alias in aliases {
        if !names.contains(&alias) {
            names.push(alias);
        }
    }
    draft.spec.task.networks.push(Attachment {
        network: network.name.clone(),
        aliases: names,
    });
}
