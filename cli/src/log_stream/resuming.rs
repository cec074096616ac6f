//! Continues a followed log after its connection has broken.
//!
//! Lines arrive in the order of their nodes' clocks. The new request therefore begins shortly before the newest line, and
//! the lines of each task are dropped up to its last one.

use std::collections::BTreeMap;

use swarmlet_proto::clock::now;
use swarmlet_proto::v1::{self, read_logs_response::Kind};
use tonic::Streaming;

use crate::client::{Client, ClientError, status_error};
use crate::reconnect::reconnect;

/// Covers differences of clocks, and the lines that a slow node had not sent yet.
const OVERLAP_NS: u64 = 10_000_000_000;

/// The messages of a log.
pub(crate) struct LogStream {
    client: Client,
    request: v1::ReadLogsRequest,
    messages: Streaming<v1::ReadLogsResponse>,
    position: Position,
}

#[derive(Debug, Default)]
struct Position {
    opened_ns: u64,
    /// The time of the newest line, by task.
    seen: BTreeMap<String, u64>,
    /// The same when the connection broke. Within one connection, lines may have equal times.
    before_break: BTreeMap<String, u64>,
}

impl LogStream {
    /// Asks for a log.
    ///
    /// # Errors
    /// [`ClientError`] if the request is refused.
    pub(crate) async fn open(
        client: &Client,
        request: v1::ReadLogsRequest,
    ) -> Result<Self, ClientError> {
        let position = Position {
            opened_ns: now().0.saturating_mul(1_000_000),
            ..Position::default()
        };
        Ok(Self {
            messages: super::open(client, request.clone()).await?,
            client: client.clone(),
            request,
            position,
        })
    }

    /// `None` at the end of the log.
    ///
    /// # Errors
    /// The log breaks off, or the daemon hangs. A followed log breaks off only if it cannot be continued for a minute.
    pub(crate) async fn message(&mut self) -> Result<Option<v1::ReadLogsResponse>, ClientError> {
        loop {
            let error = match self.client.unless_hanging(self.messages.message()).await? {
                Ok(mut message) => {
                    if let Some(Kind::Lines(found)) =
                        message.as_mut().and_then(|it| it.kind.as_mut())
                    {
                        found.lines.retain(|line| self.position.is_new(line));
                    }
                    return Ok(message);
                }
                Err(error) => error,
            };
            let Some(query) = self.request.query.filter(|it| it.follow) else {
                return Err(status_error(&error));
            };
            let request = &v1::ReadLogsRequest {
                query: Some(self.position.resume(query)),
                ..self.request.clone()
            };
            // The client connects again, to any of its hosts.
            let client = &self.client;
            let open = || async move { client.logs().read_logs(request.clone()).await };
            let response = reconnect(error, open).await;
            self.messages = response.map_err(|it| status_error(&it))?.into_inner();
        }
    }
}

impl Position {
    fn is_new(&mut self, line: &v1::LogLine) -> bool {
        let newest = self.seen.entry(line.task_id.clone()).or_default();
        *newest = line.at_ns.max(*newest);
        let shown = self.before_break.get(&line.task_id);
        shown.is_none_or(|shown| line.at_ns > *shown)
    }

    /// The query for the rest of the log.
    fn resume(&mut self, first: v1::LogQuery) -> v1::LogQuery {
        self.before_break.clone_from(&self.seen);
        let overlap = self
            .seen
            .values()
            .max()
            .map(|at| at.saturating_sub(OVERLAP_NS));
        let since_ns = match (first.tail, overlap) {
            // The user has asked for no earlier line.
            (Some(0), _) | (Some(_), None) => overlap.unwrap_or(0).max(self.opened_ns),
            (_, overlap) => overlap.unwrap_or(0),
        };
        v1::LogQuery {
            since_ns: since_ns.max(first.since_ns),
            tail: None,
            ..first
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn new_lines(position: &mut Position, lines: &[(&str, u64)]) -> Vec<u64> {
        let lines = lines.iter().map(|(task, second)| v1::LogLine {
            task_id: (*task).to_owned(),
            at_ns: second * SECOND,
            ..v1::LogLine::default()
        });
        let new = lines.filter(|line| position.is_new(line));
        new.map(|line| line.at_ns / SECOND).collect()
    }

    #[test]
    fn no_line_comes_twice_and_a_late_one_is_not_lost() {
        let mut position = Position::default();
        let first = [("a", 95), ("b", 100), ("b", 100)];
        assert_eq!(new_lines(&mut position, &first), [95, 100, 100]);
        position.resume(v1::LogQuery::default());
        let second = [
            ("a", 95),
            ("a", 99),
            ("c", 99),
            ("b", 100),
            ("b", 101),
            ("b", 101),
        ];
        assert_eq!(new_lines(&mut position, &second), [99, 99, 101, 101]);
    }

    #[test]
    fn the_rest_begins_no_earlier_than_the_user_has_asked() {
        for (tail, since, newest, expected) in [
            (None, 0, None, 0),
            (None, 0, Some(105), 95),
            (None, 98, Some(105), 98),
            (Some(5), 0, Some(50), 40),
            (Some(5), 0, None, 100),
            (Some(0), 0, Some(105), 100),
            (Some(0), 0, Some(200), 190),
        ] {
            let mut position = Position {
                opened_ns: 100 * SECOND,
                ..Position::default()
            };
            new_lines(&mut position, &Vec::from_iter(newest.map(|at| ("a", at))));
            let rest = position.resume(v1::LogQuery {
                tail,
                since_ns: since * SECOND,
                ..v1::LogQuery::default()
            });
            assert_eq!((rest.since_ns / SECOND, rest.tail), (expected, None));
        }
    }
}
