//! Runs additional commands with the environment, directory and user of a task's process.
//!
//! The commands are children of the agent. They end with the task and with the client, because no container would
//! clean them up later. They are not subject to the task's limits.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::pin::Pin;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::codec::{BytesCodec, FramedRead};

use super::files::{self, Spec, Started, TaskDir};
use super::{command, failed, shim, stat};
use crate::runtime::RuntimeError;
use crate::runtime::exec::{ExecCommand, ExecProcess, Execution, TerminalSize, Written};
use crate::runtime::log::LogStream;

/// The exit codes of a shell for a program that does not exist, and for one that cannot be started.
const NOT_FOUND: i32 = 127;
const NOT_STARTED: i32 = 126;

/// How often to check whether the task still runs.
const TASK_POLL: Duration = Duration::from_millis(500);

/// How long to read the output after the end of a command. Processes that it left running may hold the pipes open
/// forever.
const LAST_OUTPUT: Duration = Duration::from_secs(2);

/// A command. It is killed when this is dropped.
struct Process {
    /// The exit code, once the command has ended.
    code: watch::Receiver<Option<i32>>,
    /// `None` if the command could not be started.
    group: Option<Group>,
}

/// The processes of a command.
#[derive(Debug, Clone)]
struct Group {
    pid: u32,
    start_time: u64,
}

impl Group {
    fn kill(&self) {
        stat::kill_group(self.pid, self.start_time);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(group) = &self.group {
            group.kill();
        }
    }
}

/// Starts a command for a running task.
///
/// # Errors
/// The task does not run, or the command needs something that a plain process cannot have.
pub(super) fn start(dir: &TaskDir, wanted: ExecCommand) -> Result<Execution, RuntimeError> {
    if wanted.terminal.is_some() {
        return refused("the process runtime does not support terminals: leave out --tty (-t)");
    }
    if wanted.privileged {
        return refused("the process runtime does not support --privileged");
    }
    let unreadable = |error: io::Error| failed("read", dir.path(), &error);
    let spec = files::read::<Spec>(&dir.spec()).map_err(unreadable)?;
    let started = files::read::<Started>(&dir.started()).map_err(unreadable)?;
    let (Some(spec), Some(task)) = (spec, started.filter(runs)) else {
        return refused("the task is not running");
    };
    let Some((program, args)) = wanted.words.split_first() else {
        return refused("the command is empty");
    };
    let mut command = Command::new(program);
    command
        .args(args)
        .env_clear()
        .envs(spec.env.iter().map(|(name, value)| (name, value)))
        .envs(wanted.env.iter().filter_map(|entry| entry.split_once('=')))
        .stdin(if wanted.input {
            Stdio::piped()
        } else {
            Stdio::null()
        })
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // In its own process group, so that everything it starts can be killed with it.
        .process_group(0);
    let workdir = wanted.workdir.as_deref().map(Path::new);
    let workdir = workdir.or(spec.workdir.as_deref());
    let workdir = workdir.unwrap_or(Path::new("/"));
    if !workdir.is_dir() {
        return refused(&format!("no such directory: {}", workdir.display()));
    }
    command.current_dir(workdir);
    let user = wanted.user.as_deref().map(command::user).transpose()?;
    if let Some((user, group)) = user.or(spec.user) {
        command.uid(user).gid(group);
    }
    match crate::oom::spawn_unprotected(|| command.spawn()) {
        Ok(child) => execution(child, task),
        Err(error) => Ok(not_started(program, &error)),
    }
}

fn refused<T>(reason: &str) -> Result<T, RuntimeError> {
    Err(RuntimeError::Refused(reason.to_owned()))
}

/// Whether the task's process still runs.
fn runs(task: &Started) -> bool {
    task.boot == stat::boot() && stat::start_time(task.pid) == Some(task.start_time)
}

