//! Decides when this manager starts an election: only if a quorum would vote for it.
//!
//! The library's own timer starts an election whenever the leader has been silent, and raises the term each time. A
//! follower that is cut off would do so for as long as the cut lasts. After its return, its higher term would depose
//! a leader that all others still follow. So the library's timer is off. This module first asks the voters with a
//! call that changes nothing ("pre-vote", section 9.6 of Ongaro's thesis on Raft):
//!
//! ```text
//! silence ─→ ask every voter ─→ a quorum would grant ─→ the library's election
//!    ↑              ╰─────────→ refused, or no answer
//!    ╰───────────── random pause ───────────────╯
//! ```

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use openraft::error::Fatal;
use openraft::raft::VoteRequest;
use openraft::{RaftState, ServerState};
use serde::{Deserialize, Serialize};
use swarmlet_core::disk_space::{self, LEADER_FLOOR_BYTES};
use swarmlet_core::random::Random;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::disk_space::FreeSpace;
use super::handover::Summons;
use super::incarnation::Incarnation;
use super::leadership::{self, Metrics, Office, has_quorum};
use super::network::{Client, Network};
use super::peer_disks::PeerDisks;
use super::peer_liveness::PeerLiveness;
use super::slack::Slack;
use super::types::{Consensus, LogId, Peer, Vote};

/// A longer wait is computed again after this time, because the slack in it may have ended.
const REVIEW: Duration = Duration::from_secs(1);

/// The pre-vote question: would you vote for a candidate whose log ends here?
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Question {
    last_log: Option<LogId>,
}

impl Question {
    /// A question that only checks whether a manager answers.
    pub(crate) fn nothing() -> Self {
        Self { last_log: None }
    }
}

/// What an answer depends on.
#[derive(Debug, Clone, Copy)]
struct Position {
    /// Whether this manager leads and a quorum hears it.
    leads: bool,
    /// This manager's last vote. A committed vote names a leader.
    vote: Vote,
    /// Time since the manager that received this vote was last heard.
    silence: Duration,
    /// Whether a vote was given or confirmed since this manager started.
    took_part: bool,
    last_log: Option<LogId>,
}

impl Position {
    /// Whether this manager would vote for the candidate. It refuses while it hears a leader, and if the candidate
    /// lacks entries that may have been acknowledged.
    fn would_grant(&self, question: Question, lease: Duration) -> bool {
        let content = self.leads || (self.vote.is_committed() && self.silence < lease);
        !content && question.last_log >= self.last_log
    }
}

/// Answers the pre-vote questions of other managers.
#[derive(Clone)]
pub(crate) struct Voter {
    consensus: Consensus,
    liveness: Arc<PeerLiveness>,
    /// How long a leader counts as leading after it was last heard.
    lease: Duration,
    /// Start time of this manager. A leader from before the start may still be heard soon.
    began: Instant,
}

impl Voter {
    pub(crate) fn new(consensus: Consensus, liveness: Arc<PeerLiveness>, lease: Duration) -> Self {
        Self {
            consensus,
            liveness,
            lease,
            began: Instant::now(),
        }
    }

    /// Whether this manager would vote for the candidate.
    pub(crate) async fn would_grant(&self, question: Question) -> Result<bool, Fatal<u64>> {
        let position = self.position().await?;
        Ok(position.would_grant(question, self.lease + self.slack().get()))
    }

    pub(crate) fn slack(&self) -> &Slack {
        &self.liveness.slack
    }

    pub(crate) fn disks(&self) -> &PeerDisks {
        &self.liveness.disks
    }

    /// Starts an election because the leader asks for it. Returns whether it does. It refuses a leader of an earlier
    /// term, and refuses if entries are missing, because it would not be elected.
    pub(crate) async fn take_over(&self, summons: Summons) -> Result<bool, Fatal<u64>> {
        let position = self.position().await?;
        let stands = position.vote == summons.vote && position.last_log >= summons.last_log;
        if stands {
            tracing::info!("the leader is handing over to this manager");
            self.consensus.trigger().elect().await?;
        }
        Ok(stands)
    }

    /// Returns how long the leader has been silent; `None` if this manager follows no leader.
    pub(crate) async fn silence(&self) -> Result<Option<Duration>, Fatal<u64>> {
        let position = self.position().await?;
        Ok(position.vote.is_committed().then_some(position.silence))
    }

