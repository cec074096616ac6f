//! Measures what all programs of the host use, so that people see it next to what tasks reserve.

use std::fs;

use swarmlet_proto::v1::HostUse;

/// The number of processor times in `/proc/stat` that count. The later ones are contained in the first one.
const TIMES: usize = 8;

/// Positions of the times in which a processor waits.
const IDLE: [usize; 2] = [3, 4];

/// Measures from one call to the next.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    last: Option<Times>,
}

/// Processor times since the start of the host.
#[derive(Debug, Clone, Copy)]
struct Times {
    all: u64,
    idle: u64,
}

impl Meter {
    /// Begins a measurement.
    pub(crate) fn start() -> Self {
        let mut meter = Self::default();
        meter.read();
        meter
    }

    /// What the host uses; the processors since the last call. `None` if the kernel does not tell.
    pub(crate) fn read(&mut self) -> Option<HostUse> {
        let stat = fs::read_to_string("/proc/stat").ok()?;
        let memory = fs::read_to_string("/proc/meminfo").ok()?;
        self.measure(&stat, &memory)
    }

    fn measure(&mut self, stat: &str, memory: &str) -> Option<HostUse> {
        let now = times(stat)?;
        let last = self.last.replace(now)?;
        // The kernel may count the idle time of a processor down when it goes offline.
        let all = now.all.saturating_sub(last.all);
        let idle = now.idle.saturating_sub(last.idle).min(all);
        let cpu_permille = (1000 * (all - idle)).checked_div(all)?;
        let total = kibibytes(memory, "MemTotal:")?;
        let available = kibibytes(memory, "MemAvailable:")?;
        Some(HostUse {
            cpu_permille: u32::try_from(cpu_permille).ok()?,
            memory_bytes: total.saturating_sub(available) << 10,
            memory_total_bytes: total << 10,
        })
    }
}

/// The times of all processors together, from the first line of `/proc/stat`.
fn times(stat: &str) -> Option<Times> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let times = line.split_whitespace().take(TIMES).map(str::parse);
    let times: Vec<u64> = times.collect::<Result<_, _>>().ok()?;
    Some(Times {
        all: times.iter().sum(),
        idle: IDLE
            .iter()
            .filter_map(|&position| times.get(position))
            .sum(),
    })
}

pub(crate) fn kibibytes(memory: &str, name: &str) -> Option<u64> {
    let mut lines = memory.lines();
    let value = lines.find_map(|line| line.strip_prefix(name))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: &str = "MemTotal:  4000 kB\nMemFree:  10 kB\nMemAvailable:  1000 kB\n";

    #[test]
    fn busy_times_are_a_share_of_the_time_between_two_calls() {
        let mut meter = Meter::default();
        let first = "cpu  100 0 100 700 100 0 0 0 50 0\ncpu0 1 2 3\n";
        assert_eq!(meter.measure(first, MEMORY), None);
        // 400 more, of which 300 are idle or wait for a disk. The time of guests is part of the first value.
        let second = "cpu  150 0 150 900 200 0 0 0 90 0\n";
        let expected = HostUse {
            cpu_permille: 250,
            memory_bytes: 3000 << 10,
            memory_total_bytes: 4000 << 10,
        };
        assert_eq!(meter.measure(second, MEMORY), Some(expected));
        assert_eq!(meter.measure(second, MEMORY), None, "no time has passed");
    }

    #[test]
    fn this_host_can_be_measured() {
        let mut meter = Meter::start();
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        let found = loop {
            if let Some(found) = meter.read() {
                break found;
            }
            assert!(std::time::Instant::now() < deadline);
            std::thread::sleep(std::time::Duration::from_millis(10));
        };
        assert!(found.cpu_permille <= 1000, "{found:?}");
        assert!(
            (1..found.memory_total_bytes).contains(&found.memory_bytes),
            "{found:?}"
        );
    }
}