fn execution(mut child: Child, task: Started) -> Result<Execution, RuntimeError> {
    let group = Group {
        pid: child.id(),
        // A child that has already ended has no start time, and needs no signal.
        start_time: stat::start_time(child.id()).unwrap_or(0),
    };
    let pipes = pipes(&mut child);
    let (input, output) = pipes.map_err(|error| {
        RuntimeError::Refused(format!("cannot use the pipes of the command: {error}"))
    })?;
    let (ended, code) = watch::channel(None);
    std::thread::spawn(move || {
        let code = match shim::wait(&mut child) {
            Ok(status) => shim::exit_code(status),
            Err(error) => {
                tracing::warn!(%error, "cannot wait for a command");
                NOT_STARTED
            }
        };
        ended.send_replace(Some(code));
    });
    tokio::spawn(end_with_task(task, group.clone(), code.clone()));
    let mut end = code.clone();
    let last = async move {
        // The sender only ends after it has sent the code.
        if end.wait_for(Option::is_some).await.is_ok() {
            sleep(LAST_OUTPUT).await;
        }
    };
    Ok(Execution {
        input,
        output: output.take_until(last).boxed(),
        process: Box::new(Process {
            code,
            group: Some(group),
        }),
    })
}

type Input = Option<Pin<Box<dyn AsyncWrite + Send>>>;
type Output = BoxStream<'static, Result<Written, RuntimeError>>;

fn pipes(child: &mut Child) -> io::Result<(Input, Output)> {
    let input = child.stdin.take().map(ChildStdin::from_std).transpose()?;
    let stdout = child.stdout.take().map(ChildStdout::from_std).transpose()?;
    let stderr = child.stderr.take().map(ChildStderr::from_std).transpose()?;
    let stdout = stdout.map(|pipe| parts(pipe, LogStream::Stdout));
    let stderr = stderr.map(|pipe| parts(pipe, LogStream::Stderr));
    let output = stream::select_all(stdout.into_iter().chain(stderr));
    Ok((input.map(|pipe| Box::pin(pipe) as _), output.boxed()))
}

/// Kills a command if its task ends first.
async fn end_with_task(task: Started, group: Group, mut code: watch::Receiver<Option<i32>>) {
    let task_ends = async {
        while runs(&task) {
            sleep(TASK_POLL).await;
        }
    };
    tokio::select! {
        () = task_ends => group.kill(),
        _ended = code.wait_for(Option::is_some) => {}
    }
}

fn parts(
    pipe: impl AsyncRead + Send + Unpin + 'static,
    stream: LogStream,
) -> BoxStream<'static, Result<Written, RuntimeError>> {
    let parts = FramedRead::new(pipe, BytesCodec::new());
    let written = move |part: io::Result<bytes::BytesMut>| match part {
        Ok(data) => Ok(Written {
            stream,
            data: data.freeze(),
        }),
        Err(error) => Err(RuntimeError::Refused(format!(
            "cannot read the output of the command: {error}"
        ))),
    };
    parts.map(written).boxed()
}

/// A command that could not be started, as a container engine presents it.
fn not_started(program: &str, error: &io::Error) -> Execution {
    let code = match error.kind() {
        io::ErrorKind::NotFound => NOT_FOUND,
        _ => NOT_STARTED,
    };
    let reason = Written {
        stream: LogStream::Stderr,
        data: format!("cannot start {program}: {error}\n").into(),
    };
    Execution {
        input: None,
        output: stream::iter([Ok(reason)]).boxed(),
        process: Box::new(Process {
            code: watch::channel(Some(code)).1,
            group: None,
        }),
    }
}

impl ExecProcess for Process {
    fn resize(&self, _size: TerminalSize) -> BoxFuture<'_, Result<(), RuntimeError>> {
        // There is no terminal.
        async { Ok(()) }.boxed()
    }

    fn exit_code(&self) -> BoxFuture<'_, Result<Option<i32>, RuntimeError>> {
        let mut code = self.code.clone();
        async move {
            match code.wait_for(Option::is_some).await {
                Ok(code) => Ok(*code),
                Err(_) => refused("the agent is stopping"),
            }
        }
        .boxed()
    }
}
