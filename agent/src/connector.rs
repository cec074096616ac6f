//! Tells the host which containers to connect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::endpoints::Table;
use swarmlet_core::model::TaskId;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at, sleep};
use tokio_util::sync::CancellationToken;

use crate::alarm::{Alarm, Duty};
use crate::network::{HostNetwork, NodeNetworks, OwnTask, OwnTasks};
use crate::runtime::{Runtime, Scope};
use crate::worker::WorkerHandle;

/// Pause before a change that the host has refused is tried again.
const RETRY: Duration = Duration::from_secs(1);

/// How long a network that no task uses any more may stay in the runtime.
const TIDY: Duration = Duration::from_secs(3600);

/// The same for a network whose last task on this node has just gone. A successor of the task may still come.
const TIDY_SOON: Duration = Duration::from_secs(10);

/// Tells the host about every change.
pub(crate) struct Connector {
    pub(crate) host: Arc<dyn HostNetwork>,
    pub(crate) worker: WorkerHandle,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) scope: Scope,
}

impl Connector {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(
        self,
        mut tables: watch::Receiver<Option<Arc<Table>>>,
        stop: CancellationToken,
    ) {
        let mut own = self.worker.own_tasks();
        let alarm = Alarm::new(Duty::Network);
        let mut is_failing = false;
        let mut tidy = interval_at(Instant::now() + TIDY, TIDY);
        let mut used = BTreeSet::new();
        loop {
            let tasks = own.borrow_and_update().clone();
            let table = tables.borrow_and_update().clone();
            if tasks.complete {
                let left = std::mem::replace(&mut used, tasks.networks());
                if !left.is_subset(&used) {
                    tidy.reset_after(TIDY_SOON);
                }
                let number = tasks.number;
                let applied = self.apply(table, tasks.tasks).await;
                let has_failed = std::mem::replace(&mut is_failing, alarm.note(applied).is_none());
                // Containers wait for a slow host, but not for one that keeps refusing: their published ports work.
                if !is_failing || has_failed {
                    self.worker.connected(number);
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(()) = own.changed() => {}
                Ok(()) = tables.changed() => {}
                () = sleep(RETRY), if is_failing => {}
                _ = tidy.tick() => self.tidy(&own.borrow()),
            }
        }
    }

    async fn apply(
        &self,
        table: Option<Arc<Table>>,
        own: BTreeMap<TaskId, OwnTask>,
    ) -> Result<(), String> {
        let networks = NodeNetworks {
            node: self.scope.node.clone(),
            table,
            credentials: crate::credentials::directory(&self.scope)
                .filter(|_| own.values().any(|task| task.has_role)),
            own,
        };
        self.host.apply(networks).await
    }

    /// Removes networks that no task of this node uses any more. Nothing waits for this.
    fn tidy(&self, own: &OwnTasks) {
        if !own.complete {
            return;
        }
        let used = own.networks();
        let (runtime, scope) = (self.runtime.clone(), self.scope.clone());
        tokio::spawn(async move {
            if let Err(error) = runtime.tidy_networks(&scope, &used).await {
                tracing::warn!(%error, "unused networks cannot be removed");
            }
        });
    }
}
