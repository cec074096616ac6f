//! Kills a container when the host has no memory left. `swarmlet_core::eviction` decides.
//!
//! Other programs hardly run at that time, because they must read their code from the disk again and again. The daemon's
//! code is [locked](oom::lock_code). This separate thread waits for no other part of the agent, and not for the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::read_to_string;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use swarmlet_core::eviction::{
    EvictionCandidate, HostProcess, MemoryPressure, MemorySample, choose_victim, largest_other_tree,
};
use swarmlet_core::model::{RuntimeKind, TaskId};
use swarmlet_primitives::byte_size;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::host_use::kibibytes;
use crate::oom;
use crate::runtime::{ContainerProcesses, Runtime, Scope};
use crate::task_use::{all_processes, memory_of};

/// A sample takes microseconds, and the kill must come well before the managers miss the node.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The hexadecimal digits of a container's identifier.
const ID_LENGTH: usize = 64;

/// The bytes of memory that the containers of tasks reserve, by the identifiers of their parts.
pub(crate) type Reservations = BTreeMap<TaskId, u64>;

/// Starts the thread, which runs until `stop` is cancelled.
pub(crate) fn start(
    runtime: &Arc<dyn Runtime>,
    scope: &Scope,
    reservations: watch::Receiver<Reservations>,
    stop: &CancellationToken,
) {
    let (runtime, scope, stop) = (runtime.clone(), scope.clone(), stop.clone());
    let builder = thread::Builder::new().name("evictor".to_owned());
    if let Err(error) = builder.spawn(move || run(runtime.as_ref(), &scope, &reservations, &stop)) {
        tracing::warn!(%error, "cannot watch the host's memory");
    }
}

fn run(
    runtime: &dyn Runtime,
    scope: &Scope,
    reservations: &watch::Receiver<Reservations>,
    stop: &CancellationToken,
) {
    let (started, mut pressure) = (Instant::now(), MemoryPressure::default());
    let measure = || sample(started.elapsed(), |path| read_to_string(path).ok());
    while !stop.is_cancelled() {
        if let Some(host) = measure()
            && pressure.needs_eviction(host)
            && let Some((victim, memory_bytes)) = find_victim(runtime.kind(), runtime.processes(scope), reservations, &host)
            // The search takes seconds on such a host. The kernel may have killed the cause meanwhile.
            && measure().is_some_and(|now| now.is_short())
        {
            let result = runtime.evict(scope, &victim);
            pressure.note_eviction(started.elapsed());
            let (task, memory) = (&victim.task, byte_size::binary(memory_bytes));
            match result {
                Ok(()) => {
                    tracing::warn!(%task, %memory, "killed a task because the host is out of memory")
                }
                Err(error) => {
                    tracing::warn!(%task, %memory, %error, "the host is out of memory, but a task cannot be killed")
                }
            }
        }
        thread::sleep(SAMPLE_INTERVAL);
    }
}

/// The container to kill, with its bytes of memory.
fn find_victim(
    runtime: RuntimeKind,
    mut containers: Vec<ContainerProcesses>,
    reservations: &watch::Receiver<Reservations>,
    host: &MemorySample,
) -> Option<(ContainerProcesses, u64)> {
    let of_tasks = containers.iter().flat_map(|container| &container.pids);
    let own = of_tasks.copied().chain([std::process::id()]).collect();
    let largest_other_bytes = largest_tree_except(&own).max(largest_container_except(&own));
    let rate = |container: &ContainerProcesses| {
        let reserved_bytes = reservations.borrow().get(&container.task).copied();
        let mut pids = container.pids.iter();
        pids.find_map(|&pid| {
            Some(EvictionCandidate {
                memory_bytes: memory_of(runtime, pid, &container.id)?,
                reserved_bytes: reserved_bytes.unwrap_or_default(),
                oom_score_adj: oom::adjustment_of(pid).ok()?,
            })
        })
    };
    let mut candidates = Vec::new();
    containers.retain(|container| {
        rate(container)
            .map(|found| candidates.push(found))
            .is_some()
    });
    let position = choose_victim(host, &candidates, largest_other_bytes)?;
    Some((
        containers.swap_remove(position),
        candidates[position].memory_bytes,
    ))
}

fn largest_tree_except(own: &BTreeSet<u32>) -> u64 {
    let processes = all_processes().filter_map(|pid| {
        let status = read_to_string(format!("/proc/{pid}/status")).ok()?;
        let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
        let process = HostProcess {
            parent: parent.trim().parse().ok()?,
            memory_bytes: kibibytes(&status, "RssAnon:").unwrap_or_default() << 10,
        };
        Some((pid, process))
    });
    largest_other_tree(&processes.collect(), own)
}

/// Other containers are measured like those of tasks, with their files in memory. The daemon's own may be the whole host.
fn largest_container_except(own: &BTreeSet<u32>) -> u64 {
    let (mut others, mut excluded) = (BTreeMap::new(), BTreeSet::new());
    for pid in all_processes() {
        let groups = read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        let words = groups.split(|c: char| !c.is_ascii_hexdigit());
        for id in words.filter(|word| word.len() == ID_LENGTH) {
            if own.contains(&pid) {
                excluded.insert(id.to_owned());
            } else {
                others.insert(id.to_owned(), pid);
            }
        }
    }
    others.retain(|id, _| !excluded.contains(id));
    let sizes = others
        .iter()
        .filter_map(|(id, &pid)| memory_of(RuntimeKind::Docker, pid, id));
    sizes.max().unwrap_or_default()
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
