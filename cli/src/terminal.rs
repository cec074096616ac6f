//! The user's terminal and standard input: raw mode for a command on another machine, and questions.

use std::io::{self, IsTerminal};

use rustix::fs::{FileType, Stat, fstat, tell};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use swarmlet_proto::v1;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that end a process. In raw mode they only come from other processes, because the
/// terminal passes the user's keys on.
const ENDING: [SignalKind; 4] = [
    SignalKind::hangup(),
    SignalKind::interrupt(),
    SignalKind::quit(),
    SignalKind::terminate(),
];

/// Raw mode of the terminal at standard input: every key is passed on, and nothing is echoed.
/// Dropping this restores the earlier mode.
pub(crate) struct RawMode {
    earlier: Termios,
    ending: Vec<(SignalKind, Signal)>,
}

impl RawMode {
    /// Enters raw mode.
    ///
    /// # Errors
    /// Standard input is not a terminal, or signals cannot be received.
    pub(crate) fn enter() -> io::Result<Self> {
        // Received first: a signal must not end the process before the mode is restored.
        let ending = ENDING.map(|kind| signal(kind).map(|signal| (kind, signal)));
        let ending = ending.into_iter().collect::<io::Result<_>>()?;
        let earlier = tcgetattr(io::stdin())?;
        let mut raw = earlier.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Drain, &raw)?;
        Ok(Self { earlier, ending })
    }

    /// Waits for a signal that would end the process. Returns the exit code of a process that this
    /// signal ends.
    pub(crate) async fn ended(&mut self) -> u8 {
        let signals = self.ending.iter_mut().map(|(kind, signal)| {
            Box::pin(async move {
                signal.recv().await;
                kind.as_raw_value()
            })
        });
        let (number, ..) = futures_util::future::select_all(signals).await;
        u8::try_from(128 + number).unwrap_or(u8::MAX)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // A terminal that has been closed needs no mode.
        let _closed = tcsetattr(io::stdin(), OptionalActions::Now, &self.earlier);
    }
}

/// The size of the terminal at standard output or input; zero if neither is one.
pub(crate) fn size() -> v1::TerminalSize {
    let size = tcgetwinsize(io::stdout()).or_else(|_| tcgetwinsize(io::stdin()));
    size.map_or_else(
        |_| v1::TerminalSize::default(),
        |size| v1::TerminalSize {
            rows: size.ws_row.into(),
            columns: size.ws_col.into(),
        },
    )
}

/// Whether standard input is a terminal.
pub(crate) fn is_input() -> bool {
    io::stdin().is_terminal()
}

/// Whether a pipe or a file at standard input has data now. Reads nothing.
pub(crate) fn has_piped_input() -> bool {
    !is_input() && rustix::io::ioctl_fionread(io::stdin()).is_ok_and(|bytes| bytes > 0)
}

/// Whether standard input is a file with content, of which nothing was read. A script that a shell reads has moved on.
pub(crate) fn has_unread_file() -> bool {
    let is_file =
        |found: Stat| FileType::from_raw_mode(found.st_mode).is_file() && found.st_size > 0;
    fstat(io::stdin()).is_ok_and(is_file) && tell(io::stdin()) == Ok(0)
}

/// Whether standard input is a file, a pipe or a socket, and not a device such as a terminal or `/dev/null`.
pub(crate) fn is_redirected() -> bool {
    fstat(io::stdin()).is_ok_and(|found| !FileType::from_raw_mode(found.st_mode).is_char_device())
}

/// Asks for a yes. The end of the input means no.
pub(crate) fn confirmed() -> io::Result<bool> {
    answers_yes("Type yes to continue (--yes skips this prompt): ")
}

fn answers_yes(prompt: &str) -> io::Result<bool> {
    eprint!("{prompt}");
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer)? == 0 {
        eprintln!();
    }
    Ok(answer.trim() == "yes")
}

/// Asks a user at a terminal for a yes. A script never agrees.
pub(crate) async fn agrees(prompt: &str) -> io::Result<bool> {
    if !is_input() || !io::stderr().is_terminal() {
        return Ok(false);
    }
    let prompt = prompt.to_owned();
    tokio::task::spawn_blocking(move || answers_yes(&prompt)).await?
}

/// Says what will happen, and asks a user at a terminal. Scripts continue without a question.
pub(crate) async fn allows(what: &str) -> io::Result<bool> {
    if !is_input() || !io::stderr().is_terminal() {
        return Ok(true);
    }
    eprintln!("{what}");
    // The connection must answer pings meanwhile.
    tokio::task::spawn_blocking(confirmed).await?
}
