//! Detects the end of a container's process before the engine reports it.
//!
//! An engine first cleans up after a container and then reports its end. This takes a few hundred milliseconds, and
//! new connections would still go to the container meanwhile. The kernel reports the end immediately.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::stream::{BoxStream, StreamExt};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use swarmlet_core::model::TaskId;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::broadcast;
use tokio_stream::wrappers::BroadcastStream;

use super::{Container, RuntimeEvent};

/// Maximum number of events that a receiver may lag behind. A slower receiver is told to list all containers.
const BACKLOG: usize = 256;

/// Watches the processes of containers. Clones share the same processes.
#[derive(Debug, Clone)]
pub(super) struct Exits {
    events: broadcast::Sender<TaskId>,
    watched: Arc<Mutex<BTreeMap<String, Watched>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Watched {
    pid: u32,
    ended: bool,
}

impl Default for Exits {
    fn default() -> Self {
        Self {
            events: broadcast::channel(BACKLOG).0,
            watched: Arc::default(),
        }
    }
}

impl Exits {
    /// Starts watching a running container, and stops watching one that no longer runs.
    pub(super) fn observe(&self, container: &Container) {
        if container.is_running() {
            self.watch(&container.task, &container.id, container.pid);
        } else {
            self.forget(&container.id);
        }
    }

    /// Starts watching a process, if it belongs to the container. Returns whether the container runs.
    pub(super) fn watch(&self, task: &TaskId, container: &str, pid: u32) -> bool {
        let mut watched = self.lock();
        if let Some(known) = watched.get(container).filter(|known| known.pid == pid) {
            return !known.ended;
        }
        if !is_of(pid, container) {
            return false;
        }
        let Some(process) = descriptor(pid) else {
            // The kernel is too old. The engine reports the end.
            return true;
        };
        watched.insert(container.to_owned(), Watched { pid, ended: false });
        let (exits, id, task) = (self.clone(), container.to_owned(), task.clone());
        tokio::spawn(async move {
            if let Err(error) = process.readable().await.map(|_| ()) {
                tracing::debug!(%error, "cannot wait for a process descriptor");
                return;
            }
            let running = Watched { pid, ended: false };
            if let Some(watched) = exits.lock().get_mut(&id).filter(|found| **found == running) {
                watched.ended = true;
                // Without a receiver the event is not needed: the next receiver starts by listing all containers.
                let _unread = exits.events.send(task);
            }
        });
        true
    }

    /// Whether the engine reports a process as running that is known to have ended.
    pub(super) fn contradicts(&self, container: &Container) -> bool {
        let ended = Watched {
            pid: container.pid,
            ended: true,
        };
        container.is_running() && self.lock().get(&container.id) == Some(&ended)
    }

    /// Stops watching a container.
    pub(super) fn forget(&self, id: &str) {
        self.lock().remove(id);
    }

    /// Streams the ends of containers from now on.
    pub(super) fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        BroadcastStream::new(self.events.subscribe())
            .map(|event| match event {
                Ok(task) => RuntimeEvent::Ended(task),
                Err(_) => RuntimeEvent::Relist,
            })
            .boxed()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Watched>> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the process belongs to the container. The engine may use another PID namespace, and then its process id is
/// meaningless here.
pub(super) fn is_of(pid: u32, container: &str) -> bool {
    pid != 0
        && std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
            .is_ok_and(|groups| groups.contains(container))
}

/// Returns a descriptor that becomes readable when the process ends; `None` if the process does not exist, or if the
/// kernel (before 5.3) does not support such descriptors.
pub(super) fn descriptor(pid: u32) -> Option<AsyncFd<OwnedFd>> {
    let pid = Pid::from_raw(i32::try_from(pid).ok()?)?;
    let process = pidfd_open(pid, PidfdFlags::empty()).ok()?;
    #[expect(
        deprecated,
        reason = "its unsafe successor asks that the descriptor stays open, which owning it ensures"
    )]
    AsyncFd::with_interest(process, Interest::READABLE).ok()
}
