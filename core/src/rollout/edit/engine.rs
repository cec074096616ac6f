//! Changes of the options that only container engines have.

use std::collections::BTreeSet;

use super::{Result, edit_list, edit_map, missing, remove_keys};
use crate::model::{
    Device, DnsConfig, EngineOptions, ExtraHost, Ulimit, capability, security_option,
};

/// Removes all capabilities that earlier edits have added or dropped, as in Docker.
const RESET: &str = "RESET";

/// The security option that can be given several times.
const LABEL: &str = "label";

/// A change of engine options.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EngineEdit {
    /// Entries to remove.
    pub remove: EngineKeys,
    /// Entries to add, and settings to replace. New GPUs replace all previous ones.
    pub add: EngineOptions,
}

/// What identifies the entries of engine options.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[expect(missing_docs, reason = "the fields are named as in the options")]
pub struct EngineKeys {
    pub groups: Vec<String>,
    /// Paths on the host or in the container.
    pub devices: Vec<String>,
    /// Whether to remove all GPUs.
    pub gpus: bool,
    pub dns: DnsConfig,
    /// Names, or names with addresses.
    pub hosts: Vec<String>,
    /// Names, or names with values.
    pub security: Vec<String>,
    pub sysctls: Vec<String>,
    pub ulimits: Vec<String>,
}

impl EngineEdit {
    pub(super) fn apply(&self, options: &mut EngineOptions) -> Result {
        let Self { remove, add } = self;
        options.settings.set(&add.settings);
        edit_capabilities(options, &add.cap_add, &add.cap_drop);
        edit_list("group", &mut options.groups, &remove.groups, &add.groups)?;
        edit_dns(&mut options.dns, &remove.dns, &add.dns)?;
        edit_map(
            "sysctl",
            &mut options.sysctls,
            &remove.sysctls,
            &add.sysctls,
        )?;
        let name = |ulimit: &Ulimit| ulimit.name.clone();
        remove_keys("ulimit", &mut options.ulimits, &remove.ulimits, name)?;
        // The last value of a limit wins.
        options.ulimits.extend(add.ulimits.iter().cloned());
        let is_host = |host: &ExtraHost, name: &str| {
            let named = name.parse::<ExtraHost>();
            host.name == name || named.is_ok_and(|named| named == *host)
        };
        remove_named("host", &mut options.hosts, &remove.hosts, is_host)?;
        edit_list("host", &mut options.hosts, &[], &add.hosts)?;
        edit_devices(&mut options.devices, &remove.devices, &add.devices)?;
        if remove.gpus || !add.gpus.is_empty() {
            options.gpus.clone_from(&add.gpus);
        }
        edit_security(&mut options.security, &remove.security, &add.security)
    }
}

/// As in Docker, a capability that was dropped before is only no longer dropped if it is added now, and vice versa.
fn edit_capabilities(options: &mut EngineOptions, add: &[String], drop: &[String]) {
    let names = |list: &[String]| -> BTreeSet<String> {
        list.iter().map(|name| capability(name)).collect()
    };
    let (mut add, mut drop) = (names(add), names(drop));
    if add.remove(RESET) {
        options.cap_add.clear();
    }
    if drop.remove(RESET) {
        options.cap_drop.clear();
    }
    let (added, dropped) = (&mut options.cap_add, &mut options.cap_drop);
    for name in drop.difference(&add) {
        switch(name, added, dropped);
    }
    for name in &add {
        switch(name, dropped, added);
    }
}

fn switch(name: &str, from: &mut Vec<String>, to: &mut Vec<String>) {
    if let Some(position) = from.iter().position(|known| known == name) {
        from.remove(position);
    } else {
        to.push(name.to_owned());
    }
}

fn edit_dns(dns: &mut DnsConfig, remove: &DnsConfig, add: &DnsConfig) -> Result {
    edit_list(
        "DNS server",
        &mut dns.nameservers,
        &remove.nameservers,
        &add.nameservers,
    )?;
    edit_list(
        "DNS search domain",
        &mut dns.search,
        &remove.search,
        &add.search,
    )?;
    edit_list(
        "DNS option",
        &mut dns.options,
        &remove.options,
        &add.options,
    )
}

/// A device replaces the one with the same path in the container.
fn edit_devices(devices: &mut Vec<Device>, remove: &[String], add: &[Device]) -> Result {
    let is_device = |device: &Device, path: &str| device.source == path || device.target == path;
    remove_named("device", devices, remove, is_device)?;
    let place = |device: &Device| match device.is_cdi() {
        true => device.source.clone(),
        false => device.target.clone(),
    };
    devices.retain(|old| !add.iter().any(|new| place(new) == place(old)));
    devices.extend(add.iter().cloned());
    Ok(())
}

