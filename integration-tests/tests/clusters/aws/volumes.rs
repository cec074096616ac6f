//! The data of volumes outlives the instances of a group.

use std::time::Duration;

use anyhow::ensure;
use swarmlet_integration_tests::wait_until;

use super::fleet::Fleet;
use crate::cluster::LATER;

/// Runs a shell command in the directory of the volume `data`.
fn in_volume(fleet: &Fleet, number: usize, command: &str) -> String {
    let host = fleet.host(number);
    let found = host.docker(&["volume", "inspect", "--format={{.Mountpoint}}", "data"]);
    let directory = found.unwrap().success().unwrap();
    let script = format!("cd '{}' && {command}", directory.trim());
    host.run("sh", &["-c", &script]).unwrap().success().unwrap()
}

#[test]
fn a_terminating_leader_moves_its_volume_before_it_completes_the_hook() {
    let fleet = Fleet::new(2);
    fleet.aws.account().bucket("shop");
    fleet.start(&[(0, 'a')]);
    // The task ignores its stop signal, so that the host notices the move.
    fleet.ok(
        0,
        "service create --name db --mount source=data,target=/data --stop-signal SIGWINCH --stop-grace-period 6s \
         --label swarmlet.backup.data=files whoami",
    );
    let sum = in_volume(
        &fleet,
        0,
        "head -c 9000000 /dev/urandom >rows && cksum rows",
    );

    // No node can take the volume yet.
    let id = fleet.id(0);
    let containers = || fleet.host(0).docker(&["ps", "--quiet"]).unwrap().stdout;
    let before = containers();
    fleet.aws.account().scale_in(&id);
    wait_until(LATER, "the drain", || {
        Ok(fleet.ok(0, "node ls").contains("Drain").then_some(()))
    })
    .unwrap();
    std::thread::sleep(Duration::from_secs(8));
    assert_eq!(containers(), before, "the task serves until its move");
    assert_eq!(
        fleet.aws.account().count("RecordLifecycleActionHeartbeat"),
        0
    );

    fleet.start(&[(1, 'b')]);
    wait_until(LATER * 2, "the end of the hook", || {
        let is_completed = fleet.aws.account().instance(&id).completed;
        ensure!(
            is_completed,
            "{:?}",
            fleet.run(1, "service ps --no-trunc db")
        );
        Ok(Some(()))
    })
    .unwrap();
    let volumes = fleet.ok(1, "volume ls");
    assert!(volumes.contains(&fleet.id(1)), "{volumes}");
    fleet.power_off(0);
    assert_eq!(in_volume(&fleet, 1, "cksum rows"), sum);
    assert!(fleet.aws.account().count("RecordLifecycleActionHeartbeat") > 0);

    // The instance role reaches the bucket, and the backup is large enough for parts.
    fleet.ok(1, "cluster update --backup-to s3://shop/prod");
    let printed = fleet.ok(1, "cluster backups run");
    assert!(printed.contains("the cluster and 1 volume"), "{printed}");
    assert!(fleet.aws.account().count("CompleteMultipartUpload") > 0);
    in_volume(&fleet, 1, "rm rows");
    fleet.ok(1, "volume restore --yes data s3://shop/prod");
    assert_eq!(in_volume(&fleet, 1, "cksum rows"), sum);
}
