//! Finds the processes that outlive a daemon by their command lines, because their sockets and pid files may be gone.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use rustix::process::{Pid, Signal, geteuid, kill_process, kill_process_group};
use tokio::time::{Instant, sleep};

use super::{POLL, data_directory_of, resolved};

/// Time for a process to end after each signal, the same as Docker's default for containers.
const GRACE: Duration = Duration::from_secs(10);

/// A process that some daemon has started in this network namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NodeProcess {
    pub(super) pid: Pid,
    pub(super) kind: ProcessKind,
    pub(super) data_directory: PathBuf,
    pub(super) is_of_this_user: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProcessKind {
    /// Only one node of a host has a relay, and never a node on a loopback address.
    Balancer { has_relay: bool },
    /// The parent of a task of the process runtime.
    Shim,
    /// The relay for Docker's socket, or the server of AWS credentials.
    Server,
}

impl NodeProcess {
    pub(super) fn all() -> Vec<Self> {
        pids().filter_map(Self::read).collect()
    }

    /// A process that has ended has no command line.
    fn read(pid: Pid) -> Option<Self> {
        let proc = PathBuf::from(format!("/proc/{}", pid.as_raw_nonzero()));
        let line = fs::read(proc.join("cmdline")).ok()?;
        let words: Vec<&[u8]> = line.split(|byte| *byte == 0).skip(1).collect();
        let absolute = |word: &[u8]| {
            Some(
                fs::read_link(proc.join("cwd"))
                    .ok()?
                    .join(OsStr::from_bytes(word)),
            )
        };
        let (kind, data_directory) = match words[..] {
            [b"lb", b"--control", socket, ..] if socket.ends_with(b"/lb.sock") => {
                let has_relay = words.contains(&b"--relay-addr".as_slice());
                (
                    ProcessKind::Balancer { has_relay },
                    resolved(absolute(socket)?.parent()?),
                )
            }
            [b"shim", task, b""] => (ProcessKind::Shim, data_directory_of(&absolute(task)?)?),
            [b"socket-relay" | b"credential-server", b""] => {
                (ProcessKind::Server, data_directory_of(&absolute(b"")?)?)
            }
            _ => return None,
        };
        let network = |proc: &Path| fs::read_link(proc.join("ns/net")).ok();
        let is_of_this_user = fs::metadata(&proc).ok()?.uid() == geteuid().as_raw();
        (network(&proc)? == network(Path::new("/proc/self"))?).then_some(Self {
            pid,
            kind,
            data_directory,
            is_of_this_user,
        })
    }

    pub(super) fn name(&self) -> String {
        let kind = match self.kind {
            ProcessKind::Balancer { .. } => "balancer",
            ProcessKind::Shim => "task",
            ProcessKind::Server => "helper process",
        };
        format!("{kind} (pid {})", self.pid.as_raw_nonzero())
    }

    pub(super) async fn stop(&self) -> Result<()> {
        // The kernel reuses process IDs.
        let runs = || Self::read(self.pid).as_ref() == Some(self);
        for signal in [Signal::TERM, Signal::KILL] {
            if runs() {
                self.send(signal);
            }
            let deadline = Instant::now() + GRACE;
            while runs() && Instant::now() < deadline {
                sleep(POLL).await;
            }
        }
        if runs() {
            bail!(
                "cannot stop the {}: end that process, then repeat the command",
                self.name()
            );
        }
        Ok(())
    }

    /// Errors are ignored, because the caller checks that the process ends.
    fn send(&self, signal: Signal) {
        if self.kind != ProcessKind::Shim {
            let _ = kill_process(self.pid, signal);
            return;
        }
        // A shim ends with its task, but a task would outlive its shim.
        for task in pids().filter(|pid| parent(*pid) == Some(self.pid)) {
            let _ = kill_process_group(task, signal);
        }
    }
}

fn pids() -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

fn parent(pid: Pid) -> Option<Pid> {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).ok()?;
    let number = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    Pid::from_raw(number.trim().parse().ok()?)
}
