//! Reads the leader's Auto Scaling group, and carries out the decisions of [`swarmlet_core::hosts`].

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::hosts::{self, HostGroup};
use swarmlet_core::model::HostPhase;
use swarmlet_proto::beat;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::{client, status};
use crate::leader::leads;
use crate::leader::volatile::VolatileState;
use crate::raft::Raft;

/// How often the state is checked for a new decision.
const ROUND: Duration = Duration::from_secs(2);
/// How often the group is read. The limits of AWS apply to the whole account.
const STEADY: Duration = Duration::from_secs(30);
const BUSY: Duration = Duration::from_secs(10);
/// An error that may pass is reported after so many attempts, because the report ends the wait of deployments.
const ATTEMPTS: u32 = 6;
const FEATURE: &str = "--scale-hosts";

/// The group of this manager.
pub(crate) async fn read() -> Result<HostGroup, Status> {
    let (client, metadata) = client(FEATURE)?;
    let group = async { client.host_group(&metadata.instance_id().await?).await };
    group.await.map_err(|error| status(&error))
}

pub(crate) async fn run(raft: Raft, volatile: Arc<VolatileState>, stop: CancellationToken) {
    stop.run_until_cancelled(follow(&raft, &volatile)).await;
}

async fn follow(raft: &Raft, volatile: &VolatileState) {
    let (mut handled, mut due, mut failures) = (None, Instant::now(), 0);
    loop {
        beat::next(ROUND).await;
        let state = raft.state();
        if hosts::mode(&state).is_none() || !leads(raft) {
            volatile.set_group(None, None);
            handled = None;
            continue;
        }
        let version = state
            .cluster()
            .map(|cluster| (cluster.version, raft.watch_leadership().borrow().term));
        if handled == version && Instant::now() < due {
            continue;
        }
        let mut group = read().await;
        let called = match &mut group {
            Ok(group) => carry_out(raft, group).await,
            Err(error) => Err(error.clone()),
        };
        let is_steady = hosts::status(&state).is_some_and(|it| it.phase == HostPhase::Steady);
        let pause = if is_steady && called.is_ok() {
            STEADY
        } else {
            BUSY
        };
        (handled, due) = (version, Instant::now() + pause);
        failures = if called.is_ok() { 0 } else { failures + 1 };
        if let Err(error) = &called {
            tracing::warn!(error = error.message(), "cannot scale the hosts");
            if error.code() == Code::ResourceExhausted && failures < ATTEMPTS {
                continue;
            }
        }
        let text = |error: Status| error.message().to_owned();
        volatile.set_group(Some(group.map_err(text)), called.err().map(text));
    }
}

async fn carry_out(raft: &Raft, group: &mut HostGroup) -> Result<(), Status> {
    // A leader that was replaced may not know of a new volume on the host.
    let state = raft.linearizable().await.ok();
    let Some(order) = state.and_then(|state| hosts::order(&state, group)) else {
        return Ok(());
    };
    tracing::info!(group = group.name, ?order, "scaling the hosts");
    client(FEATURE)?
        .0
        .scale(group, &order)
        .await
        .map_err(|error| status(&error))?;
    *group = read().await?;
    Ok(())
}
