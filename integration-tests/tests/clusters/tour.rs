//! The life of one application on one cluster, while clients use it: what `make test` runs on hosts.
//!
//! Each chapter has a test in `make test-long` that looks closer, and checks time limits. Here the features meet.

mod clients;
mod data;
mod failures;
mod releases;

use std::{
    io::{self, Write},
    path::Path,
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Hosts, Image, Output, alone};

use crate::{
    cluster::{Cluster, TaskLine},
    https::{Authority, start_authority},
    laptop::{self, computer::Computer},
    package::machine::Machine,
};

/// The replicas of `web` in `tour/compose.yaml`.
const REPLICAS: usize = 3;

struct Tour<'a> {
    cluster: &'a Cluster,
    machines: Vec<Machine<'a>>,
    computer: Computer<'a>,
    /// Provides the computer's engine, which the nodes cannot reach.
    builder: Hosts,
    authority: Authority,
}

#[test]
fn an_application_is_built_released_moved_and_restored_and_survives_failures() -> Result<()> {
    alone();
    let cluster = Cluster::without_swarm()?;
    let tour = timed("three machines", || Tour::prepare(&cluster))?;
    tour.tell().inspect_err(|_| tour.print_logs())
}

impl<'a> Tour<'a> {
    fn tell(&self) -> Result<()> {
        timed("up", || self.up())?;
        timed("a build and a step", || self.first_release())?;
        timed("HTTPS and a sidecar", || self.https_reaches_the_sidecar())?;
        self.without_failure("the kernel path", Self::the_kernel_forwards)?;
        timed("a bad canary", || self.a_bad_canary_is_taken_back())?;
        self.without_failure("a good canary", Self::a_good_canary_is_promoted)?;
        self.without_failure("a scheduled job", Self::the_job_has_run)?;
        self.without_failure("a move", Self::a_move_loses_no_row)?;
        self.without_failure("a restore", Self::a_dropped_table_is_restored)?;
        self.without_failure("a killed leader", Self::the_leader_is_killed)?;
        timed("a lost host", || self.a_host_is_lost())
    }

    fn prepare(cluster: &'a Cluster) -> Result<Self> {
        cluster.hosts.import(&Image::servers()?)?;
        let computer = Computer::new(cluster.hosts.client())?;
        let machines = laptop::ready_machines(cluster, &computer)?;
        machines.iter().try_for_each(Machine::connect_to_host)?;
        Ok(Self {
            builder: Hosts::start(1, &Image::new("base", Path::new("/bin/busybox"), &[]))?,
            authority: start_authority(cluster, computer.directory())?,
            cluster,
            machines,
            computer,
        })
    }

    fn up(&self) -> Result<()> {
        let said = self.done(&format!("up {}", laptop::HOSTS.join(" ")))?;
        ensure!(said.contains("The cluster has 3 nodes, with 3 managers."));
        self.cluster.all_ready()?;
        self.computer.done(&self.authority.choice()).map(drop)
    }

    /// A chapter in which clients use all hosts, and no request may fail.
    fn without_failure(&self, title: &str, chapter: fn(&Self) -> Result<()>) -> Result<()> {
        timed(title, || {
            let failures = self.under_load(&self.hosts(), || chapter(self))?;
            ensure!(failures.is_empty(), "failed requests: {failures:?}");
            Ok(())
        })
    }

    fn hosts(&self) -> Vec<&Host> {
        self.cluster.hosts.iter().collect()
    }

    /// Types `swarmlet LINE` on the computer, and prints everything.
    fn run(&self, line: &str) -> Result<Output> {
        let socket = self.builder[0].engine().socket();
        let engine = format!("DOCKER_HOST=unix://{}", socket.display());
        let settings = format!(
            "DOCKER_CONFIG={}/docker",
            self.computer.directory().display()
        );
        let mut words = vec!["env", &engine, &settings, "swarmlet"];
        words.extend(line.split(' '));
        let output = self.computer.run(&words)?;
        eprintln!(
            "$ swarmlet {line}   # {:.1?}\n{}{}",
            output.took, output.stderr, output.stdout
        );
        Ok(output)
    }

    /// The same for a command that must succeed. Returns its standard output.
    fn done(&self, line: &str) -> Result<String> {
        self.run(line)?.success()
    }

    fn running(&self, service: &str) -> Result<Vec<TaskLine>> {
        let mut tasks = self.cluster.tasks(&self.cluster.hosts[0], service)?;
        tasks.retain(|task| task.is("Running"));
        Ok(tasks)
    }

    fn print_logs(&self) {
        let line = "sort /var/log/swarmlet.log /run/fake-systemd/journal.log | grep -Ev 'table applied|openraft' | tail -n 40";
        for (host, machine) in self.cluster.hosts.iter().zip(&self.machines) {
            let log = machine.run(line).map(|output| output.stdout);
            eprintln!("--- {}:\n{}", host.name(), log.unwrap_or_default());
        }
    }
}

/// Prints the duration directly, because the runner shows the output of a test only if it fails.
fn timed<T>(title: &str, chapter: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    let value = chapter().with_context(|| format!("in the chapter \"{title}\""))?;
    writeln!(io::stderr(), "tour: {title}: {:.1?}", started.elapsed())?;
    Ok(value)
}
