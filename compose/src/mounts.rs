//! Volumes, paths of the host and temporary file systems: `volumes` and `tmpfs`.

use std::collections::BTreeSet;

use swarmlet_core::model::{Mount, MountKind, MountOptions, TmpfsOptions};

use crate::definitions::Kind;
use crate::files::mode;
use crate::item::Item;
use crate::paths::{self, unique_name};
use crate::project::Project;
use crate::service::Draft;
use crate::values::{permissions, size};

const KEYS: [&str; 9] = [
    "type",
    "source",
    "target",
    "read_only",
    "bind",
    "volume",
    "tmpfs",
    "consistency",
    "image",
];

const NO_SELINUX: &str =
    "SELinux labels are not set: if a host enforces SELinux, label the path yourself";

/// A mount before its source is resolved.
#[derive(Debug, Default)]
struct Written {
    /// `bind`, `volume`, `tmpfs`; the short form leaves it out.
    kind: Option<MountKind>,
    source: String,
    target: String,
    read_only: bool,
    options: MountOptions,
    /// Options of the short form.
    short: Vec<String>,
}

impl Written {
    fn read(item: &Item<'_>) -> Option<Self> {
        match item.is_map() {
            true => long(item),
            false => item.parsed(short),
        }
    }

    fn kind(&self) -> MountKind {
        self.kind
            .unwrap_or(match self.source.starts_with(['/', '.', '~']) {
                true => MountKind::Bind,
                false => MountKind::Volume,
            })
    }

    /// Whether the source is on the user's machine. An absolute path is one of the host.
    fn is_local(&self) -> bool {
        self.kind() == MountKind::Bind && !self.source.starts_with(['/', '~'])
    }
}

/// The paths on the user's machine to which a service may write.
pub(crate) fn written(service: &Item<'_>, project: &Project<'_>) -> Vec<String> {
    let mounts = service.entry("volumes").map(|field| field.items());
    let mounts = mounts.into_iter().flatten();
    let written = mounts.filter_map(|item| {
        let mount = Written::read(&item).filter(|mount| mount.is_local() && !mount.read_only)?;
        project.client_path(&mount.source, &item)
    });
    written.collect()
}

/// Reads `volumes`. The draft already has all other mounts, and its mode.
pub(crate) fn volumes(field: &Item<'_>, draft: &mut Draft<'_>) {
    let mut mounts: Vec<(Written, Item<'_>)> = Vec::new();
    for item in field.items() {
        let Some(written) = Written::read(&item) else {
            continue;
        };
        if !written.target.starts_with('/') {
            item.error(format!(
                "invalid path {:?} in the container: expected an absolute path",
                written.target
            ));
            continue;
        }
        // A later file replaces the mount of an earlier one. Twice in one file is a mistake, which validation reports.
        mounts.retain(|(known, place)| {
            known.target != written.target || place.at.file == item.at.file
        });
        mounts.push((written, item));
    }
    let others = draft.container.mounts.iter().map(|mount| &mount.target);
    let others = others.chain(draft.container.files().map(|(_, file)| &file.target));
    let all = others.chain(mounts.iter().map(|(mount, _)| &mount.target));
    let taken: BTreeSet<String> = all
        .map(|target| target.trim_end_matches('/').to_owned())
        .collect();
    for (written, item) in mounts {
        add(written, &taken, &item, draft);
    }
}

fn short(text: &str) -> Result<Written, String> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts[..] {
        [target] => ("", target, ""),
        [source, target] => (source, target, ""),
        [source, target, options] => (source, target, options),
        _ => {
            return Err(format!(
                "invalid volume {text:?}: expected SOURCE:TARGET or SOURCE:TARGET:ro"
            ));
        }
    };
    let options = options.split(',').filter(|option| !option.is_empty());
    let mut written = Written {
        source: source.to_owned(),
        target: target.to_owned(),
        ..Written::default()
    };
    for option in options {
        match option {
            "ro" => written.read_only = true,
            "rw" => written.read_only = false,
            option => written.short.push(option.to_owned()),
        }
    }
    Ok(written)
}

fn long(item: &Item<'_>) -> Option<Written> {
    let mut written = Written::default();
    for field in item.entries() {
        match field.name {
            "type" => written.kind = Some(field.parsed(kind)?),
            "source" => written.source = field.text().unwrap_or_default().to_owned(),
            "target" => written.target = field.text().unwrap_or_default().to_owned(),
            "read_only" => written.read_only = field.flag().unwrap_or_default(),
            "consistency" => field.ignore("the consistency of mounts has no effect on Linux"),
            "bind" | "volume" | "tmpfs" => options(&field, &mut written),
            _ => field.unknown(&KEYS),
        }
    }
    if written.kind.is_none() {
        item.error("the mount has no type: add type: volume, bind or tmpfs");
        return None;
    }
    if written.kind == Some(MountKind::Bind) && written.source.is_empty() {
        item.error("the mount has no source: add source: PATH");
        return None;
    }
    Some(written)
}

fn kind(text: &str) -> Result<MountKind, String> {
    match text {
        "bind" => Ok(MountKind::Bind),
        "volume" => Ok(MountKind::Volume),
        "tmpfs" => Ok(MountKind::Tmpfs),
        _ => Err(format!(
            "unsupported type {text:?}: expected volume, bind or tmpfs"
        )),
    }
}

