//! Detects the end of a task's process within milliseconds, and kills for memory while it runs.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt};
use swarmlet_core::model::TaskId;
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::wrappers::BroadcastStream;

use super::cgroup;
use super::files::TaskDir;
use crate::runtime::RuntimeEvent;
use crate::runtime::exits::descriptor;

/// Polling interval for the lock. Used if the kernel has no process descriptors (before 5.3), and after a descriptor
/// has reported the end of a process.
const POLL: Duration = Duration::from_millis(20);

/// Maximum number of events that a receiver may lag behind. A slower receiver is told to list all tasks.
const BACKLOG: usize = 256;

/// Watches shims and reports when one has ended.
#[derive(Clone)]
pub(super) struct Watcher {
    events: broadcast::Sender<RuntimeEvent>,
    watched: Arc<Mutex<BTreeSet<TaskId>>>,
}

impl Default for Watcher {
    fn default() -> Self {
        Self {
            events: broadcast::channel(BACKLOG).0,
            watched: Arc::default(),
        }
    }
}

impl Watcher {
    /// Watches a task's shim until it ends. One call per shim is enough.
    pub(super) fn watch(&self, task: &TaskId, dir: &TaskDir, shim: u32, groups: &[PathBuf]) {
        let mut watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        if !watched.insert(task.clone()) {
            return;
        }
        drop(watched);
        let (watcher, task) = (self.clone(), task.clone());
        let dir = TaskDir::at(dir.path().to_owned());
        let groups = groups.to_vec();
        tokio::spawn(async move {
            tokio::select! {
                () = wait(&dir, shim) => {}
                () = watcher.tell_kills(&task, &groups) => {}
            }
            watcher
                .watched
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&task);
            // Without a receiver the event is not needed: the next receiver starts by listing all tasks.
            let _unread = watcher.events.send(RuntimeEvent::Ended(task));
        });
    }

    /// Sends an event when the number of kills has changed. Never returns.
    async fn tell_kills(&self, task: &TaskId, groups: &[PathBuf]) {
        let mut told = 0;
        while let Some(kills) = cgroup::memory_kills(groups) {
            if std::mem::replace(&mut told, kills) != kills {
                let _unread = self.events.send(RuntimeEvent::Changed(task.clone()));
            }
            sleep(cgroup::KILLS_POLL).await;
        }
        std::future::pending().await
    }

    /// Streams the changes of tasks from now on.
    pub(super) fn events(&self) -> BoxStream<'static, RuntimeEvent> {
        BroadcastStream::new(self.events.subscribe())
            .map(|event| event.unwrap_or(RuntimeEvent::Relist))
            .boxed()
    }
}

/// Whether the shim ends within `limit`.
pub(super) async fn ended(dir: &TaskDir, shim: u32, limit: Duration) -> bool {
    timeout_at(Instant::now() + limit, wait(dir, shim))
        .await
        .is_ok()
}

/// Returns once no shim holds the directory's lock. Only the lock is reliable. The process id shows when to check,
/// but may belong to another process by now.
async fn wait(dir: &TaskDir, shim: u32) {
    let mut descriptor = descriptor(shim);
    loop {
        match dir.is_locked() {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => {
                tracing::warn!(path = %dir.path().display(), %error, "cannot read the lock of a task");
            }
        }
        match &descriptor {
            Some(process) => {
                if let Err(error) = process.readable().await.map(|_| ()) {
                    tracing::debug!(%error, "cannot wait for a process descriptor");
                }
                descriptor = None;
            }
            None => sleep(POLL).await,
        }
    }
}
