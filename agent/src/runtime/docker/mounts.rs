//! Hands mounts to the engine.

use std::collections::HashMap;

use bollard::models::{
    Mount as EngineMount, MountBindOptions, MountType, MountVolumeOptions,
    MountVolumeOptionsDriverConfig,
};
use swarmlet_core::model::{BindOptions, Mount, MountKind, Task, TmpfsOptions, VolumeOptions};

use super::{CALL_DEADLINE, DockerRuntime};
use crate::runtime::{RuntimeError, Scope, socket_relay};

/// The first version of the engine's API with subpaths of volumes, which came with Docker 26.
pub(super) const SUBPATH_SINCE: (u32, u32) = (1, 45);

/// Returns the request for a volume or a path of the host; `None` for a temporary file system.
pub(super) fn mount(mount: &Mount) -> Result<Option<EngineMount>, RuntimeError> {
    let base = EngineMount {
        target: Some(mount.target.clone()),
        source: (!mount.source.is_empty()).then(|| mount.source.clone()),
        read_only: Some(mount.read_only),
        ..EngineMount::default()
    };
    Ok(match mount.kind {
        MountKind::Bind => Some(EngineMount {
            typ: Some(MountType::BIND),
            bind_options: bind_options(&mount.options.bind)?,
            ..base
        }),
        MountKind::Volume => Some(EngineMount {
            typ: Some(MountType::VOLUME),
            volume_options: volume_options(&mount.options.volume),
            ..base
        }),
        MountKind::Tmpfs => None,
    })
}

/// Read-only, so that no container can change the mode for the others. Clients can still write to the socket.
pub(super) fn docker_socket(scope: &Scope, target: &str) -> EngineMount {
    EngineMount {
        typ: Some(MountType::BIND),
        source: Some(socket_relay::socket(scope).display().to_string()),
        target: Some(target.to_owned()),
        read_only: Some(true),
        ..EngineMount::default()
    }
}

fn bind_options(options: &BindOptions) -> Result<Option<MountBindOptions>, RuntimeError> {
    if *options == BindOptions::default() {
        return Ok(None);
    }
    let propagation = options.propagation.parse().map_err(|_| {
        let propagation = &options.propagation;
        RuntimeError::Rejected(format!("invalid propagation {propagation:?}"))
    })?;
    Ok(Some(MountBindOptions {
        propagation: Some(propagation),
        non_recursive: Some(options.non_recursive),
        create_mountpoint: Some(options.create_source),
        ..MountBindOptions::default()
    }))
}

fn volume_options(options: &VolumeOptions) -> Option<MountVolumeOptions> {
    let VolumeOptions {
        no_copy,
        subpath,
        labels,
        driver,
    } = options;
    let has_driver = !driver.name.is_empty() || !driver.options.is_empty();
    (*options != VolumeOptions::default()).then(|| MountVolumeOptions {
        no_copy: Some(*no_copy),
        subpath: (!subpath.is_empty()).then(|| subpath.clone()),
        labels: Some(labels.clone().into_iter().collect()),
        driver_config: has_driver.then(|| MountVolumeOptionsDriverConfig {
            name: Some(driver.name.clone()),
            options: Some(driver.options.clone().into_iter().collect()),
        }),
    })
}

/// Returns the temporary file systems: the path of each with its options. Requests for mounts have no place for all
/// options before Docker 27.
pub(super) fn temporary(mounts: &[Mount]) -> Option<HashMap<String, String>> {
    let temporary = mounts.iter().filter(|mount| mount.kind == MountKind::Tmpfs);
    let temporary: HashMap<String, String> = temporary
        .map(|mount| {
            let options = tmpfs_options(&mount.options.tmpfs, mount.read_only);
            (mount.target.clone(), options)
        })
        .collect();
    (!temporary.is_empty()).then_some(temporary)
}

fn tmpfs_options(options: &TmpfsOptions, read_only: bool) -> String {
    let size = Some(options.size_bytes).filter(|&bytes| bytes != 0);
    let parts = [
        read_only.then(|| "ro".to_owned()),
        size.map(|bytes| format!("size={bytes}")),
        options.mode.map(|mode| format!("mode={mode:o}")),
    ];
    let parts = parts.into_iter().flatten();
    let all: Vec<String> = parts.chain(options.options.iter().cloned()).collect();
    all.join(",")
}