fn options(field: &Item<'_>, written: &mut Written) {
    let MountOptions {
        bind,
        volume,
        tmpfs,
    } = &mut written.options;
    for option in field.entries() {
        let text = || option.text().unwrap_or_default().to_owned();
        match (field.name, option.name) {
            ("bind", "propagation") => bind.propagation = text(),
            ("bind", "recursive") => {
                let recursive = option.parsed(|text| match text {
                    "enabled" => Ok(true),
                    "disabled" => Ok(false),
                    _ => Err(format!(
                        "unsupported value {text:?}: expected enabled or disabled"
                    )),
                });
                bind.non_recursive = recursive == Some(false);
            }
            ("bind", "selinux") => option.ignore(NO_SELINUX),
            ("bind", "create_host_path") => bind.create_source = option.flag() == Some(true),
            ("volume", "nocopy") => volume.no_copy = option.flag() == Some(true),
            ("volume", "subpath") => volume.subpath = text(),
            ("volume", "labels") => volume.labels = option.map(),
            ("tmpfs", "size") => tmpfs.size_bytes = option.parsed(size).unwrap_or_default(),
            ("tmpfs", "mode") => tmpfs.mode = mode(&option, 0o7777),
            _ => option.unknown(&[
                "propagation",
                "recursive",
                "create_host_path",
                "nocopy",
                "subpath",
                "labels",
                "size",
                "mode",
            ]),
        }
    }
}

/// Reads an option of the short form, apart from `ro` and `rw`.
fn short_option(option: &str, kind: MountKind, options: &mut MountOptions, item: &Item<'_>) {
    match (kind, option) {
        (_, "cached" | "delegated" | "consistent") => {
            item.ignore("the consistency of mounts has no effect on Linux");
        }
        (_, "z" | "Z") => item.ignore(NO_SELINUX),
        (MountKind::Volume, "nocopy") => options.volume.no_copy = true,
        (MountKind::Bind, _) => option.clone_into(&mut options.bind.propagation),
        (MountKind::Tmpfs, _) => {
            if let Err(error) = tmpfs_option(option, &mut options.tmpfs) {
                item.error(error);
            }
        }
        (MountKind::Volume, _) => item.error(format!(
            "unknown option {option:?} of a volume: expected ro, rw or nocopy"
        )),
    }
}

fn tmpfs_option(option: &str, options: &mut TmpfsOptions) -> Result<(), String> {
    match option.split_once('=') {
        Some(("size", text)) => options.size_bytes = size(text)?,
        Some(("mode", text)) => {
            let invalid = || format!("invalid mode {text:?}: expected permissions such as 1777");
            options.mode = Some(permissions(text).ok_or_else(invalid)?);
        }
        _ => options.options.push(option.to_owned()),
    }
    Ok(())
}

/// Adds a mount to the specification. `taken` are the paths in the container that have mounts.
fn add(written: Written, taken: &BTreeSet<String>, item: &Item<'_>, draft: &mut Draft<'_>) {
    let (kind, is_local) = (written.kind(), written.is_local());
    let Written {
        source,
        target,
        read_only,
        mut options,
        short,
        ..
    } = written;
    for option in short {
        short_option(&option, kind, &mut options, item);
    }
    let source = match kind {
        MountKind::Bind => {
            let Some(path) = draft.project.client_path(&source, item) else {
                return;
            };
            if is_local {
                return paths::mount(&path, target, read_only, taken, item, draft);
            }
            path
        }
        MountKind::Volume if source.is_empty() => {
            options.volume.labels.extend(draft.project.labels());
            anonymous(&target, draft)
        }
        MountKind::Volume => {
            if source.contains('/') {
                return item.error(format!(
                    "invalid volume name {source:?}: write ./{source} for a path"
                ));
            }
            let Some(volume) = draft.project.definitions.find(Kind::Volume, &source, item) else {
                return;
            };
            if !volume.external {
                options.volume.driver = volume.driver.clone();
                options.volume.labels.extend(volume.labels.clone());
            }
            draft
                .spec
                .labels
                .extend(crate::backup::label(&volume.item, &volume.name));
            volume.name.clone()
        }
        MountKind::Tmpfs => String::new(),
    };
    draft.container.mounts.push(Mount {
        kind,
        source,
        target,
        read_only,
        options,
    });
}

/// The name of a volume that has none in the file. The engine would delete an anonymous volume with each container that
/// is replaced; Compose passes it on to the next one. Each task has its volume, and a global service one on each node.
fn anonymous(target: &str, draft: &Draft<'_>) -> String {
    // Names of services have no dots, so those of two services differ.
    let text = format!("{}.{}", draft.name, target.trim_matches('/'));
    let owner = format!("{}:{target}", draft.name);
    let name = unique_name(&text, &owner, draft.project);
    match draft.spec.mode.is_global() {
        true => name,
        false => name + ".{{.Task.Slot}}",
    }
}

/// `tmpfs: /run` or `tmpfs: [/run, "/tmp:size=64m"]`.
pub(crate) fn tmpfs(field: &Item<'_>, draft: &mut Draft<'_>) {
    for item in field.one_or_more() {
        let (target, options) = item
            .text()
            .unwrap_or_default()
            .split_once(':')
            .unwrap_or((item.text().unwrap_or_default(), ""));
        let written = Written {
            kind: Some(MountKind::Tmpfs),
            target: target.to_owned(),
            short: options
                .split(',')
                .filter(|option| !option.is_empty())
                .map(str::to_owned)
                .collect(),
            ..Written::default()
        };
        add(written, &BTreeSet::new(), &item, draft);
    }
}
