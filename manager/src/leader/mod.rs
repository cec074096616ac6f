//! The leader's control loop: reads the state and the reports, and proposes the decisions of `swarmlet-core`.
//!
//! ```text
//! follower ── becomes leader ──► catch up ──► decide ──► propose ──► decide …
//!    ▲                                          │ nothing to do
//!    │                                          ▼
//!    └────────── loses leadership ─────────── wait (state, reports, time)
//! ```
//!
//! The loop itself keeps no decisions. Everything that it knows is in the state or in [`volatile`], whose clocks
//! restart with each leadership. It decides only on applied state, so it never acts twice on the same need.
//!
//! A command that changes a task comes with its reason (`core::decision`), and the leader logs it.
//!
//! [`swarmlet_core::round`] has the deciders and their order. A round without a change of the state is cheap. It runs at
//! least four times a second, because missing heartbeats cause no event.
//!
//! # A new leader
//!
//! Some inputs of decisions are not in the state. For these, a new leader follows special rules:
//!
//! | known only to the leader | a new leader |
//! |---|---|
//! | heartbeats | does not judge silent nodes before it has led for `node_unknown_after` |
//! | acknowledgements of balancers | waits until every live node could have reported, and 2 s more |
//! | counts of canary and blue-green updates | ends no bake time in its first 5 s |
//! | what nodes observe of each other, their clocks | keeps each problem until it has heard from the nodes concerned |
//! | what happened to tasks without a leader | gives no deployment a verdict in its first 3 s |
//! | what tasks and hosts use | restarts the waiting times for scaling them, and begins a new history |
//! | pauses after refused decisions | starts without any |
//!
//! - **Silence is not an answer.** Missing reports count as unknown until every node could have reported
//!   ([`volatile`]). Sessions send all reports again to each new leader (`dispatcher/collector.rs`).
//! - **Time belongs to the cluster, not to a manager.** Timestamps in the state, and the `now` that they are compared
//!   with, come from one clock that never runs backwards (`core::clock`).
//! - **A decision may be written partly, late or twice.** `core/tests/simulated/disturbed.rs` disturbs the decisions of
//!   every scenario in these ways. Each scenario must still have the same result.

pub(crate) mod reports;
pub(crate) mod usage;
pub(crate) mod volatile;

use std::sync::Arc;
use std::time::{Duration, Instant};

