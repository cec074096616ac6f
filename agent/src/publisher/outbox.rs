//! Log lines on their way to a manager, several per message.

use swarmlet_core::model::TaskId;
use swarmlet_proto::v1;
use swarmlet_proto::v1::publish_logs_request::Kind;
use tokio::sync::mpsc;

use crate::runtime::log::LogLine;

/// Size limit of a message, unless it holds a single line that is longer.
const MAX_BYTES: usize = 64 << 10;

/// Size of a line in a message, without its text.
const LINE_BYTES: usize = 64;

/// The manager accepts no more messages.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Closed;

/// Collects lines and sends them. Waits if the manager does not read.
pub(super) struct Outbox {
    sender: mpsc::Sender<v1::PublishLogsRequest>,
    lines: Vec<v1::LogLine>,
    bytes: usize,
}

impl Outbox {
    pub(super) fn new(sender: mpsc::Sender<v1::PublishLogsRequest>) -> Self {
        Self {
            sender,
            lines: Vec::new(),
            bytes: 0,
        }
    }

    /// Identifies the request that this stream answers.
    pub(super) async fn ticket(&mut self, ticket: String) -> Result<(), Closed> {
        self.send(Kind::Ticket(ticket)).await
    }

    /// Announces the log of a removed task.
    pub(super) async fn kept(&mut self, source: v1::LogSource) -> Result<(), Closed> {
        self.send(Kind::Kept(source)).await
    }

    pub(super) async fn line(&mut self, task: &TaskId, line: LogLine) -> Result<(), Closed> {
        let bytes = line.data.len() + line.details.len() + LINE_BYTES;
        if self.bytes + bytes > MAX_BYTES {
            self.flush().await?;
        }
        self.bytes += bytes;
        self.lines.push(v1::LogLine {
            task_id: task.to_string(),
            ..line.into()
        });
        Ok(())
    }

    /// Reports the end of a task's log.
    pub(super) async fn end(&mut self, task: &TaskId, error: Option<String>) -> Result<(), Closed> {
        self.flush().await?;
        self.send(Kind::End(v1::TaskLogEnd {
            task_id: task.to_string(),
            error,
        }))
        .await
    }

    /// Sends what has been collected.
    pub(super) async fn flush(&mut self) -> Result<(), Closed> {
        if self.lines.is_empty() {
            return Ok(());
        }
        self.bytes = 0;
        let lines = std::mem::take(&mut self.lines);
        self.send(Kind::Lines(v1::LogLines { lines })).await
    }

    async fn send(&self, kind: Kind) -> Result<(), Closed> {
        let message = v1::PublishLogsRequest { kind: Some(kind) };
        self.sender.send(message).await.map_err(|_| Closed)
    }
}
