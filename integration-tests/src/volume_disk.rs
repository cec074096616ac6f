//! Puts the volumes of a host on the disk. They are otherwise in memory, where the time of a change proves nothing, so
//! that the second pass of a move copies every file again.

use std::path::PathBuf;

use anyhow::Result;

use crate::Host;

/// Call it before the engine has any volume.
///
/// # Errors
///
/// If the directory cannot be mounted.
pub fn mount(host: &Host) -> Result<()> {
    run(host, r#"mkdir -p "$disk"; mount --bind "$disk" "$volumes""#)
}

/// Removes all containers and volumes, and then the mount.
///
/// # Errors
///
/// If the engine does not answer.
pub fn unmount(host: &Host) -> Result<()> {
    run(
        host,
        r#"docker ps -aq | xargs -r docker rm -f || true
        docker volume ls -q | xargs -r docker volume rm -f || true
        umount -l "$volumes"; rm -rf "$disk""#,
    )
}

/// The files of a volume, as this process sees them.
#[must_use]
pub fn directory(host: &Host, volume: &str) -> PathBuf {
    disk(host).join(volume).join("_data")
}

fn disk(host: &Host) -> PathBuf {
    host.namespace().directory().join("volumes")
}

fn run(host: &Host, commands: &str) -> Result<()> {
    let script = format!(
        "disk=$0; root=$(docker info --format '{{{{.DockerRootDir}}}}'); volumes=$root/volumes\n{commands}"
    );
    let disk = disk(host).display().to_string();
    host.run("sh", &["-ec", &script, &disk])?
        .success()
        .map(drop)
}
