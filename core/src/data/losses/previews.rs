//! Keeps a preview from writing to what a service outside of it uses. It runs code and migrations that nobody has
//! accepted yet, and its pipeline reads no warning.
//!
//! The later request is refused, whether it is the preview's or the other service's. Steps and `run` have the mounts of
//! their service. Sharing on purpose needs a volume that the preview declares `external`.
//!
//! Only specifications are compared. Symbolic links, and the options of external volumes, are unknown here.

use std::net::IpAddr;

use super::stacks::{nodes, possible_specs};
use super::{Refusal, RefusalKind};
use crate::data::storage::{MAX_SLOTS, expand};
use crate::model::{
    Mount, MountKind, NAMESPACE_LABEL, ServiceSpec, StackPhase, VolumeDriver, printable,
};
use crate::state::State;

/// Paths that hold no data, and that any number of containers use. A component may end with a number, as `nvidia0` does.
#[rustfmt::skip]
const WITHOUT_DATA: [&str; 21] = [
    "dev/dri", "dev/full", "dev/fuse", "dev/kfd", "dev/kvm", "dev/net/tun", "dev/null", "dev/nvidia", "dev/nvidia-modeset",
    "dev/nvidia-uvm", "dev/nvidia-uvm-tools", "dev/nvidiactl", "dev/random", "dev/urandom", "dev/zero", "dev/log",
    "etc/localtime", "etc/timezone", "proc", "run/docker.sock", "sys",
];

/// The directory with a subdirectory for each of the engine's volumes.
const ENGINE_VOLUMES: [&str; 4] = ["var", "lib", "docker", "volumes"];

/// The request that gives a service its specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The deployment of a preview. It brings new code, so it is refused even for what the preview already shares.
    Preview,
    /// Flags, which cannot declare a volume `external`.
    Flags,
    Other,
}

/// What a path starts from.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Root {
    Volume(String),
    Host,
    /// A file server, or a volume plugin.
    Server(String),
}

/// Files or a device that a service uses.
#[derive(Debug, Clone)]
struct Access<'a> {
    spec: &'a ServiceSpec,
    root: Root,
    path: Vec<String>,
    /// The spelling in the specification.
    shown: String,
    is_written: bool,
    /// Whether it is a volume that the service's stack does not declare as its own.
    is_external: bool,
}

pub(super) fn check(state: &State, spec: &ServiceSpec, origin: Origin) -> Result<(), Refusal> {
    let is_preview = origin == Origin::Preview || expires(state, spec);
    if spec.one_off.is_some() || !(is_preview || state.stacks().any(|it| it.expiry.is_some())) {
        return Ok(());
    }
    let mut added = accesses(spec);
    if let Some(service) = state.service_named(&spec.name)
        && origin != Origin::Preview
    {
        let before = accesses(&service.spec);
        added.retain(|new| !before.iter().any(|old| old.includes(new)));
    }
    if added.is_empty() {
        return Ok(());
    }
    if origin == Origin::Flags {
        added.iter_mut().for_each(|new| new.is_external = false);
    }
    let others = possible_specs(state).filter(|other| stack(other) != stack(spec));
    let others = Vec::from_iter(others.flat_map(accesses));
    let refusal = added.iter().find_map(|own| {
        let intrusion = is_preview.then(|| intrusion(state, own, &others)).flatten();
        intrusion.or_else(|| {
            let mut previews = others.iter();
            let preview = previews.find(|it| it.touches(state, own) && expires(state, it.spec))?;
            Some(occupied(own, preview))
        })
    });
    RefusalKind::SecondWriter.refuse(refusal)
}

