//! Names the files of a mount, so that those of different services can be compared.

use crate::model::{Mount, MountKind, Part, Placeholder, ServiceSpec, template};

/// The first slots show a conflict as well as all of them.
pub(crate) const MAX_SLOTS: u32 = 16;

/// Files that mounts of different services can have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Storage {
    Volume(String),
    /// The server and the export. Volumes with different names may mount the same one.
    Export(String, String),
    /// Each host may have other files there.
    Path(String),
}

/// `None` if only one task can have the files.
pub(crate) fn storages(spec: &ServiceSpec, mount: &Mount, slot: u32) -> Option<Vec<Storage>> {
    let expand = |text: &str| expand(spec, text, slot);
    if mount.kind == MountKind::Bind {
        return Some(vec![Storage::Path(expand(&mount.source)?)]);
    }
    let driver = &mount.options.volume.driver;
    let device = driver
        .options
        .get("device")
        .filter(|device| device.contains('/'))
        .and_then(|device| expand(device));
    let device = device.map(|device| {
        if !driver.is_shared() {
            return Storage::Path(device);
        }
        let mut options = driver
            .options
            .get("o")
            .into_iter()
            .flat_map(|options| options.split(','));
        let server = options.find_map(|option| option.strip_prefix("addr="));
        Storage::Export(server.unwrap_or_default().to_owned(), device)
    });
    Some(
        expand(&mount.source)
            .map(Storage::Volume)
            .into_iter()
            .chain(device)
            .collect(),
    )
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
