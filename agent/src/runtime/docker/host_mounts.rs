//! Keeps a task from the empty mount point of a file system that is late, or that has failed to mount.

use std::fs;
use std::path::{Path, PathBuf};

use swarmlet_core::model::{MountKind, Task};

use crate::runtime::RuntimeError;

/// The start is tried again after this error, so a task waits for a late mount.
pub(super) fn check(task: &Task) -> Result<(), RuntimeError> {
    let mounts = task
        .spec
        .container()
        .into_iter()
        .flat_map(|container| &container.mounts);
    let sources = Vec::from_iter(
        mounts
            .filter(|mount| mount.kind == MountKind::Bind)
            .map(|mount| Path::new(&mount.source)),
    );
    if sources.is_empty() {
        return Ok(());
    }
    // A host without these files expects no mount.
    let (Ok(fstab), Ok(mounted)) = (
        fs::read_to_string("/etc/fstab"),
        fs::read_to_string("/proc/self/mounts"),
    ) else {
        return Ok(());
    };
    for point in missing_mounts(&fstab, &mounted) {
        if let Some(source) = sources.iter().find(|source| source.starts_with(&point)) {
            return Err(RuntimeError::Refused(format!(
                "{} would be empty, because {} is in /etc/fstab, but is not mounted: on that node, mount it, or remove \
                 its line",
                source.display(),
                point.display()
            )));
        }
    }
    Ok(())
}

/// Both texts have the format of fstab(5).
fn missing_mounts(fstab: &str, mounted: &str) -> Vec<PathBuf> {
    let points = |text: &str| -> Vec<PathBuf> {
        let entries =
            text.lines()
                .filter_map(|line| match Vec::from_iter(line.split_whitespace())[..] {
                    [device, point, _, options, ..]
                        if !device.starts_with('#') && point.starts_with('/') =>
                    {
                        (!options.split(',').any(|option| option == "noauto"))
                            .then(|| point.replace(r"\040", " "))
                    }
                    _ => None,
                });
        entries.map(PathBuf::from).collect()
    };
    let present = points(mounted);
    // The kernel lists a mount point without its links.
    let is_mounted = |point: &PathBuf| {
        present.contains(point) || fs::canonicalize(point).is_ok_and(|real| present.contains(&real))
    };
    let mut expected = points(fstab);
    expected.retain(|point| point.parent().is_some() && !is_mounted(point));
    expected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_system_that_should_be_mounted_is_missing() {
        let fstab = "# /dev/old /srv/old ext4 defaults 0 2\nUUID=1 / ext4 defaults 0 1\n/swap none swap sw 0 0\n\
            fs:/ /mnt/efs/ nfs4 nofail 0 0\n/dev/b /mnt/my\\040disk xfs nofail 0 2\n/dev/c /mnt/usb vfat user,noauto\n\
            /dev/d /mnt/here/ ext4 defaults\nfs:/a /mnt/auto nfs x-systemd.automount 0 0\n";
        let mounted = "/dev/d /mnt/here ext4 rw 0 0\nsystemd-1 /mnt/auto autofs rw 0 0\n";
        assert_eq!(
            missing_mounts(fstab, mounted),
            ["/mnt/efs", "/mnt/my disk"].map(PathBuf::from)
        );
    }
}
