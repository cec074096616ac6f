//! Decides when a node kills a container because its host has no memory left, and which one.
//!
//! The kernel's OOM killer acts only when it can free no page. A host without swap first drops the code of its programs and
//! reads it again, for minutes. It answers nothing meanwhile, and its tasks count as lost. So the node makes the kernel's
//! choice earlier.
//!
//! Little available memory alone kills nothing: a host may live like that for months, for instance with the cache of ZFS.
//! Its processes must also spend most of their time waiting for memory.

use std::time::Duration;

use crate::diagnosis::memory::low_memory_threshold;

/// Starting a container on a full host stalls it for a moment, and needs no kill.
const STALL_PERIOD: Duration = Duration::from_secs(2);

/// The engine needs this time to unmount what a killed container had in memory.
const PAUSE_AFTER_KILL: Duration = Duration::from_secs(5);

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
    /// In thousandths of the host's memory, as in proc_pid_oom_score_adj(5).
    pub oom_score_adj: i32,
}

/// The position of the container to kill: the one with the highest score, by the kernel's formula.
///
/// `largest_other_bytes` is the memory of the largest process that belongs to no task. If that process has caused the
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
    let killable = || {
        let all = candidates.iter().enumerate();
        all.filter(|(_, candidate)| candidate.oom_score_adj > EXEMPT)
    };
    let largest_bytes = killable().map(|(_, found)| found.memory_bytes).max()?;
    if largest_other_bytes > largest_bytes.max(host.threshold_bytes()) {
        return None;
    }
    let (position, _) = killable().max_by_key(|(_, candidate)| score(candidate))?;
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
                oom_score_adj,
            };
            let candidates: Vec<_> = containers.iter().map(candidate).collect();
            let victim = choose_victim(&sample(0, 5, None), &candidates, other_mib << 20);
            assert_eq!(victim, expected, "{containers:?}, others: {other_mib} MiB");
        }
    }
}
