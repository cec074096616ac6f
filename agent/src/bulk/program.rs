//! The commands of users that make and load dumps.
//!
//! | event | result |
//! |---|---|
//! | A part of a pipe fails | The command fails. Where no shell can tell, the reply has a warning. |
//! | A command succeeds with error output | The reply has its end as a warning. |
//! | A dump writes neither output nor files for `stall_ms` | It fails, and its processes are ended. |
//! | The manager is gone | The processes of a dump are ended. A load continues: half a dump is worse than a whole one. |
//! | The operation of a load into a primary has ended | Its processes are ended, because another restore may follow. |

pub(crate) mod processes;
mod shell;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use swarmlet_core::model::{ErrorKind, TaskId};
use swarmlet_proto::bulk::{Body, Outlet};
use swarmlet_proto::error_kind;
use swarmlet_proto::v1::{VolumeProgram, VolumeReply};
use tokio::fs::File;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::time::{Instant, sleep, timeout};

use crate::runtime::exec::{ExecCommand, Execution};
use crate::runtime::log::LogStream;
use crate::runtime::{Runtime, RuntimeError, Scope};
use shell::Shell;

/// How much of a command's last messages an error or a warning contains.
const TAIL_BYTES: usize = 600;

/// The limit for the error output of a load. A named pair lists there the objects that have failed.
const LOAD_TAIL_BYTES: usize = 4500;

/// The exit code of a named pair that has loaded all rows, but not all secondary objects.
const SECONDARY_OBJECTS_FAILED: i32 = 65;

/// The longest wait for the first line of the shell, which needs milliseconds.
const START_LIMIT: Duration = Duration::from_secs(60);

/// Starts a command in the task's container.
pub(crate) type Exec<'a> =
    dyn Fn(ExecCommand) -> BoxFuture<'a, Result<Execution, RuntimeError>> + Sync + 'a;

/// Sends the standard output of a command as a body, which gets its end only if the command succeeds.
pub(super) async fn dump(
    runtime: &dyn Runtime,
    scope: &Scope,
    program: &VolumeProgram,
    to: &Outlet,
) -> io::Result<VolumeReply> {
    let task = &TaskId::parse(&program.task_id).map_err(io::Error::other)?;
    dump_with(
        &move |command| runtime.exec(scope, task, command),
        program,
        to,
    )
    .await
}

/// Passes a dump to a command, and ends the command when `aborted` is ready.
pub(super) async fn load(
    runtime: &dyn Runtime,
    scope: &Scope,
    program: &VolumeProgram,
    dump: File,
    aborted: impl Future<Output = ()>,
) -> io::Result<VolumeReply> {
    let task = &TaskId::parse(&program.task_id).map_err(io::Error::other)?;
    load_with(
        &move |command| runtime.exec(scope, task, command),
        program,
        dump,
        aborted,
    )
    .await
}

async fn dump_with(
    exec: &Exec<'_>,
    program: &VolumeProgram,
    to: &Outlet,
) -> io::Result<VolumeReply> {
    let mut running = Running::start(exec, "dump", program, ExecCommand::default()).await?;
    let mut body = to.body();
    let sent = tokio::select! {
        sent = running.send(exec, program.stall_ms, &mut body) => sent,
        () = to.closed() => Err(io::Error::other("the dump command was stopped, because the receiver of the dump \
            disconnected")),
    };
    if sent.is_err() {
        running.end(exec).await;
    }
    if sent? == 0 {
        return Err(running.said.error("wrote nothing to its standard output"));
    }
    let bytes = body.finish().await?;
    Ok(running.reply(program, bytes))
}

async fn load_with(
    exec: &Exec<'_>,
    program: &VolumeProgram,
    dump: File,
    aborted: impl Future<Output = ()>,
) -> io::Result<VolumeReply> {
    let with_input = ExecCommand {
        input: true,
        ..ExecCommand::default()
    };
    let mut running = Running::start(exec, "load", program, with_input).await?;
    let input = running.execution.input.take();
    let mut input = input.ok_or_else(|| running.said.error("has no input"))?;
    let mut written = None;
    let write = async {
        let mut dump = BufReader::with_capacity(256 << 10, dump);
        written = tokio::io::copy_buf(&mut dump, &mut input).await.ok();
        // An error means that the command has ended already.
        let _closed = input.shutdown().await;
        drop(input);
        std::future::pending::<()>().await;
    };
    let read = async {
        while let Some(Ok(part)) = running.execution.output.next().await {
            running.said.keep(part.stream, &part.data);
        }
    };
    tokio::select! {
        () = write => {}
        () = read => {}
        () = aborted => {
            running.end(exec).await;
            return Err(running.said.error("was stopped, because its restore has ended"));
        }
    }
    running.check().await?;
    let bytes = written.ok_or_else(|| running.said.error("did not read the whole dump"))?;
    Ok(running.reply(program, bytes))
}

struct Running {
    execution: Execution,
    shell: Shell,
    said: Said,
}

