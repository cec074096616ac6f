//! The daemon's node, and the requests that make or end it.
//!
//! ```text
//!                  init, join                      leave
//!   inactive ───────────────────▶ active ──────────────────────▶ inactive, or the end
//!       ▲                           ▲                            where `init` or `join`
//!       └ no node on disk           └─── starting (a node on disk is brought back)  had started it
//! ```

use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_core::model::ErrorKind;
use swarmlet_proto::error_kind;
use swarmlet_proto::v1;
use tokio::sync::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::admission::JoinOptions;
use crate::balancer::Balancer;
use crate::earlier_node::Search;
use crate::layout::Layout;
use crate::node::manager::ClusterPortUnavailable;
use crate::node::{InitOptions, Node, SETTLE_JOINED};
use crate::record::{Leaving, NodeRecord};
use crate::settings::Settings;
use crate::view::{Phase, Views};

/// The error of `init` and `join` on a node that is in a cluster.
pub const ACTIVE: &str = "This node is already part of a swarm. Use \"swarmlet leave\" to leave this \
     swarm and join another one.";

/// The error of `leave` on a node that is in no cluster.
pub(crate) const INACTIVE: &str = "This node is not part of a swarm";

/// Maximum time that a request waits for a daemon that is starting its node.
const START: Duration = Duration::from_secs(30);

/// How the daemon was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// By systemd or a user. After `leave` the daemon waits for `init` or `join`.
    Foreground,
    /// By the [`supervisor`](crate::supervisor), for `init` or `join`. Therefore `leave` also ends
    /// the daemon. It logs to a file.
    Supervised,
}

/// The state that all requests share.
pub(crate) struct Daemon {
    pub(crate) layout: Layout,
    pub(crate) settings: Settings,
    pub(crate) mode: Mode,
    /// The node, if there is one. Hold this lock to change the daemon's phase.
    pub(crate) node: Mutex<Option<Node>>,
    /// The daemon's phase, for readers.
    pub(crate) views: Views,
    /// Cancelled to end the daemon.
    pub(crate) end: CancellationToken,
}

impl Daemon {
    /// Creates a cluster with this node.
    pub(crate) async fn init(&self, options: InitOptions) -> Result<v1::InitResponse, Status> {
        let mut node = self.vacant().await?;
        let creating = Node::init(&self.layout, self.settings.clone(), options);
        let new = self.create(creating).await?;
        let answer = new.welcome().await;
        self.views.show(new.view());
        *node = Some(new);
        answer
    }

    /// Adds this node to a cluster.
    pub(crate) async fn join(&self, options: JoinOptions) -> Result<v1::LocalJoinResponse, Status> {
        let mut node = self.vacant().await?;
        let creating = Node::join(&self.layout, self.settings.clone(), options);
        let new = self.create(creating).await?;
        let heard = new.settle(SETTLE_JOINED).await;
        let phase = new.view();
        let answer = v1::LocalJoinResponse {
            node_id: phase
                .active()
                .map(|active| active.node.to_string())
                .unwrap_or_default(),
            role: phase
                .active()
                .map(|active| active.role.to_string())
                .unwrap_or_default(),
            unheard: !heard,
        };
        self.views.show(phase);
        *node = Some(new);
        Ok(answer)
    }

