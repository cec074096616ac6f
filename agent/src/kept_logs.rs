//! Saves the end of a container's log before the container is removed. [`swarmlet_core::logs::kept`] decides how long it
//! stays.
//!
//! Each log is one file, whose name has everything that decisions need. Files are not synced, and a damaged one is
//! skipped. No failure here stops a removal.

mod last_lines;

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures_util::StreamExt;
use prost::Message;
use swarmlet_core::logs::kept::{self, Ending, KeptLog};
use swarmlet_core::model::{Task, TaskId, Timestamp};
use swarmlet_proto::{clock, durable, v1};
use tokio::task::spawn_blocking;

use self::last_lines::LastLines;
use crate::runtime::log::LogQuery;
use crate::runtime::{Runtime, Scope};

/// An engine that removes hundreds of containers is slow, but a removal must not wait for one that hangs.
const READ_DEADLINE: Duration = Duration::from_secs(10);

/// Two writers would both count the same free space.
static WRITING: Mutex<()> = Mutex::new(());

/// The directory of a node's kept logs. Its methods block.
#[derive(Debug, Clone)]
pub(crate) struct KeptLogs(PathBuf);

/// Saves the logs of all containers of a task. A repeated call adds nothing.
pub(crate) async fn keep(runtime: &dyn Runtime, scope: &Scope, task: &Task, ending: Ending) {
    // The output of `swarmlet run` is only for its client.
    for part in task.parts().filter(|_| !task.spec.needs_client()) {
        let lines = last_lines(runtime, scope, &part.id).await;
        let Some(last_ns) = lines.iter().map(|line| line.at_ns).max() else {
            continue;
        };
        let log = KeptLog {
            service: part.service_name.clone(),
            task: part.id.clone(),
            slot: task.slot,
            created_at: task.created_at,
            kept_at: clock::now(),
            last_ns,
            ending,
            bytes: 0,
        };
        let source = Some(v1::LogSource {
            task_id: part.id.to_string(),
            task_name: part.name(),
            service_id: task.service.to_string(),
            slot: task.slot,
            main_task_id: if part.id == task.id {
                String::new()
            } else {
                task.id.to_string()
            },
            ..v1::LogSource::default()
        });
        let logs = KeptLogs::of(scope);
        if let Ok(Err(error)) =
            spawn_blocking(move || logs.write(&log, &v1::KeptLines { source, lines })).await
        {
            tracing::warn!(task = %part.id, %error, "cannot keep the log of a removed container");
        }
    }
}

async fn last_lines(runtime: &dyn Runtime, scope: &Scope, task: &TaskId) -> Vec<v1::LogLine> {
    let query = LogQuery {
        tail: Some(kept::MAX_LINES),
        ..LogQuery::default()
    };
    let mut read = runtime
        .logs(scope, task, query)
        .take_until(tokio::time::sleep(READ_DEADLINE))
        .boxed();
    let mut lines = LastLines::default();
    // Some log drivers cannot be read.
    while let Some(Ok(piece)) = read.next().await {
        lines.push(&piece);
    }
    lines.into_pieces().map(v1::LogLine::from).collect()
}

impl KeptLogs {
    pub(crate) fn of(scope: &Scope) -> Self {
        Self(scope.dir.with_extension("logs"))
    }

    /// Oldest first.
    pub(crate) fn list(&self) -> Vec<KeptLog> {
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let mut logs: Vec<KeptLog> = files
            .filter_map(|file| parse(file.file_name().to_str()?, file.metadata().ok()?.len()))
            .collect();
        logs.sort_by_key(|log| log.last_ns);
        logs
    }

    /// Empty if the file is damaged, or was deleted meanwhile.
    pub(crate) fn read(&self, log: &KeptLog) -> v1::KeptLines {
        let content = fs::read(self.path(log)).unwrap_or_default();
        v1::KeptLines::decode(Bytes::from(content)).unwrap_or_default()
    }

    /// Deletes the logs that are too old or too many.
    pub(crate) fn prune(&self) {
        for log in kept::surplus(&self.list(), clock::now()) {
            // The next call tries again.
            let _ = fs::remove_file(self.path(log));
        }
    }

    fn write(&self, log: &KeptLog, content: &v1::KeptLines) -> io::Result<()> {
        let _turn = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier = self
            .list()
            .into_iter()
            .find(|it| (&it.task, it.last_ns) == (&log.task, log.last_ns));
        if let Some(earlier) = earlier {
            // Its age counts from the removal.
            return fs::rename(self.path(&earlier), self.path(log));
        }
        durable::private_directory(&self.0)?;
        let new = self.0.join("new");
        fs::write(&new, content.encode_to_vec())?;
        fs::rename(new, self.path(log))?;
        self.prune();
        Ok(())
    }

    fn path(&self, log: &KeptLog) -> PathBuf {
        let KeptLog {
            service,
            task,
            slot,
            created_at,
            kept_at,
            last_ns,
            ending,
            ..
        } = log;
        self.0.join(format!(
            "{service},{slot},{task},{},{},{last_ns},{}",
            created_at.0, kept_at.0, *ending as u8
        ))
    }
}

fn parse(name: &str, bytes: u64) -> Option<KeptLog> {
    let [service, slot, task, created_at, kept_at, last_ns, ending] =
        Vec::from_iter(name.split(',')).try_into().ok()?;
    Some(KeptLog {
        service: service.to_owned(),
        task: TaskId::parse(task).ok()?,
        slot: slot.parse().ok()?,
        created_at: Timestamp(created_at.parse().ok()?),
        kept_at: Timestamp(kept_at.parse().ok()?),
        last_ns: last_ns.parse().ok()?,
        ending: *Ending::ALL.get(ending.parse::<usize>().ok()?)?,
        bytes,
    })
}