/// The refusal for a preview that comes second.
fn intrusion(state: &State, own: &Access<'_>, others: &[Access<'_>]) -> Option<String> {
    let (service, shown) = (&own.spec.name, printable(&own.shown));
    let other = others.iter().find(|other| own.touches(state, other));
    let what = match (other, &own.root) {
        (Some(other), _) => {
            let stack = stack(other.spec).map_or(String::new(), |it| format!(" of stack {it}"));
            let (name, theirs) = (&other.spec.name, printable(&other.shown));
            format!("service {service} writes to {shown}, and service {name}{stack} uses {theirs}")
        }
        // Its stack may have been removed only for a while.
        (None, Root::Volume(name))
            if own.is_written
                && !own.is_external
                && !own.is_named_after_stack()
                && others.iter().all(|other| other.root != own.root)
                && state.volume(name).is_some()
                && !state.is_volume_of_preview(name) =>
        {
            let name = printable(name);
            format!("service {service} writes to the existing volume {name}")
        }
        _ => return None,
    };
    let remedy = match own.root {
        Root::Volume(_) => {
            "put ${COMPOSE_PROJECT_NAME} into the volume's `name`, only for previews, or mount it read-only; to share the \
             files on purpose, declare the volume `external: true`"
        }
        Root::Host | Root::Server(_) => {
            "use a plain named volume or a separate path, only for previews, or mount it read-only; to share the files on \
             purpose, create a Docker volume for them, and declare it `external: true`"
        }
    };
    Some(format!(
        "{what}, but a preview must have its own data: {remedy}"
    ))
}

/// The refusal for a service that comes after a preview.
fn occupied(own: &Access<'_>, preview: &Access<'_>) -> String {
    let stack = stack(preview.spec).unwrap_or_default();
    format!(
        "service {} uses {}, but service {} of preview {stack} writes to {}: first give the preview its own data, or \
         remove it with `swarmlet stack rm {stack}`",
        own.spec.name,
        printable(&own.shown),
        preview.spec.name,
        printable(&preview.shown)
    )
}

impl Access<'_> {
    /// Whether this access of a preview can change what the other one reads or writes.
    fn touches(&self, state: &State, other: &Self) -> bool {
        let is_inside = self.path.starts_with(&other.path);
        if !self.is_written
            || self.is_external
            || !(is_inside || other.path.starts_with(&self.path))
        {
            return false;
        }
        // Tools for monitoring and backups read whole directories, with those of previews in them.
        let is_only_watched = is_inside && !other.is_written && {
            let mut below = self.path[other.path.len()..].iter();
            (other.root == Root::Host && other.path.is_empty())
                || below.any(|part| stack(self.spec).is_some_and(|name| has_word(part, name)))
        };
        match (&self.root, &other.root) {
            _ if is_only_watched => false,
            (Root::Volume(own), Root::Volume(theirs)) => {
                let has_own_name = || {
                    self.is_named_after_stack()
                        || (stack(self.spec).is_some_and(|name| has_word(own, name))
                            && state.is_volume_of_preview(own))
                };
                own == theirs && !(other.is_external && has_own_name())
            }
            (Root::Host, Root::Host) => {
                let [own, theirs] = [self, other].map(|access| nodes(state, access.spec));
                // A node that is labelled later may get both.
                own.is_empty() || theirs.is_empty() || !own.is_disjoint(&theirs)
            }
            (Root::Server(own), Root::Server(theirs)) => {
                // A name may stand for any address.
                let is_address = |server: &str| server.parse::<IpAddr>().is_ok();
                own == theirs || is_address(own) != is_address(theirs)
            }
            _ => false,
        }
    }

    fn includes(&self, other: &Self) -> bool {
        self.root == other.root
            && other.path.starts_with(&self.path)
            && (self.is_written || !other.is_written)
    }

    fn is_named_after_stack(&self) -> bool {
        let (Root::Volume(name), Some(stack)) = (&self.root, stack(self.spec)) else {
            return false;
        };
        name.starts_with(&format!("{stack}_"))
    }
}

fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + word.len()..].starts_with(char::is_alphanumeric)
    })
}

fn stack(spec: &ServiceSpec) -> Option<&str> {
    spec.labels.get(NAMESPACE_LABEL).map(String::as_str)
}

fn expires(state: &State, spec: &ServiceSpec) -> bool {
    let instance = stack(spec).and_then(|name| state.stack_named(name, StackPhase::Running));
    instance.is_some_and(|instance| instance.expiry.is_some())
}

fn accesses(spec: &ServiceSpec) -> Vec<Access<'_>> {
    let mut all = Vec::new();
    for container in &spec.task.containers {
        for mount in &container.mounts {
            // Replicas can be added without a deployment.
            for slot in 1..=if mount.is_per_slot() { MAX_SLOTS } else { 1 } {
                all.extend(of_mount(spec, mount, slot));
            }
        }
        let devices = container.engine.devices.iter();
        all.extend(devices.filter(|it| !it.is_cdi()).map(|device| Access {
            spec,
            root: Root::Host,
            path: components(&device.source),
            shown: format!("device {}", device.source),
            is_written: device.permissions.contains('w'),
            is_external: false,
        }));
    }
    all.retain_mut(|access| {
        if access.root == Root::Host {
            resolve_host_path(access);
        }
        access.root != Root::Host || holds_data(&access.path)
    });
    all
}

