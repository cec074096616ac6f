//! Compares `volume move` with `tar | tar` between the same hosts.

use std::{
    fs,
    net::{TcpListener, TcpStream},
    os::fd::OwnedFd,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};
use swarmlet_integration_tests::{
    Host, Hosts, resident_bytes, swarmlet_binary,
    volume_disk::{self, directory},
    wait_until,
};

use super::system::LIMIT;
use crate::{
    nodes,
    report::Subject,
    session::{Comparison, Session},
    table::Figure,
};

pub(super) const SUBJECT: Subject = Subject {
    name: "moves",
    title: "The move of a volume compared with tar",
    method: "## How it is measured\n\n\
        The first host is the manager, and the volume moves between the other two, so its data takes both hops. `tar` \
        sends over one TCP connection without encryption. Both copies end with the data on the disk.\n",
};

const MOVE: &str = "volume move";
const TAR: &str = "tar";

const FILE_BYTES: usize = 20_000;
const FILES_PER_DIRECTORY: usize = 500;
const COPY_LIMIT: Duration = Duration::from_secs(1800);

pub(super) fn measure(session: &mut Session, hosts: &Hosts, files: usize) -> Result<()> {
    hosts.iter().try_for_each(volume_disk::mount)?;
    begin(hosts)?;
    fill(&directory(&hosts[1], "data"), files)?;
    let comparison = Comparison {
        name: "move",
        about: &format!(
            "{files} files of {FILE_BYTES} bytes. Memory is the growth of the daemons."
        ),
        rows: &[MOVE, TAR],
        ratios: &[(MOVE, TAR)],
        rounds: session.few_rounds(),
    };
    let (mut from, mut to) = (&hosts[1], &hosts[2]);
    session.compare(&comparison, |row| {
        let seconds = |took: Duration| vec![(Figure::Compared("seconds"), took.as_secs_f64())];
        if row == TAR {
            return tar(from, to).map(seconds);
        }
        let (took, added) = relocate([&hosts[0], from, to])?;
        let remove = ["volume", "rm", "--node", from.name(), "data"];
        hosts[0]
            .run_within(COPY_LIMIT, swarmlet_binary()?, &remove)?
            .success()?;
        (from, to) = (to, from);
        let mut sample = seconds(took);
        let parties = ["manager, MB", "source, MB", "target, MB"].map(Figure::Shown);
        sample.extend(
            parties
                .into_iter()
                .zip(added.map(|bytes| bytes as f64 / 1e6)),
        );
        Ok(sample)
    })
}

/// One manager, workers, and a service with the volume on the first worker.
pub(super) fn begin(hosts: &Hosts) -> Result<()> {
    nodes::form(&Vec::from_iter(hosts), "worker")?;
    let run = |words: &str| nodes::swarmlet(&hosts[0], words);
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
