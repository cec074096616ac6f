//! Removes the images and directories that the cluster no longer needs. [`swarmlet_core::cleanup`] has the design.

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::cleanup::{Needs, Unused, Waiting};
use swarmlet_core::model::Role;
use swarmlet_proto::transport::{IdentityStore, channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::cleanup_client::CleanupClient;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::Connection;
use crate::kept_logs::KeptLogs;
use crate::runtime::{Runtime, RuntimeError, Scope};

/// Pause between two rounds. A round lists the engine's containers, and asks the leader once.
const INTERVAL: Duration = Duration::from_secs(30);

/// The same after a removal: a short disk may need the next one.
const BUSY_INTERVAL: Duration = Duration::from_secs(2);

/// Time limit for the leader's answer.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);

/// How long an answer counts. An engine may need many seconds to remove one image.
const ANSWER_LIFE: Duration = Duration::from_secs(10);

/// Pause between two searches for kept logs that have expired. They live for days.
const LOG_INTERVAL: Duration = Duration::from_secs(3600);

pub(crate) struct Cleaner {
    runtime: Arc<dyn Runtime>,
    scope: Scope,
    identities: IdentityStore,
    connected: watch::Receiver<Connection>,
}

impl Cleaner {
    pub(crate) fn new(
        runtime: &Arc<dyn Runtime>,
        scope: &Scope,
        identities: &IdentityStore,
        connected: &watch::Receiver<Connection>,
    ) -> Self {
        Self {
            runtime: runtime.clone(),
            scope: scope.clone(),
            identities: identities.clone(),
            connected: connected.clone(),
        }
    }

    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let rounds = async {
            let (begun, mut waiting, mut pause) = (Instant::now(), Waiting::default(), INTERVAL);
            loop {
                sleep(pause).await;
                pause = match self.round(&mut waiting, begun).await {
                    Ok(0) => INTERVAL,
                    Ok(_) => BUSY_INTERVAL,
                    // The node reports a missing engine or leader as a problem already.
                    Err(error) => {
                        tracing::debug!(%error, "no images are removed in this round");
                        INTERVAL
                    }
                };
            }
        };
        let expiry = async {
            loop {
                sleep(LOG_INTERVAL).await;
                let logs = KeptLogs::of(&self.scope);
                tokio::task::spawn_blocking(move || logs.prune());
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = expiry => {}
            () = rounds => {}
        }
    }

    /// Returns the number of removals.
    async fn round(&self, waiting: &mut Waiting, begun: Instant) -> Result<usize, RuntimeError> {
        let unused = self.runtime.unused(&self.scope).await?;
        let needs = match unused.is_empty() {
            true => Needs::default(),
            false => self.ask(&unused).await.map_err(RuntimeError::Unavailable)?,
        };
        let (answered, mut removed) = (Instant::now(), 0);
        for id in waiting.due(&unused, &needs, begun.elapsed()) {
            if answered.elapsed() > ANSWER_LIFE {
                break;
            }
            match self.runtime.discard(&self.scope, &id).await {
                Ok(()) => removed += 1,
                Err(error) => tracing::warn!(id, %error, "cannot remove what no task needs"),
            }
        }
        Ok(removed)
    }

    async fn ask(&self, unused: &[Unused]) -> Result<Needs, String> {
        let manager = self.connected.borrow().manager;
        let manager = manager.ok_or("the node has no session with a manager")?;
        let references = unused.iter().flat_map(|item| &item.references);
        let request = v1::FindNeedsRequest {
            references: references.cloned().collect(),
        };
        let mut client = CleanupClient::new(channel(manager, &self.identities, Role::Manager));
        let answer = timeout(ANSWER_DEADLINE, client.find_needs(request)).await;
        let answer = answer.map_err(|_| "the manager does not respond")?;
        let answer = answer.map_err(|status| status.message().to_owned())?;
        let v1::FindNeedsResponse { here, later } = answer.into_inner();
        Ok(Needs {
            here: here.into_iter().collect(),
            later: later.into_iter().collect(),
        })
    }
}
