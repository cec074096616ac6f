//! The supervisor: the parent process of a detached daemon, which restarts the daemon when it
//! dies.
//!
//! On machines with systemd, systemd does this. On others, `init` and `join` start this
//! process, which starts the daemon. The supervisor has no state of the node, so that almost
//! nothing in it can fail.
//!
//! ```text
//!             killed, or ended with an error
//!          ┌────────── pause ◀────────────┐
//!          ▼                              │
//!   start the daemon ──▶ wait for its end ┴──▶ ended on purpose ──▶ the end
//! ```
//!
//! The daemon ends on purpose after `leave`, after SIGTERM or SIGINT, and after SIGTERM or
//! SIGINT to the supervisor, which forwards the signal. The supervisor also ends if the data
//! directory was removed or another daemon uses it. If the supervisor is killed with signal
//! 9, the daemon continues without it.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use swarmlet_primitives::Backoff;
use tokio::process::{Child, Command};
use tokio::signal::unix::{Signal as Signals, SignalKind, signal};
use tokio::time::Instant;

use crate::layout::Layout;
use crate::{logging, pid_file};

/// First and longest pause before the daemon is restarted. The first is short, because
/// meanwhile the managers elect another leader. The longest keeps a daemon that cannot run
/// from filling its log.
const PAUSE: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// After running for this long, earlier failures of a daemon no longer count.
const STABLE: Duration = Duration::from_secs(60);

/// An error this soon after the very first start is caused by the settings. The command that
/// started the daemon is still waiting, so the supervisor reports the error instead of
/// restarting.
const FIRST_START: Duration = Duration::from_secs(5);

/// Keeps a daemon running until it ends on purpose. `flags` are the daemon's settings as flags of
/// its command line.
///
/// # Errors
/// The daemon cannot be started at all.
pub fn run(layout: &Layout, flags: &[OsString], socket: &Path) -> Result<ExitCode> {
    // The end of the caller's session must end neither the supervisor nor the daemon.
    rustix::process::setsid().context("cannot start a new session")?;
    layout.create()?;
    logging::start(Some(layout.daemon_log()));
    pid_file::write(&layout.supervisor_pid(), std::process::id());
    // The daemon inherits it. Without root there is none, and nothing else depends on it.
    if let Err(error) = swarmlet_agent::oom::protect() {
        tracing::info!(%error, "the daemon has no protection from the OOM killer");
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let result = runtime.block_on(supervise(layout, flags, socket));
    pid_file::remove(&layout.supervisor_pid(), std::process::id());
    result
}

async fn supervise(layout: &Layout, flags: &[OsString], socket: &Path) -> Result<ExitCode> {
    let mut signals = Told {
        terminate: signal(SignalKind::terminate()).context("cannot handle signals")?,
        interrupt: signal(SignalKind::interrupt()).context("cannot handle signals")?,
    };
    let directory = layout.identity();
    let mut pauses = Pauses::default();
    let mut first = true;
    loop {
        let started = Instant::now();
        let mut daemon = start(flags, socket)?;
        let status = tokio::select! {
            status = daemon.wait() => status,
            () = signals.told() => {
                pass_on(&daemon);
                // Waits without a deadline, because the daemon decides how long its shutdown
                // takes.
                daemon.wait().await.context("cannot wait for the daemon")?;
                return Ok(ExitCode::SUCCESS);
            }
        };
        let status = status.context("cannot wait for the daemon")?;
        let lived = started.elapsed();
        if status.success() || (first && status.code().is_some() && lived < FIRST_START) {
            return Ok(exit_code(status));
        }
        first = false;
        let pause = pauses.after(lived);
        tracing::error!(%status, ?pause, "the daemon died: restarting it");
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = signals.told() => return Ok(ExitCode::SUCCESS),
        }
        if layout.identity() != directory {
            tracing::warn!("the data directory was removed: not restarting the daemon");
            return Ok(ExitCode::SUCCESS);
        }
        if layout.is_locked() {
            tracing::warn!(
                "another swarmlet daemon on this host has locked the data directory, so the daemon that \
                 died is not restarted: to check the running daemon, run `swarmlet info`"
            );
            return Ok(ExitCode::SUCCESS);
        }
    }
}

fn start(flags: &[OsString], socket: &Path) -> Result<Child> {
    let program = std::env::current_exe().context("cannot find the path of the swarmlet binary")?;
    Command::new(program)
        .arg("daemon")
        .arg("--supervised")
        .arg("--socket")
        .arg(socket)
        .args(flags)
        .stdin(Stdio::null())
        .spawn()
        .context("cannot start the daemon")
}

fn pass_on(daemon: &Child) {
    let pid = daemon.id().and_then(|pid| i32::try_from(pid).ok());
    if let Some(pid) = pid.and_then(Pid::from_raw) {
        // The process may have exited at this moment, which is fine.
        let _ = kill_process(pid, Signal::TERM);
    }
}

/// The daemon's own exit code, as its caller would have seen it.
fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or_else(|| Some(128 + status.signal()?));
    code.and_then(|code| u8::try_from(code).ok())
        .map_or(ExitCode::FAILURE, ExitCode::from)
}

/// The signals that end this process.
struct Told {
    terminate: Signals,
    interrupt: Signals,
}

impl Told {
    async fn told(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// Delays that grow while the daemon keeps dying early.
#[derive(Default)]
struct Pauses {
    deaths: u32,
}

impl Pauses {
    fn after(&mut self, lived: Duration) -> Duration {
        if lived >= STABLE {
            self.deaths = 0;
        }
        let pause = PAUSE.delay(self.deaths);
        self.deaths = self.deaths.saturating_add(1);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_and_are_forgotten_after_a_stable_run() {
        let mut pauses = Pauses::default();
        let young = Duration::from_secs(1);
        let first: Vec<u128> = (0..4).map(|_| pauses.after(young).as_millis()).collect();
        assert_eq!(first, [100, 200, 400, 800]);
        for _ in 0..100 {
            pauses.after(young);
        }
        assert_eq!(pauses.after(young), PAUSE.longest);
        assert_eq!(pauses.after(STABLE), PAUSE.first);
    }
}
