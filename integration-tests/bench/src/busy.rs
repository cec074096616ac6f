//! Decides whether the machine is idle enough for a result to be recorded.
//!
//! The measure is the processor time of all processes that are not part of the benchmark. The load average would not
//! do: it lags by a minute, and it includes the benchmark's own load.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use swarmlet_integration_tests::cleanup;

use crate::usage::TICK;

/// Other programs may use this share of one processor. An idle machine's services and a terminal need less.
const MOST_OTHERS: f64 = 0.2;

/// Rounds of one table that may be repeated. A machine that disturbs more rounds is busy.
const MOST_REPEATS: u32 = 3;

/// The check before a run. It is repeated, because the build that precedes a run leaves work behind.
const SAMPLE: Duration = Duration::from_millis(500);
const SAMPLES: u32 = 20;

const INIT: i32 = 1;
/// The parent of the kernel's threads. They process the benchmark's packets, so they do not count.
const KERNEL: i32 = 2;

/// What to do with a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Record,
    Repeat,
    Refuse,
}

/// Judges a round during which other programs used `others` processors.
pub(crate) fn judge(others: f64, repeated: u32) -> Verdict {
    match (is_busy(others), repeated < MOST_REPEATS) {
        (false, _) => Verdict::Record,
        (true, true) => Verdict::Repeat,
        (true, false) => Verdict::Refuse,
    }
}

pub(crate) fn is_busy(others: f64) -> bool {
    others > MOST_OTHERS
}

pub(crate) fn describe(others: f64) -> String {
    format!("other programs used {others:.2} processors, and at most {MOST_OTHERS} are allowed")
}

/// Fails unless the machine becomes idle within some seconds.
pub(crate) fn wait_for_idle() -> Result<()> {
    let mut others = 0.0;
    for _ in 0..SAMPLES {
        let watch = Watch::start()?;
        thread::sleep(SAMPLE);
        others = watch.others()?;
        if !is_busy(others) {
            return Ok(());
        }
    }
    bail!(
        "the machine is busy: {}; stop them, or use --trial",
        describe(others)
    )
}

/// Measures the processor use of other programs.
pub(crate) struct Watch {
    begun: Instant,
    before: BTreeMap<i32, u64>,
}

impl Watch {
    pub(crate) fn start() -> Result<Self> {
        Ok(Self {
            begun: Instant::now(),
            before: snapshot()?,
        })
    }

    /// The average number of processors that other programs have used since the start.
    pub(crate) fn others(&self) -> Result<f64> {
        let ticks = used(&self.before, &snapshot()?);
        Ok(ticks as f64 * TICK.div_duration_f64(self.begun.elapsed()))
    }
}

/// A process in `/proc/PID/stat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stat {
    parent: i32,
    ticks: u64,
    /// The time of the children that have ended. It reveals programs that start and end between two snapshots.
    reaped_ticks: u64,
}

fn snapshot() -> Result<BTreeMap<i32, u64>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let pid = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok());
        // A process may end at any time.
        let stat = || parse(&fs::read_to_string(entry.path().join("stat")).ok()?);
        all.extend(pid.and_then(|pid: i32| Some((pid, stat()?))));
    }
    let own = rustix::process::getpid().as_raw_nonzero().get();
    // Daemons and containers leave the tree of this process, but they belong to one of its runs.
    let mut members = BTreeSet::new();
    for entry in fs::read_dir(cleanup::runs_directory())
        .into_iter()
        .flatten()
    {
        let run = entry?.file_name().to_string_lossy().into_owned();
        if run.starts_with(&format!("{own}-")) {
            let found = cleanup::remaining(&run)?;
            members.extend(found.iter().map(|it| it.pid.as_raw_nonzero().get()));
        }
    }
    Ok(others(&all, own, &members))
}

fn parse(line: &str) -> Option<Stat> {
    // The name is in parentheses, and may itself contain parentheses and spaces.
    let fields: Vec<&str> = line.rsplit_once(") ")?.1.split(' ').collect();
    let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Stat {
        parent: fields.get(1)?.parse().ok()?,
        ticks: ticks(11)? + ticks(12)?,
        reaped_ticks: ticks(13)? + ticks(14)?,
    })
}

/// The ticks of each process that belongs neither to the benchmark nor to the kernel.
fn others(all: &BTreeMap<i32, Stat>, own: i32, members: &BTreeSet<i32>) -> BTreeMap<i32, u64> {
    let lineage = |pid: i32| {
        std::iter::successors(Some(pid), |pid| Some(all.get(pid)?.parent)).take(all.len() + 1)
    };
    // These inherit the benchmark's daemons, and then their times.
    let reapers: BTreeSet<i32> = lineage(own).chain([INIT]).collect();
    let is_other =
        |pid: i32| !lineage(pid).any(|it| it == own || it == KERNEL || members.contains(&it));
    let ticks = |pid: &i32, stat: &Stat| {
        stat.ticks
            + if reapers.contains(pid) {
                0
            } else {
                stat.reaped_ticks
            }
    };
    let found = all.iter().filter(|(pid, _)| is_other(**pid));
    found.map(|(pid, stat)| (*pid, ticks(pid, stat))).collect()
}

/// The ticks between two snapshots. The sums are compared, because the time of a process that ends moves to its parent.
fn used(before: &BTreeMap<i32, u64>, after: &BTreeMap<i32, u64>) -> u64 {
    let sum = |ticks: &BTreeMap<i32, u64>| ticks.values().sum::<u64>();
    sum(after).saturating_sub(sum(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disturbed_round_is_repeated_three_times_and_then_refused() {
        assert_eq!(judge(0.0, 0), Verdict::Record);
        assert_eq!(judge(0.2, 3), Verdict::Record);
        assert_eq!(judge(0.21, 0), Verdict::Repeat);
        assert_eq!(judge(1.0, 2), Verdict::Repeat);
        assert_eq!(judge(1.0, 3), Verdict::Refuse);
    }

    #[test]
    fn a_line_of_proc_is_read() {
        let line = "70 (a) b) S 7 70 70 0 -1 4194304 90 0 0 0 11 2 300 40 20 0 1 0 5";
        let expected = Stat {
            parent: 7,
            ticks: 13,
            reaped_ticks: 340,
        };
        assert_eq!(parse(line), Some(expected));
        assert_eq!(parse("70 (a) S 7"), None);
    }

    #[test]
    fn only_other_programs_count() {
        let (shell, own, client, daemon, task, worker, make) = (10, 11, 12, 20, 21, 30, 40);
        let parents = [
            (INIT, 0),
            (KERNEL, 0),
            (shell, INIT),
            (own, shell),
            (client, own),
            (daemon, INIT),
            (task, daemon),
            (worker, KERNEL),
            (make, shell),
        ];
        let stat = |(pid, parent)| {
            (
                pid,
                Stat {
                    parent,
                    ticks: 1,
                    reaped_ticks: 100,
                },
            )
        };
        let found = others(&parents.map(stat).into(), own, &[daemon].into());
        assert_eq!(found, [(INIT, 1), (shell, 1), (make, 101)].into());
    }

    #[test]
    fn a_process_that_ends_counts_only_with_its_new_time() {
        let before = [(40, 5), (41, 1_000)].into();
        assert_eq!(used(&before, &[(40, 1_012)].into()), 7);
        assert_eq!(used(&before, &[(40, 5), (41, 1_000), (42, 30)].into()), 30);
    }
}
