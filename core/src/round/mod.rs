//! One round of decisions: all deciders look at the same state, and their commands form one proposal.
//!
//! [`Rounds::decide`] is the only list of deciders. The leader calls it, and so do plans and simulations. A decider that is
//! added here therefore meets all others in `core/tests/simulated/mixed`.
//!
//! | deciders | run |
//! |---|---|
//! | those that read only the state and the time | after a change of the state, or at a [deadline](next_deadline) |
//! | those that read what the leader has [`Heard`], and the verdicts of deployments | in every round: silence causes no event |
//! | chores: scaling tasks and hosts, naming the volumes of databases, and removing unused images, certificates, ended self-tests, expired stacks and copies | once a second |
//!
//! # Deciders outside the round
//!
//! These choose the next piece of I/O, and their next decision depends on its result. Each has a loop in `manager`, so that
//! a slow peer delays no round.
//!
//! | decider | waits for |
//! |---|---|
//! | [`backup_schedule::due`](crate::backup_schedule::due) | the running attempt, which a new set would give up |
//! | [`operations::errands`], [`evacuation::steps`](crate::evacuation::steps) | nodes that copy or rename data |
//! | [`scheduler::repeated_steps`] | the restores of volumes, which give the time of the data |
//! | the copies of [`images`] | nodes that list or copy blobs |
//! | [`seats`](crate::seats) | changes of Raft's voters, which are not in the state |
//! | [`disk_space`](crate::disk_space) | the election of a successor; it decides while nothing can be written |
//! | [`certificates::due`], [`notifications`](crate::notifications), [`notices::terminated`] | the authority, the user's URL, EC2 |

mod deadline;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::autoscale::{Autoscaler, CpuUse};
use crate::command::Command;
use crate::decision::Decision;
use crate::drain::{Acks, NodeAck};
use crate::failed_requests::{OutlierReports, RequestMonitor};
use crate::model::{NodeId, RequestTotals, TaskId, Timestamp, Version};
use crate::release::Counted;
use crate::schema::{self, Asked, Feature};
use crate::state::State;
use crate::{
    certificates, deployment, diagnosis, drain, files, handover, hosts, images, leader, liveness,
    networks, notices, operations, orchestrator, primary, rebalance, rejoin, release, scheduler,
    selftest, slot_data, stacks, triggers, wal,
};

pub use deadline::next_deadline;

/// How long a new leader waits for the reports of agents before it judges deployments. A task may have ended while there
/// was no leader.
const REPORTS_ARRIVE: Duration = Duration::from_secs(3);

/// Chores read all tasks or blobs, and no user waits for them.
const CHORES_EVERY: Duration = Duration::from_secs(1);

/// What the leader knows besides the state. The default is a leader that has just been elected.
#[derive(Debug, Clone, Default)]
pub struct Heard {
    /// For how long it has made decisions. Reports that are missing may still arrive.
    pub leader_for: Duration,
    /// Its Raft id and its term.
    pub leadership: Option<(u64, u64)>,
    /// Heartbeats, and what nodes observe.
    pub nodes: diagnosis::Heard,
    /// The last report of each node's balancer.
    pub acks: BTreeMap<NodeId, NodeAck>,
    /// What balancers have counted for releases.
    pub counted: Vec<Counted>,
    /// The requests of tasks that nodes have reported since the last round.
    pub requests: BTreeMap<TaskId, RequestTotals>,
    /// The tasks that balancers avoid.
    pub outliers: OutlierReports,
    /// The recent CPU use of tasks. It is read only if [`Rounds::are_chores_due`].
    pub cpu: BTreeMap<TaskId, CpuUse>,
    /// The Auto Scaling group and the load of hosts. They are read at the same times.
    pub hosts: hosts::Heard,
}

/// What one leader remembers from round to round. It contains no decisions, so a new leader needs none of it.
#[derive(Debug)]
pub struct Rounds {
    features: &'static [Feature],
    settled: Option<Settled>,
    /// [`Heard::leader_for`] of the last round with chores.
    chores_done: Duration,
    autoscaler: Autoscaler,
    requests: RequestMonitor,
    host_scaler: hosts::HostScaler,
    countdown: stacks::Countdown,
}

/// The last state for which the deciders that read only the state had nothing to do. They read all tasks, so an idle
/// round skips them.
#[derive(Debug, Clone, Copy)]
struct Settled {
    version: Version,
    deadline: Option<Timestamp>,
}

impl Default for Rounds {
    fn default() -> Self {
        Self::new(schema::FEATURES)
    }
}

impl Rounds {
    /// `features` are those that other nodes may lack: [`schema::FEATURES`].
    #[must_use]
    pub fn new(features: &'static [Feature]) -> Self {
        Self {
            features,
            settled: None,
            chores_done: Duration::ZERO,
            autoscaler: Autoscaler::default(),
            requests: RequestMonitor::default(),
            host_scaler: hosts::HostScaler::default(),
            countdown: stacks::Countdown::default(),
        }
    }

