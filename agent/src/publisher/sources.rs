//! Where lines come from: containers, [kept logs](crate::kept_logs), and the balancer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use swarmlet_core::logs::kept::{KeptLog, Selection};
use swarmlet_core::model::TaskId;
use swarmlet_proto::v1;
use tokio::task::spawn_blocking;

use super::Wanted;
use super::reading::Lines;
use crate::kept_logs::KeptLogs;
use crate::routing::TableSink;
use crate::runtime::RuntimeError;
use crate::runtime::log::{LogLine, LogQuery, now_ns};
use crate::runtime::tail::{Piece, line_starts};

/// Pause between two questions to the balancer. A thread keeps the requests of this time up to 4,000 per second.
const POLL: Duration = Duration::from_millis(250);

/// The kept logs of one reader, by task.
pub(super) type Kept = BTreeMap<TaskId, (v1::LogSource, Lines)>;

/// Finds the kept logs of the `wanted` tasks and of a selection. The removed tasks of a service share one `tail`. This
/// blocks.
pub(super) fn kept(
    logs: &KeptLogs,
    wanted: &[Wanted],
    selection: &Selection,
    query: &LogQuery,
) -> Kept {
    let (mut found, mut room) = (Kept::new(), BTreeMap::new());
    for log in logs.list().into_iter().rev() {
        let (owner, query) = match wanted.iter().find(|it| it.task == log.task) {
            Some(wanted) => (log.task.to_string(), &wanted.query),
            None if selection.includes(&log) => (log.service.clone(), query),
            None => continue,
        };
        let room = room.entry(owner).or_insert(query.tail.unwrap_or(u64::MAX));
        if *room == 0 || log.last_ns < query.since_ns {
            continue;
        }
        let mut content = logs.read(&log);
        content.lines.retain(|line| query.wants(line.at_ns));
        let pieces = content
            .lines
            .iter()
            .map(|line| Piece::of(&line.clone().into()));
        let starts = line_starts(pieces);
        let earlier = (starts.len() as u64).saturating_sub(*room) as usize;
        *room -= (starts.len() - earlier) as u64;
        let skipped = starts.get(earlier).copied().unwrap_or_default();
        let (Some(source), Some(first)) = (content.source, content.lines.get(skipped)) else {
            continue;
        };
        // The merger holds the first line of every log. The others are read again when it is their turn.
        let first = LogLine {
            data: Bytes::copy_from_slice(&first.data),
            ..first.clone().into()
        };
        let later = stream::iter(found.remove(&log.task)).flat_map(|(_, lines)| lines);
        let task = log.task.clone();
        let lines =
            stream::iter([Ok(first)]).chain(rest(logs.clone(), log, query.clone(), skipped + 1));
        found.insert(task, (source, lines.chain(later).boxed()));
    }
    found
}

fn rest(logs: KeptLogs, log: KeptLog, query: LogQuery, skipped: usize) -> Lines {
    let read = async move {
        let content = spawn_blocking(move || logs.read(&log))
            .await
            .unwrap_or_default();
        let lines = content
            .lines
            .into_iter()
            .filter(move |line| query.wants(line.at_ns));
        stream::iter(lines.skip(skipped).map(|line| Ok(line.into())))
    };
    read.flatten_stream().boxed()
}

/// The log of a task that has a kept log as well: its container is gone, or was replaced while no manager answered.
pub(super) fn joined(kept: Lines, live: Lines, query: &LogQuery) -> Lines {
    let is_whole = query.tail.is_none();
    let join = move |(first, rest): (Option<Result<LogLine, RuntimeError>>, Lines)| {
        let Some(Ok(first)) = first else { return kept };
        let end_ns = first.at_ns;
        let earlier = kept
            .try_take_while(move |line| std::future::ready(Ok(is_whole && line.at_ns < end_ns)));
        earlier.chain(stream::iter([Ok(first)])).chain(rest).boxed()
    };
    live.into_future().map(join).flatten_stream().boxed()
}

/// The latest requests of the node's balancer.
pub(super) fn requests(
    sink: Arc<dyn TableSink>,
    filter: v1::RequestFilter,
    query: LogQuery,
) -> Lines {
    let batches = stream::try_unfold((query, true), move |(mut query, is_first)| {
        let (sink, filter) = (sink.clone(), filter.clone());
        async move {
            match is_first {
                true => {}
                false if query.follow => tokio::time::sleep(POLL).await,
                false => return Ok(None),
            }
            let asked_ns = now_ns();
            let lines = match sink.requests(filter, query.clone()).await {
                Ok(lines) => lines,
                Err(error) if is_first => return Err(RuntimeError::Unavailable(error.0)),
                // The balancer is being replaced.
                Err(_) => Vec::new(),
            };
            query.since_ns = lines
                .last()
                .map_or(asked_ns.max(query.since_ns), |last| last.at_ns + 1);
            query.tail = None;
            Ok(Some((stream::iter(lines).map(Ok), (query, false))))
        }
    });
    batches.try_flatten().boxed()
}
