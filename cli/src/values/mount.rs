//! Mounts: `type=bind,source=/srv,target=/data,readonly`.

use std::collections::BTreeMap;

use swarmlet_compose::permissions;
use swarmlet_core::model::{Mount, MountKind, MountOptions};

use super::csv::fields;
use super::memory;

/// Parses a mount in Docker's long form.
///
/// # Errors
/// A message that names the problem.
pub(crate) fn mount(text: &str) -> Result<Mount, String> {
    if !text.contains('=') {
        return Err(format!(
            "invalid mount {text}: the short form is not supported: use type=bind,source=/path,target=/path"
        ));
    }
    let mut mount = Mount {
        kind: MountKind::Volume,
        source: String::new(),
        target: String::new(),
        read_only: false,
        options: MountOptions::default(),
    };
    for field in fields(text)? {
        let (key, value) = match field.split_once('=') {
            Some((key, value)) => (key.trim().to_lowercase(), value.trim()),
            None => (field.trim().to_lowercase(), ""),
        };
        let is_on = || flag(&key, &field, value);
        let options = &mut mount.options;
        match key.as_str() {
            key if let Some(instead) = of_docker(key) => {
                return Err(format!(
                    "swarmlet does not support {key} for mounts: {instead}"
                ));
            }
            "readonly" | "ro" => mount.read_only = is_on()?,
            "volume-nocopy" => options.volume.no_copy = is_on()?,
            "bind-create-src" => options.bind.create_source = is_on()?,
            "bind-nonrecursive" => options.bind.non_recursive = is_on()?,
            _ if !field.contains('=') => {
                return Err(format!("invalid field '{field}' must be a key=value pair"));
            }
            "type" => mount.kind = kind(value)?,
            // Usually a variable of the shell is not set.
            "source" | "src" if value.is_empty() => {
                return Err(format!(
                    "{key} is empty: specify a volume or a path, or leave the key out"
                ));
            }
            "source" | "src" => value.clone_into(&mut mount.source),
            "target" | "dst" | "destination" => value.clone_into(&mut mount.target),
            _ => option(options, &key, value)
                .unwrap_or_else(|| Err(format!("unexpected key '{key}' in '{field}'")))?,
        }
    }
    if mount.target.is_empty() {
        return Err("target is required".to_owned());
    }
    if mount.kind == MountKind::Bind && mount.source.is_empty() {
        return Err("source is required for a bind mount".to_owned());
    }
    Ok(mount)
}

fn kind(value: &str) -> Result<MountKind, String> {
    match value.to_lowercase().as_str() {
        "bind" => Ok(MountKind::Bind),
        "volume" => Ok(MountKind::Volume),
        "tmpfs" => Ok(MountKind::Tmpfs),
        "cluster" | "image" | "npipe" => Err(format!(
            "swarmlet does not support mounts of type '{value}': use bind, volume or tmpfs"
        )),
        _ => Err(format!(
            "invalid mount type '{value}': must be bind, volume or tmpfs"
        )),
    }
}

/// Sets an option with a value. Returns `None` for an unknown one.
fn option(options: &mut MountOptions, key: &str, value: &str) -> Option<Result<(), String>> {
    let MountOptions {
        bind,
        volume,
        tmpfs,
    } = options;
    match key {
        "bind-propagation" => value.clone_into(&mut bind.propagation),
        "bind-recursive" => match value {
            "enabled" => bind.non_recursive = false,
            "disabled" => bind.non_recursive = true,
            _ => {
                return Some(Err(format!(
                    "invalid value for bind-recursive: {value}: must be enabled or disabled"
                )));
            }
        },
        "volume-driver" => value.clone_into(&mut volume.driver.name),
        "volume-opt" => add(&mut volume.driver.options, value),
        "volume-label" => add(&mut volume.labels, value),
        "volume-subpath" => value.clone_into(&mut volume.subpath),
        "tmpfs-size" => match memory(value) {
            Ok(bytes) => tmpfs.size_bytes = bytes,
            Err(error) => return Some(Err(error)),
        },
        "tmpfs-mode" => match permissions(value) {
            Some(mode) => tmpfs.mode = Some(mode),
            None => {
                return Some(Err(format!(
                    "invalid value for tmpfs-mode: {value}: must be an octal number such as 1777"
                )));
            }
        },
        _ => return None,
    }
    Some(Ok(()))
}

