//! Proposes the decisions of [`swarmlet_core::autoscale`] while this manager leads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use swarmlet_core::autoscale::Autoscaler;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::leader::{self, volatile::VolatileState};
use crate::raft::Raft;

/// The reports of different nodes arrive at different times.
const ROUND: Duration = Duration::from_secs(1);

pub(crate) async fn run(raft: Raft, volatile: Arc<VolatileState>, stop: CancellationToken) {
    let work = async {
        let mut autoscaler = Autoscaler::default();
        loop {
            sleep(ROUND).await;
            // A follower has no reports, so it decides nothing and forgets all trends.
            let state = raft.state();
            let commands =
                autoscaler.decide(&state, &volatile.cpu(&state, Instant::now()), raft.now());
            let decisions = commands.into_iter().map(Into::into).collect();
            if let Err(error) = leader::propose(&raft, &state, decisions).await {
                tracing::warn!(%error, "cannot scale services yet");
            }
        }
    };
    stop.run_until_cancelled(work).await;
}
