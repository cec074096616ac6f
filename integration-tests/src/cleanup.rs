//! Removes the processes, control groups and files of a test run.
//!
//! Every process of a run inherits the variable [`RUN_VARIABLE`] with the run's name.
//! This identifies the process even if its parent has changed, and protects all other
//! processes. A run is cleaned up on one of three occasions:
//!
//! - [`Hosts`](crate::Hosts) is dropped.
//! - The test process ends without dropping it (a static, a panic that aborts, signal
//!   9). Then `test-reaper` cleans up; see `src/bin/test-reaper.rs`.
//! - The reaper was killed, too. Then the next run finds the directory of the dead
//!   process; see [`remove_dead_runs`].

use std::{
    collections::HashSet,
    env, fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use rustix::{
    io::Errno,
    process::{Pid, PidfdFlags, Signal, getpid, pidfd_open, pidfd_send_signal},
};

use crate::{
    process::{Process, processes},
    wait_until,
};

/// The environment variable that marks the processes of a run.
pub const RUN_VARIABLE: &str = "SWARMLET_TEST_RUN";

/// Processes killed by signal 9 end immediately, unless a slow disk delays their
/// writes.
const KILL_LIMIT: Duration = Duration::from_secs(20);

/// The directory with the directories of all runs, each named `PID-STARTTIME-NUMBER`.
#[must_use]
pub fn runs_directory() -> PathBuf {
    env::temp_dir().join("swarmlet-hosts")
}

/// The control group of a run's containers, below the root of each hierarchy. Each
/// host has a subgroup with its name.
#[must_use]
pub fn control_group(run: &str) -> String {
    format!("swarmlet-test-{run}")
}

/// Kills the remaining processes of a run, and removes its control groups and its
/// directory. Does nothing if the run is already removed.
///
/// # Errors
///
/// If a process does not die or a file cannot be removed.
pub fn remove_run(directory: &Path) -> Result<()> {
    let run = directory
        .file_name()
        .and_then(|name| name.to_str())
        .context("no run's directory")?;
    kill_until_gone(&format!("processes of run {run}"), || remaining(run))?;
    for group in control_groups(&control_group(run))? {
        // A process that is ending keeps its group until its last thread has released its memory.
        let what = format!("the removal of {}", group.display());
        wait_until(KILL_LIMIT, &what, || Ok(Some(remove_groups(&group)?)))?;
    }
    ignore_absence(fs::remove_dir_all(directory))
        .with_context(|| format!("cannot remove {}", directory.display()))
}

/// Removes the runs whose process has ended without a cleanup.
///
/// # Errors
///
/// Like [`remove_run`].
pub fn remove_dead_runs() -> Result<()> {
    let entries = match fs::read_dir(runs_directory()) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    for entry in entries {
        let directory = entry?.path();
        if owner(&directory).is_some_and(|alive| !alive) {
            eprintln!(
                "hosts: removing {}, its test has ended",
                directory.display()
            );
            remove_run(&directory)?;
        }
    }
    Ok(())
}

/// The processes of a run: those with its variable, those in their network namespaces,
/// those in its control groups, and all descendants of these. Zombies are excluded.
///
/// # Errors
///
/// If `/proc` cannot be read.
pub fn remaining(run: &str) -> Result<Vec<Process>> {
    let all = processes()?;
    let own = getpid();
    // Network namespaces outside of the run. A marked process is in one of these until
    // `nsenter` has moved it.
    let outside: HashSet<u64> = all
        .iter()
        .filter(|process| process.pid == own || process.pid == Pid::INIT)
        .filter_map(|process| process.network)
        .collect();
    let marked = |process: &&Process| process.was_started_with(RUN_VARIABLE, run);
    let networks: HashSet<u64> = all
        .iter()
        .filter(marked)
        .filter_map(|process| process.network)
        .filter(|network| !outside.contains(network))
        .collect();
    let grouped = grouped(&control_group(run))?;

    let mut found: HashSet<Pid> = all
        .iter()
        .filter(|process| {
            marked(process)
                || process
                    .network
                    .is_some_and(|network| networks.contains(&network))
                || grouped.contains(&process.pid.as_raw_nonzero().get())
        })
        .map(|process| process.pid)
        .collect();
    loop {
        let before = found.len();
        let children = all.iter().filter(|process| {
            Pid::from_raw(process.parent).is_some_and(|parent| found.contains(&parent))
        });
        found.extend(children.map(|process| process.pid).collect::<Vec<_>>());
        if found.len() == before {
            break;
        }
    }
    found.remove(&own);
    Ok(all
        .into_iter()
        .filter(|process| found.contains(&process.pid) && !process.zombie)
        .collect())
}

/// The processes in a control group and its subgroups, in all hierarchies.
pub(crate) fn group_members(name: &str) -> Result<Vec<Process>> {
    let members = grouped(name)?.into_iter().filter_map(Pid::from_raw);
    Ok(members
        .filter_map(Process::read)
        .filter(|process| !process.zombie)
        .collect())
}

/// Kills the processes that `find` returns, and repeats this, because a supervisor may
/// start a process between the search and the kill.
pub(crate) fn kill_until_gone(
    what: &str,
    mut find: impl FnMut() -> Result<Vec<Process>>,
) -> Result<()> {
    wait_until(KILL_LIMIT, &format!("end of {what}"), || {
        let mut found = find()?;
        if found.is_empty() {
            // One search misses both a process that forks and ends meanwhile, and its child.
            found = find()?;
        }
        for process in &found {
            signal(process, Signal::KILL)?;
        }
        let names: Vec<_> = found
            .iter()
            .map(|process| format!("{} {}", process.pid.as_raw_nonzero(), process.name))
            .collect();
        anyhow::ensure!(names.is_empty(), "still there: {}", names.join(", "));
        Ok(Some(()))
    })
}

/// Sends a signal to exactly this process. It is not an error if the process has
/// ended. Another process that reuses its id gets no signal.
pub(crate) fn signal(process: &Process, signal: Signal) -> Result<()> {
    let handle = match pidfd_open(process.pid, PidfdFlags::empty()) {
        Ok(handle) => handle,
        Err(Errno::SRCH) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if Process::read(process.pid).is_none_or(|now| now.start_time != process.start_time) {
        return Ok(());
    }
    match pidfd_send_signal(handle, signal) {
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Whether the process that a run's directory is named after is alive; `None` if the
/// directory has another kind of name.
fn owner(directory: &Path) -> Option<bool> {
    let mut parts = directory.file_name()?.to_str()?.split('-');
    let pid = Pid::from_raw(parts.next()?.parse().ok()?)?;
    let start_time: u64 = parts.next()?.parse().ok()?;
    Some(
        Process::read(pid)
            .is_some_and(|process| process.start_time == start_time && !process.zombie),
    )
}

/// The directories of a control group: one in version 2, one for each controller in
/// version 1.
fn control_groups(name: &str) -> Result<Vec<PathBuf>> {
    let root = Path::new("/sys/fs/cgroup");
    let mut roots = vec![root.to_owned()];
    for entry in fs::read_dir(root)? {
        roots.push(entry?.path());
    }
    Ok(roots
        .into_iter()
        .map(|root| root.join(name))
        .filter(|group| group.is_dir())
        .collect())
}

/// Process ids in a control group and its subgroups.
fn grouped(name: &str) -> Result<HashSet<i32>> {
    let mut found = HashSet::new();
    let mut groups = control_groups(name)?;
    while let Some(group) = groups.pop() {
        // A group that vanishes while it is read has no members.
        let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        found.extend(members.lines().filter_map(|line| line.parse::<i32>().ok()));
        groups.extend(subdirectories(&group));
    }
    Ok(found)
}

fn remove_groups(group: &Path) -> io::Result<()> {
    for below in subdirectories(group) {
        remove_groups(&below)?;
    }
    ignore_absence(fs::remove_dir(group))
}

fn subdirectories(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

fn ignore_absence(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| {
        if error.kind() == io::ErrorKind::NotFound {
            Ok(())
        } else {
            Err(error)
        }
    })
}