impl DockerRuntime {
    /// Refuses subpaths of volumes if the engine does not know them: it would mount the whole volume. Those of relative
    /// paths work with every engine.
    pub(super) async fn check_subpaths(&self, task: &Task) -> Result<(), RuntimeError> {
        let needs_them = task.spec.container().is_some_and(|container| {
            let mut mounts = container.mounts.iter();
            mounts.any(|it| !it.options.volume.subpath.is_empty() && !container.is_local_volume(it))
        });
        if !needs_them {
            return Ok(());
        }
        let (api, version) = self.versions().await?;
        if api >= SUBPATH_SINCE {
            return Ok(());
        }
        Err(RuntimeError::Rejected(format!(
            "volume-subpath needs Docker 26 or later, but this node has version {version}"
        )))
    }

    /// The versions of the engine's API and of the engine.
    pub(super) async fn versions(&self) -> Result<((u32, u32), String), RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let found = self.call(CALL_DEADLINE, client.version()).await?.value()?;
        let api = numbers(&found.api_version.unwrap_or_default());
        Ok((api.unwrap_or_default(), found.version.unwrap_or_default()))
    }
}

fn numbers(api_version: &str) -> Option<(u32, u32)> {
    let (major, minor) = api_version.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use bollard::models::MountBindOptionsPropagationEnum as Propagation;
    use swarmlet_core::model::{MountOptions, VolumeDriver};

    use super::*;

    fn with(kind: MountKind, options: MountOptions) -> Mount {
        Mount {
            kind,
            source: String::new(),
            target: "/data".to_owned(),
            read_only: true,
            options,
        }
    }

    #[test]
    fn options_of_volumes_reach_the_engine() {
        let device = ("device".to_owned(), ":/export".to_owned());
        let options = MountOptions {
            volume: VolumeOptions {
                no_copy: true,
                driver: VolumeDriver {
                    name: String::new(),
                    options: [device.clone()].into(),
                },
                ..VolumeOptions::default()
            },
            ..MountOptions::default()
        };
        let found = mount(&with(MountKind::Volume, options)).unwrap().unwrap();
        let options = found.volume_options.unwrap();
        assert_eq!((options.no_copy, options.subpath), (Some(true), None));
        let driver = options.driver_config.unwrap();
        assert_eq!(driver.options, Some([device].into()));
        let plain = mount(&with(MountKind::Volume, MountOptions::default()));
        assert_eq!(plain.unwrap().unwrap().volume_options, None);
    }

    #[test]
    fn options_of_paths_reach_the_engine() {
        let options = |propagation: &str| MountOptions {
            bind: BindOptions {
                propagation: propagation.to_owned(),
                create_source: true,
                ..BindOptions::default()
            },
            ..MountOptions::default()
        };
        let found = mount(&with(MountKind::Bind, options("rslave"))).unwrap();
        let found = found.unwrap().bind_options.unwrap();
        assert_eq!(found.propagation, Some(Propagation::RSLAVE));
        assert_eq!(found.create_mountpoint, Some(true));
        assert!(mount(&with(MountKind::Bind, options(""))).is_ok());
        assert!(mount(&with(MountKind::Bind, options("x"))).is_err());
    }

    #[test]
    fn temporary_file_systems_have_their_own_list() {
        let tmpfs = TmpfsOptions {
            size_bytes: 1024,
            mode: Some(0o1770),
            options: vec!["uid=1000".to_owned()],
        };
        let options = MountOptions {
            tmpfs,
            ..MountOptions::default()
        };
        let mounts = [with(MountKind::Tmpfs, options)];
        assert_eq!(mount(&mounts[0]), Ok(None));
        let found = temporary(&mounts).unwrap();
        assert_eq!(found["/data"], "ro,size=1024,mode=1770,uid=1000");
        assert_eq!(temporary(&[]), None);
    }

    #[test]
    fn older_engines_have_no_subpaths() {
        for (version, expected) in [("1.44", false), ("1.45", true), ("2.0", true), ("", false)] {
            assert_eq!(
                numbers(version) >= Some(SUBPATH_SINCE),
                expected,
                "{version}"
            );
        }
    }
}
