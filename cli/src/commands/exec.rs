//! `exec`: connects this terminal with a command in a container.
//!
//! There is no read-ahead: while a write blocks, the daemon waits, too. The same applies to standard
//! input while the command does not read.

use std::io::{self, ErrorKind, IsTerminal, Read};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use rustix::event::PollFlags;
use swarmlet_core::secret_variables;
use swarmlet_proto::v1;
use swarmlet_proto::v1::exec_input::Kind as Input;
use swarmlet_proto::v1::exec_output::Kind as Output;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::args::ExecArgs;
use crate::client::{Client, ClientError, call, status_error};
use crate::output::bulk::{BulkOutput, wait_for};
use crate::terminal::{self, RawMode};
use crate::values::env_variable;

/// Maximum number of messages that wait for the daemon.
const WAITING: usize = 4;

/// Maximum number of bytes of standard input in a message.
const PART: usize = 256 << 10;

/// `swarmlet exec`.
///
/// # Errors
/// An error for the user. The failure of the command itself is an exit code.
pub(crate) async fn run(args: ExecArgs, client: &Client) -> Result<ExitCode> {
    let wiring = Wiring {
        interactive: args.interactive,
        tty: args.tty,
    };
    wiring.check()?;
    warn_of_secrets("the command", &args.command);
    warn_of_secrets("--env of exec", &args.env);
    minding_input(wiring.interactive, async {
        let session = Session::open(Input::Start(start(args)?), client).await?;
        session.converse(wiring).await
    })
    .await
}

/// Warns of `{{secret "NAME"}}` in words that no node fills.
pub(super) fn warn_of_secrets(place: &str, words: &[String]) {
    super::warn(secret_variables::stays_text(place, words, None).as_slice());
}

/// Runs a command unless it would not get the file at standard input: a restore would look successful. Data in a pipe may be
/// meant for a later command of the script, so it is only a warning.
pub(super) async fn minding_input(
    interactive: bool,
    command: impl Future<Output = Result<ExitCode>>,
) -> Result<ExitCode> {
    if !interactive && terminal::has_unread_file() {
        bail!(
            "the command would not get the file at standard input: add -i to pass it on (without -t), or </dev/null to ignore it"
        );
    }
    let warn = || {
        let is_lost = !interactive && terminal::has_piped_input();
        if is_lost {
            eprintln!(
                "warning: the command does not get the piped input: add -i to pass it on, or </dev/null to ignore it"
            );
        }
        is_lost
    };
    let has_warned = warn();
    let code = command.await?;
    // A slow program may have written only by now.
    if !has_warned {
        warn();
    }
    Ok(code)
}

/// What a command gets from this process, besides its output.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wiring {
    pub(super) interactive: bool,
    pub(super) tty: bool,
}

impl Wiring {
    /// Refuses a terminal whose keys cannot be read.
    pub(super) fn check(self) -> Result<()> {
        if self.tty && self.interactive && !terminal::is_input() {
            bail!("the input device is not a TTY: remove --tty (-t)");
        }
        Ok(())
    }
}

/// The connection to a command.
pub(super) struct Session {
    input: mpsc::Sender<v1::ExecInput>,
    pub(super) output: Streaming<v1::ExecOutput>,
}

impl Session {
    /// Sends the first message, and waits until the node has connected.
    pub(super) async fn open(first: Input, client: &Client) -> Result<Self> {
        let (input, mut messages) = mpsc::channel(WAITING);
        // The queue is empty, so this does not wait.
        input.send(message(first)).await?;
        let messages = futures_util::stream::poll_fn(move |context| messages.poll_recv(context));
        let output = call(client.exec().run(messages)).await?;
        Ok(Self { input, output })
    }

    /// Connects the command with this process, and returns its exit code.
    pub(super) async fn converse(self, Wiring { interactive, tty }: Wiring) -> Result<ExitCode> {
        let Self { input, mut output } = self;
        if interactive {
            let input = input.clone();
            // A thread, because nothing can interrupt a read: it ends with the process.
            std::thread::spawn(move || read_input(&input, !tty));
        }
        if !(tty && interactive) {
            return tokio::select! {
                code = show(&mut output, tty) => code,
                error = follow_size(&input), if tty => Err(error),
            };
        }
        let mut mode = RawMode::enter().context("cannot use the terminal")?;
        tokio::select! {
            code = show(&mut output, tty) => code,
            error = follow_size(&input) => Err(error),
            code = mode.ended() => Ok(ExitCode::from(code)),
        }
    }
}

