//! Reads the machine's processes from `/proc`.

use std::{fs, io, os::unix::fs::MetadataExt};

use anyhow::Context as _;
use rustix::process::Pid;

/// A process, in its state when [`processes`] was called.
#[derive(Clone, Debug)]
pub struct Process {
    /// The process id in the machine's own process namespace.
    pub pid: Pid,
    /// The parent's process id; 0 if there is no parent.
    pub parent: i32,
    /// The process name, at most 15 bytes.
    pub name: String,
    /// Start time in clock ticks since boot. Together with the process id it is
    /// unique.
    pub start_time: u64,
    /// The inode of the network namespace; `None` without permission to read
    /// it.
    pub network: Option<u64>,
    /// The inode of the mount namespace; `None` without permission to read it.
    pub(crate) mounts: Option<u64>,
    /// Whether the process is dead but its parent has not waited for it yet.
    pub zombie: bool,
    environment: Vec<u8>,
}

impl Process {
    /// Reads one process; `None` if it does not exist.
    #[must_use]
    pub fn read(pid: Pid) -> Option<Self> {
        let directory = format!("/proc/{}", pid.as_raw_nonzero());
        let stat = fs::read_to_string(format!("{directory}/stat")).ok()?;
        // The name is in parentheses, and may itself contain parentheses and
        // spaces.
        let (head, tail) = stat.rsplit_once(") ")?;
        let name = head.split_once('(')?.1.to_owned();
        let fields: Vec<&str> = tail.split(' ').collect();
        Some(Self {
            pid,
            parent: fields.get(1)?.parse().ok()?,
            name,
            start_time: fields.get(19)?.parse().ok()?,
            network: network_of(pid).ok(),
            mounts: mounts_of(pid).ok(),
            zombie: fields.first() == Some(&"Z"),
            environment: fs::read(format!("{directory}/environ")).unwrap_or_default(),
        })
    }

    /// Whether the process was started with this environment variable, directly
    /// or by inheritance.
    #[must_use]
    pub fn was_started_with(&self, name: &str, value: &str) -> bool {
        self.environment.split(|byte| *byte == 0).any(|entry| {
            entry.strip_prefix(name.as_bytes()) == Some(format!("={value}").as_bytes())
        })
    }
}

/// All processes of the machine.
///
/// # Errors
///
/// If `/proc` cannot be read. Processes that end meanwhile are left out.
pub fn processes() -> io::Result<Vec<Process>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        let pid = name
            .to_str()
            .and_then(|name| name.parse().ok())
            .and_then(Pid::from_raw);
        found.extend(pid.and_then(Process::read));
    }
    Ok(found)
}

/// The resident memory of a process.
///
/// # Errors
///
/// If the process has ended.
pub fn resident_bytes(pid: Pid) -> anyhow::Result<u64> {
    let path = format!("/proc/{}/status", pid.as_raw_nonzero());
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    Ok(kibibytes.with_context(|| format!("no VmRSS in {path}"))? * 1024)
}

/// The inode of a process's network namespace.
pub(crate) fn network_of(pid: Pid) -> io::Result<u64> {
    Ok(fs::metadata(format!("/proc/{}/ns/net", pid.as_raw_nonzero()))?.ino())
}

/// The inode of a process's mount namespace.
pub(crate) fn mounts_of(pid: Pid) -> io::Result<u64> {
    Ok(fs::metadata(format!("/proc/{}/ns/mnt", pid.as_raw_nonzero()))?.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_process_is_found() {
        let own = rustix::process::getpid();
        let found = processes()
            .unwrap()
            .into_iter()
            .find(|process| process.pid == own)
            .unwrap();
        assert_eq!(
            found.network,
            Some(fs::metadata("/proc/self/ns/net").unwrap().ino())
        );
        assert!(!found.zombie);
        assert!(found.was_started_with("PATH", &std::env::var("PATH").unwrap()));
        assert!(!found.was_started_with("PATH", "/nowhere"));
    }
}
