//! Replaces a balancer's process without refusing a connection.

use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_lb::control::Client;
use swarmlet_lb::table::Protocol;
use tokio::time::timeout;

use super::Restarted;
use super::link::Link;
use super::owner::Owner;
use super::retired::RETIRE_PATIENCE;

/// How long the old process of a hand-over keeps listening for the relay of the new one. Connections
/// of containers then wait in the sockets' queues.
const RELAY_PATIENCE: Duration = Duration::from_millis(500);

/// The new relay gets no table meanwhile. A full set of UDP sessions has about 12 MB.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);

impl Owner {
    /// Replaces the process of `link` with a new one.
    pub(super) async fn hand_over(
        &mut self,
        link: &mut Link,
        patience: Duration,
    ) -> Result<Restarted> {
        let table = self
            .table
            .clone()
            .context("the balancer has no table yet")?;
        let before = link.pid();
        self.listeners.update(link).await;
        link.step_aside()?;
        let mut next = Link::start(&self.launch).await?;
        let ready = async {
            self.listeners.hand_over(&next).await?;
            let mut listeners = table.listeners.iter();
            if listeners.any(|one| one.listen.protocol == Protocol::Udp)
                && let Err(error) = Client::pass_flows(link.control(), next.control()).await
            {
                tracing::info!(%error, "the old balancer passes no UDP flows on: they choose new tasks");
            }
            next.set_table(&table).await
        };
        if let Err(error) = ready.await {
            // It may have accepted clients, although it did not say so. Without any it ends at once.
            self.let_go(next).await;
            return Err(error)
                .context("the new balancer did not take over: the old balancer continues");
        }
        self.note_pid(&next);
        let after = next.pid();
        let old = std::mem::replace(link, next);
        tracing::info!(before, after, "a new balancer has taken over");
        self.listeners.update(link).await;
        // As late as possible: sessions that begin in the old relay from now on may move.
        let passed = Client::pass_extension_state(old.control(), link.control());
        let passed = timeout(STATE_TIMEOUT, passed).await;
        if !matches!(passed, Ok(Ok(()))) {
            tracing::debug!(?passed, "the old relay passes no UDP sessions on");
        }
        self.show_generations([link.generation(), old.generation()]);
        // Without a container network, this returns at once. A relay that fails is not waited for.
        let _ = timeout(
            RELAY_PATIENCE,
            self.relayed.wait_for(|relayed| relayed.pid == after),
        )
        .await;
        self.retire_superseded(&table).await;
        self.retired.add(old, patience, Some(table)).await;
        Ok(Restarted { before, after })
    }

    /// Continues without a process, which finishes its connections.
    pub(super) async fn let_go(&mut self, mut link: Link) {
        match link.step_aside() {
            Ok(()) => {
                let table = self.table.clone();
                self.retired.add(link, RETIRE_PATIENCE, table).await;
            }
            // Usually the process has already ended.
            Err(error) => tracing::debug!(
                %error,
                "cannot follow a balancer that finishes its connections"
            ),
        }
    }
}
