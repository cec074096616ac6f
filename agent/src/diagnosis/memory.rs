//! Raises an alarm while the host is low on memory.

use std::fs;

use swarmlet_core::diagnosis::memory::{MemoryLevel, low_memory_threshold};
use swarmlet_primitives::byte_size;

use crate::alarm::{Alarm, Alarms, Duty};
use crate::host_use::kibibytes;

pub(super) struct MemoryMonitor {
    alarm: Alarm,
    level: MemoryLevel,
}

impl MemoryMonitor {
    pub(super) fn new(alarms: &Alarms) -> Self {
        Self {
            alarm: alarms.alarm(Duty::Memory),
            level: MemoryLevel::Enough,
        }
    }

    pub(super) fn check(&mut self) {
        // A daemon without a free descriptor keeps its last result.
        if let Ok(meminfo) = fs::read_to_string("/proc/meminfo") {
            self.note(&meminfo);
        }
    }

    fn note(&mut self, meminfo: &str) {
        let bytes = |name| kibibytes(meminfo, name).map(|count| count << 10);
        let (Some(total), Some(available)) = (bytes("MemTotal:"), bytes("MemAvailable:")) else {
            return;
        };
        self.level = self.level.next(available, total);
        match self.level {
            MemoryLevel::Enough => self.alarm.clear(),
            MemoryLevel::Low => self.alarm.raise(format_args!(
                "available memory fell below {} of {}",
                byte_size::binary(low_memory_threshold(total)),
                byte_size::binary(total)
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_lasts_while_memory_is_low() {
        let alarms = Alarms::default();
        let mut monitor = MemoryMonitor::new(&alarms);
        for (available, is_raised) in [(400, false), (50, true), (60, true), (400, false)] {
            let available = available << 10;
            monitor.note(&format!(
                "MemTotal: 983040 kB\nMemFree: 1 kB\nMemAvailable: {available} kB\n"
            ));
            assert_eq!(alarms.mentions("below 128MiB of 960MiB"), is_raised);
        }
    }
}
