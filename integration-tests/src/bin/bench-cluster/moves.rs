//! Compares `volume move` with `tar | tar` between the same hosts.
//!
//! The first host is the manager, and the volume moves between the other two, so its data takes both hops. `tar` sends
//! over one TCP connection without encryption. Both copies end with the data on the disk.

use std::{
    fmt::Write as _,
    fs,
    net::{TcpListener, TcpStream},
    os::fd::OwnedFd,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use swarmlet_integration_tests::{
    Host, Hosts,
    bench::{Summary, resident_bytes},
    swarmlet_binary,
    volume_disk::{self, directory},
    wait_until,
};

use crate::system::LIMIT;

const FILE_BYTES: usize = 20_000;
const FILES_PER_DIRECTORY: usize = 500;
const COPY_LIMIT: Duration = Duration::from_secs(1800);

/// Measures the rounds, and returns the report.
pub(crate) fn measure(hosts: &Hosts, files: usize, rounds: u32) -> Result<String> {
    hosts.iter().try_for_each(volume_disk::mount)?;
    begin(hosts)?;
    fill(&directory(&hosts[1], "data"), files)?;
    let mut text = format!(
        "# A move of {files} files of {FILE_BYTES} bytes\n\n\
         | round | `tar \\| tar` | `volume move` | ratio | added memory: manager, source, target |\n|---|---|---|---|---|\n"
    );
    let mut ratios = Vec::new();
    for round in 0..rounds as usize {
        let (from, to) = (&hosts[1 + round % 2], &hosts[2 - round % 2]);
        let plain = tar(from, to)?.as_secs_f64();
        let (took, added) = relocate([&hosts[0], from, to])?;
        let (took, added) = (
            took.as_secs_f64(),
            added.map(|it| format!("{} MB", it / 1_000_000)),
        );
        let (number, ratio, added) = (round + 1, took / plain, added.join(", "));
        writeln!(
            text,
            "| {number} | {plain:.1} s | {took:.1} s | {ratio:.2} | {added} |"
        )?;
        ratios.push(ratio);
        let remove = ["volume", "rm", "--node", from.name(), "data"];
        hosts[0]
            .run_within(COPY_LIMIT, swarmlet_binary()?, &remove)?
            .success()?;
    }
    let median = Summary::of(ratios).context("no round")?.median;
    writeln!(text, "\nMedian ratio: {median:.2}.")?;
    Ok(text)
}

/// One manager, two workers, and a service with the volume on the first worker.
fn begin(hosts: &Hosts) -> Result<()> {
    let run = |words: &str| {
        hosts[0]
            .swarmlet(&Vec::from_iter(words.split(' ')))?
            .success()
    };
    let address = hosts[0].address();
    run(&format!("init --advertise-addr {address}"))?;
    let (token, manager) = (run("join-token --quiet worker")?, format!("{address}:2377"));
    for host in hosts.iter().skip(1) {
        host.swarmlet(&["join", "--token", token.trim(), &manager])?
            .success()?;
    }
    wait_until(LIMIT, "three ready nodes", || {
        Ok((run("node ls")?.matches("Ready").count() == 3).then_some(()))
    })?;
    let constraint = format!("node.hostname=={}", hosts[1].name());
    run(&format!(
        "service create --no-resolve-image --name db --mount source=data,target=/data --constraint {constraint} whoami"
    ))?;
    run(&format!("service update --constraint-rm {constraint} db")).map(drop)
}

fn fill(top: &Path, files: usize) -> Result<()> {
    let content: Vec<u8> = (0..FILE_BYTES).map(|at| (at * at % 251) as u8).collect();
    for number in 0..files {
        let directory = top.join((number / FILES_PER_DIRECTORY).to_string());
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(number.to_string()), &content)?;
    }
    Ok(())
}

fn tar(from: &Host, to: &Host) -> Result<Duration> {
    to.docker(&["volume", "create", "plain"])?.success()?;
    let (source, target, own) = (
        directory(from, "data"),
        directory(to, "plain"),
        to.address(),
    );
    let panicked = |_| anyhow!("a thread panicked");
    let listener = to.namespace().thread(move || TcpListener::bind((own, 0)))?;
    let listener = listener.join().map_err(panicked)???;
    let address = listener.local_addr()?;
    let sender = from
        .namespace()
        .thread(move || TcpStream::connect(address))?;
    let (sender, (receiver, _)) = (sender.join().map_err(panicked)???, listener.accept()?);
    rustix::fs::sync();
    let began = Instant::now();
    let mut pack = from.command("tar");
    pack.args(["-cf", "-", "-C"]).arg(source).arg(".");
    let mut packing = pack.stdout(OwnedFd::from(sender)).spawn()?;
    // It keeps the connection open.
    drop(pack);
    let mut unpack = to.command("tar");
    unpack
        .args(["-xBf", "-", "--numeric-owner", "-C"])
        .arg(&target);
    let unpacked = unpack.stdin(OwnedFd::from(receiver)).status()?;
    drop(unpack);
    ensure!(
        packing.wait()?.success() && unpacked.success(),
        "tar has failed"
    );
    rustix::fs::syncfs(fs::File::open(&target)?)?;
    let took = began.elapsed();
    to.docker(&["volume", "rm", "plain"])?.success()?;
    rustix::fs::sync();
    Ok(took)
}

/// The duration of the command, and how much the memory of each daemon grew at most.
fn relocate(parties: [&Host; 3]) -> Result<(Duration, [u64; 3])> {
    let [manager, _, target] = parties;
    let words = ["volume", "move", "--no-wait", "data", target.name()];
    let program = swarmlet_binary()?;
    let (took, added) = watched(parties, || {
        manager
            .run_within(COPY_LIMIT, program, &words)?
            .success()
            .map(drop)
    })?;
    wait_until(LIMIT, "the task on the target", || {
        let running = target.docker(&["ps", "--quiet"])?.success()?;
        Ok((!running.trim().is_empty()).then_some(()))
    })?;
    Ok((took, added))
}

/// The duration of the work, and how much the memory of each daemon grew at most.
pub(crate) fn watched(
    nodes: [&Host; 3],
    work: impl FnOnce() -> Result<()> + Send,
) -> Result<(Duration, [u64; 3])> {
    let daemons = [nodes[0].daemon()?, nodes[1].daemon()?, nodes[2].daemon()?];
    let resident = || daemons.map(|pid| resident_bytes(pid).unwrap_or(0));
    let (before, mut added, began) = (resident(), [0; 3], Instant::now());
    thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            for (index, now) in resident().into_iter().enumerate() {
                added[index] = now.saturating_sub(before[index]).max(added[index]);
            }
            thread::sleep(Duration::from_millis(20));
        }
        work.join().map_err(|_| anyhow!("a thread panicked"))?
    })?;
    Ok((began.elapsed(), added))
}