fn of_mount<'a>(spec: &'a ServiceSpec, mount: &Mount, slot: u32) -> Vec<Access<'a>> {
    // A component with the identifier of a task or a service is like no other, but its directory counts.
    let expanded = |text: &str| {
        let parts = text
            .split('/')
            .map(|part| expand(spec, part, slot).unwrap_or_else(|| format!("{{{}}}", spec.name)));
        Vec::from_iter(parts).join("/")
    };
    let (volume, source) = (&mount.options.volume, expanded(&mount.source));
    let access = |root, path: &str, shown, is_external| Access {
        spec,
        root,
        path: components(&format!("{path}/{}", volume.subpath)),
        shown,
        is_written: !mount.read_only && !mount_options(&volume.driver).any(|it| it == "ro"),
        is_external,
    };
    match mount.kind {
        MountKind::Tmpfs => Vec::new(),
        MountKind::Bind => vec![access(Root::Host, &source, mount.describe(), false)],
        MountKind::Volume => {
            let mut all = Vec::from_iter(devices(&volume.driver).map(|(root, path, device)| {
                let shown = format!("{device} through {}", mount.describe());
                access(root, &expanded(path), shown.trim_end().to_owned(), false)
            }));
            if !source.is_empty() {
                let declared_by = volume.labels.get(NAMESPACE_LABEL).map(String::as_str);
                let is_external = declared_by.is_none() || declared_by != stack(spec);
                let root = Root::Volume(source);
                all.push(access(root, "", mount.describe(), is_external));
            }
            all
        }
    }
}

fn mount_options(driver: &VolumeDriver) -> impl Iterator<Item = &str> {
    let options = driver.options.get("o").into_iter();
    options.flat_map(|options| options.split(',').map(str::trim))
}

/// The root, the path and the spelling of what a driver mounts. Each plugin has its own name for that option.
fn devices(driver: &VolumeDriver) -> impl Iterator<Item = (Root, &str, &str)> {
    let is_plugin = !driver.name.is_empty();
    let options = driver.options.iter();
    let devices = options.filter(move |(key, value)| {
        let is_device = match key.as_str() {
            "device" => true,
            "mountpoint" | "path" | "remote" | "share" | "sshcmd" => is_plugin,
            _ => false,
        };
        is_device && value.contains('/')
    });
    devices.map(move |(_, device)| {
        let share = device.strip_prefix("//");
        let share = share.filter(|_| !mount_options(driver).any(|it| it.ends_with("bind")));
        let (server, path) = match (share, device.split_once(":/")) {
            (Some(share), _) => share.split_once('/').unwrap_or((share, "")),
            (None, Some(export)) if !device.starts_with('/') => export,
            _ if is_plugin => (driver.name.trim_end_matches(":latest"), device.as_str()),
            _ => return (Root::Host, device.as_str(), device.as_str()),
        };
        let address = mount_options(driver).find_map(|option| option.strip_prefix("addr="));
        let server = address.unwrap_or(server).trim_matches(['[', ']', '.']);
        (Root::Server(server.to_lowercase()), path, device.as_str())
    })
}

fn components(path: &str) -> Vec<String> {
    let mut parts = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            _ => parts.push(part.to_owned()),
        }
    }
    parts
}

/// Follows what every host has: the link `/var/run`, and the engine's directory of volumes.
fn resolve_host_path(access: &mut Access<'_>) {
    let parts = Vec::from_iter(access.path.iter().map(String::as_str));
    let skipped = match (&parts[..], parts.strip_prefix(&ENGINE_VOLUMES)) {
        (["var", "run", ..], _) => 1,
        (_, Some([name, ..])) => {
            access.root = Root::Volume((*name).to_owned());
            // The files are in `NAME/_data`.
            parts.len().min(ENGINE_VOLUMES.len() + 2)
        }
        _ => 0,
    };
    access.path.drain(..skipped);
}

fn holds_data(path: &[String]) -> bool {
    !WITHOUT_DATA.iter().any(|known| {
        let mut parts = path.iter().map(|it| it.trim_end_matches(char::is_numeric));
        known.split('/').all(|part| parts.next() == Some(part))
    })
}
