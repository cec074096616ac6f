//! Monitors the node itself: free disk space and memory, the container engine, and file descriptors.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use swarmlet_core::diagnosis::{DescriptorUse, DiskSpace, Observation};
use swarmlet_core::model::DiskUser;
use swarmlet_proto::beat;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::Watched;
use super::memory::MemoryMonitor;
use crate::runtime::{Runtime, RuntimeError};

/// Interval of the checks. A runaway log can write a gigabyte in ten seconds.
const INTERVAL: Duration = Duration::from_secs(2);

/// An engine that takes longer to answer a ping counts as hanging.
const ENGINE_DEADLINE: Duration = Duration::from_secs(2);

/// Time limit for checking disks and processes. A disk that hangs must not prevent the check of the engine.
const LOOK_DEADLINE: Duration = Duration::from_secs(2);

/// The monitoring task.
pub(super) struct Host {
    runtime: Arc<dyn Runtime>,
    watched: Watched,
    /// Whether the engine's directories are already monitored.
    engine_known: bool,
    memory: MemoryMonitor,
}

impl Host {
    /// Starts monitoring, until `stop` is cancelled.
    pub(super) fn start(
        runtime: Arc<dyn Runtime>,
        watched: Watched,
        stop: CancellationToken,
    ) -> watch::Receiver<Observation> {
        let (sender, receiver) = watch::channel(Observation::default());
        let mut host = Self {
            memory: MemoryMonitor::new(&watched.alarms),
            runtime,
            watched,
            engine_known: false,
        };
        tokio::spawn(async move {
            loop {
                let before = sender.borrow().clone();
                let now = tokio::select! {
                    () = stop.cancelled() => return,
                    now = host.look(before) => now,
                };
                sender.send_replace(now);
                beat::next(INTERVAL).await;
            }
        });
        receiver
    }

    async fn look(&mut self, before: Observation) -> Observation {
        let watched = self.watched.clone();
        let looking = tokio::task::spawn_blocking(move || (disks(&watched), descriptors(&watched)));
        let (engine, looked) = tokio::join!(self.engine(), timeout(LOOK_DEADLINE, looking));
        let (disks, descriptors) = match looked {
            Ok(Ok(found)) => found,
            // Keep the last known values.
            Ok(Err(_)) | Err(_) => (before.disks, before.descriptors),
        };
        if engine.is_none() && !self.engine_known {
            self.find_engine().await;
        }
        self.memory.check();
        Observation {
            failing: Vec::new(),
            tried: None,
            disks,
            descriptors,
            engine,
            impairments: self.watched.alarms.impairments(),
        }
    }

    /// Returns why the engine does not answer; `None` if it does.
    async fn engine(&self) -> Option<String> {
        match timeout(ENGINE_DEADLINE, self.runtime.alive()).await {
            Ok(Ok(())) => None,
            Ok(Err(RuntimeError::Unavailable(reason) | RuntimeError::Refused(reason))) => {
                Some(reason)
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some(format!(
                "no response within {} s",
                ENGINE_DEADLINE.as_secs()
            )),
        }
    }

    /// Adds the engine's directories to the monitored disks once the engine has reported their paths.
    async fn find_engine(&mut self) {
        let Ok(Ok(engine)) = timeout(ENGINE_DEADLINE, self.runtime.describe()).await else {
            return;
        };
        self.engine_known = true;
        // The path does not exist here if the engine runs on another machine or in another mount namespace. Then its
        // disk cannot be monitored.
        for path in engine.storage.into_iter().filter(|path| path.is_dir()) {
            self.watched.disks.push((DiskUser::Engine, path));
        }
    }
}

/// Returns the free space, once per disk. The entry names the first user of the disk.
fn disks(watched: &Watched) -> Vec<DiskSpace> {
    let mut seen = Vec::new();
    let mut disks = Vec::new();
    for (user, path) in &watched.disks {
        let Ok(found) = rustix::fs::statvfs(path) else {
            continue;
        };
        // Some filesystems have no id. These are distinguished by their path.
        let same = found.f_fsid != 0 && seen.contains(&found.f_fsid);
        if same {
            continue;
        }
        seen.push(found.f_fsid);
        disks.push(DiskSpace {
            user: *user,
            path: path.display().to_string(),
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        });
    }
    disks
}

fn descriptors(watched: &Watched) -> Vec<DescriptorUse> {
    let mut found = Vec::new();
    found.extend(used("daemon", Path::new("/proc/self")));
    for (name, pid) in &watched.processes {
        let pid = pid.load(Ordering::Relaxed);
        found.extend(used(name, &PathBuf::from(format!("/proc/{pid}"))));
    }
    found
}

/// Returns the descriptor usage of a process; `None` if the process has ended or is not accessible.
fn used(name: &str, process: &Path) -> Option<DescriptorUse> {
    let limit = if process == Path::new("/proc/self") {
        // Reading a file would need a free descriptor.
        rustix::process::getrlimit(rustix::process::Resource::Nofile).current?
    } else {
        limit(&fs::read_to_string(process.join("limits")).ok()?)?
    };
    let folder = process.join("fd");
    // Newer kernels report the number as the directory's size, which needs no descriptor.
    let open = match fs::metadata(&folder).map(|found| found.len()) {
        Ok(0) => match fs::read_dir(&folder) {
            Ok(entries) => entries.count() as u64,
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => {
                limit
            }
            Err(_) => return None,
        },
        Ok(open) => open,
        Err(_) => return None,
    };
    Some(DescriptorUse {
        process: name.to_owned(),
        open,
        limit,
    })
}

/// Returns the soft limit from `/proc/PID/limits`; `None` if there is no limit.
fn limit(limits: &str) -> Option<u64> {
    let line = limits
        .lines()
        .find(|line| line.starts_with("Max open files"))?;
    line.split_whitespace().nth(3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_counted_against_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let before = used("daemon", Path::new("/proc/self")).unwrap();
        let held: Vec<_> = (0..50)
            .map(|_| fs::File::open(dir.path()).unwrap())
            .collect();
        let own = format!("/proc/{}", std::process::id());
        let after = used("balancer", Path::new(&own)).unwrap();
        // Other tests in this process open files, too.
        assert!(after.open + 20 > before.open + 50, "{before:?} {after:?}");
        assert_eq!(after.limit, before.limit);
        drop(held);
        assert_eq!(used("gone", Path::new("/proc/0")), None);
        let limits = "Limit  Soft Limit  Hard Limit  Units\n\
            Max open files            1024                 524288               files     \n";
        assert_eq!(limit(limits), Some(1024));
    }

    #[test]
    fn a_disk_is_looked_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let watched = Watched {
            failed_nodes: watch::Sender::default(),
            bypassed_nodes: watch::Sender::default(),
            alarms: crate::Alarms::default(),
            disks: vec![
                (DiskUser::State, dir.path().to_owned()),
                (DiskUser::Engine, dir.path().to_owned()),
                (DiskUser::Engine, dir.path().join("missing")),
            ],
            processes: Vec::new(),
        };
        let found = disks(&watched);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].user, DiskUser::State);
        assert!(found[0].total_bytes > found[0].free_bytes);
    }
}
