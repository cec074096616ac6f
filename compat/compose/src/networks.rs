//! The networks of a service, and its names in them.

use swarmlet_core::model::{Attachment, EngineNetwork, is_host_name};

use crate::definitions::{DEFAULT_NETWORK, Definition, Kind};
use crate::item::Item;
use crate::service::Draft;
use crate::sidecars;

/// The limit of a label in DNS. Linux allows one more byte.
const MAX_HOSTNAME_BYTES: usize = 63;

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

impl crate::Stack {
    /// Puts the stack's name before the host names of services in external networks, and keeps the old names as aliases.
    /// The engine's own resolver gives a host name to every container of the network, but only a preview knows its aliases.
    pub fn rename_hosts(&mut self) {
        let prefix = format!("{}-", self.name);
        for service in &mut self.services {
            let task = &mut *service.spec.task;
            let is_shared = task.networks.iter().any(|joined| {
                joined.is_in_cluster() && self.networks.iter().all(|own| own.name != joined.network)
            });
            let hostname = &mut task.containers[0].settings.hostname;
            // An alias cannot have placeholders.
            let is_renamed =
                |old: &mut String| is_shared && is_host_name(old) && !old.starts_with(&prefix);
            let Some(old) = hostname.take_if(is_renamed) else {
                continue;
            };
            *hostname =
                Some(format!("{prefix}{old}")).filter(|new| new.len() <= MAX_HOSTNAME_BYTES);
            for joined in &mut task.networks {
                if !joined.aliases.contains(&old) {
                    joined.aliases.push(old.clone());
                }
            }
            service.spec.normalize();
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_preview_has_its_own_host_names_in_external_networks() {
        let text = "services: {db: {image: db, hostname: pg}, web: {image: web, hostname: site, networks: [edge]}}\n\
                    networks: {edge: {external: true}}";
        let source = crate::Source {
            directory: "/pr".into(),
            ..crate::Source::default()
        };
        let read = |path: &std::path::Path| match path.to_str() {
            Some("/pr/compose.yaml") => Ok(text.as_bytes().to_vec().into()),
            _ => Err(std::io::ErrorKind::NotFound.into()),
        };
        let mut stack = crate::stack(&source, &read).unwrap();
        stack.rename_hosts();
        let names = stack.services.iter().map(|service| {
            let task = &service.spec.task;
            let hostname = task.containers[0].settings.hostname.as_deref().unwrap();
            format!("{hostname}: {}", task.networks[0].aliases.join(" "))
        });
        assert_eq!(Vec::from_iter(names), ["pg: db", "pr-site: web site"]);
    }
}
