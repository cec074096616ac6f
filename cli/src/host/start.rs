//! Starting and stopping the daemon from the command line: `init` and `join` start one if none
//! answers, and `leave` waits for its end.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use swarmlet_daemon::{DaemonFailure, Layout, log_file};
use tokio::time::Instant;

use crate::args::host::DaemonFlags;
use crate::client::{Client, ClientError};
use crate::host::install::settings;
use crate::host::install::systemd::{self, UNIT};
use crate::waiting::Wait;

/// Time for a daemon to answer on its socket. This takes tens of milliseconds, because the daemon
/// answers before it restores its node.
const START_DEADLINE: Duration = Duration::from_secs(20);

/// Time for a daemon to exit. It stops its servers first, which takes a second at most.
const END_DEADLINE: Duration = Duration::from_secs(10);

/// Interval between two checks.
const POLL: Duration = Duration::from_millis(20);

/// How the daemon was started.
#[derive(Debug)]
pub(crate) enum Started {
    /// The daemon was already running.
    Before,
    /// systemd started the daemon.
    Systemd,
    /// The daemon was started as a detached process.
    Detached {
        /// Process id of the daemon.
        pid: u32,
    },
}

/// Connects to the daemon; starts one if none answers.
///
/// # Errors
/// The daemon cannot be started, or does not answer.
pub(crate) async fn ensure(socket: &Path, flags: &DaemonFlags) -> Result<(Client, Started)> {
    // The unit's daemon would never answer on another socket, such as one of the demo.
    let is_of_unit = || systemd_has_unit() && super::leave::installed_data_dir(socket).is_some();
    match Client::connect(socket).await {
        Ok(client) if lacks_settings(flags) && is_of_unit() && is_idle_unit(&client).await => {
            // `install` starts the daemon before `init` or `join` brings its flags.
            systemd::run(&["stop", UNIT])
                .with_context(|| format!("cannot stop {UNIT} for its new settings"))?;
        }
        Ok(client) => {
            warn_of_settings(flags);
            return Ok((client, Started::Before));
        }
        Err(ClientError::NoDaemon(_)) => {}
        Err(error) => return Err(error.into()),
    }
    if is_of_unit() {
        // systemd starts the daemon without the flags and the environment of this command.
        for line in settings::keep(&flags.to_environment())? {
            eprintln!("Wrote {line} to {}.", settings::PATH);
        }
        eprintln!("Starting the swarmlet daemon (systemctl start {UNIT}).");
        let status = Command::new("systemctl").arg("start").arg(UNIT).status();
        if !status.context("cannot run systemctl")?.success() {
            bail!("systemd could not start {UNIT}: see journalctl -u {UNIT}");
        }
        let client = wait_for_answer(socket, || Ok(None)).await?;
        return Ok((client, Started::Systemd));
    }
    let (mut child, log) = spawn(socket, flags)?;
    let pid = child.id();
    eprintln!(
        "Started the swarmlet daemon (pid {pid}, log {}).",
        log.display()
    );
    let client = wait_for_answer(socket, || {
        let ended = child.try_wait().context("cannot wait for the daemon")?;
        Ok(ended.map(|status| match last_message(&log) {
            Some(line) => format!("the daemon exited immediately: {line}"),
            None => format!(
                "the daemon exited immediately ({status}): see {}",
                log.display()
            ),
        }))
    })
    .await?;
    Ok((client, Started::Detached { pid }))
}

/// Replaces the error of a command whose daemon has damaged files. That daemon may end before it can answer.
pub(super) fn blame_files(error: anyhow::Error, layout: &Layout) -> anyhow::Error {
    let failure = DaemonFailure::last(layout).filter(|failure| failure.recovery.is_some());
    failure.map_or(error, Into::into)
}

fn lacks_settings(flags: &DaemonFlags) -> bool {
    let mut given = flags.command_line_to_environment().into_iter();
    given.any(|(name, value)| settings::of_daemon(&name) != Some(value))
}

/// Whether the daemon is that of the unit, and has no node that a restart would disturb.
async fn is_idle_unit(client: &Client) -> bool {
    let info = crate::client::call(client.local().info(swarmlet_proto::v1::InfoRequest {})).await;
    info.is_ok_and(|info| info.state == "inactive")
        && systemd::run(&["is-active", "--quiet", UNIT]).is_ok()
}

