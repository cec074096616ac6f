//! Decides when a node kills a container because its host has no memory left, and which one.
//!
//! The kernel's OOM killer acts only when it can free no page. A host without swap first drops the code of its programs and
//! reads it again, for minutes. It answers nothing meanwhile, and its tasks count as lost. So the node makes the kernel's
//! choice earlier.
//!
//! Little available memory alone kills nothing: a host may live like that for months, for instance with the cache of ZFS.
//! Its processes must also spend most of their time waiting for memory.
//!
//! Unlike the kernel, the node compares whole containers and process trees, and knows the reservations of tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::diagnosis::memory::low_memory_threshold;

/// Starting a container on a full host stalls it for a moment, and needs no kill.
const STALL_PERIOD: Duration = Duration::from_secs(2);

/// The engine needs this time to unmount what a killed container had in memory.
const PAUSE_AFTER_KILL: Duration = Duration::from_secs(5);

/// Real process trees have a few dozen levels.
const MAX_TREE_DEPTH: usize = 256;

/// The kernel never kills a process with this adjustment.
const EXEMPT: i32 = -1000;

/// The memory of a host at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemorySample {
    /// On a monotonic clock.
    pub at: Duration,
    /// Without swap.
    pub total_bytes: u64,
    /// With free swap.
    pub available_bytes: u64,
    /// How long processes have waited for memory since the host started. `None` if the kernel does not measure it.
    pub stalled: Option<Duration>,
}

impl MemorySample {
    /// Whether so little is available that the host may be exhausted.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.available_bytes < self.threshold_bytes()
    }

    /// The warning of `doctor` comes at twice this amount.
    fn threshold_bytes(&self) -> u64 {
        low_memory_threshold(self.total_bytes) / 2
    }

    /// Whether the host was exhausted for the whole time since an earlier sample.
    fn is_exhausted_since(&self, earlier: &Self) -> bool {
        let available_bytes = self.available_bytes.max(earlier.available_bytes);
        match self.stalled.zip(earlier.stalled) {
            Some((now, then)) => {
                available_bytes < self.threshold_bytes()
                    && now.saturating_sub(then) >= self.at.saturating_sub(earlier.at) / 2
            }
            // So little does not hold the code of the engine and the daemon.
            None => available_bytes < self.threshold_bytes() / 2,
        }
    }
}

/// Follows the samples of a host.
#[derive(Debug, Default)]
pub struct MemoryPressure {
    previous: Option<MemorySample>,
    exhausted_since: Option<Duration>,
    paused_until: Duration,
}

impl MemoryPressure {
    /// Records a sample, and returns whether a container should be killed now.
    pub fn needs_eviction(&mut self, sample: MemorySample) -> bool {
        let previous = self.previous.replace(sample);
        self.exhausted_since = previous
            .filter(|previous| sample.is_exhausted_since(previous))
            .map(|previous| self.exhausted_since.unwrap_or(previous.at));
        let has_lasted = |since| sample.at.saturating_sub(since) >= STALL_PERIOD;
        sample.at >= self.paused_until && self.exhausted_since.is_some_and(has_lasted)
    }

    /// Records a kill, after which the host gets time to recover.
    pub fn note_eviction(&mut self, at: Duration) {
        self.paused_until = at + PAUSE_AFTER_KILL;
    }
}

/// A running container of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EvictionCandidate {
    /// The memory of all its processes, and of its files in memory.
    pub memory_bytes: u64,
    /// Zero without a reservation.
    pub reserved_bytes: u64,
    /// In thousandths of the host's memory, as in proc_pid_oom_score_adj(5).
    pub oom_score_adj: i32,
}

/// A process of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostProcess {
    /// Zero for the first process.
    pub parent: u32,
    /// The memory that no other process shares.
    pub memory_bytes: u64,
}

