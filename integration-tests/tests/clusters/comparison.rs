//! Runs the same Compose files under `docker compose` on one engine and under swarmlet on three hosts, and compares what
//! the containers see. Needs root.
//!
//! `integration-tests/comparison/README.md` describes the files. Compose runs first, while the hosts are no swarm yet.
//! A file that fails does not stop the others, so one run reports all differences.

mod sequences;
mod verdict;

use std::{
    env, fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{NameServer, swarmlet_binary};

use crate::{cluster::Cluster, images::derive_image};

const HOME: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/comparison");
const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/compose.md");
const COMPOSE: &str = "/var/cache/swarmlet-tests/compose/bin/docker-compose";
const ETCD: &str = "/var/cache/swarmlet-tests/etcd/usr/bin";

/// Chooses files by parts of their names, with commas between them.
const CHOICE: &str = "SWARMLET_COMPARE";

/// Files that run at the same time. They mostly wait, but an engine has addresses for only 30 networks.
const AT_ONCE: usize = 8;

/// More than the limits in the script `run` together.
const FILE_LIMIT: Duration = Duration::from_secs(420);

#[test]
fn containers_see_the_same_as_under_compose() -> Result<()> {
    let files = chosen("files")?;
    if files.is_empty() {
        return Ok(());
    }
    install("compose")?;
    let cluster = Cluster::without_swarm()?;
    let printer = [Ipv4Addr::new(192, 0, 2, 9)];
    let _names = NameServer::start(cluster.hosts.client(), "printer.office.test", &printer)?;
    compare(&cluster, &files)
}

#[test]
fn applications_work_as_under_compose() -> Result<()> {
    let files = chosen("applications")?;
    if files.is_empty() {
        return Ok(());
    }
    install("compose")?;
    install("etcd")?;
    let cluster = Cluster::with_programs()?;
    let programs = format!("{ETCD}/.");
    for host in cluster.hosts.iter() {
        derive_image(host, ("programs", "etcd"), (&programs, "/usr/bin"), &[])?;
    }
    compare(&cluster, &files)
}

fn install(program: &str) -> Result<()> {
    let script = Path::new(HOME).join("install");
    let status = Command::new(&script).arg(program).status()?;
    ensure!(status.success(), "{} {program}: {status}", script.display());
    Ok(())
}

/// The files of a directory that [`CHOICE`] selects. The choice may leave one of the two directories empty.
fn chosen(directory: &str) -> Result<Vec<PathBuf>> {
    let choice = env::var(CHOICE).unwrap_or_default();
    let mut files = Vec::new();
    for directory in ["files", "applications"] {
        for entry in fs::read_dir(Path::new(HOME).join(directory))? {
            files.push(entry?.path());
        }
    }
    files.retain(|file| choice.split(',').any(|part| name(file).contains(part)));
    ensure!(!files.is_empty(), "{CHOICE}={choice} selects no file");
    files.retain(|file| file.parent().is_some_and(|it| it.ends_with(directory)));
    files.sort();
    eprintln!("{} of {directory} selected", files.len());
    Ok(files)
}

fn name(file: &Path) -> String {
    let stem = file.file_stem().unwrap_or_default();
    stem.to_string_lossy().into_owned()
}

fn compare(cluster: &Cluster, files: &[PathBuf]) -> Result<()> {
    for host in cluster.hosts.iter() {
        host.run(format!("{HOME}/make-image"), &[])?.success()?;
    }
    // Later tests use the same hosts, so each has its own directory.
    let kind = name(files[0].parent().context("a file without a directory")?);
    let hosts = cluster.hosts[0].namespace().directory();
    let directory = hosts.join(format!("comparison-{kind}"));
    let compose = run_all(cluster, "compose", files, &directory)?;
    cluster.make_swarm(1)?;
    let swarmlet = run_all(cluster, "swarmlet", files, &directory)?;

    let manual = fs::read_to_string(MANUAL)?;
    let mut failed = Vec::new();
    for ((file, compose), swarmlet) in files.iter().zip(&compose).zip(&swarmlet) {
        let faults = verdict::faults(&fs::read_to_string(file)?, compose, swarmlet, &manual);
        if !faults.is_empty() {
            eprintln!("=== {}\n{}", file.display(), faults.join("\n"));
            eprintln!("--- Compose:\n{compose}--- swarmlet:\n{swarmlet}");
            failed.push(format!("{}: {}", name(file), faults.join("\n    ")));
        }
    }
    let seen = compose.iter().flat_map(|output| verdict::seen(output));
    eprintln!("{} files, {} observations", files.len(), seen.count());
    ensure!(failed.is_empty(), "differences:\n{}", failed.join("\n"));
    Ok(())
}

/// Runs the files on one side. Returns the output for each, or the reason why it has none.
fn run_all(
    cluster: &Cluster,
    side: &str,
    files: &[PathBuf],
    directory: &Path,
) -> Result<Vec<String>> {
    let compose = format!("COMPOSE={COMPOSE}");
    let swarmlet = format!("SWARMLET={}", swarmlet_binary()?.display());
    let (script, directory) = (format!("{HOME}/run"), directory.display().to_string());
    let run = |file: &Path| {
        let file = file.display().to_string();
        let words: [&str; 6] = [&compose, &swarmlet, &script, side, &file, &directory];
        match cluster.hosts[0].run_within(FILE_LIMIT, "env", &words) {
            Ok(output) => output.stdout + &output.stderr,
            Err(error) => format!("{error:#}\nhost seen script => failed\n"),
        }
    };
    let started = Instant::now();
    let mut outputs = vec![String::new(); files.len()];
    let open = Mutex::new(files.iter().zip(&mut outputs));
    let next = || open.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some((file, output)) = next() {
                    *output = run(file);
                }
            });
        }
    });
    eprintln!("{side}: {:.1} s", started.elapsed().as_secs_f64());
    Ok(outputs)
}
