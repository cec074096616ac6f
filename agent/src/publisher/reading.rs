//! Reads the logs of several tasks and merges their lines by time.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt};
use swarmlet_core::logs::{Merge, Next, Patience};
use swarmlet_core::model::TaskId;
use tokio::time::{Instant, sleep_until};

use super::outbox::{Closed, Outbox};
use crate::runtime::RuntimeError;
use crate::runtime::log::{LogLine, LogQuery};

/// How long a log may be silent while it is read to the end. Engines read from files, so an engine that takes longer
/// for the next line hangs. The user is told before the manager's own timeout.
const STALL: Duration = Duration::from_secs(8);

/// When following, how long lines of other tasks wait for a task that has just written, because its next line may be
/// older. The delay is too short to notice.
const LULL: Duration = Duration::from_millis(100);

/// When following, how long lines of other tasks wait for the first line of a task. The task's older lines come right
/// after it.
const FIRST: Duration = Duration::from_millis(500);

pub(super) type Lines = BoxStream<'static, Result<LogLine, RuntimeError>>;

/// The next line of a task, and the stream of its remaining lines.
type Heard = (u64, Option<Result<LogLine, RuntimeError>>, Lines);

/// Reads all logs until they end or the manager accepts no more lines.
pub(super) async fn read(
    logs: Vec<(TaskId, Lines)>,
    query: &LogQuery,
    outbox: &mut Outbox,
) -> Result<(), Closed> {
    let follows = query.follow;
    let mut reading = Reading {
        began: Instant::now(),
        merge: Merge::new(if follows {
            Patience::Follows(LULL)
        } else {
            Patience::Stalls(STALL)
        }),
        tasks: BTreeMap::new(),
        heads: BTreeMap::new(),
        pending: FuturesUnordered::new(),
    };
    for (id, (task, lines)) in (0..).zip(logs) {
        reading.add(id, task, lines, follows);
    }
    reading.run(outbox).await
}

struct Reading {
    began: Instant,
    merge: Merge,
    tasks: BTreeMap<u64, TaskId>,
    heads: BTreeMap<u64, (LogLine, Lines)>,
    pending: FuturesUnordered<BoxFuture<'static, Heard>>,
}

impl Reading {
    fn now(&self) -> Duration {
        self.began.elapsed()
    }

    fn add(&mut self, id: u64, task: TaskId, lines: Lines, follows: bool) {
        let now = self.now();
        self.merge.add(id, now, now + STALL);
        if follows {
            // A task that has never written anything is not an error.
            self.merge.opened(id, now + FIRST.saturating_sub(LULL));
        }
        self.tasks.insert(id, task);
        self.listen(id, lines);
    }

    fn listen(&mut self, id: u64, lines: Lines) {
        let heard = lines.into_future();
        let heard = heard.map(move |(line, lines)| (id, line, lines));
        self.pending.push(heard.boxed());
    }

    async fn run(&mut self, outbox: &mut Outbox) -> Result<(), Closed> {
        loop {
            // Lines that have already arrived are handled before timeouts, because this task may have waited long for
            // the manager.
            while let Some(Some(heard)) = self.pending.next().now_or_never() {
                self.hear(heard, outbox).await?;
            }
            match self.merge.next(self.now()) {
                Next::Take(id) => self.take(id, outbox).await?,
                Next::GiveUp(id) => {
                    let error = "the container runtime does not respond".to_owned();
                    self.end(id, Some(error), outbox).await?;
                }
                Next::WaitUntil(until) => {
                    outbox.flush().await?;
                    tokio::select! {
                        Some(heard) = self.pending.next() => self.hear(heard, outbox).await?,
                        () = sleep_until(self.began + until) => {}
                    }
                }
                Next::Wait => {
                    outbox.flush().await?;
                    if let Some(heard) = self.pending.next().await {
                        self.hear(heard, outbox).await?;
                    }
                }
                Next::Nothing => return outbox.flush().await,
            }
        }
    }

    async fn take(&mut self, id: u64, outbox: &mut Outbox) -> Result<(), Closed> {
        let (Some((line, lines)), Some(task)) = (self.heads.remove(&id), self.tasks.get(&id))
        else {
            self.merge.remove(id);
            return Ok(());
        };
        let unfinished = !line.data.ends_with(b"\n");
        outbox.line(task, line).await?;
        self.merge.taken(id, self.now(), unfinished);
        self.listen(id, lines);
        Ok(())
    }

    async fn hear(&mut self, heard: Heard, outbox: &mut Outbox) -> Result<(), Closed> {
        let (id, line, lines) = heard;
        match line {
            // A task whose log was given up may still send lines.
            _ if !self.tasks.contains_key(&id) => Ok(()),
            Some(Ok(line)) => {
                self.merge.head(id, line.at_ns);
                self.heads.insert(id, (line, lines));
                Ok(())
            }
            Some(Err(error)) => self.end(id, Some(error.to_string()), outbox).await,
            None => self.end(id, None, outbox).await,
        }
    }

    async fn end(
        &mut self,
        id: u64,
        error: Option<String>,
        outbox: &mut Outbox,
    ) -> Result<(), Closed> {
        self.merge.remove(id);
        match self.tasks.remove(&id) {
            Some(task) => outbox.end(&task, error).await,
            None => Ok(()),
        }
    }
}
