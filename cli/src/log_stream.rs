//! Reads logs from the daemon, for `service logs`, `task logs`, and commands that show why a task failed.
//!
//! There is no read-ahead: while a write blocks, the daemon waits, too.

mod resuming;

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::Result;
use swarmlet_core::model::TaskId;
use swarmlet_proto::v1;
use swarmlet_proto::v1::read_logs_response::Kind;
use tonic::Streaming;

use crate::client::{Client, ClientError, call};
use crate::output::{LogLines, LogStyle, Out, plain};
use crate::waiting::Wait;

pub(crate) use resuming::LogStream;

/// Maximum time without data from the daemon while logs are read to their end. The daemon gives
/// up silent nodes long before that.
pub(crate) const SILENCE: Duration = Duration::from_secs(20);

/// Number of lines to show of a container that made an update fail.
const LAST_LINES: u64 = 10;

/// Only the end of a longer line is shown there. A progress bar may make the whole log one line.
const MAX_LINE_BYTES: usize = 2000;

/// Prints the last lines of a task that made an update fail, to stderr because they are not
/// data. Prints nothing if the task wrote nothing, for example because it never started.
pub(crate) async fn show_last(client: &Client, task: &TaskId) {
    let request = v1::ReadLogsRequest {
        target: task.to_string(),
        kind: v1::LogTarget::Task.into(),
        with_removed: true,
        query: Some(v1::LogQuery {
            tail: Some(LAST_LINES),
            ..v1::LogQuery::default()
        }),
        ..v1::ReadLogsRequest::default()
    };
    let mut lines = LogLines::new(LogStyle::default());
    let (mut output, mut line_start) = (Vec::new(), 0);
    let write = |_: Out, text: &[u8]| {
        for piece in text.split_inclusive(|byte| *byte == b'\n') {
            output.extend_from_slice(piece);
            let surplus = (output.len() - line_start).saturating_sub(MAX_LINE_BYTES);
            output.drain(line_start..line_start + surplus);
            if piece.ends_with(b"\n") {
                line_start = output.len();
            }
        }
        Ok(())
    };
    let shown = async {
        let mut stream = LogStream::open(client, request).await?;
        copy(&mut stream, &mut lines, Some(SILENCE), write).await
    };
    let result = shown.await;
    if !output.is_empty() {
        eprintln!("The last lines of task {task}:");
    }
    for line in String::from_utf8_lossy(&output).lines() {
        eprintln!("{}", plain(line));
    }
    if let Err(error) = result {
        eprintln!("warning: cannot read the last lines of task {task}: {error:#}");
    }
}

/// Asks for a log that ends with its connection, for views that then read it anew.
///
/// # Errors
/// [`ClientError`] if the request is refused.
pub(crate) async fn open(
    client: &Client,
    request: v1::ReadLogsRequest,
) -> Result<Streaming<v1::ReadLogsResponse>, ClientError> {
    call(client.logs().read_logs(request)).await
}

/// Writes the log until it ends or the reader of the output has gone.
///
/// # Errors
/// The log breaks off, sends nothing for `silence`, or cannot be written.
pub(crate) async fn copy(
    stream: &mut LogStream,
    lines: &mut LogLines,
    silence: Option<Duration>,
    mut write: impl FnMut(Out, &[u8]) -> io::Result<()>,
) -> Result<()> {
    let copied = loop {
        let wait = silence.map(|limit| Wait::at_most(limit, "the rest of the log"));
        let next = tokio::time::timeout(silence.unwrap_or(Duration::MAX), stream.message()).await;
        drop(wait);
        let message = match next {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => break Ok(()),
            Ok(Err(error)) => break Err(error),
            Err(_) => break Err(ClientError::Deadline(SILENCE)),
        };
        if let Err(error) = take(message, lines, &mut write) {
            // A reader that closes the pipe (`… | head -1`) is not an error.
            return match error.kind() {
                ErrorKind::BrokenPipe => Ok(()),
                _ => Err(error.into()),
            };
        }
    };
    for (out, text) in lines.end() {
        write(out, &text)?;
    }
    Ok(copied?)
}

fn take(
    message: v1::ReadLogsResponse,
    lines: &mut LogLines,
    write: &mut impl FnMut(Out, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    match message.kind {
        Some(Kind::Header(header)) => lines.header(&header),
        Some(Kind::Source(source)) => lines.source(source),
        Some(Kind::Warning(text)) => eprintln!("warning: incomplete log stream: {text}"),
        Some(Kind::Lines(found)) => {
            // Consecutive lines for the same output are written together.
            let mut waiting: Option<(Out, Vec<u8>)> = None;
            for line in &found.lines {
                let (out, text) = lines.line(line);
                match &mut waiting {
                    Some((to, buffer)) if *to == out => buffer.extend_from_slice(&text),
                    _ => {
                        if let Some((to, buffer)) = waiting.replace((out, text)) {
                            write(to, &buffer)?;
                        }
                    }
                }
            }
            if let Some((to, buffer)) = waiting {
                write(to, &buffer)?;
            }
        }
        // A newer daemon may send messages that this version does not know.
        None => {}
    }
    Ok(())
}
