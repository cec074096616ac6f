//! The short and the long form of a mount.

use swarmlet_core::model::{MountKind, MountOptions, TmpfsOptions};

use crate::files::mode;
use crate::item::Item;
use crate::values::{permissions, size};

const KEYS: [&str; 11] = [
    "type",
    "source",
    "target",
    "read_only",
    "bind",
    "volume",
    "tmpfs",
    "consistency",
    "image",
    "x-volume",
    crate::backup::KEY,
];

const NO_SELINUX: &str =
    "SELinux labels are not set: if a host enforces SELinux, label the path yourself";

/// A mount before its source is resolved.
#[derive(Debug, Clone, Default)]
pub(crate) struct Written {
    /// `bind`, `volume`, `tmpfs`; the short form leaves it out.
    pub(crate) kind: Option<MountKind>,
    pub(crate) source: String,
    pub(crate) target: String,
    pub(crate) read_only: bool,
    /// Whether the file says `:rw` or `read_only: false`.
    pub(crate) is_explicit: bool,
    pub(crate) options: MountOptions,
    /// Options of the short form.
    pub(crate) short: Vec<String>,
    /// `x-volume`: the volume of a relative path, without the name of the stack.
    pub(crate) volume: Option<String>,
}

impl Written {
    pub(crate) fn read(item: &Item<'_>) -> Option<Self> {
        match item.is_map() {
            true => long(item),
            false => item.parsed(short),
        }
    }

    /// The target in a form that can be compared.
    pub(crate) fn target(&self) -> &str {
        self.target.trim_end_matches('/')
    }

    pub(crate) fn kind(&self) -> MountKind {
        self.kind
            .unwrap_or(match self.source.starts_with(['/', '.', '~']) {
                true => MountKind::Bind,
                false => MountKind::Volume,
            })
    }

    /// Whether the source is on the user's machine. An absolute path is one of the host.
    pub(crate) fn is_local(&self) -> bool {
        self.kind() == MountKind::Bind && !self.source.starts_with(['/', '~'])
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
            "ro" => (written.read_only, written.is_explicit) = (true, false),
            "rw" => (written.read_only, written.is_explicit) = (false, true),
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
            "read_only" => {
                let flag = field.flag();
                (written.read_only, written.is_explicit) =
                    (flag == Some(true), flag == Some(false));
            }
            "x-volume" => written.volume = field.parsed(volume_key),
            "consistency" | crate::backup::KEY => {}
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
    if written.volume.is_some() && !written.is_local() {
        item.warn(
            "x-volume has no effect here: it names the volume of a relative path, so remove it",
        );
    }
    Some(written)
}

fn volume_key(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(format!(
            "invalid volume name {text:?}: expected letters, digits, '.', '_' and '-'"
        ));
    }
    Ok(text.to_owned())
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
pub(crate) fn short_option(
    option: &str,
    kind: MountKind,
    options: &mut MountOptions,
    item: &Item<'_>,
) {
    match (kind, option) {
        (_, "cached" | "delegated" | "consistent") => {}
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
