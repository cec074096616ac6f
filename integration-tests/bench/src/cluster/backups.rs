//! Compares a scheduled live backup of a changed volume with a full one.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use swarmlet_integration_tests::volume_disk::{self, directory};
use swarmlet_integration_tests::{Host, Hosts, swarmlet_binary};

use super::moves::begin;
use crate::nodes;
use crate::report::Subject;
use crate::session::{Comparison, Session};
use crate::table::Figure;

pub(super) const SUBJECT: Subject = Subject {
    name: "backups",
    title: "A live backup of changes compared with a full one",
    method: "## How it is measured\n\n\
        The volume is on a worker, and the manager writes to a directory. The files have random content, and 100 of them are \
        rewritten before each backup. Memory is the peak of the whole daemon during the backup.\n",
};

const FULL: &str = "full";
const DIFFERENCE: &str = "difference";
const BACKUP_LIMIT: Duration = Duration::from_secs(3600);

pub(super) fn measure(session: &mut Session, hosts: &Hosts, files: usize) -> Result<()> {
    hosts.iter().try_for_each(volume_disk::mount)?;
    begin(hosts)?;
    let run = |words: &str| nodes::swarmlet(&hosts[0], words);
    hosts[0].docker(&["volume", "create", "sets"])?.success()?;
    run("service update --label-add swarmlet.backup.data=live db")?;
    run(&format!(
        "cluster update --backup-keep 1 --backup-to {}",
        directory(&hosts[0], "sets").display()
    ))?;
    back_up(hosts)?;
    let data = directory(&hosts[1], "data");
    for (name, added, bytes) in [
        ("backup", 0..files, 20_000),
        ("backup-tenfold", files..10 * files, 100),
    ] {
        let comparison = Comparison {
            name,
            about: &format!(
                "{} files, of which the last {} have {bytes} bytes.",
                added.end,
                added.len()
            ),
            rows: &[FULL, DIFFERENCE],
            ratios: &[(DIFFERENCE, FULL)],
            rounds: session.few_rounds(),
        };
        fill(&data, added, bytes)?;
        let mut has_base = false;
        session.compare(&comparison, |row| {
            if row == FULL || !has_base {
                run("cluster backup-key --rotate")?;
            }
            if row == DIFFERENCE && !has_base {
                back_up(hosts)?;
            }
            has_base = true;
            fill(&data, 0..100, 20_000)?;
            back_up(hosts)
        })?;
    }
    Ok(())
}

fn fill(top: &Path, numbers: std::ops::Range<usize>, bytes: u64) -> Result<()> {
    let random = File::open("/dev/urandom")?;
    for number in numbers {
        let directory = top.join((number / 500).to_string());
        fs::create_dir_all(&directory)?;
        io::copy(
            &mut (&random).take(bytes),
            &mut File::create(directory.join(format!("upload-{number}.jpg")))?,
        )?;
    }
    rustix::fs::sync();
    Ok(())
}

fn back_up(hosts: &Hosts) -> Result<Vec<(Figure, f64)>> {
    let proc = |host: &Host, file: &str| anyhow::Ok(format!("/proc/{}/{file}", host.daemon()?));
    for host in hosts.iter() {
        // This resets the peak.
        fs::write(proc(host, "clear_refs")?, "5")?;
    }
    let began = Instant::now();
    hosts[0]
        .run_within(
            BACKUP_LIMIT,
            swarmlet_binary()?,
            &["cluster", "backups", "run"],
        )?
        .success()?;
    let seconds = began.elapsed().as_secs_f64();
    let sizes = nodes::swarmlet(&hosts[0], "cluster backups ls --format {{.Bytes}}")?;
    let written: f64 = sizes.lines().last().context("there is no set")?.parse()?;
    let peak = |host: &Host| {
        let status = fs::read_to_string(proc(host, "status")?)?;
        let mut words = status
            .split_whitespace()
            .skip_while(|word| *word != "VmHWM:");
        anyhow::Ok(words.nth(1).context("there is no peak")?.parse::<f64>()? * 1024.0 / 1e6)
    };
    Ok(vec![
        (Figure::Compared("seconds"), seconds),
        (Figure::Shown("written, MB"), written / 1e6),
        (Figure::Shown("manager, MB"), peak(&hosts[0])?),
        (Figure::Shown("worker, MB"), peak(&hosts[1])?),
    ])
}
