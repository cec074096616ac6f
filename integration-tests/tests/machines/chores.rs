//! `swarmlet reboot`, and live backups of NFS. Each step also runs alone, on new machines.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{
    Image,
    machines::{Laptop, eventually},
};

use crate::{cluster, release::Release};

const UPLOADS: &str = "
services:
  web:
    image: busybox
    command: sleep 100000
    stop_grace_period: 1s
    volumes: [media:/media]
    deploy: {replicas: 2}
volumes:
  media:
    x-backup: live
    driver_opts: {type: nfs, o: 'addr=10.99.0.1,nfsvers=4', device: ':/srv/media'}
";

/// A new server would refuse to open files for its first 90 s.
const EXPORT: &str = r"
    mkdir -p /srv/media/images /srv/backups /etc/nfs.conf.d
    echo first >/srv/media/images/logo; head -c 1M /dev/urandom >/srv/media/video
    echo '/srv/media 10.99.0.0/24(rw,no_root_squash,no_subtree_check)' >/etc/exports
    printf '[nfsd]\ngrace-time=10\n' >/etc/nfs.conf.d/test.conf
    systemctl start nfs-server";

/// The command restarts Docker and makes a reboot required. A volume ties one replica to each machine.
pub(crate) fn hosts_are_patched(laptop: &Laptop) -> Result<()> {
    ensure_cluster(laptop)?;
    laptop.done(
        "swarmlet service create --no-resolve-image --name store --replicas 2 --replicas-max-per-node 1 \
             --stop-grace-period 1s --mount 'type=volume,source=store-{{.Task.Slot}},target=/data' busybox sleep 100000",
    )?;
    let boots = || -> Result<Vec<usize>> {
        laptop
            .machines()
            .iter()
            .map(|machine| machine.boots())
            .collect()
    };
    let expected: Vec<_> = boots()?.iter().map(|count| count + 1).collect();
    laptop.machines()[1]
        .done("touch /run/reboot-required; swarmlet doctor | grep 'require a reboot'")?;
    let output = laptop.done(
        "swarmlet reboot --yes --if-required --balancer-delay 5s --run 'systemctl restart docker; touch /run/reboot-required' 2>&1",
    )?;
    eprintln!("{output}");
    ensure!(
        output.contains("only one manager") && !output.contains("systemd does not start"),
        "another plan"
    );
    for machine in laptop.machines() {
        machine.done("docker ps | grep store")?;
        machine.wait_for_units()?;
    }
    let nodes = laptop.done("swarmlet node ls")?;
    ensure!(nodes.matches(" Active").count() == 2, "{nodes}");
    laptop.done("swarmlet reboot --yes --if-required; swarmlet service rm store")?;
    ensure!(
        boots()? == expected,
        "{:?} boots instead of {expected:?}",
        boots()?
    );
    Ok(())
}

pub(crate) fn nfs_is_backed_up_live(laptop: &Laptop) -> Result<()> {
    ensure_cluster(laptop)?;
    let server = laptop.machines()[0];
    server.done(EXPORT)?;
    fs::write(laptop.directory().join("uploads.yaml"), UPLOADS)?;
    laptop.done("swarmlet stack deploy --no-resolve-image -c uploads.yaml uploads")?;
    let containers = || -> Result<Vec<String>> {
        let line = "grep -q ' nfs4 ' /proc/mounts; docker inspect --format '{{.State.StartedAt}}' $(docker ps -qf name=uploads_web)";
        laptop
            .machines()
            .iter()
            .map(|machine| machine.done(line))
            .collect()
    };
    let before = containers()?;
    laptop.done("swarmlet volume backup --live uploads_media media.backup; test $(stat -c %s media.backup) -gt 1000000")?;

    laptop.done("swarmlet cluster update --backup-to /srv/backups")?;
    let exported = || {
        laptop.done("swarmlet volume export uploads_media >media.tar; tar -xOf media.tar --wildcards '*images/logo'")
    };
    ensure!(eventually("the first backup", exported)? == "first");
    // The clients' caches do not learn of this change, which keeps the size and the modification time.
    server.done(
        "cd /srv/media/images; touch -r logo /tmp/time; echo later >logo; touch -r /tmp/time logo",
    )?;
    eprintln!("{}", laptop.done("swarmlet cluster backups run 2>&1")?);
    ensure!(exported()? == "later");
    let full = server.done("find /srv/backups -name 'uploads_media*' -size +500k")?;
    ensure!(
        full.lines().count() == 1,
        "expected one full backup: {full}"
    );

    server.done("rm /srv/media/images/logo")?;
    laptop.done("swarmlet volume restore uploads_media --path images/logo --yes")?;
    ensure!(server.done("cat /srv/media/images/logo")? == "later");
    ensure!(containers()? == before, "a task has stopped");
    laptop.done("swarmlet stack rm uploads")?;
    for machine in laptop.machines() {
        eventually("an unmounted volume", || {
            machine.done("! grep ' nfs4 ' /proc/mounts")
        })?;
    }
    server.done("systemctl stop nfs-server").map(drop)
}

fn ensure_cluster(laptop: &Laptop) -> Result<()> {
    if laptop
        .directory()
        .join("configuration/swarmlet/context.json")
        .exists()
    {
        return Ok(());
    }
    for machine in laptop.machines() {
        machine.wait_for_units()?;
        machine.import(&Image::new("busybox", Path::new("/bin/busybox"), &[]))?;
    }
    cluster::start(laptop, &Release::current(laptop)?)
}
