//! Determines which manager leads, as seen by this one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::election::Voter;
use super::error::Leader;
use super::peer_liveness::PeerLiveness;
use super::types::{Consensus, Peer, Vote};

/// How long a proposal or a read waits without a quorum. Users are promised an answer within two seconds, and the answer
/// still has to reach them.
pub(crate) const DEADLINE: Duration = Duration::from_millis(1_800);

/// How much longer it waits for a quorum that answers. The largest entry needs 7.5 s to reach six followers over one
/// link of 10 Mbit/s, and a command waits for 15 s.
const SLOW_DEADLINE: Duration = Duration::from_secs(10);

/// The leader and its term.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Raft's term.
    pub term: u64,
    /// The leader, if known. A leader that cannot reach a quorum knows no leader, not even itself.
    pub leader: Option<Leader>,
    /// Whether this manager is the leader.
    pub is_self: bool,
}

/// The library's metrics at one moment.
pub(crate) type Metrics = RaftMetrics<u64, Peer>;

/// Whether this manager leads, and whether it can reach a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Office {
    /// It follows another manager, or there is no leader.
    Follower,
    /// It leads and reaches a quorum.
    Leader,
    /// It was elected and knows of no other leader, but too few managers answer.
    Isolated,
}

/// Returns whether this manager leads.
pub(crate) fn office(metrics: &Metrics, liveness: &PeerLiveness) -> Office {
    if metrics.state != ServerState::Leader {
        return Office::Follower;
    }
    let reachable = liveness.reachable();
    let configs = metrics
        .membership_config
        .membership()
        .get_joint_config()
        .iter();
    // During a change of the voters, each of the two sets must have a majority.
    if configs.clone().all(|voters| has_quorum(voters, &reachable)) {
        Office::Leader
    } else {
        Office::Isolated
    }
}

/// Waits for `work` for [`DEADLINE`], and longer while this manager leads and reaches a quorum.
pub(crate) async fn while_leading<T>(
    mut leadership: watch::Receiver<Leadership>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let lost = async {
        sleep(DEADLINE).await;
        // Each result ends the wait.
        let _ = timeout(SLOW_DEADLINE, leadership.wait_for(|now| !now.is_self)).await;
    };
    tokio::select! {
        biased;
        result = work => Some(result),
        () = lost => None,
    }
}

/// Whether a majority of the voters is reachable.
pub(crate) fn has_quorum(voters: &BTreeSet<u64>, reachable: &BTreeSet<u64>) -> bool {
    voters.intersection(reachable).count() >= quorum(voters.len())
}

/// Returns the size of a majority.
pub(crate) fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the leader, with its address from the membership.
pub(crate) fn leadership(metrics: &Metrics, liveness: &PeerLiveness) -> Leadership {
    let is_self = match office(metrics, liveness) {
        Office::Leader => true,
        Office::Follower => false,
        Office::Isolated => {
            return Leadership {
                term: metrics.current_term,
                ..Leadership::default()
            };
        }
    };
    let leader = metrics
        .current_leader
        .and_then(|raft_id| find(metrics, raft_id));
    Leadership {
        term: metrics.current_term,
        leader,
        is_self,
    }
}

fn find(metrics: &Metrics, raft_id: u64) -> Option<Leader> {
    let peer = metrics.membership_config.membership().get_node(&raft_id)?;
    Some(Leader {
        raft_id,
        address: peer.address,
    })
}

/// Inputs of [`follow`].
pub(crate) struct Follow {
    pub(crate) raft: Consensus,
    pub(crate) liveness: Arc<PeerLiveness>,
    pub(crate) voter: Voter,
    /// After this much silence, a leader no longer counts as known.
    pub(crate) patience: Duration,
}

/// Keeps `leadership` up to date until `stop` is cancelled or the replica ends. The last value names no leader.
///
/// The library reports elections, but not that other managers have become silent. So this function checks whenever
/// the library sends its metrics, which it does at each of its ticks. This applies to followers, too: a follower starts
/// an election only if it can win, so it may stay in the term of a leader that it no longer hears.
pub(crate) async fn follow(
    this: Follow,
    leadership_out: watch::Sender<Leadership>,
    stop: CancellationToken,
) {
    let mut metrics = this.raft.metrics();
    metrics.mark_changed();
    let mut heard: Option<(Vote, Instant)> = None;
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            changed = metrics.changed() => if changed.is_err() {
                break;
            },
        }
        let (state, vote) = {
            let metrics = metrics.borrow();
            (metrics.state, metrics.vote)
        };
        // Each question makes the library send its metrics again, so it is asked only when the last answer has expired.
        let mut is_heard = state == ServerState::Leader
            || heard.is_some_and(|(of, until)| of == vote && Instant::now() < until);
        if !is_heard {
            let Ok(silence) = this.voter.silence().await else {
                break;
            };
            heard = silence
                .map(|silence| (vote, Instant::now() + this.patience.saturating_sub(silence)));
            is_heard =
                silence.is_some_and(|silence| silence <= this.patience + this.liveness.slack.get());
        }
        let mut now = leadership(&metrics.borrow_and_update(), &this.liveness);
        if !now.is_self && !is_heard {
            now.leader = None;
        }
        leadership_out.send_if_modified(|before| {
            let changed = *before != now;
            if changed {
                tracing::info!(term = now.term, leader = ?now.leader, is_self = now.is_self, "leadership");
            }
            *before = now;
            changed
        });
    }
    // This manager no longer participates, and knows no leader.
    leadership_out.send_modify(|leadership| {
        leadership.leader = None;
        leadership.is_self = false;
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_half_decide() {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        for (voters, reachable, expected) in [
            (set(&[1]), set(&[1]), true),
            (set(&[1, 2]), set(&[1]), false),
            (set(&[1, 2, 3]), set(&[1, 3]), true),
            (set(&[1, 2, 3]), set(&[1, 7, 8]), false),
            (set(&[1, 2, 3, 4]), set(&[1, 2]), false),
            (set(&[1, 2, 3, 4, 5]), set(&[2, 3, 5]), true),
        ] {
            assert_eq!(
                has_quorum(&voters, &reachable),
                expected,
                "{voters:?} {reachable:?}"
            );
        }
    }
}
