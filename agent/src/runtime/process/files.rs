//! The files in a task's directory, through which the agent and the shim communicate.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swarmlet_core::model::{PortMode, Protocol, TaskId, TaskPort};
use swarmlet_proto::{durable, format};

use super::super::{ContainerState, Scope};
use super::records::Limits;
use super::stat;

/// A task's directory.
pub(super) struct TaskDir(PathBuf);

impl TaskDir {
    pub(super) fn of(scope: &Scope, task: &TaskId) -> Self {
        Self(scope.dir.join(task.as_str()))
    }

    pub(super) fn at(path: PathBuf) -> Self {
        Self(path)
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn spec(&self) -> PathBuf {
        self.0.join("spec.json")
    }

    pub(super) fn started(&self) -> PathBuf {
        self.0.join("started.json")
    }

    pub(super) fn exit(&self) -> PathBuf {
        self.0.join("exit.json")
    }

    /// An empty file that says that the agent has killed the task for lack of memory.
    pub(super) fn evicted(&self) -> PathBuf {
        self.0.join("evicted")
    }

    /// Takes the lock; `None` if another shim holds it. The lock is held until the file is dropped, and the kernel
    /// releases it however the process ends.
    pub(super) fn lock(&self) -> io::Result<Option<fs::File>> {
        let file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.0.join("lock"))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Whether a shim is running here. This tries a shared lock, so that two concurrent checks do not take each other
    /// for a shim.
    pub(super) fn is_locked(&self) -> io::Result<bool> {
        let file = match fs::File::open(self.0.join("lock")) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            Err(error) => return Err(error),
        };
        match flock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(false),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }
}

/// What the shim must start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Spec {
    /// The task's name; empty in files of format 1.
    #[serde(default)]
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) args: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    pub(super) workdir: Option<PathBuf>,
    pub(super) user: Option<(u32, u32)>,
    pub(super) stop_signal: Option<String>,
    pub(super) log: Limits,
    pub(super) ports: Vec<Port>,
    /// The host's address on which the command listens. Files of older versions do not have this field.
    pub(super) address: Option<IpAddr>,
    /// The control groups that limit it. Files of older versions do not have this field.
    #[serde(default)]
    pub(super) groups: Vec<PathBuf>,
}

/// The stored form of a task port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Port {
    target: u16,
    host: u16,
    udp: bool,
    host_mode: bool,
}

impl From<&TaskPort> for Port {
    fn from(port: &TaskPort) -> Self {
        Self {
            target: port.target,
            host: port.host,
            udp: port.protocol == Protocol::Udp,
            host_mode: port.mode == PortMode::Host,
        }
    }
}

impl From<&Port> for TaskPort {
    fn from(port: &Port) -> Self {
        Self {
            target: port.target,
            host: port.host,
            protocol: if port.udp {
                Protocol::Udp
            } else {
                Protocol::Tcp
            },
            mode: if port.host_mode {
                PortMode::Host
            } else {
                PortMode::Ingress
            },
        }
    }
}

/// Written when the command has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Started {
    /// Identifies the boot of the machine in which it was started. Format 1 has only the start time to tell.
    #[serde(default = "stat::boot")]
    pub(super) boot: String,
    pub(super) pid: u32,
    /// Start time in clock ticks since boot. Two processes with the same id have different start times.
    pub(super) start_time: u64,
    /// The shim's process id. The lock shows whether that process is still the shim.
    pub(super) shim: u32,
}

/// How the command ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ended {
    /// The exit code, or 128 plus the signal's number.
    pub(super) code: i32,
    pub(super) reason: Option<String>,
    /// Why the command could not be started.
    pub(super) refusal: Option<String>,
    /// How many of its processes were killed for lack of memory. Files of older versions do not have this field.
    #[serde(default)]
    pub(super) memory_kills: u64,
}

impl From<Ended> for ContainerState {
    fn from(ended: Ended) -> Self {
        Self::Exited {
            code: ended.code,
            reason: ended.reason.or(ended.refusal),
        }
    }
}

/// The content of a file, with its format.
#[derive(Serialize, Deserialize)]
struct Marked<T> {
    #[serde(default)]
    format: u32,
    #[serde(flatten)]
    content: T,
}

/// Writes a file atomically and syncs it to the disk.
pub(super) fn write(path: &Path, content: &impl Serialize) -> io::Result<()> {
    let format = format::CURRENT;
    durable::replace(path, &[&serde_json::to_vec(&Marked { format, content })?])
}

/// Reads a file; `None` if it does not exist.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(bytes) => {
            let marked: Marked<serde_json::Value> = serde_json::from_slice(&bytes)?;
            format::check(marked.format).map_err(io::Error::other)?;
            Ok(Some(serde_json::from_value(marked.content)?))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
