//! Applications from Compose files on three hosts, with PostgreSQL, Redis, nginx and Python. Needs root.
//!
//! The files are in `integration-tests/applications`. All applications use one swarm, and each step happens to all of
//! them at the same time.

mod application;
mod bad_versions;
mod broken_release;
mod lost_host;
mod nightly_dump;
mod order;
mod patterns;
mod preview_isolation;
mod previews;
mod removal;
mod scheduled;
mod sidecar;
mod unchanged;

use std::{fs, path::Path, thread, time::Duration, time::Instant};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Load, alone};

use application::Application;

use crate::cluster::Cluster;

/// Requests a second to each application while a part of it is updated, and the longest time for an answer. All
/// applications share a few processors with their own updates.
const RATE: u32 = 10;
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// Each application, and what its page says after the first deployment.
const APPLICATIONS: [(&str, u16, &str); 5] = [
    ("shop", 8080, "release 1"),
    ("notes", 8081, "My notes"),
    ("site", 8082, "<h1>A site</h1>"),
    ("api", 8083, "price 3, 7 in stock, token first"),
    ("metrics", 8084, "host1 host2 host3"),
];

/// Does the same to all applications at the same time.
fn each<'a>(
    what: &str,
    applications: &[Application<'a>],
    work: impl Fn(&Application<'a>) -> Result<()> + Sync,
) {
    let started = Instant::now();
    thread::scope(|scope| {
        let works: Vec<_> = applications
            .iter()
            .map(|one| {
                let work = &work;
                scope.spawn(move || work(one).with_context(|| format!("{what}: {}", one.name)))
            })
            .collect();
        let results: Vec<_> = works.into_iter().map(|work| work.join().unwrap()).collect();
        for result in results {
            result.unwrap();
        }
    });
    eprintln!("{what}: {:.1} s", started.elapsed().as_secs_f64());
}

/// Changes one part of an application. Returns what its page says afterwards.
fn change_a_part(application: &Application<'_>) -> Result<&'static str> {
    match application.name {
        "shop" => {
            application.set("RELEASE", "2");
            Ok("release 2")
        }
        "notes" => {
            application.edit(".env", "My notes", "Our notes")?;
            Ok("Our notes")
        }
        "site" => {
            application.edit("site.conf", "root /srv/written", "root /srv/pages")?;
            application.edit("pages/index.html", "", "<h1>Another site</h1>")?;
            Ok("<h1>Another site</h1>")
        }
        "api" => {
            application.edit("compose.yaml", "7 in stock", "6 in stock")?;
            Ok("price 3, 6 in stock, token first")
        }
        "metrics" => {
            application.edit("page.py", "{names}", "hosts: {names}")?;
            Ok("hosts: host1 host2 host3")
        }
        name => anyhow::bail!("no change for {name}"),
    }
}

/// Updates a part while clients of all hosts send requests. None of these fails.
fn update_under_load(application: &Application<'_>) -> Result<()> {
    let cluster = application.cluster;
    let load = Load {
        targets: cluster.targets(application.port),
        requests: None,
        rate: Some(RATE),
        timeout: ANSWER_LIMIT,
        concurrency: 4,
        ..Load::new(cluster.targets(application.port)[0], 0)
    };
    let load = load.start(cluster.hosts.client())?;
    let expected = change_a_part(application)?;
    let deployed = application.deploy();
    let report = load.stop()?;
    deployed?;
    let logs = || cluster.swarmlet(&["stack", "logs", "--tail", "30", application.name]);
    ensure!(report.failed() == 0, "{}\n{}", report.to_json(), logs()?);
    ensure!(report.answered() > 0, "no requests during the update");
    eprintln!("{}: {} requests", application.name, report.answered());
    application.says(expected)
}

/// Changes a secret. The services that use it are updated, and keep their data.
fn change_a_secret(application: &Application<'_>) -> Result<()> {
    let cluster = application.cluster;
    match application.name {
        "notes" => {
            let before = application.number(&cluster.hosts[1])?;
            application.edit("store-password.txt", "first-password", "second-password")?;
            application.deploy()?;
            application.says("Our notes")?;
            let after = application.number(&cluster.hosts[1])?;
            ensure!(after > before, "{after} notes, {before} before");
            Ok(())
        }
        "api" => {
            application.set("API_TOKEN", "second");
            application.deploy()?;
            application.says("price 3, 6 in stock, token second")
        }
        _ => Ok(()),
    }
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).with_context(|| from.display().to_string())? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

#[test]
fn five_applications_keep_working() {
    // In parallel with another test, requests take almost as long as the drain timeout.
    alone();
    let cluster = Cluster::with_programs().unwrap();
    cluster.make_swarm(3).unwrap();
    let files = cluster.hosts[0].namespace().directory().join("files");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("applications");
    copy(&source, &files).unwrap();
    let applications = APPLICATIONS.map(|(name, port, _)| {
        let application = Application::new(name, port, files.join(name), &cluster);
        application.set("API_TOKEN", "first");
        application
    });
    each("deployment", &applications, Application::deploy);
    each("requests", &applications, |one| {
        let (.., expected) = APPLICATIONS
            .iter()
            .find(|(name, ..)| *name == one.name)
            .unwrap();
        one.says(expected)
    });
    order::is_kept(&cluster).unwrap();
    each("update under load", &applications, update_under_load);
    each("a changed secret", &applications, change_a_secret);
    lost_host::is_survived(&cluster, &applications).unwrap();
    removal::leaves_nothing(&cluster, &applications).unwrap();
    unchanged::takes_a_second(&cluster).unwrap();
}
