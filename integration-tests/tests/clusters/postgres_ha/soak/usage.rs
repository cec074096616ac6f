//! Memory, descriptors and disks of the node that is never restarted, and the volumes of the members.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Pid, resident_bytes};

use crate::postgres_ha::database::Database;

/// The relay closes a link that has been idle for ten minutes. One that stays longer counts as a leak.
const LINK_IDLE_LIMIT_MS: u64 = 660_000;

pub(super) struct Usage {
    processes: [Pid; 2],
    gauges: Vec<Gauge>,
}

struct Gauge {
    name: &'static str,
    value: u64,
    /// The allowed growth since the start.
    allowance: u64,
}

impl Usage {
    pub(super) fn measure(database: &Database) -> Result<Self> {
        let hosts = &database.cluster.hosts;
        let host = &hosts[0];
        let (daemon, balancer) = (host.daemon()?, host.balancer()?);
        let engine = |host: &Host| host.engine().socket().with_file_name("docker-root");
        let mut volumes = 0;
        for host in hosts.iter() {
            volumes = volumes.max(mebibytes(host, &engine(host).join("volumes"))?);
        }
        let links = recent_links(host)?;
        let timeline: u64 = database
            .query("SELECT timeline_id FROM pg_control_checkpoint()")?
            .parse()?;
        let gauges = [
            // The manager's caches and histories fill up, and it may become the leader.
            (
                "memory of the daemon, MiB",
                resident_bytes(daemon)? >> 20,
                64,
            ),
            (
                "memory of the balancer, MiB",
                resident_bytes(balancer)? >> 20,
                16,
            ),
            // Fewer than one for each failover of an hour.
            ("descriptors of the daemon", descriptors(daemon)?, 29),
            ("links of the balancer to other nodes", links, 256),
            (
                "other descriptors of the balancer",
                descriptors(balancer)?.saturating_sub(links),
                29,
            ),
            (
                "data directory, MiB",
                mebibytes(host, &host.data_directory())?,
                64,
            ),
            (
                "Docker's directory, MiB",
                mebibytes(host, &engine(host))?,
                64,
            ),
            // PostgreSQL keeps up to 1.25 GiB of WAL, and a file for each recent promotion. etcd keeps 0.4 GiB.
            (
                "volumes of the fullest host, MiB",
                volumes,
                1700 + 16 * timeline,
            ),
        ];
        let gauges = gauges.map(|(name, value, allowance)| Gauge {
            name,
            value,
            allowance,
        });
        Ok(Self {
            processes: [daemon, balancer],
            gauges: gauges.into(),
        })
    }
}

/// Compares the last sample with the first.
pub(super) fn check(samples: &[Usage]) -> Result<()> {
    let (first, last) = samples.first().zip(samples.last()).context("no sample")?;
    ensure!(
        first.processes == last.processes,
        "the daemon or the balancer of the first host has restarted"
    );
    for (first, last) in first.gauges.iter().zip(&last.gauges) {
        let (name, limit) = (first.name, first.value + last.allowance);
        ensure!(
            last.value <= limit,
            "{name}: {} is over {limit}",
            last.value
        );
    }
    Ok(())
}

/// Each gauge with its values at the start and after each round.
pub(super) fn rows(samples: &[Usage]) -> impl Iterator<Item = (&'static str, String)> {
    let gauges = samples.iter().take(1).flat_map(|first| &first.gauges);
    gauges.enumerate().map(|(index, gauge)| {
        let values = samples
            .iter()
            .map(|sample| sample.gauges[index].value.to_string());
        (gauge.name, Vec::from_iter(values).join(", "))
    })
}

fn descriptors(process: Pid) -> Result<u64> {
    Ok(fs::read_dir(format!("/proc/{}/fd", process.as_raw_nonzero()))?.count() as u64)
}

/// The clients that have waited for a primary connect at once, and each leaves a link in the relay's pool.
fn recent_links(host: &Host) -> Result<u64> {
    let words = [
        "-HOnti",
        "state",
        "established",
        "sport = 2374 or dport = 2374",
    ];
    let links = host.run("ss", &words)?.success()?;
    // `ss` leaves out a time of zero.
    let idle_ms = |link: &str| {
        link.split(' ')
            .find_map(|word| word.strip_prefix("lastsnd:")?.parse::<u64>().ok())
    };
    let recent = links
        .lines()
        .filter(|link| idle_ms(link).unwrap_or(0) < LINK_IDLE_LIMIT_MS);
    Ok(recent.count() as u64)
}

fn mebibytes(host: &Host, path: &Path) -> Result<u64> {
    // `du` fails if a file vanishes meanwhile, but still prints the sum.
    let output = host.run("du", &["-smx", &path.to_string_lossy()])?;
    let size = output.stdout.split('\t').next().unwrap_or_default();
    size.parse().with_context(|| format!("{output:?}"))
}
