//! A test on hosts runs inside a machine, so that the harness is also tried with cgroup v2.

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{machines::Laptop, sibling_binary, swarmlet_binary};

/// This test of the tour needs one host, and has no bound that an emulated processor would miss.
const TEST: &str = "demo::ten_tasks_answer_through_three_nodes_and_nothing_stays";

pub(crate) fn runs_a_test_of_the_tour(laptop: &Laptop) -> Result<()> {
    let machine = laptop.machines()[0];
    let tests = std::env::var_os("SWARMLET_CLUSTER_TESTS")
        .context("SWARMLET_CLUSTER_TESTS is not set: run `make test-machines`")?;
    machine.done("systemctl stop docker.socket docker containerd; mkdir /opt/tests")?;
    for (name, program) in [
        ("clusters", tests.into()),
        ("test-reaper", sibling_binary("test-reaper")?),
        ("swarmlet", swarmlet_binary()?),
    ] {
        // Every byte passes through an emulated `sshd`.
        laptop.done(&format!("strip -o copied '{}'", program.display()))?;
        machine.copy(
            &laptop.directory().join("copied"),
            &format!("/opt/tests/{name}"),
        )?;
    }
    // As under the runner, the test continues after a missed time limit.
    let said = machine.done(&format!(
        "test $(stat --file-system --format %T /sys/fs/cgroup) = cgroup2fs
         cd /opt/tests; chmod 755 *
         SWARMLET_BIN=$PWD/swarmlet SWARMLET_TEST_RUN=first TMPDIR=/var/tmp ./clusters --exact {TEST} --nocapture 2>&1"
    ))?;
    eprintln!("{said}");
    ensure!(said.contains("test result: ok. 1 passed"));
    let left = machine.done(
        "find /sys/fs/cgroup /var/tmp/swarmlet-hosts -mindepth 1 -path '*swarmlet-*'; pgrep --list-full dockerd || true",
    )?;
    ensure!(left.is_empty(), "the harness has left:\n{left}");
    Ok(())
}
