//! Measures the CPU use of tasks, for autoscaling. It reads the kernel's files, because an engine takes a second for the
//! statistics of one container.

use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use swarmlet_core::model::{ContainerStatus, RuntimeKind, TaskId};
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
}

impl Readings {
    /// Leaves out containers that the kernel does not know. This blocks.
    pub(crate) fn take(runtime: RuntimeKind, containers: Vec<(TaskId, ContainerStatus)>) -> Self {
        let read = |(task, container): (TaskId, ContainerStatus)| {
            let (_, started) = process(container.pid)?;
            let used = match runtime {
                RuntimeKind::Docker => group(&container, |path| read_to_string(path).ok())?,
                RuntimeKind::Process => family_use(container.pid),
            };
            let at = clock_gettime(ClockId::Boottime).try_into().ok()?;
            Some((task, Reading { at, started, used }))
        };
        Self(containers.into_iter().filter_map(read).collect())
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

/// The CPU time of a container's control group, in version 1 or 2.
fn group(container: &ContainerStatus, read: impl Fn(&str) -> Option<String>) -> Option<Duration> {
    read(&format!("/proc/{}/cgroup", container.pid))?
        .lines()
        .find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            // The process may be in a group below that of its container.
            let (before, after) = path.split_once(&container.id)?;
            let path = format!("{before}{}{}", container.id, after.split('/').next()?);
            if controllers.is_empty() {
                let text = read(&format!("/sys/fs/cgroup{path}/cpu.stat"))?;
                let used = text
                    .lines()
                    .find_map(|line| line.strip_prefix("usage_usec "))?;
                return used.parse().ok().map(Duration::from_micros);
            }
            controllers.find("cpuacct")?;
            let used = read(&format!("/sys/fs/cgroup/cpuacct{path}/cpuacct.usage"))?;
            used.trim().parse().ok().map(Duration::from_nanos)
        })
}

/// The CPU time of a process and its descendants.
fn family_use(pid: u32) -> Duration {
    // A process that has ended meanwhile is counted for its parent next time.
    let processes = family(pid).into_iter().filter_map(process);
    processes.map(|(used, _)| used).sum()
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
        let container = ContainerStatus {
            id: "abc".to_owned(),
            pid: 7,
            ..ContainerStatus::default()
        };
        let seconds = |groups| {
            let files = BTreeMap::from([
                ("/proc/7/cgroup", groups),
                (
                    "/sys/fs/cgroup/cpuacct/docker/abc/cpuacct.usage",
                    "1000000000\n",
                ),
                (
                    "/sys/fs/cgroup/system.slice/docker-abc.scope/cpu.stat",
                    "usage_usec 2000000\nuser_usec 5\n",
                ),
            ]);
            group(&container, |path| files.get(path).map(ToString::to_string))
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
    fn use_is_an_average_of_one_process() {
        let readings = |seconds: [u64; 3]| {
            let [at, started, used] = seconds.map(Duration::from_secs);
            Readings([(TaskId::from_random(1), Reading { at, started, used })].into())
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
        let (own, all) = (process(parent.id()).unwrap().0, family_use(parent.id()));
        parent.wait().unwrap();
        assert!(all > own, "{all:?}");
    }
}
