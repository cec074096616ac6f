//! Kills a container when the host has no memory left. `swarmlet_core::eviction` decides.
//!
//! The host hardly runs at that time, because every page of code must be read from the disk again. So this is a separate
//! thread that only uses the kernel's files. It waits for no other part of the agent, and not for the engine.

use std::collections::BTreeSet;
use std::fs::{read_dir, read_to_string};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use swarmlet_core::eviction::{EvictionCandidate, MemoryPressure, MemorySample, choose_victim};
use swarmlet_core::model::{ContainerStatus, TaskId};
use swarmlet_primitives::byte_size;
use tokio::sync::watch;

use crate::host_use::kibibytes;
use crate::oom;
use crate::runtime::{Runtime, Scope};
use crate::task_use::{Readings, family};
use crate::worker::Outbox;

/// A sample takes microseconds, and the kill must come well before the managers miss the node.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Evictor {
    runtime: Arc<dyn Runtime>,
    scope: Scope,
    statuses: watch::Receiver<Outbox>,
}

impl Evictor {
    /// The thread ends after the worker.
    pub(crate) fn spawn(
        runtime: &Arc<dyn Runtime>,
        scope: &Scope,
        statuses: &watch::Receiver<Outbox>,
    ) {
        let evictor = Self {
            runtime: runtime.clone(),
            scope: scope.clone(),
            statuses: statuses.clone(),
        };
        let builder = thread::Builder::new().name("evictor".to_owned());
        if let Err(error) = builder.spawn(move || evictor.run()) {
            tracing::warn!(%error, "cannot watch the host's memory");
        }
    }

    fn run(self) {
        let (started, mut pressure) = (Instant::now(), MemoryPressure::default());
        while self.statuses.has_changed().is_ok() {
            if let Some(sample) = sample(started.elapsed(), |path| read_to_string(path).ok())
                && pressure.needs_eviction(sample)
            {
                let containers = self.statuses.borrow().running();
                if evict(self.runtime.as_ref(), &self.scope, &sample, containers) {
                    pressure.note_eviction(started.elapsed());
                }
            }
            thread::sleep(SAMPLE_INTERVAL);
        }
    }
}

/// Returns whether a container was killed.
fn evict(
    runtime: &dyn Runtime,
    scope: &Scope,
    host: &MemorySample,
    mut containers: Vec<(TaskId, ContainerStatus)>,
) -> bool {
    let of_tasks = containers.iter().flat_map(|(_, found)| family(found.pid));
    // Read first, because a command of `exec` is no descendant of its container, and must not outgrow it meanwhile.
    let largest_other_bytes = largest_process_except(&of_tasks.collect());
    let readings = Readings::take(runtime.kind(), containers.clone());
    let mut candidates = Vec::new();
    containers.retain(|(part, container)| {
        let Some((_, memory_bytes)) = readings.of(part) else {
            return false;
        };
        candidates.push(EvictionCandidate {
            memory_bytes,
            oom_score_adj: oom::adjustment_of(container.pid).unwrap_or_default(),
        });
        true
    });
    let Some(position) = choose_victim(host, &candidates, largest_other_bytes) else {
        return false;
    };
    let (task, container) = &containers[position];
    let result = runtime.evict(scope, task, container);
    let memory = byte_size::binary(candidates[position].memory_bytes);
    match &result {
        Ok(()) => tracing::warn!(%task, %memory, "killed a task because the host is out of memory"),
        Err(error) => {
            tracing::warn!(%task, %memory, %error, "cannot kill a task although the host is out of memory")
        }
    }
    result.is_ok()
}

/// The private memory of the largest other process, in bytes.
fn largest_process_except(excluded: &BTreeSet<u32>) -> u64 {
    let entries = read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let sizes = pids
        .filter(|pid| !excluded.contains(pid))
        .filter_map(|pid| {
            let status = read_to_string(format!("/proc/{pid}/status")).ok()?;
            kibibytes(&status, "RssAnon:")
        });
    sizes.max().unwrap_or_default() << 10
}

fn sample(at: Duration, read: impl Fn(&str) -> Option<String>) -> Option<MemorySample> {
    let meminfo = read("/proc/meminfo")?;
    let bytes = |name| kibibytes(&meminfo, name).map(|count| count << 10);
    let stalled = read("/proc/pressure/memory").and_then(|pressure| {
        let line = pressure.lines().find(|line| line.starts_with("some "))?;
        let microseconds = line.split_once("total=")?.1.trim().parse().ok()?;
        Some(Duration::from_micros(microseconds))
    });
    Some(MemorySample {
        at,
        total_bytes: bytes("MemTotal:")?,
        available_bytes: bytes("MemAvailable:")? + bytes("SwapFree:").unwrap_or_default(),
        stalled,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_counts_free_swap_and_needs_no_pressure_file() {
        let meminfo = "MemTotal: 4000 kB\nMemAvailable: 100 kB\nSwapFree: 20 kB\n";
        let pressure = "some avg10=9.00 avg60=1.00 avg300=0.50 total=7000\nfull avg10=1.00 avg60=0.00 avg300=0.00 total=5\n";
        for (pressure, stalled) in [
            (Some(pressure), Some(Duration::from_millis(7))),
            (None, None),
        ] {
            let read = |path: &str| match path {
                "/proc/meminfo" => Some(meminfo.to_owned()),
                _ => pressure.map(str::to_owned),
            };
            let expected = MemorySample {
                at: Duration::ZERO,
                total_bytes: 4000 << 10,
                available_bytes: 120 << 10,
                stalled,
            };
            assert_eq!(sample(Duration::ZERO, read), Some(expected));
        }
    }
}
