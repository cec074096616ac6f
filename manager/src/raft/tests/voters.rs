//! Tests adding and removing managers.

use std::time::Duration;

use super::cluster::{Cluster, PATIENCE, address};
use super::commands::add;
use crate::raft::{MembersError, ProposeError, RaftError};

#[tokio::test(flavor = "multi_thread")]
async fn voters_are_added_and_removed() {
    let mut cluster = Cluster::of(3, 10_000).await;
    cluster.add(1).await;
    let leader = cluster.leader().await;
    let raft = cluster.raft(leader).clone();
    assert_eq!(raft.voters(), (1..=3).map(|id| (id, address(id))).collect());
    // Repeating the call succeeds. Using another manager's number or address fails.
    raft.add_voter(2, address(2)).await.unwrap();
    for (id, at) in [(2, address(9)), (9, address(2))] {
        let refused = raft.add_voter(id, at).await;
        assert_eq!(
            refused,
            Err(MembersError::Taken {
                raft_id: 2,
                address: address(2)
            })
        );
    }
    // The leader transfers its leadership, and the next leader removes it. Repeating the call succeeds.
    let mut next = leader;
    // On a busy machine, the successor's election can fail, and the old leader can win the next one.
    for _ in 0..5 {
        let handed_over = raft.remove_voter(leader).await;
        let Err(MembersError::Propose(ProposeError::NotLeader { leader: named })) = handed_over
        else {
            panic!("{handed_over:?}");
        };
        next = match named {
            Some(successor) => successor.raft_id,
            None => cluster.leader().await,
        };
        if next != leader {
            break;
        }
    }
    assert_ne!(next, leader);
    for _ in 0..2 {
        cluster.raft(next).remove_voter(leader).await.unwrap();
    }
    cluster.kill(leader).await;
    cluster.add(2).await;
    cluster.agree(2).await;
    let voters = cluster.raft(next).voters();
    assert!(!voters.contains_key(&leader), "{voters:?}");

    // A new manager replaces it, with a new number.
    cluster.start(4).await.unwrap();
    cluster.raft(next).add_voter(4, address(4)).await.unwrap();
    cluster.add(3).await;
    cluster.agree(3).await;
    let refused = cluster.raft(4).remove_voter(next).await;
    assert!(
        matches!(
            refused,
            Err(MembersError::Propose(ProposeError::NotLeader { .. }))
        ),
        "{refused:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_is_one_joint_change_and_a_leader_hands_over_first() {
    let mut cluster = Cluster::of(3, 10_000).await;
    cluster.start(4).await.unwrap();
    let old = cluster.leader().await;
    let never = || Some((old, async { panic!("the leader was demoted while it led") }));
    let refused = cluster.raft(old).replace_voter(4, address(4), never).await;
    assert!(
        matches!(
            refused,
            Err(MembersError::Propose(ProposeError::NotLeader { .. }))
        ),
        "{refused:?}"
    );
    cluster.add(1).await;
    let raft = cluster.raft(cluster.leader().await).clone();
    cluster.kill(old).await;
    let mut before = 0;
    let first = async {
        before = raft.propose(vec![add(2)]).await?.version.0;
        Ok(())
    };
    raft.replace_voter(4, address(4), || Some((old, first)))
        .await
        .unwrap();
    let after = raft.propose(vec![add(3)]).await.unwrap().version.0;
    assert_eq!(
        after - before,
        3,
        "one joint and one final membership lie between them"
    );
    assert!(
        raft.voters()
            .into_keys()
            .eq((1..=4).filter(|id| *id != old))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_lose_the_quorum_is_refused() {
    let mut cluster = Cluster::of(3, 10_000).await;
    let leader = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    cluster.kill(others[0]).await;
    let gone = async {
        while cluster.raft(leader).reachable().contains(&others[0]) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, gone).await.unwrap();

    let refused = cluster.raft(leader).remove_voter(others[1]).await;
    assert_eq!(
        refused,
        Err(MembersError::LossOfQuorum {
            voters: 2,
            needed: 2,
            reachable: 1
        })
    );
    // The dead manager can be removed: two of two remain.
    cluster.raft(leader).remove_voter(others[0]).await.unwrap();
    cluster
        .raft(leader)
        .propose(vec![add(1)])
        .await
        .unwrap_or_else(|error| panic!("{error}"));
}

/// A host was cloned, and both hosts run.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_manager_takes_no_part() {
    for size in [1, 3] {
        let mut cluster = Cluster::of(size, 10_000).await;
        cluster.add(1).await;
        // A copy of files that are being written is damaged.
        cluster.agree(1).await;
        let refused = cluster.start_copy(size).await.unwrap_err();
        assert!(matches!(refused, RaftError::Duplicate { .. }), "{refused}");
        let text = refused.to_string();
        let original = format!("manager {size} runs at {}", address(size));
        assert!(text.contains(&original), "{text}");

        // The original is gone: its host has returned with another address.
        cluster.kill(size).await;
        let moved = cluster.start_copy(size).await.unwrap();
        moved.shutdown().await;
    }
}
