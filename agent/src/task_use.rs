//! Measures the CPU and memory use of tasks. It reads the kernel's files, because an engine takes a second for the
//! statistics of one container.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use swarmlet_core::model::{ContainerStatus, RuntimeKind, TaskId, TaskStatus};
use swarmlet_proto::v1;

/// The unit of times in `/proc`, on every architecture that swarmlet supports.
const TICK_MS: u64 = 10;

/// Limits the work for a task that starts processes without end.
const MAX_PROCESSES: usize = 1000;

/// The counters of all tasks at one moment.
#[derive(Debug, Default)]
pub(crate) struct Readings(BTreeMap<TaskId, Reading>);

/// `at` and `started` count from the start of the host.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Duration,
    started: Duration,
    used: Duration,
    memory_bytes: u64,
}

impl Readings {
    /// Leaves out containers that the kernel does not know. This blocks.
    pub(crate) fn take(runtime: RuntimeKind, containers: Vec<(TaskId, ContainerStatus)>) -> Self {
        let read = |(task, container): (TaskId, ContainerStatus)| {
            let (_, started) = process(container.pid)?;
            let (used, memory_bytes) = match runtime {
                RuntimeKind::Docker => {
                    let (groups, read) = (
                        read_to_string(format!("/proc/{}/cgroup", container.pid)).ok()?,
                        |path: &str| read_to_string(path).ok(),
                    );
                    (
                        group_cpu(&groups, &container.id, read)?,
                        group_memory(&groups, &container.id, read).unwrap_or(0),
                    )
                }
                RuntimeKind::Process => family_use(container.pid),
            };
            let at = clock_gettime(ClockId::Boottime).try_into().ok()?;
            Some((
                task,
                Reading {
                    at,
                    started,
                    used,
                    memory_bytes,
                },
            ))
        };
        Self(containers.into_iter().filter_map(read).collect())
    }

    /// The CPU time and the memory of a container.
    pub(crate) fn of(&self, part: &TaskId) -> Option<(Duration, u64)> {
        self.0.get(part).map(|it| (it.used, it.memory_bytes))
    }

    /// The use of the tasks that have had the same process since the earlier readings.
    pub(crate) fn since(&self, earlier: &Self) -> Vec<v1::TaskCpu> {
        let compare = |(task, now): (&TaskId, &Reading)| {
            let then = earlier
                .0
                .get(task)
                .filter(|then| then.started == now.started)?;
            let (used, passed) = (
                now.used.checked_sub(then.used)?,
                now.at.checked_sub(then.at)?,
            );
            Some(v1::TaskCpu {
                task_id: task.to_string(),
                memory_bytes: now.memory_bytes,
                nano_cpus: (used.as_nanos() * 1_000_000_000)
                    .checked_div(passed.as_nanos())?
                    .try_into()
                    .ok()?,
                age_ms: then
                    .at
                    .saturating_sub(then.started)
                    .as_millis()
                    .try_into()
                    .ok()?,
            })
        };
        self.0.iter().filter_map(compare).collect()
    }
}

/// The bytes of memory of a container, or of a plain process and its descendants. This blocks.
pub(crate) fn memory_of(runtime: RuntimeKind, pid: u32, container: &str) -> Option<u64> {
    match runtime {
        RuntimeKind::Docker => {
            let read = |path: &str| read_to_string(path).ok();
            group_memory(&read(&format!("/proc/{pid}/cgroup"))?, container, read)
        }
        RuntimeKind::Process => Some(family_use(pid).1),
    }
}

/// The containers of a task that have a process, by the identifiers of its parts. While sidecars
/// start, one of them may count as an earlier one.
pub(crate) fn running(task: &TaskId, status: &TaskStatus) -> Vec<(TaskId, ContainerStatus)> {
    let sidecars = status.container.iter().flat_map(|main| &main.sidecars);
    let sidecars = sidecars.map(|it| ContainerStatus {
        id: it.id.clone(),
        pid: it.pid,
        ..ContainerStatus::default()
    });
    let all = status.container.iter().cloned().chain(sidecars).enumerate();
    all.filter(|(_, it)| it.pid != 0)
        .map(|(position, it)| (task.of_part(position), it))
        .collect()
}

/// The controllers and the path of each control group of a container. Version 2 names no controllers.
fn groups<'a>(list: &'a str, id: &'a str) -> impl Iterator<Item = (&'a str, String)> {
    list.lines().filter_map(move |line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        // The process may be in a group below that of its container.
        let (before, after) = path.split_once(id)?;
        Some((
            controllers,
            format!("{before}{id}{}", after.split('/').next()?),
        ))
    })
}

/// The number after `key` in a file of the kernel.
fn value(text: &str, key: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| line.strip_prefix(key))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

fn group_cpu(list: &str, id: &str, read: impl Fn(&str) -> Option<String>) -> Option<Duration> {
    groups(list, id).find_map(|(controllers, path)| {
        if controllers.is_empty() {
            return value(
                &read(&format!("/sys/fs/cgroup{path}/cpu.stat"))?,
                "usage_usec ",
            )
            .map(Duration::from_micros);
        }
        controllers.find("cpuacct")?;
        value(
            &read(&format!("/sys/fs/cgroup/cpuacct{path}/cpuacct.usage"))?,
            "",
        )
        .map(Duration::from_nanos)
    })
}

