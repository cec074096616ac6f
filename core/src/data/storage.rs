//! Names the files of a mount, so that those of different services can be compared.

use crate::model::{Mount, MountKind, Part, Placeholder, ServiceSpec, VolumeDriver, template};

/// The first slots show a conflict as well as all of them.
pub(crate) const MAX_SLOTS: u32 = 16;

/// The default directory with a subdirectory for each of the engine's volumes.
const ENGINE_VOLUMES: [&str; 4] = ["var", "lib", "docker", "volumes"];

/// What a path starts from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Root {
    Volume(String),
    /// A file server, or a volume plugin. Volumes with different names may mount the same export.
    Server(String),
    /// Each host may have other files there.
    Host,
}

/// Files that mounts of different services can have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Storage {
    pub(crate) root: Root,
    pub(crate) path: Vec<String>,
}

/// One name of a mount's files, without its `subpath`. A volume with a `device` has two.
pub(crate) struct Source<'a> {
    pub(crate) storage: Storage,
    /// The driver's option that names the files.
    pub(crate) device: Option<&'a str>,
    /// Whether the name contains the identifier of a task. The directory above may still be shared.
    pub(crate) is_per_task: bool,
}

impl Storage {
    pub(crate) fn new(root: Root, path: &str) -> Self {
        let top = Self {
            root,
            path: Vec::new(),
        };
        top.join(path)
    }

    pub(crate) fn join(mut self, path: &str) -> Self {
        for part in path.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(self.path.pop()),
                _ => self.path.push(part.to_owned()),
            }
        }
        self
    }

    /// Whether one path is the other, or lies inside it. The roots may differ.
    pub(crate) fn is_nested_with(&self, other: &Self) -> bool {
        self.path.starts_with(&other.path) || other.path.starts_with(&self.path)
    }

    /// Follows what every host has: the link `/var/run`, and the engine's volumes in `volumes/NAME/_data`.
    pub(crate) fn resolved(mut self) -> Self {
        if self.root != Root::Host {
            return self;
        }
        let parts = Vec::from_iter(self.path.iter().map(String::as_str));
        let mut triples = parts.windows(3);
        let name = match parts.strip_prefix(&ENGINE_VOLUMES) {
            Some([_, ..]) => Some(ENGINE_VOLUMES.len()),
            _ => triples
                .rposition(|it| matches!(it, ["volumes", _, "_data"]))
                .map(|at| at + 1),
        };
        let skipped = match name {
            Some(at) => {
                self.root = Root::Volume(parts[at].to_owned());
                parts.len().min(at + 2)
            }
            None => usize::from(parts.starts_with(&["var", "run"])),
        };
        self.path.drain(..skipped);
        self
    }
}

pub(crate) fn sources<'a>(spec: &ServiceSpec, mount: &'a Mount, slot: u32) -> Vec<Source<'a>> {
    let expanded = |text: &str| {
        let parts = text
            .split('/')
            .map(|part| expand(spec, part, slot).unwrap_or_else(|| format!("{{{}}}", spec.name)));
        expand(spec, text, slot).unwrap_or_else(|| Vec::from_iter(parts).join("/"))
    };
    let source = |storage, text: &str, device| Source {
        storage,
        device,
        is_per_task: expand(spec, text, slot).is_none(),
    };
    let name = &mount.source;
    match mount.kind {
        MountKind::Tmpfs => Vec::new(),
        MountKind::Bind => vec![source(
            Storage::new(Root::Host, &expanded(name)),
            name,
            None,
        )],
        MountKind::Volume => {
            let devices = devices(&mount.options.volume.driver).map(|(root, path, device)| {
                source(Storage::new(root, &expanded(path)), path, Some(device))
            });
            let volume = source(Storage::new(Root::Volume(expanded(name)), ""), name, None);
            Vec::from_iter(
                (!name.is_empty())
                    .then_some(volume)
                    .into_iter()
                    .chain(devices),
            )
        }
    }
}

pub(crate) fn mount_options(driver: &VolumeDriver) -> impl Iterator<Item = &str> {
    let options = driver.options.get("o").into_iter();
    options.flat_map(|options| options.split(',').map(str::trim))
}

/// The root, the path and the spelling of what a driver mounts. Each plugin has its own name for that option.
fn devices(driver: &VolumeDriver) -> impl Iterator<Item = (Root, &str, &str)> {
    let is_plugin = !driver.is_built_in();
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

/// Replaces the placeholders in a name or a path. `None` if it is unique to a task.
pub(crate) fn expand(spec: &ServiceSpec, text: &str, slot: u32) -> Option<String> {
    let parts = template(text.trim_end_matches('/'))
        .ok()?
        .into_iter()
        .map(|part| match part {
            Part::Text(text) => Some(text.into_owned()),
            Part::Placeholder(Placeholder::ServiceName) => Some(spec.name.clone()),
            Part::Placeholder(Placeholder::ServiceId) => Some(format!("<{}>", spec.name)),
            Part::Placeholder(Placeholder::TaskSlot) => Some(slot.to_string()),
            Part::Placeholder(node @ (Placeholder::NodeHostname | Placeholder::NodeId)) => {
                Some(format!("{node:?}"))
            }
            Part::Placeholder(_) => None,
            Part::Property(property) => Some(property.value(&spec.labels, "")),
        });
    parts.collect()
}