fn add(map: &mut BTreeMap<String, String>, pair: &str) {
    let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
    map.insert(name.to_owned(), value.to_owned());
}

/// The alternative to a mount option that only Docker supports.
fn of_docker(key: &str) -> Option<&'static str> {
    Some(match key {
        "consistency" => "remove the option, which has no effect on Linux",
        "image-subpath" => "put the files into the image that the service runs",
        _ => return None,
    })
}

fn flag(key: &str, field: &str, value: &str) -> Result<bool, String> {
    match value {
        "" if !field.contains('=') => Ok(true),
        "1" | "true" => Ok(true),
        "0" | "false" => Ok(false),
        _ => Err(format!("invalid value for {key}: {value}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_read() {
        for (text, kind, source, target, read_only) in [
            (
                "type=bind,source=/srv,target=/data,readonly",
                MountKind::Bind,
                "/srv",
                "/data",
                true,
            ),
            (
                "type=bind,src=/srv,dst=/data,ro=false",
                MountKind::Bind,
                "/srv",
                "/data",
                false,
            ),
            (
                "source=cache,target=/c",
                MountKind::Volume,
                "cache",
                "/c",
                false,
            ),
            (
                "type=tmpfs,destination=/t",
                MountKind::Tmpfs,
                "",
                "/t",
                false,
            ),
        ] {
            let expected = Mount {
                kind,
                source: source.to_owned(),
                target: target.to_owned(),
                read_only,
                options: MountOptions::default(),
            };
            assert_eq!(mount(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn options_belong_to_a_kind() {
        let options = |text: &str| mount(&format!("target=/n,{text}")).unwrap().options;
        let nfs = options(
            "volume-driver=local,volume-opt=type=nfs,volume-opt=device=:/export,\
             \"volume-opt=o=addr=10.0.0.9,rw\",volume-nocopy,volume-label=a=b,volume-subpath=c",
        );
        let driver = &nfs.volume.driver;
        assert_eq!(driver.name, "local");
        assert_eq!(driver.options["type"], "nfs");
        assert_eq!(driver.options["device"], ":/export");
        assert_eq!(driver.options["o"], "addr=10.0.0.9,rw");
        assert_eq!(nfs.volume.labels["a"], "b");
        assert_eq!((nfs.volume.no_copy, &*nfs.volume.subpath), (true, "c"));
        let tmpfs = options("type=tmpfs,tmpfs-size=64m,tmpfs-mode=1770").tmpfs;
        assert_eq!((tmpfs.size_bytes, tmpfs.mode), (64 << 20, Some(0o1770)));
        let bind = "type=bind,source=/s,bind-propagation=rslave,bind-recursive=disabled";
        let bind = options(&format!("{bind},bind-create-src")).bind;
        assert_eq!(bind.propagation, "rslave");
        assert!(bind.non_recursive && bind.create_source);
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            (
                "/srv:/data",
                "invalid mount /srv:/data: the short form is not supported: use type=bind,source=/path,target=/path",
            ),
            ("type=bind,source=/srv", "target is required"),
            (
                "type=bind,target=/srv",
                "source is required for a bind mount",
            ),
            (
                "type=nfs,target=/n",
                "invalid mount type 'nfs': must be bind, volume or tmpfs",
            ),
            (
                "target=/n,readonly=maybe",
                "invalid value for readonly: maybe",
            ),
            (
                "target=/n,colour=red",
                "unexpected key 'colour' in 'colour=red'",
            ),
            (
                "type=image,source=i,target=/n",
                "swarmlet does not support mounts of type 'image': use bind, volume or tmpfs",
            ),
            (
                "type=bind,source=/s,target=/n,CONSISTENCY=cached",
                "swarmlet does not support consistency for mounts: remove the option, which has no \
                 effect on Linux",
            ),
            (
                "target=/n,image-subpath=a",
                "swarmlet does not support image-subpath for mounts: put the files into the image \
                 that the service runs",
            ),
            (
                "type=tmpfs,target=/n,tmpfs-mode=9",
                "invalid value for tmpfs-mode: 9: must be an octal number such as 1777",
            ),
            (
                "source=v,target=/n,volume-nocopy=maybe",
                "invalid value for volume-nocopy: maybe",
            ),
            (
                "target=/n,source",
                "invalid field 'source' must be a key=value pair",
            ),
        ] {
            assert_eq!(mount(text), Err(expected.to_owned()), "{text}");
        }
    }
}