impl Running {
    async fn start(
        exec: &Exec<'_>,
        name: &'static str,
        program: &VolumeProgram,
        mut command: ExecCommand,
    ) -> io::Result<Self> {
        command.words = shell::words(&program.command);
        let mut execution = exec(command).await.map_err(io::Error::other)?;
        let mut said = Said {
            name,
            ..Said::default()
        };
        while let Ok(Some(part)) = timeout(START_LIMIT, execution.output.next()).await {
            let mut part = part.map_err(io::Error::other)?;
            let end = part.data.iter().position(|byte| *byte == b'\n');
            let Some(end) = end.filter(|_| part.stream == LogStream::Stdout) else {
                said.keep(part.stream, &part.data);
                continue;
            };
            said.keep(part.stream, &part.data.split_to(end + 1));
            // In a container without a shell, this line is the engine's error.
            let Some(shell) = Shell::parse(&said.output) else {
                break;
            };
            said.output.clear();
            execution.output = stream::iter([Ok(part)]).chain(execution.output).boxed();
            return Ok(Self {
                execution,
                shell,
                said,
            });
        }
        Err(said.error("did not start"))
    }

    async fn end(&mut self, exec: &Exec<'_>) {
        // An engine cannot finish a command whose output waits for a reader.
        let output = (&mut self.execution.output).chain(stream::pending());
        tokio::select! {
            () = processes::end(exec, self.shell.pid) => {}
            _ = output.count() => {}
        }
    }

    /// Sends the output until the command has succeeded, and returns its length.
    async fn send(&mut self, exec: &Exec<'_>, stall_ms: u64, body: &mut Body) -> io::Result<usize> {
        let limit = Duration::from_millis(stall_ms);
        let (mut bytes, mut progress, mut written) = (0, Instant::now(), BTreeMap::new());
        // Samples between the limits keep the bytes of earlier output from counting as progress for long.
        let mut sampled = progress;
        loop {
            tokio::select! {
                part = self.execution.output.next() => match part.transpose().map_err(io::Error::other)? {
                    None => return self.check().await.map(|()| bytes),
                    Some(part) if part.stream == LogStream::Stderr => self.said.keep(part.stream, &part.data),
                    Some(part) => {
                        bytes += part.data.len();
                        body.send(part.data).await?;
                        // The wait for a slow receiver does not count.
                        progress = Instant::now();
                        sampled = progress;
                    }
                },
                () = sleep((limit / 4).saturating_sub(sampled.elapsed())), if stall_ms > 0 => {
                    let is_due = progress.elapsed() >= limit;
                    let now = processes::list(exec, self.shell.pid).await;
                    sampled = Instant::now();
                    // The messages of a loop that waits for something are less than a byte per millisecond.
                    if processes::growth(&written, &now) > stall_ms / 4 {
                        progress = sampled;
                    } else if is_due {
                        let seconds = limit.as_secs();
                        return Err(self.said.error(&format!("made no progress for {seconds} s, and was stopped")));
                    }
                    written = now;
                }
            }
        }
    }

    async fn check(&mut self) -> io::Result<()> {
        let code = self.execution.process.exit_code().await;
        let code = code.map_err(io::Error::other)?;
        let end = match code {
            Some(0) => return Ok(()),
            Some(141) => {
                "ended with code 141 (a part of a pipe did not read all its input)".to_owned()
            }
            Some(code) => format!("ended with code {code}"),
            None => "closed its output, but did not exit".to_owned(),
        };
        let (error, report) = (self.said.error(&end), self.said.last_lines());
        if code == Some(SECONDARY_OBJECTS_FAILED) && self.said.name == "load" && !report.is_empty()
        {
            let kind = ErrorKind::SecondaryObjectsFailed { report };
            return Err(error_kind::io_error(error.to_string(), kind));
        }
        Err(error)
    }

    fn reply(&self, program: &VolumeProgram, bytes: u64) -> VolumeReply {
        let (name, errors, mut warnings) =
            (self.said.name, one_line(&self.said.errors), Vec::new());
        if self.shell.hides_failures(&program.command) {
            warnings.push(format!(
                "the {name} command has a pipe, and its shell reports only a failure of the last part: remove the \
                 pipe, or run it with `bash -o pipefail -c`"
            ));
        }
        if !errors.is_empty() {
            warnings.push(format!("the {name} command printed: {errors}"));
        }
        VolumeReply {
            bytes,
            warnings,
            ..VolumeReply::default()
        }
    }
}

/// The last messages of a command.
#[derive(Default)]
struct Said {
    name: &'static str,
    output: Vec<u8>,
    errors: Vec<u8>,
}

impl Said {
    fn keep(&mut self, stream: LogStream, data: &[u8]) {
        let (tail, limit) = match stream {
            LogStream::Stdout => (&mut self.output, TAIL_BYTES),
            LogStream::Stderr if self.name == "load" => (&mut self.errors, LOAD_TAIL_BYTES),
            LogStream::Stderr => (&mut self.errors, TAIL_BYTES),
        };
        tail.extend_from_slice(data);
        tail.drain(..tail.len().saturating_sub(limit));
    }

    fn last_lines(&self) -> String {
        one_line(if self.errors.is_empty() {
            &self.output
        } else {
            &self.errors
        })
    }

    fn error(&self, what: &str) -> io::Error {
        let said = self.last_lines();
        let colon = if said.is_empty() { "" } else { ": " };
        io::Error::other(format!("the {} command {what}{colon}{said}", self.name))
    }
}

fn one_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace(char::is_control, " ");
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[cfg(test)]
pub(crate) mod tests;
