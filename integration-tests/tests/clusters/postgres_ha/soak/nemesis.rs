//! Two sources of faults: one takes the primary's host away, and the other chooses any fault and any host.
//!
//! The seed fixes their choices, but not the timing, and so not where the primary is.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Write,
    path::Path,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Dice, Host};

use super::fault::{Effect, Fault};
use crate::postgres_ha::{
    clients::{now, time_of_day},
    database::Database,
};

/// Patroni needs about 25 s. If the other fault prevents a failover, the host returns after this time.
const FAILOVER_LIMIT: Duration = Duration::from_secs(60);

/// How long the next loss waits for three members. After that, it hits a database that is still recovering.
const RESPITE: Duration = Duration::from_secs(40);

pub(super) struct Nemesis<'a> {
    database: &'a Database,
    timeline: File,
    losses: Dice,
    others: Dice,
    /// A host has one fault at a time.
    hosts: BTreeMap<&'a str, Mutex<()>>,
    counts: Mutex<BTreeMap<String, u64>>,
    failovers: AtomicU64,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(database: &'a Database, seed: u64, directory: &Path) -> Result<Self> {
        let hosts = database.cluster.hosts.iter();
        Ok(Self {
            database,
            timeline: File::create(directory.join("timeline.log"))?,
            losses: Dice::new(seed),
            others: Dice::new(!seed),
            hosts: hosts.map(|host| (host.name(), Mutex::default())).collect(),
            counts: Mutex::default(),
            failovers: AtomicU64::default(),
        })
    }

    /// Returns when the last faults have ended.
    pub(super) fn run_until(&self, end: Instant) -> Result<()> {
        let repeat = |step: fn(&Self) -> Result<()>| {
            while Instant::now() < end {
                step(self)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let losses = scope.spawn(|| repeat(Self::lose_the_primary));
            repeat(Self::hit_any_host).and(losses.join().unwrap())
        })
    }

    /// Each run has at least this outage of the destination, during a failover.
    pub(super) fn lose_the_destination(&self) -> Result<()> {
        let (host, lost) = (&self.database.cluster.hosts[0], std::sync::OnceLock::new());
        self.inject(Fault::DestinationOutage, host, host, || {
            _ = lost.get_or_init(|| self.lose_the_primary())
        })?;
        lost.into_inner().unwrap_or(Ok(()))
    }

    /// All hosts lose power at the same moment, and boot.
    pub(super) fn cut_all_power(&self) -> Result<()> {
        let cluster = &self.database.cluster;
        let hosts: Vec<_> = cluster.hosts.iter().collect();
        self.record("begin PowerCut of all hosts")?;
        cluster.hosts.cut_power(&hosts)?;
        hosts.iter().try_for_each(|host| cluster.power_on(host))?;
        let mut counts = self.counts.lock().unwrap();
        *counts
            .entry("PowerCut of all hosts".to_owned())
            .or_default() += 1;
        self.record("end   PowerCut of all hosts")
    }

    /// Adds a line to the timeline, with the time in UTC as in the logs.
    pub(super) fn record(&self, event: &str) -> Result<()> {
        let line = format!("{} {event}\n", time_of_day(now()));
        eprint!("{line}");
        Ok((&self.timeline).write_all(line.as_bytes())?)
    }

    pub(super) fn failovers(&self) -> u64 {
        self.failovers.load(Ordering::Relaxed)
    }

    pub(super) fn summary(&self) -> String {
        let counts = self.counts.lock().unwrap();
        let parts = Vec::from_iter(counts.iter().map(|(name, count)| format!("{name} {count}")));
        format!("{}: {}", counts.values().sum::<u64>(), parts.join(", "))
    }

    fn lose_the_primary(&self) -> Result<()> {
        let database = self.database;
        let streaming = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'";
        poll(RESPITE, || {
            database.query(streaming).is_ok_and(|count| count == "2")
                && database.check_successor().is_ok()
        });
        thread::sleep(self.losses.seconds(0, 2));
        let Ok(old) = database.primary() else {
            return Ok(());
        };
        let Ok(_turn) = self.hosts[old.host.name()].try_lock() else {
            return Ok(());
        };
        let is_replaced = || database.primary().is_ok_and(|new| new.name != old.name);
        let fault = *self.losses.choose(&Fault::HOST_LOSSES);
        let extra_time = self.losses.seconds(0, 4);
        self.record(&format!(
            "the primary is {} on {}",
            old.name,
            old.host.name()
        ))?;
        self.inject(fault, old.host, old.host, || {
            if poll(FAILOVER_LIMIT, is_replaced) {
                self.failovers.fetch_add(1, Ordering::Relaxed);
                thread::sleep(extra_time);
            }
        })
    }

    fn hit_any_host(&self) -> Result<()> {
        let dice = &self.others;
        thread::sleep(dice.seconds(1, 10));
        let fault = *dice.choose(&Fault::ALL);
        let mut hosts: Vec<_> = self.database.cluster.hosts.iter().collect();
        let host = *dice.choose(&hosts[usize::from(fault.restarts_a_process())..]);
        hosts.retain(|other| other.name() != host.name());
        let (peer, duration) = (*dice.choose(&hosts), dice.seconds(2, 25));
        let Ok(_turn) = self.hosts[host.name()].try_lock() else {
            return Ok(());
        };
        self.inject(fault, host, peer, || thread::sleep(duration))
    }

    fn inject(&self, fault: Fault, host: &Host, peer: &Host, hold: impl Fn()) -> Result<()> {
        let mut kind = format!("{fault:?}");
        let name = match fault {
            Fault::UpdateDatabase
            | Fault::UpdateEtcd
            | Fault::Backup
            | Fault::DestinationOutage => kind.clone(),
            Fault::PartialCut => format!("{kind} {} {}", host.name(), peer.name()),
            _ => format!("{kind} {}", host.name()),
        };
        self.record(&format!("begin {name}"))?;
        let effect = fault.inject(self.database, host, peer, hold);
        match effect.context(name.clone())? {
            Effect::Done => self.record(&format!("end   {name}"))?,
            Effect::Refused(error) => {
                kind += " (failed)";
                self.record(&format!("end   {name}: {error:#}").replace('\n', " "))?;
            }
        }
        *self.counts.lock().unwrap().entry(kind).or_default() += 1;
        Ok(())
    }
}

/// Whether the condition held within `limit`. Unlike with `wait_until`, a miss is no failure.
fn poll(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if condition() {
            return true;
        }
        thread::sleep(Duration::from_secs(1));
    }
    false
}
