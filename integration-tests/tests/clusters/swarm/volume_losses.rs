//! A backup or a move loses no work, and a restore of the cluster no writes. The steps share one cluster.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER};

/// `work SECONDS` starts a command that exits with 0 on its stop signal, and waits until it runs.
const PRELUDE: &str = r#"
work() {
    : >work.out
    s run kv sh -c "trap 'exit 0' TERM; echo begin; sleep $1 & wait; echo finished" >>work.out 2>&1 &
    for _ in $(seq 300); do grep -q begin work.out && break; sleep 0.1; done
}
"#;

#[test]
fn work_is_awaited_and_a_restored_cluster_avoids_the_older_copy() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let (manager, program) = (&cluster.hosts[0], swarmlet_binary()?);
    let (a, b) = (cluster.hosts[1].name(), cluster.hosts[2].name());
    let address = manager.address();
    let says = |script: &str, expected: &str| -> Result<()> {
        let directory = manager.namespace().directory();
        let (directory, program) = (directory.display(), program.display());
        let script = format!(
            "exec 2>&1; cd {directory}; A={a} B={b} M={address}; s() {{ {program} \"$@\"; }}{PRELUDE}{script}"
        );
        let output = manager.run("sh", &["-ec", &script])?;
        ensure!(
            output.code == Some(0) && output.stdout.contains(expected),
            "{script}: {output:?}"
        );
        Ok(())
    };
    says(
        "s service create --name kv --stop-grace-period 1s --mount source=kv,target=/d --constraint node.hostname==$A \
         programs sleep 9999
         s service update --constraint-rm node.hostname==$A kv
         work 5; s volume move kv $B; wait $!; grep finished work.out",
        "waiting for kv",
    )?;
    says(
        "work 300; s volume backup --max-wait 1s kv kv.backup; wait $! || cat work.out",
        "because the backup of volume kv could wait no longer",
    )?;
    says(
        "s cluster backup old.backup; s cluster backup-key >old.key
         s volume move --yes kv $A; s exec kv sh -c 'echo precious >/d/new'
         s leave --force; s cluster restore --yes --advertise-addr $M --key-file old.key old.backup",
        "",
    )?;
    wait_until(LATER, "the doubt", || {
        says("s volume ls", "in doubt").map(Some)
    })?;
    wait_until(LATER, "the choice", || {
        says("s volume use kv $A", "").map(Some)
    })?;
    wait_until(LATER, "the data", || {
        says("s exec kv cat /d/new", "precious").map(Some)
    })
}
