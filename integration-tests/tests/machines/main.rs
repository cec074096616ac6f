//! Clusters on two virtual machines, as users install them. `make test-machines` runs these tests.
//!
//! machine1 is the manager, and has the files of `swarmlet install`. machine2 is a worker, and has the
//! Debian package. Each step of a test continues where the one before it has ended, and keeps nothing in
//! memory. So single steps can run on machines that `src/bin/machines.rs` keeps:
//!
//! | variable | meaning |
//! |---|---|
//! | `SWARMLET_MACHINES` | the directory of running machines; by default, the test starts its own |
//! | `SWARMLET_MACHINES_STEPS` | the names of the steps to run, separated by spaces; by default, all |
//! | `SWARMLET_MACHINES_ARM64` | a program for arm64; machine1 then has that processor, and [`ARM64_STEPS`] run |

mod chores;
mod cluster;
mod harness;
mod release;
mod selftest;
mod shop;
mod small_hosts;
mod system;
mod upgrade;
mod volume;

use std::{env, path::PathBuf, time::Instant};

use anyhow::{Context, Result};
use swarmlet_integration_tests::machines::{Laptop, Rack, USUAL_MEMORY_MIB, arm64_program};

type Step = (&'static str, fn(&Laptop) -> Result<()>);

const STEPS: &[Step] = &[
    ("boot", system::is_a_usual_server),
    ("previous", cluster::starts_with_the_previous_release),
    ("stack", shop::is_deployed),
    ("upgrade", upgrade::disturbs_no_client),
    ("update", shop::updates_a_slow_starter),
    ("script", shop::executes_a_config),
    ("watch", shop::is_measured_and_forwarded),
    ("doctor", cluster::has_no_problem),
    ("reboot", cluster::survives_reboots),
    ("volume", volume::is_restored_and_moved),
    ("patch", chores::hosts_are_patched),
    ("nfs", chores::nfs_is_backed_up_live),
    ("down", cluster::is_removed),
    ("up", cluster::starts_with_this_release),
    ("jumbo", selftest::passes_with_jumbo_frames),
    ("down-again", cluster::is_removed),
    ("wireguard", selftest::passes_through_a_late_tunnel),
    ("purge", cluster::leaves_nothing_behind),
    ("journal", system::has_denied_nothing),
];

const ARM64_STEPS: &[Step] = &[
    ("boot", system::is_a_usual_server),
    ("arm64", selftest::passes_with_an_arm64_manager),
    ("purge", cluster::leaves_nothing_behind),
    ("journal", system::has_denied_nothing),
];

const SMALL_HOST_STEPS: &[Step] = &[
    ("boot", system::is_a_usual_server),
    ("small-cluster", small_hosts::make_a_cluster),
    ("tutorial", small_hosts::the_manager_runs_the_tutorial),
    ("nginx", small_hosts::the_worker_runs_ten_nginx),
    (
        "uploads",
        small_hosts::the_worker_outlasts_a_thousand_stalled_uploads,
    ),
    ("oom", small_hosts::a_container_is_killed_before_the_daemon),
    (
        "processes",
        small_hosts::processes_do_not_inherit_the_protection,
    ),
];

const HARNESS_STEPS: &[Step] = &[("harness", harness::runs_a_test_of_the_tour)];

#[test]
#[ignore = "emulates two machines, which is slow: run `make test-machines`"]
fn a_cluster_is_installed_upgraded_rebooted_and_removed() -> Result<()> {
    let steps = arm64_program().map_or(STEPS, |_| ARM64_STEPS);
    run(steps, &USUAL_MEMORY_MIB)
}

#[test]
#[ignore = "emulates two machines, which is slow: run `make test-machines`"]
fn small_hosts_run_their_tasks_and_keep_their_daemon() -> Result<()> {
    run(SMALL_HOST_STEPS, &[1024, 512])
}

#[test]
#[ignore = "emulates a machine, which is slow: run `make test-machines`"]
fn the_harness_works_with_cgroup_v2() -> Result<()> {
    run(HARNESS_STEPS, &[3072])
}

fn run(steps: &[Step], memory_mib: &[u32]) -> Result<()> {
    let steps = chosen_steps(steps)?;
    let rack;
    let directory = match env::var_os("SWARMLET_MACHINES") {
        Some(directory) => PathBuf::from(directory),
        None => {
            rack = Rack::start(memory_mib)?;
            rack.directory().to_owned()
        }
    };
    let laptop = Laptop::connect(&directory)?;
    for (name, step) in steps {
        eprintln!("step {name}");
        let started = Instant::now();
        step(&laptop)
            .inspect_err(|_| system::print_journals(&laptop))
            .with_context(|| format!("step {name} failed"))?;
        eprintln!("step {name} passed after {} s", started.elapsed().as_secs());
    }
    Ok(())
}

fn chosen_steps(steps: &[Step]) -> Result<Vec<Step>> {
    let names = env::var("SWARMLET_MACHINES_STEPS").unwrap_or_default();
    if names.trim().is_empty() {
        return Ok(steps.to_vec());
    }
    let find = |name: &str| {
        let step = steps.iter().find(|(known, _)| *known == name);
        step.copied().with_context(|| {
            let known: Vec<_> = steps.iter().map(|(name, _)| *name).collect();
            format!("unknown step {name}: expected one of {}", known.join(", "))
        })
    };
    names.split_whitespace().map(find).collect()
}
