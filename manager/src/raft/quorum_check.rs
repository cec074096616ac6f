//! Checks which other managers are reachable, before a user recovers the cluster without them.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::election::Question;
use super::incarnation::Incarnation;
use super::leadership::{Metrics, has_quorum, quorum};
use super::network::Network;
use super::types::Consensus;

/// Time limit for an answer. A running manager answers within milliseconds, and a lost packet is sent again after a
/// second.
const DEADLINE: Duration = Duration::from_secs(2);

/// Result of asking the other voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumCheck {
    /// Number of voters, including this manager.
    pub voters: usize,
    /// Number of voters needed for a majority.
    pub needed: usize,
    /// Number of reachable voters, including this manager.
    pub present: usize,
    /// Whether the reachable voters are a majority.
    pub has_quorum: bool,
    /// Whether one of them belongs to a later incarnation of the cluster.
    pub superseded: bool,
}

/// Asks all voters at once.
pub(crate) async fn ask(
    network: &Network,
    incarnation: &Incarnation,
    consensus: &Consensus,
    own: u64,
) -> QuorumCheck {
    let membership = {
        let mut metrics = consensus.metrics();
        // Right after the start, the voters are not known yet. A manager that never joined has no voters, and stops
        // waiting for them after a timeout.
        let voters = metrics.wait_for(|now| voters(now).next().is_some());
        let _ = timeout(DEADLINE, voters).await;
        let metrics = metrics.borrow();
        metrics.membership_config.membership().clone()
    };
    let told = incarnation.told();
    let mut asked = JoinSet::new();
    for raft_id in membership.voter_ids().filter(|id| *id != own) {
        let Some(peer) = membership.get_node(&raft_id) else {
            continue;
        };
        let client = network.client(raft_id, peer);
        asked.spawn(async move {
            let answer = client.would_grant(Question::nothing(), DEADLINE).await;
            answer.is_ok().then_some(raft_id)
        });
    }
    let mut present = BTreeSet::from([own]);
    while let Some(answer) = asked.join_next().await {
        present.extend(answer.ok().flatten());
    }
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let configs = membership.get_joint_config();
    QuorumCheck {
        voters: voters.len(),
        needed: quorum(voters.len()),
        present: voters.intersection(&present).count(),
        has_quorum: configs.iter().all(|config| has_quorum(config, &present)),
        superseded: incarnation.told() > told,
    }
}

fn voters(metrics: &Metrics) -> impl Iterator<Item = u64> {
    metrics.membership_config.membership().voter_ids()
}
