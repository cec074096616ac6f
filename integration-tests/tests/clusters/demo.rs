//! `swarmlet demo --exit`, which `make demo` runs: with an engine and without one.

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER, SOON};

/// The containers, images, networks and files that the demo could leave.
const INVENTORY: &str = "docker ps --all --quiet; docker images --quiet; docker network ls --quiet; ls -A /dev/shm/demo";

fn check(host: &Host, variables: &[&str], expected: &str) -> Result<()> {
    let inventory = || host.run("sh", &["-ec", INVENTORY])?.success();
    let before = inventory()?;
    let program = swarmlet_binary()?.display().to_string();
    let demo = ["TMPDIR=/dev/shm/demo", &program, "demo", "--exit"];
    let said = host
        .run_within(LATER * 5, "env", &[variables, &demo].concat())?
        .success()?;
    ensure!(said.contains(expected), "{said}");
    ensure!(
        said.matches(" 10 host names responded").count() == 3,
        "{said}"
    );
    ensure!(said.ends_with("Removed everything.\n"), "{said}");
    let after = inventory()?;
    ensure!(after == before, "before:\n{before}after:\n{after}");
    wait_until(SOON, "the end of the demo's processes", || {
        let left = host.guests()?;
        ensure!(left.is_empty(), "{left:?}");
        Ok(Some(()))
    })
}

#[test]
fn ten_tasks_answer_through_three_nodes_and_nothing_stays() -> Result<()> {
    let cluster = Cluster::of(1)?;
    let host = &cluster.hosts[0];
    host.run("mkdir", &["/dev/shm/demo"])?.success()?;
    check(host, &[], "the tasks are containers")?;
    let without_engine = ["DOCKER_HOST=unix:///dev/shm/absent.sock"];
    check(host, &without_engine, "The tasks are plain processes")
}
