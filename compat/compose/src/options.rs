//! Options that the container engine gets unchanged.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarmlet_core::model::{Attachment, Device, ExtraHost, Ulimit, seccomp_file};

use crate::gpus;
use crate::item::Item;
use crate::project::Project;
use crate::service::Draft;

/// Reads a key of a service. Returns `false` if it is not one of these options, or is in the table of settings.
pub(crate) fn read(field: &Item<'_>, draft: &mut Draft<'_>) -> bool {
    let project = draft.project;
    let engine = &mut draft.container.engine;
    match field.name {
        "cap_add" => engine.cap_add = field.texts(),
        "cap_drop" => engine.cap_drop = field.texts(),
        "devices" => engine.devices = devices(field),
        "dns" => {
            let servers = field
                .one_or_more()
                .into_iter()
                .filter(|item| !item.is_empty());
            engine.dns.nameservers = servers.filter_map(|item| item.parsed(address)).collect();
        }
        "dns_opt" => engine.dns.options = field.texts(),
        "dns_search" => {
            engine.dns.search = field.texts();
            engine.dns.search.retain(|domain| !domain.is_empty());
        }
        "extra_hosts" => engine.hosts = extra_hosts(field),
        "gpus" => gpus::read(field, draft),
        "group_add" => engine.groups = field.texts(),
        "network_mode" => network_mode(field, draft),
        "security_opt" => {
            let options = field.items().into_iter();
            engine.security = options
                .filter_map(|item| security_option(&item, project))
                .collect();
        }
        "sysctls" => engine.sysctls = field.map(),
        "ulimits" => engine.ulimits = ulimits(field),
        _ => return false,
    }
    true
}

/// `host` and `none` are networks of each node. The cluster's networks do what `bridge` does.
fn network_mode(field: &Item<'_>, draft: &mut Draft<'_>) {
    let mode = field.text().unwrap_or_default();
    match mode {
        "" | "bridge" | "default" => {}
        "host" | "none" => draft.spec.task.networks.push(Attachment {
            network: mode.to_owned(),
            aliases: Vec::new(),
        }),
        // `sidecars` reads it once all services are known.
        _ if mode.starts_with("service:") => {}
        _ if let Some(name) = mode.strip_prefix("container:") => field.error(format!(
            "{name} is not the container_name of exactly one service: specify a service of this file, as in service:web"
        )),
        _ => field.error(format!(
            "unsupported network mode {mode:?}: expected host, none, bridge or service:NAME; list networks under \
             networks:"
        )),
    }
}

/// Of two devices with one path in the container, the later one counts.
fn devices(field: &Item<'_>) -> Vec<Device> {
    let mut devices: Vec<Device> = field.items().iter().filter_map(device).collect();
    let last: BTreeMap<String, Device> = devices
        .iter()
        .map(|one| (one.target.clone(), one.clone()))
        .collect();
    // A CDI device has no path.
    devices.retain(|one| one.target.is_empty() || last.get(&one.target) == Some(one));
    devices
}

/// `HOST:CONTAINER:PERMISSIONS`, or a mapping with the same parts.
fn device(item: &Item<'_>) -> Option<Device> {
    if !item.is_map() {
        return item.parsed(str::parse);
    }
    let (mut source, mut target, mut permissions) = ("", "", "");
    for part in item.entries() {
        match part.name {
            "source" => source = part.text()?,
            "target" => target = part.text()?,
            "permissions" => permissions = part.text()?,
            _ => part.unknown(&["source", "target", "permissions"]),
        }
    }
    Some(Device::new(source, target, permissions))
}

fn address(text: &str) -> Result<IpAddr, String> {
    let address = text.parse();
    address.map_err(|_| format!("invalid address {text:?}: expected an IP address such as 1.1.1.1"))
}

/// A seccomp profile is a file of the user, which the nodes do not have.
fn security_option(item: &Item<'_>, project: &Project<'_>) -> Option<String> {
    let option = item.text()?;
    let Some(file) = seccomp_file(option) else {
        return Some(option.to_owned());
    };
    let path = project.client_path(file, item)?;
    match project.read(&path) {
        Ok(profile) => Some(format!(
            "seccomp={}",
            String::from_utf8_lossy(&profile).trim()
        )),
        Err(error) => {
            item.error(format!("cannot read the seccomp profile {file}: {error}"));
            None
        }
    }
}

/// `NAME:ADDRESS` or `NAME=ADDRESS`, or names with one or more addresses.
pub(crate) fn extra_hosts(field: &Item<'_>) -> Vec<ExtraHost> {
    if !field.is_map() {
        let hosts = field.items().into_iter();
        return hosts.filter_map(|host| host.parsed(str::parse)).collect();
    }
    let entries = field.entries().into_iter();
    let hosts = entries.flat_map(|host| {
        let addresses = host.texts().into_iter();
        addresses.map(move |address| ExtraHost::new(host.name, &address))
    });
    hosts.collect()
}

/// `nofile: 65536` or `nofile: {soft: 1024, hard: 65536}`.
pub(crate) fn ulimits(field: &Item<'_>) -> Vec<Ulimit> {
    let limit = |entry: Item<'_>| {
        let one = |name| entry.entry(name).and_then(|side| side.number::<i64>());
        let (soft, hard) = if entry.is_map() {
            (one("soft"), one("hard"))
        } else {
            let both = entry.number();
            (both, both)
        };
        let limits = soft.or(hard).zip(hard.or(soft));
        if limits.is_none() {
            entry.error("invalid limit: expected a number, or {soft: NUMBER, hard: NUMBER}");
        }
        let (soft, hard) = limits?;
        Some(Ulimit {
            name: entry.name.to_owned(),
            hard,
            soft,
        })
    };
    field.entries().into_iter().filter_map(limit).collect()
}