    async fn position(&self) -> Result<Position, Fatal<u64>> {
        let read =
            |state: &RaftState<u64, Peer, Instant>| (*state.vote_ref(), state.vote_last_modified());
        let (vote, confirmed) = self.consensus.with_raft_state(read).await?;
        let confirmed = confirmed.map_or(self.began, |at| at.max(self.began));
        let office = leadership::office(&self.consensus.metrics().borrow(), &self.liveness);
        Ok(Position {
            leads: office == Office::Leader,
            vote,
            silence: confirmed.elapsed(),
            took_part: confirmed > self.began,
            last_log: self.consensus.data_metrics().borrow().last_log,
        })
    }
}

/// Starts elections when they are due.
pub(crate) struct Election {
    pub(crate) raft_id: u64,
    pub(crate) voter: Voter,
    pub(crate) network: Network,
    pub(crate) incarnation: Arc<Incarnation>,
    pub(crate) space: Arc<FreeSpace>,
    /// Range of the random pause, which makes it unlikely that two managers start an election at the same time.
    pub(crate) pause: Range<Duration>,
    pub(crate) seed: u64,
}

impl Election {
    /// Runs until `stop` is cancelled or the library has stopped.
    pub(crate) async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            fatal = self.watch() => {
                tracing::debug!(?fatal, "elections stopped");
            }
        }
    }

    async fn watch(&self) -> Fatal<u64> {
        let mut random = Random::new(self.seed);
        let mut not_before = Instant::now();
        let mut roles = self.voter.consensus.server_metrics();
        loop {
            // If the library has stopped, the round finds out why.
            let _ = roles.wait_for(|now| now.state != ServerState::Leader).await;
            let pause = self.draw(&mut random);
            let round = async {
                let wake = self.due(pause).await?.min(Instant::now() + REVIEW);
                sleep_until(wake.max(not_before)).await;
                // The leader may have been heard during the pause.
                if self.due(pause).await? <= Instant::now() {
                    self.try_to_stand().await?;
                    return Ok(Instant::now() + pause);
                }
                Ok(not_before)
            };
            match round.await {
                Ok(at) => not_before = at,
                Err(fatal) => return fatal,
            }
        }
    }

    fn draw(&self, random: &mut Random) -> Duration {
        let span = (self.pause.end.saturating_sub(self.pause.start) + self.voter.slack().get() / 2)
            .as_millis();
        let more = random.below(u64::try_from(span).unwrap_or(u64::MAX));
        self.pause.start + Duration::from_millis(more)
    }

    /// Returns when this manager must check again. For a follower this is the time at which the leader has been
    /// silent for too long.
    async fn due(&self, pause: Duration) -> Result<Instant, Fatal<u64>> {
        let (state, voters) = {
            let metrics = self.voter.consensus.metrics();
            let metrics = metrics.borrow();
            (metrics.state, voters(&metrics))
        };
        if state == ServerState::Leader || !voters.contains(&self.raft_id) {
            return Ok(Instant::now() + self.voter.lease);
        }
        if voters.len() == 1 {
            return Ok(Instant::now());
        }
        let position = self.voter.position().await?;
        let patience = if position.vote.is_committed() {
            self.voter.lease + pause
        } else {
            pause
        };
        Ok(Instant::now() + (patience + self.voter.slack().get()).saturating_sub(position.silence))
    }

    async fn try_to_stand(&self) -> Result<(), Fatal<u64>> {
        let before = self.voter.position().await?;
        let asked = Instant::now();
        let question = Question {
            last_log: before.last_log,
        };
        // A restarted manager may have been left behind by a disaster recovery, together with a majority that does
        // not know of it either. So it waits for the answers of all voters before its first election.
        // A full manager waits for them too, because each answer tells who has room.
        let is_full = self
            .space
            .free_bytes()
            .is_some_and(|free| free < LEADER_FLOOR_BYTES);
        let hears_all = !before.took_part || is_full;
        let deadline = 2 * self.voter.lease + self.voter.slack().get();
        let ask = |client: Client| async move {
            matches!(client.would_grant(question, deadline).await, Ok(true))
        };
        if !self.quorum_agrees(ask, hears_all).await {
            tracing::debug!("too few managers would vote for this one");
            return Ok(());
        }
        if self.incarnation.superseded().is_some() || !self.may_stand(before.silence) {
            return Ok(());
        }
        // A leader or candidate was heard meanwhile. Do not disturb it.
        let (waited, now) = (asked.elapsed(), self.voter.position().await?);
        if now.vote != before.vote || now.silence < waited {
            return Ok(());
        }
        // After a stall, this task may have run before the timer that measures it.
        if self.due(Duration::ZERO).await? > Instant::now() {
            return Ok(());
        }
        tracing::info!("the leader is silent, and a quorum would vote for this manager");
        if !self.voter.slack().get().is_zero() {
            let vote = Vote::new(before.vote.leader_id().term + 1, self.raft_id);
            let ask = |client: Client| async move {
                client
                    .canvass(VoteRequest::new(vote, before.last_log), deadline)
                    .await
            };
            // The library also needs refusals, which tell it of later terms.
            self.quorum_agrees(ask, false).await;
            let now = self.voter.position().await?.vote;
            if now != before.vote {
                return Ok(());
            }
        }
        self.voter.consensus.trigger().elect().await
    }

    fn may_stand(&self, silence: Duration) -> bool {
        let raft_ids = voters(&self.voter.consensus.metrics().borrow());
        let voters = self
            .voter
            .liveness
            .voters(raft_ids, self.space.free_bytes());
        // Slow managers need longer for their own elections.
        let leaderless_for = silence.saturating_sub(2 * self.voter.slack().get());
        disk_space::may_stand(self.raft_id, &voters, leaderless_for)
    }

    /// Asks all voters at once. Returns as soon as enough have agreed, or when all have answered or timed out.
    async fn quorum_agrees<F>(&self, ask: impl Fn(Client) -> F, hears_all: bool) -> bool
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let membership = {
            let metrics = self.voter.consensus.metrics();
            let metrics = metrics.borrow();
            metrics.membership_config.membership().clone()
        };
        let enough = |granted: &BTreeSet<u64>| {
            let configs = membership.get_joint_config();
            configs.iter().all(|voters| has_quorum(voters, granted))
        };
        let mut asked = JoinSet::new();
        for raft_id in membership.voter_ids().filter(|id| *id != self.raft_id) {
            let Some(peer) = membership.get_node(&raft_id) else {
                continue;
            };
            let answer = ask(self.network.client(raft_id, peer));
            asked.spawn(async move { answer.await.then_some(raft_id) });
        }
        let mut granted = BTreeSet::from([self.raft_id]);
        while hears_all || !enough(&granted) {
            match asked.join_next().await {
                Some(answer) => granted.extend(answer.ok().flatten()),
                None => break,
            }
        }
        enough(&granted)
    }
}