/// The memory of the largest process tree without a process of `own`, such as a build or a container outside of swarmlet.
///
/// `own` are the daemon and the processes of tasks. Their ancestors, such as init, run unrelated programs, so each of them
/// counts alone, and its other children begin separate trees.
#[must_use]
pub fn largest_other_tree(processes: &BTreeMap<u32, HostProcess>, own: &BTreeSet<u32>) -> u64 {
    // The list is not read at one moment, so it may have a cycle.
    let lineage = |pid: u32| {
        let parent = |pid: &u32| Some(processes.get(pid)?.parent).filter(|parent| *parent != 0);
        std::iter::successors(Some(pid), parent).take(MAX_TREE_DEPTH)
    };
    let shared: BTreeSet<u32> = own.iter().flat_map(|&pid| lineage(pid)).collect();
    let mut trees = BTreeMap::<u32, u64>::new();
    for (&pid, process) in processes.iter().filter(|(pid, _)| !own.contains(pid)) {
        let root = lineage(pid).take_while(|pid| !shared.contains(pid)).last();
        *trees.entry(root.unwrap_or(pid)).or_default() += process.memory_bytes;
    }
    trees.into_values().max().unwrap_or_default()
}

/// The position of the container to kill: the one with the highest score, by the kernel's formula. Containers within their
/// reservations count only if there is no other.
///
/// `largest_other_bytes` is the memory of the largest container or process tree that belongs to no task. If that has caused the
/// shortage, it would also take the memory of each killed container, so there is no victim.
#[must_use]
pub fn choose_victim(
    host: &MemorySample,
    candidates: &[EvictionCandidate],
    largest_other_bytes: u64,
) -> Option<usize> {
    let score = |candidate: &EvictionCandidate| {
        let adjustment = i128::from(candidate.oom_score_adj) * i128::from(host.total_bytes) / 1000;
        i128::from(candidate.memory_bytes) + adjustment
    };
    let exceeds = |candidate: &EvictionCandidate| candidate.memory_bytes > candidate.reserved_bytes;
    let mut killable: Vec<_> = candidates.iter().enumerate().collect();
    killable.retain(|(_, candidate)| candidate.oom_score_adj > EXEMPT);
    if killable.iter().any(|(_, candidate)| exceeds(candidate)) {
        killable.retain(|(_, candidate)| exceeds(candidate));
    }
    let largest_bytes = killable.iter().map(|(_, found)| found.memory_bytes).max()?;
    if largest_other_bytes > largest_bytes.max(host.threshold_bytes()) {
        return None;
    }
    let (position, _) = killable
        .into_iter()
        .max_by_key(|(_, candidate)| score(candidate))?;
    Some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(second: u64, available_mib: u64, stalled_ms: Option<u64>) -> MemorySample {
        MemorySample {
            at: Duration::from_secs(second),
            total_bytes: 1000 << 20,
            available_bytes: available_mib << 20,
            stalled: stalled_ms.map(Duration::from_millis),
        }
    }

    /// Each second has its available MiB and its milliseconds of waiting. Returns the seconds with a kill.
    fn kills(seconds: &[(u64, Option<u64>)]) -> Vec<u64> {
        let (mut pressure, mut stalled_ms, mut kills) = (MemoryPressure::default(), 0, Vec::new());
        for (second, &(available_mib, waited_ms)) in (0..).zip(seconds) {
            stalled_ms += waited_ms.unwrap_or_default();
            let sample = sample(second, available_mib, waited_ms.map(|_| stalled_ms));
            if pressure.needs_eviction(sample) {
                pressure.note_eviction(sample.at);
                kills.push(second);
            }
        }
        kills
    }

    #[test]
    fn a_host_that_stalls_without_memory_loses_one_container_at_a_time() {
        assert_eq!(kills(&[(63, Some(500)); 13]), [2, 7, 12]);
        assert_eq!(kills(&[(31, None); 3]), [2]);
        let (full, free) = ((5, Some(900)), (500, Some(0)));
        assert_eq!(
            kills(&[free, full, full, full, full, full, free, free, free]),
            [3]
        );
    }

    #[test]
    fn a_host_that_still_works_loses_nothing() {
        for second in [(1, Some(499)), (64, Some(1000)), (32, None)] {
            assert_eq!(kills(&[second; 20]), [0; 0], "{second:?}");
        }
        let (stalls, works) = ((5, Some(900)), (5, Some(100)));
        assert_eq!(kills(&[works, stalls].repeat(10)), [0; 0]);
    }

    #[test]
    fn one_late_sample_is_enough_for_a_kill() {
        let mut pressure = MemoryPressure::default();
        assert!(!pressure.needs_eviction(sample(0, 5, Some(0))));
        assert!(pressure.needs_eviction(sample(9, 5, Some(8000))));
    }

    #[test]
    fn the_victim_has_the_highest_score_unless_another_process_is_the_cause() {
        let cases: [(&[_], u64, _); 9] = [
            (&[(10, 0), (700, 0), (200, 0)], 40, Some(1)),
            (&[(500, -400), (200, 0)], 40, Some(1)),
            (&[(700, 0), (10, 1000)], 100, Some(1)),
            (&[(900, -1000), (10, -999)], 40, Some(1)),
            (&[(900, -1000)], 40, None),
            (&[], 40, None),
            (&[(200, 0), (10, 1000)], 201, None),
            (&[(3, 0), (4, 0)], 64, Some(1)),
            (&[(3, 0), (4, 0)], 65, None),
        ];
        for (containers, other_mib, expected) in cases {
            let candidate = |&(mib, oom_score_adj): &(u64, i32)| EvictionCandidate {
                memory_bytes: mib << 20,
                reserved_bytes: 0,
                oom_score_adj,
            };
            let candidates: Vec<_> = containers.iter().map(candidate).collect();
            let victim = choose_victim(&sample(0, 5, None), &candidates, other_mib << 20);
            assert_eq!(victim, expected, "{containers:?}, others: {other_mib} MiB");
        }
    }

    #[test]
    fn a_container_within_its_reservation_goes_last() {
        let cases: [(&[_], u64, _); 6] = [
            (&[(700, 700, 0), (100, 0, 0)], 40, Some(1)),
            (&[(701, 700, 0), (100, 0, 0)], 40, Some(0)),
            (&[(700, 700, 1000), (100, 50, -999)], 40, Some(1)),
            (&[(100, 200, 0), (700, 700, 0), (9, 0, -1000)], 40, Some(1)),
            (&[(700, 700, 0), (100, 0, 0)], 101, None),
            (&[(300, 700, 0)], 605, None),
        ];
        for (containers, other_mib, expected) in cases {
            let candidate =
                |&(mib, reserved_mib, oom_score_adj): &(u64, u64, i32)| EvictionCandidate {
                    memory_bytes: mib << 20,
                    reserved_bytes: reserved_mib << 20,
                    oom_score_adj,
                };
            let candidates: Vec<_> = containers.iter().map(candidate).collect();
            let victim = choose_victim(&sample(0, 5, None), &candidates, other_mib << 20);
            assert_eq!(victim, expected, "{containers:?}, others: {other_mib} MiB");
        }
    }

    #[test]
    fn other_processes_count_as_trees() {
        // Init, the daemon, and a shim with a task.
        let base = [(1, 0, 10), (2, 1, 500), (3, 1, 5), (4, 3, 300)];
        let cases: [(&[_], u64); 5] = [
            (&[], 10),
            (&[(5, 1, 5), (6, 5, 150), (7, 5, 150), (8, 7, 300)], 605),
            (&[(5, 1, 150), (6, 1, 200), (7, 3, 100)], 200),
            (&[(5, 2, 20), (6, 5, 20), (7, 2, 30)], 40),
            (&[(5, 6, 20), (6, 5, 20), (7, 99, 30), (8, 7, 30)], 60),
        ];
        for (others, expected) in cases {
            let process = |&(pid, parent, memory_bytes): &(u32, u32, u64)| {
                (
                    pid,
                    HostProcess {
                        parent,
                        memory_bytes,
                    },
                )
            };
            let processes = base.iter().chain(others).map(process).collect();
            assert_eq!(
                largest_other_tree(&processes, &[2, 4].into()),
                expected,
                "{others:?}"
            );
        }
    }
}
