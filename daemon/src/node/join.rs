//! Adds this node to an existing cluster.
//!
//! ```text
//! admitted ─→ certificate saved ─→ record saved ─→ manager open ─→ voter ─→ parts started
//!     └─ the managers know the node        └─ after a crash, the node continues from here
//! ```
//!
//! An error undoes the steps before it. The managers must never count a voter that no longer has
//! its files, because this can cost them their quorum. So a node that may be a voter removes its
//! files only after the other managers have confirmed that it is none. Otherwise it keeps them,
//! and the daemon continues from there.

use anyhow::{Context, Result};
use swarmlet_agent::describe;
use swarmlet_manager::Manager;
use swarmlet_proto::identity::Identity;
use swarmlet_proto::transport::IdentityStore;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::leave::leave_voters;
use super::machine::{ENGINE_PATIENCE, engine, facts, record};
use super::manager::{listen, open_manager, serve_manager};
use super::voter::become_voter;
use super::{Node, Parts};
use crate::admission::{self, JoinOptions};
use crate::layout::Layout;
use crate::record::{Leaving, NodeRecord};
use crate::settings::Settings;

impl Node {
    /// Adds this node to an existing cluster.
    ///
    /// # Errors
    /// The node did not join. If it is still on disk, it may be a voter and must be restored.
    pub(crate) async fn join(
        layout: &Layout,
        settings: Settings,
        options: JoinOptions,
    ) -> Result<Self> {
        layout.wipe()?;
        // Only the managers know which role the token grants, and only a manager must listen. So
        // they are told about a port that cannot be bound before they add the node.
        let mut listener = listen(settings.stored.listen).await;
        let obstacle = listener.as_ref().err().map(|error| format!("{error:#}"));
        let runtime = engine(layout, &settings, ENGINE_PATIENCE).await?;
        let facts_of_machine = facts(&settings, settings.stored.listen)?;
        let description = describe(&facts_of_machine, runtime.as_ref()).await;
        let admitted = admission::join(&options, &settings, &description, obstacle.clone()).await;
        let joined = match admitted {
            Ok(joined) => joined,
            // A manager refuses with a copy of the obstacle. Only the original has its type.
            Err(refusal) if obstacle == Some(refusal.to_string()) => {
                return Err(listener.err().unwrap_or(refusal));
            }
            Err(error) => return Err(error),
        };
        let facts = facts(&settings, joined.advertise)?;
        let record = NodeRecord {
            raft_id: joined.raft_id,
            incarnation: joined.incarnation,
            managers: joined.managers.clone(),
            aws_cluster: options.credential.aws_cluster(),
            ..record(&settings, joined.advertise, runtime.kind())
        };
        if record.raft_id.is_some() && record.settings.listen != settings.stored.listen {
            drop(listener);
            listener = Ok(listen(record.settings.listen).await?);
        }
        let mut newcomer = Newcomer::new(layout, joined.identity, record, listener.ok())?;
        let started = match newcomer.take_steps().await {
            Ok(()) => {
                let parts = Parts {
                    record: newcomer.record.clone(),
                    identities: newcomer.identities.clone(),
                    runtime,
                    facts,
                    manager: newcomer.manager.clone(),
                    balancer: None,
                    lb_unit: settings.lb_unit,
                    docker_socket: settings.docker_socket.clone(),
                    stop: newcomer.stop.clone(),
                };
                Self::start_new(layout, parts).await
            }
            Err(error) => Err(error),
        };
        match started {
            Ok(node) => {
                let (address, identity) = (node.record.advertise, &newcomer.identity);
                tracing::info!(%address, node = %identity.node, role = %identity.role, "joined a swarm");
                Ok(node)
            }
            Err(error) => {
                newcomer.undo().await;
                Err(error)
            }
        }
    }
}

/// What a node does, in this order, after the managers have admitted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    KeepCertificate,
    /// From here on, the node is a member after a crash.
    KeepRecord,
    OpenManager,
    Vote,
}

const STEPS: [Step; 4] = [
    Step::KeepCertificate,
    Step::KeepRecord,
    Step::OpenManager,
    Step::Vote,
];

/// A node that the managers have admitted.
struct Newcomer {
    layout: Layout,
    identity: Identity,
    identities: IdentityStore,
    record: NodeRecord,
    /// The cluster port, until the manager serves it.
    listener: Option<TcpListener>,
    manager: Option<Manager>,
    stop: CancellationToken,
}

impl Newcomer {
    fn new(
        layout: &Layout,
        identity: Identity,
        record: NodeRecord,
        listener: Option<TcpListener>,
    ) -> Result<Self> {
        Ok(Self {
            layout: layout.clone(),
            identities: IdentityStore::new(identity.clone())?,
            identity,
            record,
            listener,
            manager: None,
            stop: CancellationToken::new(),
        })
    }

    async fn take_steps(&mut self) -> Result<()> {
        for step in STEPS {
            self.take(step).await?;
        }
        Ok(())
    }

    async fn take(&mut self, step: Step) -> Result<()> {
        match step {
            Step::KeepCertificate => self
                .identity
                .save(&self.layout.certificates())
                .context("cannot save the node's certificate"),
            Step::KeepRecord => self.layout.save(&self.record),
            Step::OpenManager => {
                self.manager = open_manager(&self.layout, &self.record, &self.identities).await?;
                if let (Some(manager), Some(listener)) = (&self.manager, self.listener.take()) {
                    serve_manager(manager, listener, &self.stop);
                }
                Ok(())
            }
            Step::Vote => match &self.manager {
                Some(manager) => become_voter(&self.layout, manager, &self.record.managers).await,
                None => Ok(()),
            },
        }
    }

    /// Undoes the steps taken so far. The node stays on disk if it may still be a voter.
    async fn undo(self) {
        if let Some(manager) = &self.manager {
            // After a crash during this, the node continues to leave.
            self.layout.note_leaving(Some(Leaving::Forced));
            let left = leave_voters(manager, &self.record.managers).await;
            self.stop.cancel();
            manager.shutdown().await;
            if let Err(reason) = left {
                self.layout.note_leaving(None);
                tracing::warn!(
                    reason,
                    "the swarm may count this node as a manager: the node stays a member"
                );
                return;
            }
        }
        if let Err(error) = self.layout.wipe() {
            let error = format!("{error:#}");
            tracing::error!(error, "cannot remove the files of a node that did not join");
        }
    }
}

#[cfg(test)]
mod tests;