    /// Locks the node once the daemon has restored it, if there is one on disk.
    pub(crate) async fn settled(&self) -> Result<MutexGuard<'_, Option<Node>>, Status> {
        match self.views.settled(START).await {
            Phase::Starting => Err(Status::unavailable(
                "the daemon is starting its node: try again in a moment",
            )),
            Phase::Waiting(reason) => Err(Status::unavailable(reason)),
            _ => Ok(self.node.lock().await),
        }
    }

    /// Locks the place of a new node.
    async fn vacant(&self) -> Result<MutexGuard<'_, Option<Node>>, Status> {
        let node = self.settled().await?;
        // A node that could not be started again is still a member.
        let stays = |record: NodeRecord| record.leaving.is_none();
        let on_disk = self.layout.load().map_err(|error| refused(&error))?;
        if node.is_some() || on_disk.is_some_and(stays) {
            return Err(Status::failed_precondition(ACTIVE));
        }
        self.refuse_earlier_nodes().await?;
        Ok(node)
    }

    pub(crate) async fn refuse_earlier_nodes(&self) -> Result<(), Status> {
        self.search()?
            .refuse()
            .await
            .map_err(|error| refused(&error))
    }

    fn search(&self) -> Result<Search, Status> {
        Search::new(&self.layout, &self.settings).map_err(|error| refused(&error))
    }

    /// Creates a node. If that fails, but the cluster may already depend on the node, it is
    /// restored from its files.
    async fn create(&self, creating: impl Future<Output = Result<Node>>) -> Result<Node, Status> {
        // The command line stops a daemon that it has started if the daemon has no node. It must
        // not do this while a node is being created.
        self.views.show(Phase::Starting);
        let created = match creating.await {
            Ok(node) => Ok(node),
            Err(error) => match self.layout.load() {
                Ok(Some(record)) if record.leaving.is_none() => {
                    tracing::warn!(error = format!("{error:#}"), "starting the node again");
                    let restored = self.restore(record, None).await;
                    restored.context("the node is part of the swarm, but cannot start")
                }
                Ok(_) | Err(_) => Err(error),
            },
        };
        created.map_err(|error| {
            self.views.show(Phase::Inactive);
            refused(&error)
        })
    }

    /// Restores the node on disk.
    pub(crate) async fn restore(
        &self,
        record: NodeRecord,
        balancer: Option<Balancer>,
    ) -> Result<Node> {
        Node::restore(&self.layout, self.settings.clone(), record, balancer).await
    }

    /// Removes this node from its cluster. By force, it also stops what earlier nodes have left running.
    pub(crate) async fn leave(&self, how: Leaving) -> Result<v1::LeaveResponse, Status> {
        if how == Leaving::Forced {
            let ended = self.end_wait(|record| {
                record.leaving = Some(how);
                Ok(())
            });
            ended.await.map_err(|error| refused(&error))?;
        }
        let mut node = self.settled().await?;
        let earlier = (how == Leaving::Forced)
            .then(|| self.search())
            .transpose()?;
        let mut notes = Vec::new();
        let Some(leaving) = node.as_ref() else {
            if let Some(earlier) = earlier {
                notes = earlier
                    .leave_locked()
                    .await
                    .map_err(|error| refused(&error))?;
            }
            if notes.is_empty() {
                return Err(Status::failed_precondition(INACTIVE));
            }
            return Ok(v1::LeaveResponse {
                volumes: Vec::new(),
                notes,
            });
        };
        let volumes = leaving.volumes().await;
        // Recorded before the other managers are told. Otherwise a node that they have removed
        // could restart as if it were still a member.
        self.layout.note_leaving(Some(how));
        if let Err(error) = leaving.may_leave(how).await {
            self.layout.note_leaving(None);
            return Err(refused(&error));
        }
        // From here on the node cannot be restored, even if its cleanup fails.
        let result = match node.take() {
            Some(leaving) => leaving.leave(&self.layout).await,
            None => Ok(()),
        };
        if let Some(earlier) = earlier {
            notes.extend(match earlier.stop().await {
                Ok(stopped) => stopped.note(),
                Err(error) => Some(format!("WARNING: {error:#}")),
            });
        }
        match self.mode {
            Mode::Foreground => self.views.show(Phase::Inactive),
            Mode::Supervised => {
                self.views.show(Phase::Ending);
                self.layout.forget_daemon();
                self.end.cancel();
            }
        }
        result.map_err(|error| refused(&error))?;
        Ok(v1::LeaveResponse { volumes, notes })
    }
}

/// A refusal with its causes in one line.
pub(crate) fn refused(error: &anyhow::Error) -> Status {
    let status = Status::failed_precondition(format!("{error:#}"));
    if error.is::<ClusterPortUnavailable>() {
        return error_kind::attach(status, &ErrorKind::ClusterPortUnavailable);
    }
    status
}
