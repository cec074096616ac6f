//! `init --force-new-cluster`: this node's manager continues without the others.
//!
//! ```text
//! check ─→ stop the node (tasks and connections go on) ─→ rewrite its log ─→ start it
//!                                                           ╰─ failed: start it unchanged
//! ```
//!
//! `manager/src/raft/recovery.rs` rewrites the log, `core::recovery` rewrites the state, and
//! `manager/src/raft/incarnation.rs` keeps the managers that were left behind out.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_manager::Manager;
use swarmlet_proto::v1;
use tokio::time::timeout;
use tonic::Status;

use crate::advertise::{advertise, is_own};
use crate::daemon::{Daemon, refused};
use crate::node::manager::manager_config;
use crate::node::{Node, SETTLE};
use crate::record::NodeRecord;
use crate::view::{Active, Phase};

/// Maximum time for the only manager to become leader. It needs no votes from others, so this
/// takes milliseconds.
const LEAD: Duration = Duration::from_secs(10);

/// The error on a node that is in no cluster.
const INACTIVE: &str = "This node is not part of a swarm, so there is no state to recover: on a remaining manager, run \
    `swarmlet init --force-new-cluster`; to create a new swarm, run `swarmlet init`";

/// The error on a worker.
const WORKER: &str = "This node is a worker, which has no copy of the swarm's state: on a remaining manager, run \
    `swarmlet init --force-new-cluster`";

impl Daemon {
    /// Makes this node the only manager of its cluster and keeps its state.
    pub(crate) async fn go_on_alone(&self, requested: String) -> Result<v1::InitResponse, Status> {
        if !requested.is_empty() {
            let ended = self.end_wait(|record| {
                record.raft_id.context(WORKER)?;
                record.advertise = advertise(&requested, self.settings.stored.listen, None)?;
                record.external = !is_own(record.advertise.ip());
                Ok(())
            });
            ended.await.map_err(|error| refused(&error))?;
        }
        let mut node = self.settled().await?;
        let Some(active) = node.as_ref().map(Node::view) else {
            return Err(Status::failed_precondition(INACTIVE));
        };
        let active = active
            .active()
            .ok_or_else(|| Status::failed_precondition(INACTIVE))?;
        let record = self
            .checked(active, &requested)
            .await
            .map_err(|error| refused(&error))?;
        let done = self.rewrite(&mut node, active, record).await;
        let left_behind = done.map_err(|error| refused(&error))?;
        let Some(alone) = node.as_ref() else {
            return Err(Status::internal("the node is gone"));
        };
        alone.settle(SETTLE).await;
        let welcome = alone.welcome().await?;
        Ok(v1::InitResponse {
            left_behind,
            ..welcome
        })
    }

    /// Checks the request and returns the node's new record.
    async fn checked(&self, active: &Active, requested: &str) -> Result<NodeRecord> {
        let Some(manager) = &active.manager else {
            bail!(WORKER);
        };
        let record = self.layout.load()?.context(INACTIVE)?;
        let address = match requested {
            "" => record.advertise,
            requested => advertise(requested, record.settings.listen, None)?,
        };
        // An only manager that was restored at its old address needs a new incarnation, too: workers may know a later one.
        manager.may_go_on_alone(!requested.is_empty()).await?;
        Ok(NodeRecord {
            advertise: address,
            external: !is_own(address.ip()),
            votes: true,
            managers: Vec::new(),
            ..record
        })
    }

    /// Stops the node, rewrites its log and starts it again, even if the rewrite failed.
    async fn rewrite(
        &self,
        node: &mut Option<Node>,
        active: &Active,
        record: NodeRecord,
    ) -> Result<Vec<String>> {
        let raft_id = record.raft_id.context(WORKER)?;
        let before = self.layout.load()?.context(INACTIVE)?;
        tracing::warn!(
            address = %record.advertise,
            "recovering the swarm without the other managers"
        );
        self.views.show(Phase::Starting);
        let balancer = match node.take() {
            Some(old) => Some(old.stop().await),
            None => None,
        };
        // Save the record first. If the process dies before the log is rewritten, the node
        // waits for the other managers as before. In the reverse order it could become the
        // only manager with an outdated address.
        let config = manager_config(&self.layout, &record);
        let rewritten = match self.layout.save(&record) {
            Ok(()) => Manager::go_on_alone(config, raft_id, active.node.clone())
                .await
                .map_err(anyhow::Error::from),
            Err(error) => Err(error),
        };
        let record = if rewritten.is_ok() { record } else { before };
        let restored = self.restore(record, balancer).await?;
        let phase = restored.view();
        *node = Some(restored);
        self.views.show(phase.clone());
        let left_behind = rewritten?;
        leads(&phase).await?;
        Ok(left_behind)
    }
}

async fn leads(phase: &Phase) -> Result<SocketAddr> {
    let active = phase.active().context(INACTIVE)?;
    let manager = active.manager.as_ref().context(WORKER)?;
    let mut leadership = manager.raft().watch_leadership();
    let led = timeout(LEAD, leadership.wait_for(|now| now.is_self)).await;
    match led {
        Ok(Ok(_)) => Ok(active.address),
        Ok(Err(_)) | Err(_) => bail!(
            "this node is now the only manager, but did not become the leader within {} s: check the daemon's log \
             (journalctl -u swarmlet, or daemon.log in the data directory)",
            LEAD.as_secs()
        ),
    }
}
