//! Starts and runs the balancer's process.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result};
use swarmlet_lb::Settings;
use tokio::process::{Child, Command};

use super::unit::Unit;
use crate::layout::Layout;
use crate::log_file;

/// The flag of a process that has no unit.
const DETACHED: &str = "--detached";

/// The settings for starting a process.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    pub(crate) layout: Layout,
    /// Addresses on which published ports listen.
    pub(crate) ingress: Vec<IpAddr>,
    /// Address on which the relay of the container network accepts other nodes; `None` without a
    /// container network.
    pub(crate) relay: Option<SocketAddr>,
    /// Limits and the access log. An adopted process gets them, too.
    pub(crate) settings: Settings,
    /// Whether systemd runs the balancer in a separate unit.
    pub(crate) in_unit: bool,
}

/// A balancer process that was started.
pub(super) enum Process {
    /// A child process while the daemon lives.
    Child(Child),
    /// A unit of systemd.
    Unit(Unit),
}

/// Starts a balancer that continues to run when this process ends.
///
/// # Errors
/// The process cannot be started.
pub(super) async fn start(launch: &Launch) -> Result<Process> {
    if launch.in_unit {
        match Unit::start(&program()?, &arguments(launch)).await {
            Ok(unit) => return Ok(Process::Unit(unit)),
            // A balancer in the daemon's unit is better than none.
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot start the balancer in a separate systemd unit"
            ),
        }
    }
    Ok(Process::Child(spawn(launch)?))
}

/// Whether a daemon has started this process without a unit. It may have been an earlier daemon.
pub(super) fn is_detached(pid: u32) -> bool {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut words = line.split(|byte| *byte == 0);
    words.any(|word| word == DETACHED.as_bytes())
}

fn spawn(launch: &Launch) -> Result<Child> {
    let (output, errors) = log_file::output(&launch.layout.lb_log());
    Command::new(program()?)
        .args(arguments(launch))
        .arg(DETACHED)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .spawn()
        .context("cannot start the balancer")
}

fn program() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find the path of the swarmlet binary")
}

fn arguments(launch: &Launch) -> Vec<OsString> {
    let mut words = vec!["lb".into(), "--control".into()];
    words.push(launch.layout.lb_socket().into());
    for address in &launch.ingress {
        words.push("--ingress-addr".into());
        words.push(address.to_string().into());
    }
    if let Some(address) = &launch.relay {
        words.push("--relay-addr".into());
        words.push(address.to_string().into());
    }
    words
}

impl Process {
    /// Where users find the balancer's log.
    pub(super) fn log(&self, layout: &Layout) -> String {
        match self {
            Self::Child(_) => layout.lb_log().display().to_string(),
            Self::Unit(unit) => format!("journalctl -u {}", unit.name()),
        }
    }

    /// How the process ended; `None` while it runs.
    ///
    /// # Errors
    /// The state cannot be determined.
    pub(super) async fn ended(&mut self) -> Result<Option<String>> {
        match self {
            Self::Child(child) => {
                let status = child.try_wait().context("cannot wait for the balancer")?;
                Ok(status.map(|status| status.to_string()))
            }
            Self::Unit(unit) => {
                let ended = unit.has_ended().await?;
                Ok(ended.then(|| "reported by systemd".to_owned()))
            }
        }
    }

    /// # Errors
    /// The system refuses.
    pub(super) async fn kill(&mut self) -> Result<()> {
        match self {
            Self::Child(child) => child.start_kill().map_err(Into::into),
            Self::Unit(unit) => unit.kill().await,
        }
    }

    /// Stops tracking the process without ending it.
    pub(super) fn release(self) {
        // Wait for the child, so that it does not become a zombie.
        if let Self::Child(mut child) = self {
            tokio::spawn(async move {
                match child.wait().await {
                    Ok(status) => tracing::info!(%status, "the balancer's process ended"),
                    Err(error) => tracing::warn!(%error, "cannot wait for the balancer"),
                }
            });
        }
    }
}
