//! Moves the volumes of terminating hosts while this manager leads. [`swarmlet_core::evacuation`] has the design.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::evacuation::{self, Failed, Step};
use swarmlet_core::model::{NodeId, NoticeKind, Operation, OperationKind};
use swarmlet_proto::beat;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::leader::leads;
use crate::notifier;
use crate::raft::Raft;
use crate::volumes::{VolumeMove, Volumes};

/// Time between two looks at the state. A spot notice leaves two minutes.
const ROUND: Duration = Duration::from_millis(500);

/// Pause after a failed move.
const RETRY: Duration = Duration::from_secs(3);

/// A terminating leader is about to lose its seat, which would break its move. It leaves this time to its successor.
const HANDOVER: Duration = Duration::from_secs(10);

/// How long a volume may have nowhere to go before the user is told. A replacement host may be about to join.
const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) async fn run(raft: Raft, volumes: Volumes, stop: CancellationToken) {
    let work = async {
        let (mut hosts, mut running) = (JoinSet::new(), BTreeMap::new());
        loop {
            beat::next(ROUND).await;
            while hosts.try_join_next().is_some() {}
            running.retain(|_, task: &mut tokio::task::AbortHandle| !task.is_finished());
            let state = raft.state();
            for node in state.nodes().filter(|node| node.noticed().is_some()) {
                let has_data =
                    node.is_ready() && evacuation::at_stake(&state, node).next().is_some();
                if has_data && leads(&raft) && !running.contains_key(&node.id) {
                    let host = Host {
                        raft: raft.clone(),
                        volumes: volumes.clone(),
                        id: node.id.clone(),
                        hostname: node.description.hostname.clone(),
                    };
                    running.insert(node.id.clone(), hosts.spawn(host.evacuate()));
                }
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

/// One terminating host.
struct Host {
    raft: Raft,
    volumes: Volumes,
    id: NodeId,
    hostname: String,
}

impl Host {
    /// Ends when the host has no data, is off, or this manager no longer leads.
    async fn evacuate(self) {
        let mut has_waited = false;
        let (began, mut failed, mut told) = (Instant::now(), Failed::new(), Vec::new());
        while leads(&self.raft) {
            let state = self.raft.state();
            let node = state.node(&self.id);
            let Some(node) =
                node.filter(|node| evacuation::at_stake(&state, node).next().is_some())
            else {
                return;
            };
            if !node.is_ready() && !evacuation::is_copying(&state, node) {
                return;
            }
            for step in evacuation::steps(&state, node, &failed) {
                match step {
                    Step::Move { .. } if !has_waited && self.is_leader_leaving() => {
                        has_waited = true;
                        sleep(HANDOVER).await;
                    }
                    Step::Move { volumes, target } => {
                        self.move_to(volumes, target, &mut failed).await
                    }
                    Step::Stuck { volume, reason }
                        if began.elapsed() > PATIENCE && !told.contains(&volume) =>
                    {
                        self.report(&volume, &reason).await;
                        told.push(volume);
                    }
                    Step::Stuck { .. } => {}
                }
            }
            sleep(ROUND).await;
        }
    }

    async fn move_to(&self, names: Vec<String>, target: NodeId, failed: &mut Failed) {
        let request = VolumeMove {
            name: names.first().cloned().unwrap_or_default(),
            node: target.to_string(),
            replace: false,
            max_stop: Operation::MAX_STOP,
        };
        let reason = match self.volumes.move_volume(&request).await {
            Ok(done) => {
                tracing::info!(hostname = self.hostname, "{}", done.summary);
                return;
            }
            Err(error) => error.to_string(),
        };
        for name in names {
            self.report(&name, &reason).await;
            failed.entry(name).or_default().push(target.clone());
        }
        sleep(RETRY).await;
    }

    async fn report(&self, volume: &str, reason: &str) {
        let reason = format!(
            "host {} is being terminated by AWS, and the volume has not been moved off it: {reason}",
            self.hostname
        );
        notifier::failed(
            &self.raft,
            OperationKind::Move,
            &format!("volume {volume}"),
            &reason,
        )
        .await;
    }

    fn is_leader_leaving(&self) -> bool {
        let state = self.raft.state();
        let leader = state.leader().and_then(|it| state.node(&it.node));
        state.cluster().is_some_and(|it| it.spec.managers > 0)
            && leader.is_some_and(|node| node.noticed() == Some(NoticeKind::Termination))
    }
}