/// Without inactive file cache, as in `docker stats`.
fn group_memory(list: &str, id: &str, read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    groups(list, id).find_map(|(controllers, path)| {
        let (root, total, cache) = match controllers {
            "" => ("", "current", "inactive_file "),
            "memory" => ("/memory", "usage_in_bytes", "total_inactive_file "),
            _ => return None,
        };
        let read = |file, key| {
            value(
                &read(&format!("/sys/fs/cgroup{root}{path}/memory.{file}"))?,
                key,
            )
        };
        Some(read(total, "")?.saturating_sub(read("stat", cache)?))
    })
}

/// The CPU time and the resident memory of a process and its descendants.
fn family_use(pid: u32) -> (Duration, u64) {
    let family = family(pid);
    // A process that has ended meanwhile is counted for its parent next time.
    let times = family.iter().filter_map(|pid| Some(process(*pid)?.0));
    let kibibytes = family.iter().filter_map(|pid| {
        value(
            &read_to_string(format!("/proc/{pid}/status")).ok()?,
            "VmRSS:",
        )
    });
    (times.sum(), kibibytes.sum::<u64>() << 10)
}

/// Every process of the host. This blocks.
pub(crate) fn all_processes() -> impl Iterator<Item = u32> {
    let entries = read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// A process and its descendants. This blocks.
pub(crate) fn family(pid: u32) -> Vec<u32> {
    let (mut waiting, mut found) = (vec![pid], Vec::new());
    for _ in 0..MAX_PROCESSES {
        let Some(pid) = waiting.pop() else { break };
        found.push(pid);
        for thread in read_dir(format!("/proc/{pid}/task"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let children = read_to_string(thread.path().join("children")).unwrap_or_default();
            waiting.extend(children.split_whitespace().flat_map(str::parse::<u32>));
        }
    }
    found
}

/// The CPU time of a process and of its children that have ended, and its start. See proc_pid_stat(5).
fn process(pid: u32) -> Option<(Duration, Duration)> {
    let stat = read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let fields: Vec<_> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let time = |number: usize| {
        Some(Duration::from_millis(
            fields.get(number - 3)?.parse::<u64>().ok()? * TICK_MS,
        ))
    };
    (14..=17).map(time).sum::<Option<_>>().zip(time(22))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn both_versions_of_control_groups_are_read() {
        let seconds = |groups| {
            let files = BTreeMap::from([
                (
                    "/sys/fs/cgroup/cpuacct/docker/abc/cpuacct.usage",
                    "1000000000\n",
                ),
                (
                    "/sys/fs/cgroup/system.slice/docker-abc.scope/cpu.stat",
                    "usage_usec 2000000\nuser_usec 5\n",
                ),
            ]);
            group_cpu(groups, "abc", |path| {
                files.get(path).map(ToString::to_string)
            })
            .map(|used| used.as_secs())
        };
        assert_eq!(
            seconds("3:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n0::/\n"),
            Some(1)
        );
        assert_eq!(
            seconds("0::/system.slice/docker-abc.scope/init.scope\n"),
            Some(2)
        );
        assert_eq!(seconds("0::/user.slice\n"), None);
    }

    #[test]
    fn inactive_file_cache_is_no_used_memory() {
        let files = BTreeMap::from([
            (
                "/sys/fs/cgroup/memory/docker/abc/memory.usage_in_bytes",
                "900\n",
            ),
            (
                "/sys/fs/cgroup/memory/docker/abc/memory.stat",
                "inactive_file 1\ntotal_inactive_file 200\n",
            ),
            ("/sys/fs/cgroup/docker-abc.scope/memory.current", "500\n"),
            (
                "/sys/fs/cgroup/docker-abc.scope/memory.stat",
                "active_file 7\ninactive_file 100\n",
            ),
        ]);
        let bytes = |groups| {
            group_memory(groups, "abc", |path| {
                files.get(path).map(ToString::to_string)
            })
        };
        assert_eq!(bytes("0::/docker/abc\n3:memory:/docker/abc\n"), Some(700));
        assert_eq!(bytes("0::/docker-abc.scope\n"), Some(400));
    }

    #[test]
    fn use_is_an_average_of_one_process() {
        let readings = |seconds: [u64; 3]| {
            let [at, started, used] = seconds.map(Duration::from_secs);
            Readings(
                [(
                    TaskId::from_random(1),
                    Reading {
                        at,
                        started,
                        used,
                        memory_bytes: 0,
                    },
                )]
                .into(),
            )
        };
        let found = readings([105, 60, 9]).since(&readings([100, 60, 7]));
        assert_eq!((found[0].nano_cpus, found[0].age_ms), (400_000_000, 40_000));
        assert_eq!(readings([105, 101, 9]).since(&readings([100, 60, 7])), []);
    }

    #[test]
    fn a_plain_process_counts_with_its_children() {
        let script =
            "sh -c 'i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; echo; read end'; true";
        let mut parent = Command::new("sh")
            .args(["-c", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        parent
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut [0])
            .unwrap();
        let (own, all) = (process(parent.id()).unwrap().0, family_use(parent.id()).0);
        parent.wait().unwrap();
        assert!(all > own, "{all:?}");
    }
}
