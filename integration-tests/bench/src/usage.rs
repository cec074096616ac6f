//! Processor time and memory of processes, from the kernel's counters.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{Pid, resident_bytes};

/// Memory counts as stable after it has not changed for this time.
const SETTLED: Duration = Duration::from_millis(200);

/// The unit of times in `/proc`.
pub(crate) const TICK: Duration = Duration::from_millis(10);

/// The processor time of all current threads of a process, in nanoseconds. The ticks of
/// `/proc/PID/stat` are too coarse for a measurement of one second.
pub(crate) fn cpu_time(pid: Pid) -> Result<Duration> {
    let tasks = format!("/proc/{}/task", pid.as_raw_nonzero());
    let mut sum = 0;
    for task in fs::read_dir(&tasks).with_context(|| format!("cannot read {tasks}"))? {
        let path = task?.path().join("schedstat");
        // The thread may have ended meanwhile.
        let Ok(text) = fs::read_to_string(path) else {
            continue;
        };
        sum += first_number(&text).with_context(|| format!("no time in {text:?}"))?;
    }
    Ok(Duration::from_nanos(sum))
}

/// The sum of [`cpu_time`].
pub(crate) fn cpu_times(pids: &[Pid]) -> Result<Duration> {
    pids.iter().copied().map(cpu_time).sum()
}

/// The kernel's monotonic clock, which is the same for all processes.
pub(crate) fn monotonic_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
}

/// The resident memory of processes, once it has stopped changing.
pub(crate) fn settled_bytes(pids: &[Pid]) -> Result<u64> {
    let resident = || {
        pids.iter()
            .copied()
            .map(resident_bytes)
            .sum::<Result<u64>>()
    };
    let (mut bytes, mut since) = (resident()?, Instant::now());
    while since.elapsed() < SETTLED {
        thread::sleep(SETTLED / 10);
        let now = resident()?;
        if now != bytes {
            (bytes, since) = (now, Instant::now());
        }
    }
    Ok(bytes)
}

/// Ticks of all processors since boot.
#[derive(Clone, Copy)]
pub(crate) struct MachineTime {
    busy: u64,
    all: u64,
}

/// Time that a hypervisor gave to other machines counts as busy, because the machine was not free then.
pub(crate) fn machine_time() -> Result<MachineTime> {
    let [user, nice, system, idle, iowait, irq, softirq, steal] = processor_ticks()?;
    let busy = user + nice + system + irq + softirq + steal;
    Ok(MachineTime {
        busy,
        all: busy + idle + iowait,
    })
}

impl MachineTime {
    pub(crate) fn busy_since(self, before: Self) -> Duration {
        TICK.mul_f64(self.busy.saturating_sub(before.busy) as f64)
    }

    pub(crate) fn busy_share_since(self, before: Self) -> f64 {
        self.busy.saturating_sub(before.busy) as f64
            / self.all.saturating_sub(before.all).max(1) as f64
    }
}

/// Ticks of all processors since boot, by the kernel's categories: user, nice, system, idle,
/// iowait, irq, softirq and steal. Guest time is included in user.
fn processor_ticks() -> Result<[u64; 8]> {
    let text = fs::read_to_string("/proc/stat")?;
    let line = text.lines().next().unwrap_or_default();
    let mut ticks = [0; 8];
    let mut fields = line.split_whitespace().skip(1);
    for tick in &mut ticks {
        let field = fields.next().and_then(|field| field.parse().ok());
        *tick = field.with_context(|| format!("not ticks: {line}"))?;
    }
    Ok(ticks)
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_process_takes_time_and_memory() {
        // A separate process, because the threads of this one start and end with other tests, and
        // their processor time disappears with them.
        let long = "i=0; while [ $i -lt 20000000 ]; do i=$((i+1)); done";
        let mut child = Command::new("sh").args(["-c", long]).spawn().unwrap();
        let pid = Pid::from_child(&child);
        let (before, machine) = (cpu_time(pid).unwrap(), machine_time().unwrap());
        let begun = Instant::now();
        while cpu_time(pid).unwrap() - before < Duration::from_millis(50) {
            assert!(begun.elapsed() < Duration::from_secs(20), "no time at all");
        }
        let share = machine_time().unwrap().busy_share_since(machine);
        let memory = resident_bytes(pid).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(share > 0.0 && share <= 1.0, "{share}");
        assert!(memory > 100_000, "{memory}");
    }
}
