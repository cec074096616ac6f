//! Runs commands in the containers of the node's tasks, for users of any manager.
//!
//! As for logs, a manager sends a ticket over the session, and the agent opens a separate connection. The manager
//! connects it with the user's terminal. Each direction waits for its receiver: a program that does not read, or a user
//! who does not, delays neither the other direction nor the session. [`crate::copier`] serves a copy of files on the
//! same kind of connection.
//!
//! The client of `swarmlet run` is connected to the main process of its task instead. If the call ends before that process,
//! the task is stopped.

use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use swarmlet_core::model::TaskId;
use swarmlet_proto::transport::{IdentityStore, bulk_channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_client::ExecClient;
use swarmlet_proto::v1::exec_output::Kind;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::calls::Calls;
use crate::copier;
use crate::gather::gather;
use crate::runtime::exec::{ExecCommand, ExecProcess, Execution, TerminalSize, Written};
use crate::runtime::log::LogStream;
use crate::runtime::{Runtime, RuntimeError, Scope};

/// Maximum number of concurrent commands and forwarded connections. Each needs two descriptors.
const MAX_COMMANDS: usize = 256;

/// Maximum number of messages that wait for the manager.
const WAITING: usize = 4;

/// Attempts to stop the task of a client that has gone, and the pause between them. An engine restarts within minutes.
const STOP_ATTEMPTS: (u32, Duration) = (120, Duration::from_secs(5));

/// Answers requests to run commands. Clones are handles to the same executor.
#[derive(Clone)]
pub(crate) struct Executor {
    identities: IdentityStore,
    runtime: Arc<dyn Runtime>,
    scope: Arc<Scope>,
    calls: Calls,
}

/// The client has disconnected.
#[derive(Debug, PartialEq, Eq)]
struct Gone;

impl Executor {
    pub(crate) fn new(
        identities: IdentityStore,
        runtime: Arc<dyn Runtime>,
        scope: Scope,
        stop: CancellationToken,
    ) -> Self {
        Self {
            identities,
            runtime,
            scope: Arc::new(scope),
            calls: Calls::new(MAX_COMMANDS, stop),
        }
    }

    /// Connects to the manager and runs the command that it sends. If this fails, the manager gets no connection and
    /// tells its user.
    pub(crate) fn bring(&self, request: v1::ExecWanted) {
        let Ok(address) = request.address.parse() else {
            tracing::warn!("a request to run a command is malformed");
            return;
        };
        let executor = self.clone();
        let call = async move {
            if let Err(status) = executor.serve(address, request.ticket).await {
                tracing::debug!(manager = %address, reason = status.message(), "a command has lost its client");
            }
        };
        if !self.calls.start(call) {
            tracing::warn!("a command was refused: {MAX_COMMANDS} commands are already running");
        }
    }

    async fn serve(&self, address: SocketAddr, ticket: String) -> Result<(), Status> {
        // A command cannot resume, so its connection must outlast a manager that stalls for seconds.
        let mut client = ExecClient::new(bulk_channel(address, &self.identities));
        let (output, messages) = mpsc::channel(WAITING);
        let ticket = message(Kind::Ticket(ticket));
        // The queue is empty, so this does not wait.
        let _queued = output.send(ticket).await;
        let answer = client.serve(ReceiverStream::new(messages)).await?;
        let mut input = answer.into_inner();
        let first = input.message().await?.and_then(|first| first.kind);
        let (runtime, scope) = (&*self.runtime, &*self.scope);
        let mut attached = None;
        let work = match first {
            Some(v1::exec_input::Kind::Attach(request)) => {
                let task = TaskId::parse(&request.task_id);
                let task = task.map_err(|error| Status::invalid_argument(error.to_string()))?;
                attached = Some((task.clone(), Duration::from_nanos(request.grace_ns)));
                attach(runtime, task, &mut input, &output).boxed()
            }
            Some(v1::exec_input::Kind::Start(start)) => {
                run(runtime, scope, start, &mut input, &output).boxed()
            }
            Some(v1::exec_input::Kind::Copy(task)) => {
                copier::run(runtime, scope, task, &mut input, &output)
                    .map(Ok)
                    .boxed()
            }
            Some(v1::exec_input::Kind::Forward(request)) => {
                crate::forwarder::run(runtime, scope, request, &mut input, &output)
                    .map(Ok)
                    .boxed()
            }
            _ => return Err(Status::aborted("the manager sent no command")),
        };
        let ended = tokio::select! {
            ended = work => ended,
            // Also notices the end of the connection while the program does not read its input.
            () = output.closed() => Err(Gone),
        };
        if let Some((task, grace)) = attached.filter(|_| !matches!(ended, Ok(Kind::End(_)))) {
            tokio::spawn(self.clone().stop(task, grace));
        }
        if let Ok(end) = ended
            && output.send(message(end)).await.is_ok()
        {
            drop(output);
            // The manager ends the call once the client has everything. To end it here could cut off the last messages.
            while input.message().await?.is_some() {}
        }
        Ok(())
    }

    /// Stops the container of a client that has gone. The worker then reports the end of its task.
    async fn stop(self, task: TaskId, grace: Duration) {
        for _ in 0..STOP_ATTEMPTS.0 {
            let Err(error) = self.runtime.stop(&self.scope, &task, grace).await else {
                return;
            };
            tracing::warn!(%task, %error, "cannot stop a task whose client has gone");
            tokio::time::sleep(STOP_ATTEMPTS.1).await;
        }
    }
}

/// Waits for the start of a task, and returns the end of its main process for the client.
async fn attach(
    runtime: &dyn Runtime,
    task: TaskId,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Result<Kind, Gone> {
    let execution = match runtime.attach(&task).await {
        Ok(execution) => execution,
        Err(error) => return Ok(Kind::Failure(error.to_string())),
    };
    let started = message(Kind::Attached(v1::ExecAttached {}));
    output.send(started).await.map_err(|_| Gone)?;
    converse(execution, input, output).await
}

/// Runs a command and returns its end for the client.
async fn run(
    runtime: &dyn Runtime,
    scope: &Scope,
    start: v1::ExecStart,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Result<Kind, Gone> {
    let Ok(task) = TaskId::parse(&start.target) else {
        return Ok(Kind::Failure(format!("invalid task {:?}", start.target)));
    };
    match runtime.exec(scope, &task, command(start)).await {
        Ok(execution) => converse(execution, input, output).await,
        Err(error) => Ok(Kind::Failure(error.to_string())),
    }
}

/// Connects a process with its client until one of them ends.
async fn converse(
    execution: Execution,
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Result<Kind, Gone> {
    let Execution {
        input: writer,
        output: written,
        process,
    } = execution;
    let end = async {
        send_output(written, output).await?;
        process.exit_code().await.map_err(Ended::Failed)
    };
    let end = tokio::select! {
        end = end => end,
        gone = pass_input(input, writer, &*process) => Err(gone),
    };
    match end {
        Ok(code) => Ok(Kind::End(v1::ExecEnd { code })),
        Err(Ended::Failed(error)) => Ok(Kind::Failure(error.to_string())),
        Err(Ended::Gone) => Err(Gone),
    }
}

/// Why the output ended before the command.
enum Ended {
    Gone,
    Failed(RuntimeError),
}

async fn send_output(
    written: impl Stream<Item = Result<Written, RuntimeError>>,
    output: &mpsc::Sender<v1::ExecOutput>,
) -> Result<(), Ended> {
    let mut written = pin!(futures_util::StreamExt::peekable(written));
    while let Some(part) = written.next().await {
        let Written { stream, data } = part.map_err(Ended::Failed)?;
        let data = gather(data, written.as_mut(), |next| {
            next.as_ref()
                .ok()
                .filter(|next| next.stream == stream)
                .map(|next| &next.data)
        })
        .await;
        let kind = match stream {
            LogStream::Stdout => Kind::Stdout(data),
            LogStream::Stderr => Kind::Stderr(data),
        };
        if output.send(message(kind)).await.is_err() {
            return Err(Ended::Gone);
        }
    }
    Ok(())
}

/// Passes the client's messages on to the command. Returns when the client has disconnected.
async fn pass_input(
    input: &mut (impl Stream<Item = Result<v1::ExecInput, Status>> + Unpin),
    mut writer: Option<Pin<Box<dyn AsyncWrite + Send>>>,
    process: &dyn ExecProcess,
) -> Ended {
    use v1::exec_input::Kind;
    while let Some(Ok(message)) = input.next().await {
        match message.kind {
            Some(Kind::Data(data)) => {
                if let Some(open) = &mut writer
                    && open.write_all(&data).await.is_err()
                {
                    // The program has closed its input, and may continue to run.
                    writer = None;
                }
            }
            Some(Kind::End(_)) => {
                if let Some(mut open) = writer.take() {
                    // An error means that the program has already closed its input.
                    let _closed = open.shutdown().await;
                }
            }
            Some(Kind::Size(new)) => {
                if let Err(error) = process.resize(size(new)).await {
                    tracing::debug!(%error, "cannot change the size of a terminal");
                }
            }
            // The manager sends the start only once, and a newer one may send messages that this agent does not know.
            Some(_) | None => {}
        }
    }
    Ended::Gone
}

fn command(start: v1::ExecStart) -> ExecCommand {
    ExecCommand {
        words: start.command,
        env: start.env,
        user: start.user,
        workdir: start.workdir,
        privileged: start.privileged,
        input: start.input,
        terminal: start.terminal.map(size),
    }
}

fn size(size: v1::TerminalSize) -> TerminalSize {
    let limited = |length: u32| u16::try_from(length).unwrap_or(u16::MAX);
    TerminalSize {
        rows: limited(size.rows),
        columns: limited(size.columns),
    }
}

fn message(kind: Kind) -> v1::ExecOutput {
    v1::ExecOutput { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::UnboundedReceiverStream;
    use v1::exec_input::Kind as Input;

    use super::*;
    use crate::worker::fake::{self, FakeRuntime};

    fn start() -> v1::ExecStart {
        v1::ExecStart {
            target: TaskId::from_random(1).to_string(),
            command: vec!["echo".to_owned(), "x".to_owned()],
            input: true,
            terminal: Some(v1::TerminalSize::default()),
            ..v1::ExecStart::default()
        }
    }

    /// Runs a command with this input. Returns its end and what it wrote to both streams.
    async fn ran(
        runtime: &FakeRuntime,
        start: v1::ExecStart,
        input: Vec<Input>,
        stays: bool,
    ) -> (Result<Kind, Gone>, String, String) {
        let (sender, messages) = mpsc::unbounded_channel();
        for kind in input {
            sender.send(Ok(v1::ExecInput { kind: Some(kind) })).unwrap();
        }
        let sender = stays.then_some(sender);
        let mut input = UnboundedReceiverStream::new(messages);
        let (output, mut written) = mpsc::channel(WAITING);
        let scope = fake::scope("/nowhere");
        let run = async {
            let end = run(runtime, &scope, start, &mut input, &output).await;
            drop((output, sender));
            end
        };
        let read = async {
            let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
            while let Some(message) = written.recv().await {
                match message.kind {
                    Some(Kind::Stdout(data)) => stdout.extend_from_slice(&data),
                    Some(Kind::Stderr(data)) => stderr.extend_from_slice(&data),
                    _ => panic!("not output"),
                }
            }
            let text = |bytes| String::from_utf8(bytes).unwrap();
            (text(stdout), text(stderr))
        };
        let (end, (stdout, stderr)) = tokio::join!(run, read);
        (end, stdout, stderr)
    }

    #[tokio::test]
    async fn a_command_gets_its_input_to_the_end_and_returns_its_code() {
        let size = v1::TerminalSize {
            rows: 31,
            columns: 97,
        };
        // More than the command takes at once.
        let long = "y".repeat(10_000);
        let input = vec![
            Input::Size(size),
            Input::Data(long.clone().into()),
            Input::End(v1::ExecInputEnd {}),
        ];
        let (end, stdout, stderr) = ran(&FakeRuntime::new(), start(), input, true).await;
        assert_eq!(end, Ok(Kind::End(v1::ExecEnd { code: Some(3) })));
        assert_eq!(stdout, format!("echo x{long}"));
        assert_eq!(stderr, "31x97");
    }

    #[tokio::test]
    async fn a_client_that_disconnects_ends_the_call() {
        let (end, _, _) = ran(&FakeRuntime::new(), start(), Vec::new(), false).await;
        assert_eq!(end, Err(Gone));
    }

    #[tokio::test]
    async fn a_refusal_of_the_runtime_reaches_the_client() {
        let runtime = FakeRuntime::new();
        let refused = "Container x is not running";
        runtime.fail("exec", RuntimeError::Refused(refused.to_owned()), 1);
        let (end, stdout, _) = ran(&runtime, start(), Vec::new(), true).await;
        assert_eq!(end, Ok(Kind::Failure(refused.to_owned())));
        assert_eq!(stdout, "");
    }
}