/// The values of `--env`. A bare name takes its value from this process, and is left out if it has none.
pub(super) fn variables(given: &[String]) -> Result<Vec<String>> {
    let lookup = |name: &str| std::env::var(name).ok();
    let env = given.iter().map(|text| env_variable(text, lookup));
    let env: Vec<Option<String>> = env.collect::<Result<_, _>>().map_err(anyhow::Error::msg)?;
    Ok(env.into_iter().flatten().collect())
}

fn start(args: ExecArgs) -> Result<v1::ExecStart> {
    Ok(v1::ExecStart {
        target: args.target,
        command: args.command,
        env: variables(&args.env)?,
        user: args.user,
        workdir: args.workdir,
        privileged: args.privileged,
        input: args.interactive,
        terminal: args.tty.then(terminal::size),
    })
}

fn message(kind: Input) -> v1::ExecInput {
    v1::ExecInput { kind: Some(kind) }
}

/// Passes standard input on until it ends or the command has ended.
fn read_input(input: &mpsc::Sender<v1::ExecInput>, has_end: bool) {
    let mut part = vec![0; PART];
    let mut stdin = io::stdin().lock();
    loop {
        let kind = match stdin.read(&mut part) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                wait_for(&stdin, PollFlags::IN);
                continue;
            }
            Ok(length) if length > 0 => Input::Data(part[..length].to_vec().into()),
            // An input that cannot be read has ended.
            Ok(_) | Err(_) if has_end => Input::End(v1::ExecInputEnd {}),
            Ok(_) | Err(_) => return,
        };
        let is_end = matches!(kind, Input::End(_));
        if input.blocking_send(message(kind)).is_err() || is_end {
            return;
        }
    }
}

/// Tells the command the size of the terminal after each change. Returns only an error.
async fn follow_size(input: &mpsc::Sender<v1::ExecInput>) -> anyhow::Error {
    let mut changes = match signal(SignalKind::window_change()) {
        Ok(changes) => changes,
        Err(error) => {
            return anyhow::Error::new(error)
                .context("cannot watch for changes of the terminal's size");
        }
    };
    // It may have changed since the start.
    loop {
        if input
            .send(message(Input::Size(terminal::size())))
            .await
            .is_err()
        {
            // The command is ending, and its exit code follows.
            return std::future::pending().await;
        }
        changes.recv().await;
    }
}

/// Writes the output of the command, and returns its exit code.
async fn show(output: &mut Streaming<v1::ExecOutput>, tty: bool) -> Result<ExitCode> {
    let (mut stdout, mut stderr) = (
        BulkOutput::new(io::stdout())?,
        BulkOutput::new(io::stderr())?,
    );
    loop {
        let message = output.message().await;
        let Some(message) = message.map_err(|status| status_error(&status))? else {
            let reason = "it closed before the command's exit code arrived".to_owned();
            return Err(ClientError::Broken(reason).into());
        };
        let written = match message.kind {
            Some(Output::Stdout(data)) => stdout.send(data).await,
            Some(Output::Stderr(data)) => stderr.send(data).await,
            Some(Output::Place(place)) => {
                if tty && place.candidates > 1 && io::stderr().is_terminal() {
                    // The terminal is in raw mode, and needs the carriage return.
                    crate::message::write(&choice(&place));
                }
                Ok(())
            }
            Some(Output::End(end)) => return Ok(exit_code(&end)),
            Some(Output::Failure(reason)) => return Err(ClientError::Refused(reason).into()),
            // A newer daemon may send messages that this version does not know.
            Some(Output::Ticket(_) | Output::Path(_) | Output::Attached(_)) | None => Ok(()),
        };
        written?;
    }
}

/// Says which task was chosen. In raw mode, a line feed does not return the cursor to the start of the
/// line.
fn choice(place: &v1::ExecPlace) -> String {
    let v1::ExecPlace {
        task_name,
        hostname,
        candidates,
    } = place;
    let hostname = swarmlet_core::model::printable(hostname);
    format!("Connected to task {task_name} on node {hostname} (one of {candidates})\r\n")
}

fn exit_code(end: &v1::ExecEnd) -> ExitCode {
    let Some(code) = end.code else {
        crate::message::write("The command continues to run without this terminal\r\n");
        return ExitCode::SUCCESS;
    };
    // Exit codes have one byte.
    ExitCode::from(u8::try_from(code & 0xff).unwrap_or(u8::MAX))
}
