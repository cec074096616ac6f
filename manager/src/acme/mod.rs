//! Orders and renews the certificates of published names, while this manager leads.
//!
//! `core::certificates` decides what is due. This loop starts one [`job`] for each such name. It is separate from the
//! control loop, which never waits for a network.

mod account;
mod error;
mod http;
mod job;
mod keys;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::certificates;
use swarmlet_core::command::Command;
use swarmlet_core::model::AcmeAuthority;
use swarmlet_core::state::State;
use swarmlet_proto::beat;
use tokio::task::{Id, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::leader::volatile::VolatileState;
use crate::propose;
use crate::raft::Raft;
use account::Login;
pub(crate) use account::{account_at, check};
use job::Job;

/// Time between two rounds. A user who publishes a name waits for the next one.
const ROUND: Duration = Duration::from_millis(500);

/// Number of names in progress. More would run into the authority's limit of requests per second.
const MAX_JOBS: usize = 4;

pub(crate) async fn run(raft: Raft, volatile: Arc<VolatileState>, stop: CancellationToken) {
    let work = async {
        let mut leadership = raft.watch_leadership();
        loop {
            let Ok(term) = leadership
                .wait_for(|now| now.is_self)
                .await
                .map(|now| now.term)
            else {
                return;
            };
            // The jobs end with the leadership. The next leader continues from the state.
            tokio::select! {
                _ = leadership.wait_for(|now| !now.is_self || now.term != term) => {}
                () = lead(&raft, &volatile) => {}
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

async fn lead(raft: &Raft, volatile: &Arc<VolatileState>) {
    let login = Arc::new(Login::default());
    let mut jobs = JoinSet::new();
    let mut busy: HashMap<Id, String> = HashMap::new();
    loop {
        beat::next(ROUND).await;
        while let Some(ended) = jobs.try_join_next_with_id() {
            busy.remove(&ended.map_or_else(|panic| panic.id(), |(id, ())| id));
        }
        let (state, now) = (raft.state(), raft.now());
        if state.is_drill() {
            continue;
        }
        let Some(account) = state.acme_account() else {
            write(raft, first_account(&state)).await;
            continue;
        };
        for (name, step) in certificates::due(&state, account, now) {
            if jobs.len() == MAX_JOBS || busy.values().any(|busy| busy == name) {
                continue;
            }
            let job = Job {
                raft: raft.clone(),
                volatile: volatile.clone(),
                login: login.clone(),
                account: account.clone(),
                record: certificates::record(&state, name),
            };
            busy.insert(jobs.spawn(job.run(step)).id(), name.to_owned());
        }
    }
}

/// Creates an account for the default authority, once a name needs one.
fn first_account(state: &State) -> Option<Command> {
    certificates::wanted(state).first()?;
    let command = account_at(state, AcmeAuthority::default());
    command
        .inspect_err(|error| tracing::error!(%error, "cannot create the key of an ACME account"))
        .ok()
}

async fn write(raft: &Raft, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        if let Err(refused) = propose::one(raft, command).await {
            // The next round decides again.
            tracing::debug!(?refused, "a change of certificates was not written");
            return;
        }
    }
}