fn edit_security(options: &mut Vec<String>, remove: &[String], add: &[String]) -> Result {
    let name = |option: &str| option.split('=').next().unwrap_or_default().to_owned();
    let is_option =
        |option: &String, key: &str| *option == security_option(key) || name(option) == key;
    remove_named("security option", options, remove, is_option)?;
    for new in add.iter().map(|option| security_option(option)) {
        let key = name(&new);
        options.retain(|old| name(old) != key || key == LABEL && *old != new);
        options.push(new);
    }
    Ok(())
}

/// Removes entries that have more than one name.
fn remove_named<T>(
    what: &'static str,
    list: &mut Vec<T>,
    removed: &[String],
    is_named: impl Fn(&T, &str) -> bool,
) -> Result {
    for name in removed {
        let before = list.len();
        list.retain(|entry| !is_named(entry, name));
        if list.len() == before {
            return Err(missing(what, name));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::DeviceRequest;

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|&text| text.to_owned()).collect()
    }

    /// Applies an edit to normal options, and returns the normal result.
    fn edited(
        options: &EngineOptions,
        edit: impl FnOnce(&mut EngineEdit),
    ) -> Result<EngineOptions> {
        let mut change = EngineEdit::default();
        edit(&mut change);
        let mut options = options.clone();
        change.apply(&mut options)?;
        Ok(options)
    }

    #[test]
    fn capabilities_switch_between_added_and_dropped() {
        let check = |before: [&[&str]; 2], add: &[&str], drop: &[&str], after: [&[&str]; 2]| {
            let options = EngineOptions {
                cap_add: texts(before[0]),
                cap_drop: texts(before[1]),
                ..EngineOptions::default()
            };
            let found = edited(&options, |edit| {
                edit.add.cap_add = texts(add);
                edit.add.cap_drop = texts(drop);
            });
            let found = found.unwrap();
            assert_eq!([found.cap_add, found.cap_drop], after.map(texts));
        };
        let (none, kill): (&[&str], &[&str]) = (&[], &["CAP_KILL"]);
        check([none, none], &["kill"], none, [kill, none]);
        check([none, kill], &["KILL"], none, [none, none]);
        check([kill, none], none, &["KILL"], [none, none]);
        check([none, none], &["KILL"], &["KILL"], [kill, none]);
        check([kill, none], &["RESET"], none, [none, none]);
        check([none, kill], none, &["RESET", "BPF"], [none, &["CAP_BPF"]]);
    }

    #[test]
    fn entries_are_found_by_each_of_their_names() {
        let options = EngineOptions {
            devices: vec!["/dev/sda:/dev/xvda".parse().unwrap()],
            hosts: vec![
                "db:10.0.0.1".parse().unwrap(),
                "db:10.0.0.2".parse().unwrap(),
            ],
            security: texts(&["no-new-privileges=true", "seccomp=unconfined"]),
            ..EngineOptions::default()
        };
        for path in ["/dev/sda", "/dev/xvda"] {
            let found = edited(&options, |edit| edit.remove.devices = texts(&[path]));
            assert!(found.unwrap().devices.is_empty(), "{path}");
        }
        let hosts = |name: &str| {
            let found = edited(&options, |edit| edit.remove.hosts = texts(&[name]));
            found.map(|options| options.hosts.len())
        };
        assert_eq!(hosts("db"), Ok(0));
        assert_eq!(hosts("db:10.0.0.2"), Ok(1));
        let error = hosts("web").unwrap_err().to_string();
        assert_eq!(error, "the service has no host web");
        for key in ["no-new-privileges", "no-new-privileges:true"] {
            let found = edited(&options, |edit| edit.remove.security = texts(&[key]));
            assert_eq!(found.unwrap().security, ["seccomp=unconfined"]);
        }
    }

    #[test]
    fn new_entries_replace_those_with_the_same_name() {
        let options = EngineOptions {
            devices: vec!["/dev/sda:/dev/xvda".parse().unwrap()],
            gpus: vec![DeviceRequest::default()],
            security: texts(&["label=user:a", "seccomp=unconfined"]),
            ..EngineOptions::default()
        };
        let found = edited(&options, |edit| {
            edit.add.devices = vec!["/dev/sdb:/dev/xvda".parse().unwrap()];
            edit.add.security = texts(&["seccomp=builtin", "label=role:b"]);
            edit.remove.gpus = true;
        });
        let found = found.unwrap();
        assert_eq!(found.devices[0].source, "/dev/sdb");
        assert_eq!(found.devices.len(), 1);
        let security = ["label=user:a", "seccomp=builtin", "label=role:b"];
        assert_eq!(found.security, security);
        assert!(found.gpus.is_empty());
        assert_eq!(edited(&options, |_| {}), Ok(options));
    }
}
