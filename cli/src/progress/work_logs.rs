//! Shows the output of the steps and jobs that a command waits for, so that a long migration is not silent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::MultiProgress;
use swarmlet_core::model::TaskId;
use swarmlet_core::verdict::Report;
use swarmlet_proto::v1;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::Client;
use crate::log_stream::{self, LogStream};
use crate::output::{LogLines, LogStyle, Out, plain};

/// Most migrations have nothing to do, and end sooner.
const SHOWN_AFTER: Duration = Duration::from_secs(5);

/// The earlier lines that fit on a screen.
const EARLIER_LINES: u64 = 20;

/// A job may have thousands of tasks.
const MAX_TASKS: usize = 16;

/// Prints logs until it is dropped.
#[derive(Default)]
pub(super) struct WorkLogs {
    first_seen: BTreeMap<TaskId, Instant>,
    followed: BTreeSet<TaskId>,
    readers: JoinSet<()>,
}

impl WorkLogs {
    /// Follows each task that has run for some time. Its lines appear above `bars`.
    pub(super) fn update(
        &mut self,
        client: &Client,
        reports: &[Report],
        bars: Option<&MultiProgress>,
    ) {
        for task in reports
            .iter()
            .filter_map(|report| report.progress.running_work.as_ref())
        {
            let since = self
                .first_seen
                .entry(task.clone())
                .or_insert_with(Instant::now);
            if since.elapsed() >= SHOWN_AFTER
                && self.followed.len() < MAX_TASKS
                && self.followed.insert(task.clone())
            {
                self.readers
                    .spawn(follow(client.clone(), task.clone(), bars.cloned()));
            }
        }
    }
}

async fn follow(client: Client, task: TaskId, bars: Option<MultiProgress>) {
    let request = v1::ReadLogsRequest {
        target: task.to_string(),
        kind: v1::LogTarget::Task.into(),
        query: Some(v1::LogQuery {
            follow: true,
            tail: Some(EARLIER_LINES),
            ..v1::LogQuery::default()
        }),
        ..v1::ReadLogsRequest::default()
    };
    let mut lines = LogLines::new(LogStyle {
        no_task_ids: true,
        ..LogStyle::default()
    });
    let write = |_: Out, text: &[u8]| {
        let print = || {
            for line in String::from_utf8_lossy(text).lines() {
                eprintln!("{}", plain(line));
            }
        };
        bars.as_ref().map_or_else(print, |bars| bars.suspend(print));
        Ok(())
    };
    // The verdict does not depend on the log, and the last lines of a failed task are read again.
    if let Ok(mut stream) = LogStream::open(&client, request).await {
        drop(log_stream::copy(&mut stream, &mut lines, None, write).await);
    }
}
