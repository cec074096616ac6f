//! A site with a route, a step and a canary meets six bad versions under load. None reaches its worker or its job.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Load, LoadReport, wait_until};

use super::RATE;
use super::application::Application;
use crate::cluster::{Cluster, LATER};

/// Each version, a part of the error's first line, and whether its canary gets requests.
const BAD: [(&str, &str, bool); 6] = [
    ("crash", "a new task failed to start", false),
    ("migration", "pre_start step 1 failed", false),
    ("500", "the new version fails", true),
    ("404", "4xx", true),
    ("silence", "respond", true),
    (
        "port",
        "nothing listens on 80; the task listens on 81",
        false,
    ),
];

#[test]
fn no_worker_or_job_runs_a_rejected_version_and_the_site_answers() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(3)?;
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("applications/billing");
    let billing = Application::new("billing", 8080, files, &cluster);
    deploy(&billing, "first")?;
    for (version, cause, gets_requests) in BAD {
        let (deployed, report) = under_load(&billing, || Ok(deploy(&billing, version)))?;
        let said = format!(
            "{:#}",
            deployed
                .err()
                .with_context(|| format!("{version} succeeded"))?
        );
        eprintln!("{version}: {}\n{said}", report.to_json());
        let error = said
            .split_once("Error: ")
            .and_then(|(_, rest)| rest.lines().next());
        ensure!(
            error.is_some_and(|line| line.contains(cause)),
            "no {cause:?} in {error:?}"
        );
        ensure!(report.answered() > report.failed() && (report.failed() > 0) == gets_requests);
        let ((), report) = under_load(&billing, || {
            check_runs(&billing, "job first, worker first")?;
            follow_advice(&cluster, &said)?;
            check_runs(&billing, "job first, worker first")
        })?;
        let is_old = report.answers.keys().all(|page| page.starts_with("first"));
        ensure!(
            report.failed() == 0 && report.answered() > 0 && is_old,
            "{}",
            report.to_json()
        );
    }
    let ((), report) = under_load(&billing, || deploy(&billing, "fixed"))?;
    ensure!(report.failed() == 0, "{}", report.to_json());
    billing.says("fixed")?;
    check_runs(&billing, "job first, job fixed, worker first, worker fixed")
}

fn deploy(billing: &Application<'_>, version: &'static str) -> Result<()> {
    for host in billing.cluster.hosts.iter() {
        host.docker(&["tag", "programs", &format!("app:{version}")])?
            .success()?;
    }
    billing.set("VERSION", version);
    billing.deploy()
}

fn under_load<T>(
    billing: &Application<'_>,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, LoadReport)> {
    let targets = billing.cluster.targets(billing.port);
    let load = Load {
        requests: None,
        rate: Some(RATE),
        // Clients of the silent version wait for longer than its bake time, and must not keep others from asking.
        timeout: Duration::from_secs(45),
        concurrency: 100,
        targets: targets.clone(),
        ..Load::new(targets[0], 0)
    };
    let load = load.start(billing.cluster.hosts.client())?;
    let result = work();
    let report = load.stop()?;
    Ok((result?, report))
}

/// Runs each command that the error names.
fn follow_advice(cluster: &Cluster, said: &str) -> Result<()> {
    let commands: Vec<&str> = said
        .split('`')
        .filter_map(|part| part.strip_prefix("swarmlet "))
        .collect();
    ensure!(
        commands.contains(&"stack rollback --if-failed billing"),
        "{commands:?}"
    );
    for command in commands {
        cluster.swarmlet(&Vec::from_iter(command.split(' ')))?;
    }
    Ok(())
}

/// Starts another worker and runs the job. Compares all versions that they have ever recorded.
fn check_runs(billing: &Application<'_>, expected: &str) -> Result<()> {
    let cluster = billing.cluster;
    cluster.swarmlet(&["service", "scale", "billing_worker=2"])?;
    // A scheduled run may be in the way.
    wait_until(LATER, "a run of the job", || {
        cluster.swarmlet(&["run", "billing_invoices"]).map(Some)
    })?;
    let query = "SELECT DISTINCT role || ' ' || version FROM runs ORDER BY 1";
    let runs = cluster.swarmlet(&["exec", "billing_db", "psql", "-h", "/tmp", "-Atc", query])?;
    let runs = Vec::from_iter(runs.lines()).join(", ");
    ensure!(runs == expected, "{runs}");
    cluster
        .swarmlet(&["service", "scale", "billing_worker=1"])
        .map(drop)
}
