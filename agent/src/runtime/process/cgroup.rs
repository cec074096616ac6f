//! Applies resource limits to a plain process with control groups, if this program may write them.
//!
//! The agent creates a task's groups, so that it can report why if this fails. The task's process enters them itself,
//! before it executes the command (see [`super::shim`]). If it were added from outside, it could already have started
//! child processes that stay outside of the groups.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use swarmlet_core::model::{Resources, TaskId};

use crate::runtime::cpu_quota::CpuQuota;

/// Mount point of the control groups.
const ROOT: &str = "/sys/fs/cgroup";

/// Parent of the groups of all tasks.
const PARENT: &str = "swarmlet";

/// Number of attempts to remove a group, and the pause between them. A killed process may still be in the group for a
/// moment.
const TRIES: u32 = 25;
const PAUSE: Duration = Duration::from_millis(20);

/// Interval for reading [`memory_kills`]. The two versions of control groups announce a kill in different ways, and a
/// read takes microseconds.
pub(super) const KILLS_POLL: Duration = Duration::from_millis(500);

/// Creates the groups of a task with its limits. Creates none if the task has no limits.
///
/// # Errors
/// The system's error, with the path. No group is left behind.
pub(super) fn make(task: &TaskId, limits: &Resources) -> io::Result<Vec<PathBuf>> {
    let root = Path::new(ROOT);
    let mut made = Vec::new();
    let result = if root.join("cgroup.controllers").exists() {
        unified(root, task, limits, &mut made)
    } else {
        separate(root, task, limits, &mut made)
    };
    match result {
        Ok(()) => Ok(made),
        Err(error) => {
            remove(&made);
            Err(error)
        }
    }
}

/// Adds the current process to groups.
///
/// # Errors
/// The system's error.
pub(super) fn enter(groups: &[PathBuf]) -> io::Result<()> {
    // Zero stands for the writing process.
    groups
        .iter()
        .try_for_each(|group| write(&group.join("cgroup.procs"), "0"))
}

/// How many processes of the groups the kernel has killed for lack of memory; `None` if no group limits memory.
pub(super) fn memory_kills(groups: &[PathBuf]) -> Option<u64> {
    // The files of version 2 and version 1.
    let files = ["memory.events", "memory.oom_control"];
    let mut paths = groups.iter().flat_map(|it| files.map(|file| it.join(file)));
    let text = paths.find_map(|path| fs::read_to_string(path).ok())?;
    let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
    count?.parse().ok()
}

/// Removes groups that are no longer in use.
pub(super) fn remove(groups: &[PathBuf]) {
    for group in groups {
        for _ in 0..TRIES {
            match fs::remove_dir(group) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                    std::thread::sleep(PAUSE);
                }
                // The group is gone, or this program may not remove it. An empty group costs nothing.
                _ => break,
            }
        }
    }
}

/// Version 2: one group with a file for each limit.
fn unified(
    root: &Path,
    task: &TaskId,
    limits: &Resources,
    made: &mut Vec<PathBuf>,
) -> io::Result<()> {
    let settings = [
        (
            "cpu",
            "cpu.max",
            CpuQuota::of(limits.nano_cpus).map(|cpu| format!("{} {}", cpu.quota_us, cpu.period_us)),
        ),
        ("memory", "memory.max", amount(limits.memory_bytes)),
        ("pids", "pids.max", amount(limits.pids)),
    ];
    let parent = root.join(PARENT);
    let group = parent.join(task.as_str());
    for (controller, file, value) in settings {
        let Some(value) = value else { continue };
        if made.is_empty() {
            fs::create_dir_all(&group).map_err(|error| within(&group, &error))?;
            made.push(group.clone());
        }
        for above in [root, &parent] {
            write(
                &above.join("cgroup.subtree_control"),
                &format!("+{controller}"),
            )?;
        }
        write(&group.join(file), &value)?;
    }
    Ok(())
}

/// Version 1: a separate hierarchy for each kind of limit.
fn separate(
    root: &Path,
    task: &TaskId,
    limits: &Resources,
    made: &mut Vec<PathBuf>,
) -> io::Result<()> {
    let cpu = CpuQuota::of(limits.nano_cpus);
    let settings = [
        (
            "cpu",
            "cpu.cfs_period_us",
            cpu.map(|cpu| cpu.period_us.to_string()),
        ),
        (
            "cpu",
            "cpu.cfs_quota_us",
            cpu.map(|cpu| cpu.quota_us.to_string()),
        ),
        (
            "memory",
            "memory.limit_in_bytes",
            amount(limits.memory_bytes),
        ),
        ("pids", "pids.max", amount(limits.pids)),
    ];
    for (controller, file, value) in settings {
        let Some(value) = value else { continue };
        let group = root.join(controller).join(PARENT).join(task.as_str());
        if !made.contains(&group) {
            fs::create_dir_all(&group).map_err(|error| within(&group, &error))?;
            made.push(group.clone());
        }
        write(&group.join(file), &value)?;
    }
    Ok(())
}

fn amount(limit: u64) -> Option<String> {
    (limit != 0).then(|| limit.to_string())
}

fn write(path: &Path, value: &str) -> io::Result<()> {
    fs::write(path, value).map_err(|error| within(path, &error))
}

fn within(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kills_are_counted_in_both_versions() {
        let kills = |file, text| {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(file), text).unwrap();
            memory_kills(&[dir.path().join("cpu"), dir.path().to_owned()])
        };
        let unified = "max 9\noom 3\noom_kill 2\noom_group_kill 0\n";
        assert_eq!(kills("memory.events", unified), Some(2));
        let separate = "oom_kill_disable 0\nunder_oom 0\noom_kill 1\n";
        assert_eq!(kills("memory.oom_control", separate), Some(1));
        assert_eq!(kills("pids.max", "6"), None);
    }

    #[test]
    fn files_of_version_2_are_written_where_they_belong() {
        let dir = tempfile::tempdir().unwrap();
        let limits = Resources {
            nano_cpus: 1_500_000_000,
            pids: 20,
            ..Resources::default()
        };
        let mut made = Vec::new();
        unified(dir.path(), &TaskId::from_random(5), &limits, &mut made).unwrap();
        let group = dir.path().join("swarmlet/0000000000000000000000005");
        assert_eq!(made, std::slice::from_ref(&group));
        let read = |path: PathBuf| fs::read_to_string(path).unwrap();
        assert_eq!(read(group.join("cpu.max")), "150000 100000");
        assert_eq!(read(group.join("pids.max")), "20");
        assert!(!group.join("memory.max").exists());
        // The kernel handles each write, but this plain file keeps only the last one.
        assert_eq!(read(dir.path().join("cgroup.subtree_control")), "+pids");
    }
}
