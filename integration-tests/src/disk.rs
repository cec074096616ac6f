//! A disk that loses what was not synced when its host loses power.
//!
//! Killing processes keeps their writes, because the kernel lives on. So the host gets an ext4 file system on a loop
//! file, for the directories of the engine and of swarmlet. A cut shuts that file system down without writing its
//! journal, and mounts it again. This tears no sector, and ext4 can hide a missing sync of a directory.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::fs::{major, minor};

use crate::{Namespace, command, wait_until};

/// Killed processes release their files within seconds.
const LIMIT: Duration = Duration::from_secs(30);

/// The loop file is sparse and in memory, like the disks of other hosts. Only this namespace has its directory.
const FORMAT: &str = r#"
    mkdir "${image%/*}" && mount -t tmpfs tmpfs "${image%/*}"
    truncate --size 8G "$image"
    mkfs.ext4 -q -m 0 -E lazy_itable_init,lazy_journal_init "$image""#;

/// `mount` would take a loop device that still has the file, and with it the file system that was shut down.
const MOUNT: &str = r#"
    test -z "$(losetup --associated "$image")"
    mkdir -p disk && mount -o loop,discard,noinit_itable "$image" disk
    for directory in data engine/docker-root engine/containerd-root; do
        mkdir -p "$directory" "disk/$directory"
        mount --bind "disk/$directory" "$directory"
    done"#;

/// Also removes what an engine has in `/run` on a real host.
const UNMOUNT: &str = r#"
    findmnt --raw --noheadings --output TARGET | sort --reverse | while read -r target; do
        case $target in "$PWD"/data | "$PWD"/data/* | "$PWD"/disk | "$PWD"/engine/*) umount "$target" ;; esac
    done
    rm -rf --one-file-system engine/docker-exec engine/containerd-state engine/dockerd.pid"#;

/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`, on standard input. Rust would need `unsafe` for the call.
const SHUT_DOWN: &str =
    r#"my $flags = pack("L", 2); ioctl(STDIN, 0x8004587d, $flags) or die "$!\n""#;

/// The disk of one host. It vanishes with the host's namespaces.
#[derive(Debug)]
pub(crate) struct Disk {
    image: PathBuf,
}

impl Disk {
    /// Call it before the engine starts.
    pub(crate) fn create(namespace: &Namespace) -> Result<Self> {
        // The kernel names a loop file by its path without links.
        let host = fs::canonicalize(namespace.directory())?;
        let image = host.with_extension("loop").join("disk");
        let disk = Self { image };
        disk.run(namespace, &format!("{FORMAT}{MOUNT}"))?;
        Ok(disk)
    }

    /// A directory of the disk for files of a test, as the host sees it.
    pub(crate) fn mount_point(namespace: &Namespace) -> PathBuf {
        namespace.directory().join("disk")
    }

    /// Drops what was not synced. The host's processes must be stopped, or they would see errors.
    pub(crate) fn shut_down(&self, namespace: &Namespace) -> Result<()> {
        let mounted = File::open(namespace.outside(&Self::mount_point(namespace)))?;
        // The call stops the file system of this descriptor, even if it is the machine's own.
        check_loop_file(&mounted, &self.image)?;
        let mut perl = namespace.command("perl");
        perl.args(["-e", SHUT_DOWN]).stdin(mounted);
        let output = command::run(perl, &namespace.directory().join("commands"), LIMIT)?;
        output.success().map(drop)
    }

    /// Mounts the disk as a boot does. The host's processes must have ended.
    pub(crate) fn mount_again(&self, namespace: &Namespace) -> Result<()> {
        for (what, script) in [("an unmounted disk", UNMOUNT), ("a mounted disk", MOUNT)] {
            wait_until(LIMIT, what, || self.run(namespace, script).map(Some))?;
        }
        Ok(())
    }

    fn run(&self, namespace: &Namespace, script: &str) -> Result<()> {
        let script = format!("image=$0; cd -P \"$1\"{script}");
        let (image, host) = (self.image.to_string_lossy(), namespace.directory());
        let words = ["-ec", &script, &image, &host.to_string_lossy()];
        namespace.run("sh", &words)?.success().map(drop)
    }
}

/// Checks that an open file is on the loop device of `image`.
fn check_loop_file(file: &File, image: &Path) -> Result<()> {
    let device = file.metadata()?.dev();
    let device = format!("{}:{}", major(device), minor(device));
    let backing = fs::read_to_string(format!("/sys/dev/block/{device}/loop/backing_file"))
        .with_context(|| format!("refusing to shut down device {device}: it is no loop device"))?;
    let backing = backing.trim_end();
    ensure!(
        Path::new(backing) == image,
        "refusing to shut down device {device}: its file is {backing}, not {}",
        image.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_file_system_of_the_machine_passes_for_the_loop_file() {
        for directory in ["/", "/proc", "/dev/shm", env!("CARGO_MANIFEST_DIR")] {
            let file = File::open(directory).unwrap();
            let error = check_loop_file(&file, Path::new("/nonexistent/disk")).unwrap_err();
            assert!(error.to_string().starts_with("refusing"), "{error}");
        }
    }
}
