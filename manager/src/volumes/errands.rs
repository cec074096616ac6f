//! The leader's part of operations: it has staged data installed, and leftovers removed.
//!
//! Nothing here is remembered. Each errand follows from the state, and is repeated until the state no longer has it.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::model::{
    NodeId, Operation, OperationAction as Action, OperationId, OperationStep,
};
use swarmlet_core::operations::{Errand, errands};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::driver::short;
use super::node::{NOTHING, staged};
use super::{Result, Volumes};

/// First and longest pause after a failed attempt. Tasks may be waiting, but a lasting failure must not fill the log.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));

/// Time for a node to report a volume that it has installed. It usually needs a tenth of this.
const REPORT_WAIT: Duration = Duration::from_secs(3);

impl Volumes {
    /// Runs the errands while this manager leads, until it stops.
    pub(crate) async fn run_errands(self) {
        let (mut states, mut leadership) = (self.raft.watch_state(), self.raft.watch_leadership());
        let mut running: BTreeMap<(OperationId, Errand), AbortOnDropHandle<()>> = BTreeMap::new();
        loop {
            let state = states.borrow_and_update().clone();
            let leads = leadership.borrow_and_update().is_self;
            let mut before = std::mem::take(&mut running);
            for (operation, target, errand) in errands(&state).filter(|_| leads) {
                let key = (operation.id.clone(), errand);
                let task = before.remove(&key).unwrap_or_else(|| {
                    let work = self
                        .clone()
                        .insist(operation.clone(), target.clone(), errand);
                    AbortOnDropHandle::new(tokio::spawn(work))
                });
                running.insert(key, task);
            }
            drop((before, state));
            tokio::select! {
                () = self.stop.cancelled() => return,
                Ok(()) = states.changed() => {}
                Ok(()) = leadership.changed() => {}
            }
        }
    }

    async fn insist(self, operation: Operation, target: NodeId, errand: Errand) {
        let mut pause = PAUSE.0;
        while let Err(error) = self.attempt(&operation, &target, errand).await {
            let (kind, subject) = (operation.kind, operation.subject());
            tracing::warn!(%error, ?errand, "cannot finish the {kind} of {subject} yet");
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE.1);
        }
    }

    async fn attempt(&self, operation: &Operation, target: &NodeId, errand: Errand) -> Result<()> {
        let (kind, action) = match errand {
            Errand::Install => (Kind::Install(NOTHING), Action::Succeed),
            Errand::Tidy | Errand::Undo | Errand::Keep => {
                let undo = errand == Errand::Undo;
                let kept_as = operation.kept_as.clone();
                (Kind::Tidy(v1::VolumeTidy { undo, kept_as }), Action::Tidy)
            }
        };
        let mut step = operation.step(action);
        let mut node = self.connect(target).await?;
        for name in &operation.volumes {
            if errand == Errand::Keep {
                // After a refusal the volume is unchanged, and there is nothing to keep.
                node.ask(staged(operation, name, Kind::Install(NOTHING)))
                    .await?;
            }
            let reply = node.ask(staged(operation, name, kind.clone())).await?;
            if !reply.refusal.is_empty() {
                step = OperationStep {
                    error: short(&format!("on {}: {}", node.hostname, reply.refusal)),
                    ..operation.step(Action::Abandon)
                };
                break;
            }
            step.identities.insert(name.clone(), reply.identity);
        }
        if step.action == Action::Succeed {
            self.reported(target, &step.identities).await;
        }
        self.step(step).await?;
        Ok(())
    }

    /// Waits for a node's report of its new volumes. Without it, they would count as lost once the node owns them.
    async fn reported(&self, node: &NodeId, identities: &BTreeMap<String, String>) {
        let mut states = self.raft.watch_state();
        let reported = states.wait_for(|state| {
            identities.iter().all(|(name, identity)| {
                let copy = state.reported_volume(node, name);
                copy.is_some_and(|copy| copy.is(identity))
            })
        });
        // After the time limit, the tasks wait for the report instead.
        drop(timeout(REPORT_WAIT, reported).await);
    }
}