use swarmlet_primitives::Backoff;
use tokio::time::{sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use swarmlet_core::apply::Rejection;
use swarmlet_core::command::Command;
use swarmlet_core::decision::{Decision, Subject};
use swarmlet_core::diagnosis;
use swarmlet_core::model::{Node, Problem};
use swarmlet_core::round::{Heard, Rounds};
use swarmlet_core::schema::Feature;
use swarmlet_core::state::State;
use swarmlet_proto::beat;

use crate::raft::{ProposeError, Raft};
use crate::{propose, random};
use volatile::VolatileState;

/// Maximum time between two rounds. Missing heartbeats cause no event, so the loop must check for them.
const MAX_WAIT: Duration = Duration::from_millis(250);

/// Minimum time between two rounds. Changes that arrive close together are handled in one round.
const MIN_PAUSE: Duration = Duration::from_millis(5);

/// The delays after rounds that failed or were rejected. A leader that regains its quorum should notice soon.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

pub(crate) async fn run(
    raft: Raft,
    volatile: Arc<VolatileState>,
    features: &'static [Feature],
    stop: CancellationToken,
) {
    let work = async {
        loop {
            let mut leadership = raft.watch_leadership();
            if leadership.wait_for(|now| now.is_self).await.is_err() {
                return;
            }
            volatile.begin(Instant::now());
            tokio::select! {
                () = lead(&raft, &volatile, features) => {}
                () = usage::record(&raft, &volatile) => {}
            }
            volatile.end();
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = work => tracing::warn!("the control loop ended because Raft stopped"),
    }
}

/// Makes decisions for as long as this manager leads.
async fn lead(raft: &Raft, volatile: &VolatileState, features: &'static [Feature]) {
    let mut back_off = RetryDelay::default();
    // Entries of earlier leaders may be committed but not applied yet. Deciding before they are applied would place
    // tasks a second time.
    while let Err(error) = raft.linearizable().await {
        if !leads(raft) {
            return;
        }
        tracing::debug!(%error, "waiting for the state to be current");
        back_off.pause().await;
    }
    tracing::info!(version = %raft.state().version(), "this manager is now the leader");
    back_off.reset();
    let mut states = raft.watch_state();
    let mut rounds = Rounds::new(features);
    let began = Instant::now();
    while leads(raft) {
        let state = states.borrow_and_update().clone();
        let now = raft.now();
        volatile.observe_guards(&state);
        let mut heard = hear(raft, volatile, &state, began);
        if rounds.are_chores_due(heard.leader_for) {
            heard.cpu = volatile.cpu(&state, Instant::now());
            heard.hosts = volatile.hosts();
        }
        // Without random numbers the decisions are still correct, only less evenly distributed.
        let decisions = rounds.decide(&state, heard, now, random::seed().unwrap_or(now.0));
        if decisions.is_empty() {
            back_off.reset();
            let wait = rounds.deadline().map_or(Duration::MAX, |at| at.since(now));
            let event = async {
                tokio::select! {
                    // An error means that Raft has stopped. Leadership ends with it.
                    _ = states.changed() => {}
                    () = volatile.changed() => {}
                    () = sleep(wait), if wait < 2 * MAX_WAIT => {}
                }
                sleep(MIN_PAUSE).await;
            };
            // This wait usually ends by its timeout.
            let _ = timeout_at(beat::next(MAX_WAIT).deadline(), event).await;
            continue;
        }
        match propose(raft, &state, decisions).await {
            Ok(0) => back_off.pause().await,
            Ok(_) => {
                back_off.reset();
                sleep(MIN_PAUSE).await;
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => break,
            Err(error) => {
                tracing::warn!(%error, "cannot commit decisions");
                back_off.pause().await;
            }
        }
    }
    tracing::info!("this manager is no longer the leader");
}

pub(crate) fn leads(raft: &Raft) -> bool {
    raft.watch_leadership().borrow().is_self
}

/// The inputs of a round, but for the CPU use: reading it takes a look at every task.
fn hear(raft: &Raft, volatile: &VolatileState, state: &State, began: Instant) -> Heard {
    let (now, leadership) = (Instant::now(), *raft.watch_leadership().borrow());
    let mut nodes = volatile.heard(state, volatile.ages(state, now), now);
    nodes.excuse(state, raft.slack());
    Heard {
        leader_for: now.saturating_duration_since(began),
        leadership: leadership
            .is_self
            .then(|| (raft.raft_id(), leadership.term)),
        nodes,
        acks: volatile.acks(now).nodes,
        counted: volatile.counted(now).counted,
        requests: volatile.take_requests(),
        outliers: volatile.outliers(),
        ..Heard::default()
    }
}

/// Proposes decisions in order. Returns how many of them were accepted.
pub(crate) async fn propose(
    raft: &Raft,
    state: &State,
    decisions: Vec<Decision>,
) -> Result<usize, ProposeError> {
    let mut taken = 0;
    propose::in_order(raft, decisions, |decision, result| {
        taken += usize::from(result.is_ok());
        log(state, decision, result.err());
    })
    .await?;
    Ok(taken)
}

/// Logs one line for each decision that an operator may ask about later.
fn log(state: &State, decision: &Decision, refused: Option<&Rejection>) {
    let Decision { command, reason } = decision;
    if let Some(rejection) = refused {
        // The state changed between the decision and its proposal. The next round decides again.
        tracing::debug!(?command, reason = %rejection, "decision outdated");
        return;
    }
    if let Some((reason, subject)) = reason.as_ref().zip(Subject::of(state, command)) {
        let node = subject.node.and_then(|id| state.node(id));
        let hostname = node.map(|node| node.description.hostname.as_str());
        tracing::info!(
            service = %subject.service, task = %subject.task, name = subject.name,
            node = subject.node.map(tracing::field::display), hostname,
            reason = reason.text, "{}", reason.effect
        );
        return;
    }
    if let (Some(reason), Command::SetRole { id, .. } | Command::RemoveNode { id }) =
        (reason, command)
    {
        let hostname = state.node(id).map(|node| &node.description.hostname);
        tracing::info!(node = %id, hostname, reason = reason.text, "{}", reason.effect);
        return;
    }
    match command {
        Command::Autoscale { id, reason, .. } => {
            let name = state.service(id).map(|service| &service.spec.name);
            tracing::info!(service = %id, name, "{reason}");
        }
        Command::EndRebalance { id } => {
            let name = state.service(id).map(|service| &service.spec.name);
            tracing::info!(service = %id, name, "rebalance ended");
        }
        Command::StepJob(step) => {
            let name = state
                .service(&step.service)
                .map(|service| &service.spec.name);
            let (due, reason) = (step.due.map(tracing::field::display), &step.message);
            tracing::info!(service = %step.service, name, action = ?step.action, due, reason, "step of a job");
        }
        Command::OpenGate { id, .. } => {
            let name = state.service(id).map(|service| &service.spec.name);
            tracing::info!(service = %id, name, "its turn in the deployment has come");
        }
        Command::EndWait { id, .. } => {
            let name = state.service(id).map(|service| &service.spec.name);
            tracing::info!(service = %id, name, "the services that it depends on are ready");
        }
        Command::SetUpdateStatus {
            id,
            state: now,
            message,
            ..
        } => {
            let name = state.service(id).map(|service| &service.spec.name);
            tracing::info!(service = %id, name, state = %now, reason = message, "update ended");
        }
        Command::RollbackService { id, message, .. } => {
            let name = state.service(id).map(|service| &service.spec.name);
            tracing::info!(service = %id, name, reason = message, "rollback started");
        }
        Command::EndDeployment(end) => {
            let which = state
                .deployment(&end.id)
                .map(|one| (&one.stack, one.number));
            let (stack, number) = which.unzip();
            match &end.failure {
                Some(failure) => {
                    tracing::warn!(stack, number, reason = failure.reason, "deployment failed")
                }
                None => tracing::info!(stack, number, "deployment succeeded"),
            }
        }
        Command::ReportProblems { id, problems } => {
            if let Some(node) = state.node(id) {
                log_problems(node, problems);
            }
        }
        Command::ReportNode {
            id,
            state: now,
            message,
        } => {
            tracing::info!(node = %id, state = %now, reason = message, "node changed");
        }
        Command::RemoveNode { id } => {
            tracing::info!(node = %id, "node removed: its machine has joined again");
        }
        _ => tracing::debug!(?command, "decided"),
    }
}

/// Logs a node's new problems and the problems that are solved.
fn log_problems(node: &Node, now: &[Problem]) {
    let at = diagnosis::place(node);
    for Problem { kind, .. } in now.iter().filter(|p| !node.problems.contains(p)) {
        tracing::warn!(node = %node.id, what = kind.what(&at), remedy = kind.remedy(&at), "problem");
    }
    for Problem { kind, .. } in node.problems.iter().filter(|p| !now.contains(p)) {
        tracing::info!(node = %node.id, what = kind.what(&at), "problem solved");
    }
}

/// Pauses that double.
#[derive(Debug, Default)]
struct RetryDelay {
    last: Option<Duration>,
}

impl RetryDelay {
    fn reset(&mut self) {
        self.last = None;
    }

    async fn pause(&mut self) {
        let next = self.last.map_or(RETRY.first, |last| RETRY.after(last));
        self.last = Some(next);
        sleep(next).await;
    }
}