/// Warns that the flags have no effect: a running daemon keeps its settings and is not restarted
/// without the user's consent.
fn warn_of_settings(flags: &DaemonFlags) {
    let ignored = flags.command_line_to_environment();
    if ignored.is_empty() {
        return;
    }
    let lines = settings::lines(&ignored);
    let remedy = if systemd_has_unit() {
        format!(
            "add {lines} to {} and run `systemctl restart {UNIT}`",
            settings::PATH
        )
    } else {
        format!("restart the daemon with {lines} in its environment")
    };
    eprintln!(
        "WARNING: the daemon is already running and keeps its settings: to change them, {remedy}"
    );
}

/// A daemon that systemd has started ignores the flags of `init` and `join`.
pub(super) fn how_to_listen_on(address: std::net::SocketAddr) -> String {
    if systemd_has_unit() {
        return format!(
            "add SWARMLET_LISTEN_ADDR={address} to {}, run `systemctl restart {UNIT}`, then repeat the command",
            settings::PATH
        );
    }
    format!("repeat the command with --listen-addr {address}")
}

fn systemd_has_unit() -> bool {
    systemd::runs() && systemd::run(&["cat", UNIT]).is_ok()
}

fn spawn(socket: &Path, flags: &DaemonFlags) -> Result<(std::process::Child, PathBuf)> {
    let program = std::env::current_exe().context("cannot find the path of the swarmlet binary")?;
    let layout = flags.layout();
    layout.create()?;
    let path = layout.daemon_log();
    let (output, errors) = log_file::output(&path);
    let child = Command::new(program)
        .arg("daemon")
        .arg("--detached")
        .arg("--socket")
        .arg(std::path::absolute(socket).context("invalid socket path")?)
        .args(flags.to_args())
        // Tasks of the process runtime and core dumps must not find it there.
        .env_remove(crate::commands::cluster_backup::KEY_VARIABLE)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .spawn()
        .context("cannot start the daemon")?;
    Ok((child, path))
}

fn last_message(log: &Path) -> Option<String> {
    crate::advice::last_message(&std::fs::read_to_string(log).ok()?)
}

async fn wait_for_answer(
    socket: &Path,
    mut failure: impl FnMut() -> Result<Option<String>>,
) -> Result<Client> {
    let _wait = Wait::at_most(START_DEADLINE, "the daemon to start");
    let deadline = Instant::now() + START_DEADLINE;
    loop {
        match Client::connect(socket).await {
            Ok(client) => return Ok(client),
            Err(ClientError::NoDaemon(_)) => {}
            Err(error) => return Err(error.into()),
        }
        if let Some(failure) = failure()? {
            bail!(failure);
        }
        if Instant::now() > deadline {
            bail!(
                "the daemon does not respond within {} s",
                START_DEADLINE.as_secs()
            );
        }
        tokio::time::sleep(POLL).await;
    }
}

impl Started {
    /// Stops a daemon that was started for a failed command. A daemon that ran before, or that
    /// systemd manages, continues.
    pub(crate) async fn undo(self, socket: &Path) {
        let Self::Detached { pid } = self else {
            return;
        };
        if let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) {
            // The process may have exited already, which is fine.
            let _ = kill_process(pid, Signal::TERM);
        }
        wait_for_end(socket, pid).await;
        eprintln!("Stopped the swarmlet daemon again (pid {pid}).");
    }
}

/// Waits until the daemon has exited, if it exits after `leave`. Returns immediately if the
/// daemon continues.
pub(crate) async fn wait_for_end(socket: &Path, pid: u32) {
    let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
        return;
    };
    let _wait = Wait::at_most(END_DEADLINE, "the daemon to stop");
    let deadline = Instant::now() + END_DEADLINE;
    while Instant::now() < deadline {
        let alive = test_kill_process(process).is_ok() && !is_zombie(pid);
        if !alive || !is_ending(socket).await {
            return;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Whether the process has ended and only waits for its parent.
fn is_zombie(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(')')
        .next()
        .is_some_and(|rest| rest.trim_start().starts_with('Z'))
}

/// Whether the daemon is about to exit: it reports this, or no longer answers.
async fn is_ending(socket: &Path) -> bool {
    let Ok(client) = Client::connect(socket).await else {
        return true;
    };
    match client.info().await {
        Ok(info) => info.state == "ending",
        Err(_) => true,
    }
}
