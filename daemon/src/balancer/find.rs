//! Connects to the balancer that runs, or starts one.

use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_agent::{Alarm, Duty};
use swarmlet_lb::control::{ClientError, move_aside};

use super::discovery::Discovery;
use super::link::Link;
use super::listener_cache::ListenerCache;
use super::outdated;
use super::owner::Owner;
use super::process::Launch;
use super::retired::{RETIRE_PATIENCE, Replaced};
use crate::network::Generation;

/// Pause after a failed start. Short enough that a killed balancer is replaced within half a
/// second, long enough that a balancer that cannot start does not keep the machine busy.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of balancers that do not answer. With more of them, the machine is at fault, and another
/// process would make it worse.
const MOST_SILENT: usize = 3;

impl Owner {
    /// Connects to the running process, or starts one, and retries until a process answers.
    pub(super) async fn find(&mut self) -> Link {
        let alarm = Alarm::new(Duty::Balancer);
        let mut is_raised = false;
        loop {
            match self.adopt_or_start().await {
                Ok(link) => return link,
                // Only the first error, because each one names the unit of its attempt.
                Err(error) if !is_raised => {
                    alarm.raise(error);
                    is_raised = true;
                }
                Err(_) => {}
            }
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }

    async fn adopt_or_start(&mut self) -> Result<Link> {
        let known = self.retired.sockets();
        let found = Discovery::look(&self.launch.layout, &known)
            .await
            .context("cannot look for running balancers")?;
        for mut link in found.retired {
            // The balancer keeps forwarding even if it refuses the settings.
            if let Err(error) = configure(&mut link, &self.launch).await {
                tracing::warn!(
                    pid = link.pid(),
                    %error,
                    "cannot update the settings of a replaced balancer"
                );
            }
            let table = self.table.clone();
            self.retired.add(link, RETIRE_PATIENCE, table).await;
        }
        let superseded = found.superseded.into_iter().map(Replaced::from);
        let silent = found.silent.into_iter().map(Replaced::from);
        self.superseded = superseded.chain(silent).collect();
        if let Some((process, error)) = found.stuck {
            if found.current.is_none() && !self.can_succeed(process.pid) {
                return Err(error).with_context(|| {
                    format!(
                        "the balancer with process id {} still forwards with its last routing table, but is not \
                         responding: if this lasts, drain the node and kill the process",
                        process.pid
                    )
                });
            }
            let control = move_aside(&process.control)?;
            let pid = process.pid;
            tracing::error!(
                pid,
                error = format!("{error:#}"),
                "the balancer is not responding: replacing it"
            );
            self.superseded.push(Generation { pid, control }.into());
        }
        match found.current {
            Some(mut link) => {
                tracing::info!(pid = link.pid(), "adopted the balancer");
                configure(&mut link, &self.launch)
                    .await
                    .context("cannot update the balancer's settings")?;
                Ok(link)
            }
            None => self.start().await,
        }
    }

    /// Whether a new process can take the place of one that does not answer. Both accept clients then,
    /// until the old one answers and is told to stop listening. Its connections continue.
    fn can_succeed(&mut self, pid: u32) -> bool {
        // Without these sockets, the new one could not listen on the published ports.
        self.listeners.are_of(pid) && self.retired.silent() < MOST_SILENT
    }

    async fn start(&mut self) -> Result<Link> {
        let link = Link::start(&self.launch).await?;
        if let Err(error) = self.listeners.hand_over(&link).await {
            tracing::error!(
                %error,
                "cannot pass the sockets of the old balancer to the new balancer"
            );
            // Release these sockets, because they would block the ports of the new process.
            self.listeners = ListenerCache::default();
        }
        Ok(link)
    }
}

/// Applies the daemon's settings to an adopted process. A process of another version may have
/// other settings, so it keeps its own until it is replaced.
async fn configure(link: &mut Link, launch: &Launch) -> Result<(), ClientError> {
    if outdated::is_outdated(link.first()) {
        return Ok(());
    }
    link.configure(&launch.settings).await
}