/// All voters, of both configurations during a change.
fn voters(metrics: &Metrics) -> BTreeSet<u64> {
    let membership = metrics.membership_config.membership();
    membership.voter_ids().collect()
}

#[cfg(test)]
mod tests {
    use openraft::CommittedLeaderId;

    use super::*;

    const LEASE: Duration = Duration::from_millis(400);

    fn log(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(CommittedLeaderId::new(term, 1), index))
    }

    /// A follower that has just heard its leader and has entries up to 2-9.
    fn follower() -> Position {
        Position {
            leads: false,
            vote: Vote::new_committed(2, 1),
            silence: Duration::ZERO,
            took_part: true,
            last_log: log(2, 9),
        }
    }

    #[track_caller]
    fn check(position: Position, asked: Option<LogId>, expected: bool) {
        let question = Question { last_log: asked };
        let answer = position.would_grant(question, LEASE);
        assert_eq!(answer, expected, "{position:?} asked with {asked:?}");
    }

    #[test]
    fn who_hears_of_a_leader_votes_for_nobody_else() {
        check(follower(), log(2, 9), false);
        check(follower(), log(3, 20), false);
        let silent = Position {
            silence: LEASE,
            ..follower()
        };
        check(silent, log(2, 9), true);
        let candidate = Position {
            vote: Vote::new(3, 2),
            ..follower()
        };
        check(candidate, log(2, 9), true);
    }

    #[test]
    fn a_leader_that_is_heard_votes_for_nobody_else() {
        let leader = Position {
            leads: true,
            silence: Duration::from_secs(60),
            ..follower()
        };
        check(leader, log(2, 9), false);
        let isolated = Position {
            leads: false,
            ..leader
        };
        check(isolated, log(2, 9), true);
    }

    #[test]
    fn who_lacks_entries_is_not_voted_for() {
        let silent = Position {
            silence: LEASE,
            ..follower()
        };
        for (asked, expected) in [
            (None, false),
            (log(2, 8), false),
            (log(1, 30), false),
            (log(2, 10), true),
            (log(3, 1), true),
        ] {
            check(silent, asked, expected);
        }
    }
}
