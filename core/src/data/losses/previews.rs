//! Keeps a preview from writing to what a service outside of it uses. It runs code and migrations that are not
//! accepted yet, and its pipeline reads no warning.
//!
//! The later request is refused, whether it is the preview's or the other service's. Steps and `run` have the mounts of
//! their service. Sharing on purpose needs a volume that the preview declares `external`.
//!
//! Only specifications are compared. Symbolic links, and the options of external volumes, are unknown here.

use std::net::IpAddr;

use super::stacks::{nodes, possible_specs};
use super::{Refusal, RefusalKind};
use crate::data::storage::{MAX_SLOTS, Root, Storage, mount_options, sources};
use crate::model::{Mount, NAMESPACE_LABEL, ServiceSpec, StackPhase, printable};
use crate::state::State;

/// Paths that hold no data, and that any number of containers use. A component may end with a number, as `nvidia0` does.
#[rustfmt::skip]
const WITHOUT_DATA: [&str; 21] = [
    "dev/dri", "dev/full", "dev/fuse", "dev/kfd", "dev/kvm", "dev/net/tun", "dev/null", "dev/nvidia", "dev/nvidia-modeset",
    "dev/nvidia-uvm", "dev/nvidia-uvm-tools", "dev/nvidiactl", "dev/random", "dev/urandom", "dev/zero", "dev/log",
    "etc/localtime", "etc/timezone", "proc", "run/docker.sock", "sys",
];

/// The request that gives a service its specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The deployment of a preview. It brings new code, so it is refused even for what the preview already shares.
    Preview,
    /// Flags, which cannot declare a volume `external`.
    Flags,
    Other,
}

/// Files or a device that a service uses.
#[derive(Debug, Clone)]
struct Access<'a> {
    spec: &'a ServiceSpec,
    storage: Storage,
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
    let what = match (other, &own.storage.root) {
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
                && others
                    .iter()
                    .all(|other| other.storage.root != own.storage.root)
                && state.volume(name).is_some()
                && !state.is_volume_of_preview(name) =>
        {
            let name = printable(name);
            format!("service {service} writes to the existing volume {name}")
        }
        _ => return None,
    };
    let remedy = match own.storage.root {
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
        let is_inside = self.storage.path.starts_with(&other.storage.path);
        if !self.is_written || self.is_external || !self.storage.is_nested_with(&other.storage) {
            return false;
        }
        // Tools for monitoring and backups read whole directories, with those of previews in them.
        let is_only_watched = is_inside && !other.is_written && {
            let mut below = self.storage.path[other.storage.path.len()..].iter();
            (other.storage.root == Root::Host && other.storage.path.is_empty())
                || below.any(|part| stack(self.spec).is_some_and(|name| has_word(part, name)))
        };
        match (&self.storage.root, &other.storage.root) {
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
        self.storage.root == other.storage.root
            && other.storage.path.starts_with(&self.storage.path)
            && (self.is_written || !other.is_written)
    }

    fn is_named_after_stack(&self) -> bool {
        let (Root::Volume(name), Some(stack)) = (&self.storage.root, stack(self.spec)) else {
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
            storage: Storage::new(Root::Host, &device.source).resolved(),
            shown: format!("device {}", device.source),
            is_written: device.permissions.contains('w'),
            is_external: false,
        }));
    }
    all.retain(|access| access.storage.root != Root::Host || holds_data(&access.storage.path));
    all
}

fn of_mount<'a>(spec: &'a ServiceSpec, mount: &Mount, slot: u32) -> Vec<Access<'a>> {
    let volume = &mount.options.volume;
    let declared_by = volume.labels.get(NAMESPACE_LABEL).map(String::as_str);
    let accesses = sources(spec, mount, slot).into_iter().map(|source| Access {
        spec,
        shown: match source.device {
            Some(device) => format!("{device} through {}", mount.describe())
                .trim_end()
                .to_owned(),
            None => mount.describe(),
        },
        is_written: !mount.read_only && !mount_options(&volume.driver).any(|it| it == "ro"),
        is_external: matches!(source.storage.root, Root::Volume(_))
            && (declared_by.is_none() || declared_by != stack(spec)),
        storage: source.storage.join(&volume.subpath).resolved(),
    });
    accesses.collect()
}

fn holds_data(path: &[String]) -> bool {
    !WITHOUT_DATA.iter().any(|known| {
        let mut parts = path.iter().map(|it| it.trim_end_matches(char::is_numeric));
        known.split('/').all(|part| parts.next() == Some(part))
    })
}
