//! Keeps the containers and volumes of a drill apart from all else. `core/src/data/drill.rs` has the design.

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::path::Path;

use swarmlet_core::model::{EngineNetwork, Mount, MountKind, MountOptions, Task};
use swarmlet_core::wal::checksum;
use swarmlet_primitives::drill;

use super::volumes::off_thread;
use crate::runtime::placeholder::expand_mount;
use crate::runtime::volume::HostVolume;
use crate::runtime::{Container, RuntimeError, Scope};

/// The identity of each volume that a drill creates begins with this, and continues with the drill's number.
const PREFIX: &str = "drill-";

/// The types that `statfs` reports for NFS, SMB (three), Ceph, FUSE, Lustre, GFS2, OCFS2 and 9P.
const SHARED_FILE_SYSTEMS: [u32; 10] = [
    0x6969,
    0x517b,
    0xfe53_4d42,
    0xff53_4d42,
    0x00c3_6400,
    0x6573_5546,
    0x0bd0_0bd0,
    0x0116_1970,
    0x7461_636f,
    0x0102_1997,
];

/// The identity for a new volume of this node.
pub(super) fn identity(number: u128) -> String {
    format!("{}{number:032x}", prefix(drill::current()))
}

/// Whether this node may use a volume. A drill must not change data that was on its host, and a real cluster must not take
/// a drill's data for a copy that is newer than its backup.
pub(super) fn is_usable(volume: &HostVolume) -> bool {
    belongs_to(&volume.reported.identity, drill::current())
}

/// Refuses a volume that is not [usable](is_usable).
pub(super) fn usable(volume: HostVolume) -> Result<HostVolume, RuntimeError> {
    if is_usable(&volume) {
        return Ok(volume);
    }
    let name = &volume.reported.name;
    Err(RuntimeError::Rejected(
        if volume.reported.identity.starts_with(PREFIX) {
            format!(
                "volume {name} is left from an earlier drill: on that node, remove the containers that `docker ps --all \
                 --filter volume={name}` lists, then run `docker volume rm {name}`"
            )
        } else {
            format!(
                "volume {name} was on this node before the drill, which does not touch it: use a host without that volume"
            )
        },
    ))
}

/// The task as a drill runs it. A sidecar has the network of the container `main`.
pub(super) async fn confined<'a>(
    scope: &Scope,
    task: &'a Task,
    main: Option<&Container>,
) -> Result<Cow<'a, Task>, RuntimeError> {
    if drill::current().is_none() {
        return Ok(Cow::Borrowed(task));
    }
    let is_isolated = match task.spec.engine_network() {
        Some(network) => network == EngineNetwork::None,
        None => !task.networks.is_empty() && task.networks.iter().all(|network| network.internal),
    };
    if !is_isolated && main.is_none() {
        return Err(RuntimeError::Rejected(
            "a drill cannot isolate the task, because its node has no container network: on that node, run `swarmlet doctor`".to_owned(),
        ));
    }
    let mut confined = task.clone();
    let mounts = confined
        .spec
        .containers
        .iter_mut()
        .flat_map(|container| &mut container.mounts);
    for mount in mounts.filter(|mount| mount.kind == MountKind::Bind && mount.stored().is_none()) {
        let expanded = expand_mount(mount, scope, task)?;
        *mount = off_thread(move || without_shared_data(expanded)).await?;
    }
    Ok(Cow::Owned(confined))
}

/// Replaces a host path with a volume, if it is shared or a directory that the task writes to. No backup has host paths, so
/// it would be as empty after a real restore. This blocks.
fn without_shared_data(mut mount: Mount) -> Mount {
    let path = Path::new(&mount.source);
    let is_shared = rustix::fs::statfs(path).is_ok_and(|found| {
        u32::try_from(found.f_type).is_ok_and(|kind| SHARED_FILE_SYSTEMS.contains(&kind))
    });
    if is_shared || (mount.is_written_data() && (path.is_dir() || !path.exists())) {
        return Mount {
            kind: MountKind::Volume,
            source: format!("drill-path-{:016x}", checksum(mount.source.as_bytes())),
            options: MountOptions::default(),
            ..mount
        };
    }
    mount.read_only |= mount.is_written_data();
    // Shared storage may be mounted below the path.
    mount.options.bind.non_recursive = true;
    mount
}

fn prefix(drill: Option<NonZeroU64>) -> String {
    drill
        .map(|drill| format!("{PREFIX}{drill:016x}-"))
        .unwrap_or_default()
}

fn belongs_to(identity: &str, drill: Option<NonZeroU64>) -> bool {
    let rest = identity.strip_prefix(&prefix(drill));
    rest.is_some_and(|rest| !rest.starts_with(PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_belongs_to_one_drill_or_to_none() {
        let drills = [0, 1, 2].map(NonZeroU64::new);
        for (creator, user) in drills
            .into_iter()
            .flat_map(|creator| drills.map(|user| (creator, user)))
        {
            assert_eq!(
                belongs_to(&format!("{}5e1f", prefix(creator)), user),
                creator == user
            );
        }
        // A volume with a driver has no identity.
        assert_eq!(
            drills.map(|drill| belongs_to("", drill)),
            [true, false, false]
        );
    }

    #[test]
    fn a_drill_writes_to_no_data_of_its_host() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("file"), "").unwrap();
        for (name, read_only, expected) in [
            ("", false, (MountKind::Volume, false)),
            ("missing", false, (MountKind::Volume, false)),
            ("file", false, (MountKind::Bind, true)),
            ("", true, (MountKind::Bind, true)),
        ] {
            let mount = without_shared_data(Mount {
                kind: MountKind::Bind,
                source: directory.path().join(name).display().to_string(),
                target: "/data".to_owned(),
                read_only,
                options: MountOptions::default(),
            });
            assert_eq!((mount.kind, mount.read_only), expected, "{name}");
        }
    }
}