    /// The decisions of one round. Propose them in this order: `apply` refuses those that an earlier one makes stale.
    /// `seed` determines new identifiers, and breaks ties.
    #[must_use]
    pub fn decide(
        &mut self,
        state: &State,
        heard: Heard,
        now: Timestamp,
        seed: u64,
    ) -> Vec<Decision> {
        let (features, leader_for) = (self.features, heard.leader_for);
        let mut all = Vec::new();
        add(&mut all, liveness::judge(state, &heard.nodes.ages, now));
        add(
            &mut all,
            diagnosis::judge(state, &heard.nodes, features, now),
        );
        if !self.is_settled(state, now) {
            let decisions = by_state(state, now, seed);
            self.settled = decisions.is_empty().then(|| Settled::at(state, now));
            add(&mut all, decisions);
        }
        let (nodes, counted) = (heard.acks, heard.counted);
        let mut stops = drain::advance(state, &Acks { nodes, leader_for }, now);
        stops.retain(|stop| !wal::delays(state, &stop.command, now));
        add(&mut all, stops);
        let counts = release::Heard {
            counted,
            leader_for,
        };
        add(&mut all, release::advance(state, &counts, now));
        self.requests.note_outliers(state, &heard.outliers, now);
        add(&mut all, self.requests.decide(state, &heard.requests, now));
        if leader_for >= REPORTS_ARRIVE {
            add(&mut all, handover::advance(state, now));
            add(&mut all, deployment::advance(state, now, seed));
        }
        if self.are_chores_due(leader_for) {
            self.chores_done = leader_for;
            self.requests.clean_up(state);
            add(&mut all, self.autoscaler.decide(state, &heard.cpu, now));
            add(&mut all, tidy(state, now));
            add(&mut all, selftest::clean_up(state, now));
            add(&mut all, self.countdown.decide(state, leader_for, now));
            add(&mut all, stacks::clean_up(state, now));
            add(&mut all, slot_data::advance(state, now));
            add(&mut all, hosts::mark(state));
            if !all
                .iter()
                .any(|it| matches!(it.command, Command::AssignTask { .. }))
            {
                add(&mut all, self.host_scaler.decide(state, &heard.hosts, now));
            }
        }
        if let Some((raft_id, term)) = heard.leadership {
            add(&mut all, leader::record(state, raft_id, term));
        }
        all.retain(|one| !schema::is_early(state, features, Asked::Command(&one.command)));
        all
    }

    /// Whether a round at this [`Heard::leader_for`] includes the chores.
    #[must_use]
    pub fn are_chores_due(&self, leader_for: Duration) -> bool {
        leader_for.saturating_sub(self.chores_done) >= CHORES_EVERY
    }

    /// After a round without decisions: the next deadline that the state contains.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        self.settled?.deadline
    }

    /// Whether a round skips the deciders that read only the state.
    #[must_use]
    pub fn is_settled(&self, state: &State, now: Timestamp) -> bool {
        self.settled.is_some_and(|settled| {
            settled.version == state.version() && settled.deadline.is_none_or(|at| now < at)
        })
    }
}

impl Settled {
    fn at(state: &State, now: Timestamp) -> Self {
        let deadlines = [
            next_deadline(state, now),
            triggers::next_deadline(state, now),
            scheduler::next_forgotten_failure(state, now),
        ];
        Self {
            version: state.version(),
            deadline: deadlines.into_iter().flatten().min(),
        }
    }
}

/// The decisions that depend on nothing but the state and the time.
fn by_state(state: &State, now: Timestamp, seed: u64) -> Vec<Decision> {
    let mut all = orchestrator::reconcile(state, now, seed);
    // Before the scheduler, so that an empty volume is marked when it gets its node.
    add(&mut all, primary::advance(state, now));
    // Before the scheduler, so that the first tasks get addresses.
    add(&mut all, networks::ensure_default(state, seed));
    let placements = scheduler::schedule_after(state, &all, now, seed);
    add(&mut all, placements);
    add(&mut all, triggers::advance(state, now));
    add(&mut all, rebalance::advance(state));
    add(&mut all, operations::advance(state, now));
    add(&mut all, notices::clean_up(state, now));
    add(&mut all, schema::advance(state));
    add(&mut all, rejoin::clean_up(state));
    add(&mut all, files::clean_up(state));
    all
}

/// Removes the images and the certificates that nothing needs.
fn tidy(state: &State, now: Timestamp) -> Vec<Command> {
    let mut commands = Vec::new();
    if images::is_in_use(state) {
        let changes = images::tidy(state, now).into_iter();
        commands.extend(changes.map(Box::new).map(Command::ChangeImages));
    }
    if let Some(account) = state.acme_account() {
        commands.extend(certificates::clean_up(state, account, now));
    }
    commands
}

fn add(all: &mut Vec<Decision>, more: impl IntoIterator<Item = impl Into<Decision>>) {
    all.extend(more.into_iter().map(Into::into));
}
