//! Slow links and late answers, in virtual time.

use std::time::Duration;

use tokio::time::sleep;

use super::cluster::{Cluster, address};
use super::commands::add_large;

/// Three managers at 10 Mbit/s, of which the third misses five large entries.
async fn check_catching_up(snapshot_every: u64) {
    let mut cluster = Cluster::in_memory(3, snapshot_every, 1).await;
    cluster.network.slow_down(10, Duration::from_millis(20));
    let term = cluster.term(1);
    for number in 1..=6 {
        let large = vec![add_large(number, 1_400_000)];
        cluster.raft(1).propose(large).await.unwrap();
        if number == 1 {
            cluster.kill(3).await;
        }
    }
    cluster.restart(3).await;
    // The others keep committing, unless that would make a snapshot each time.
    let mut last = 6;
    while snapshot_every > 200 && !super::commands::has(&cluster.raft(3).state(), 6) {
        last += 1;
        assert!(last < 200, "it does not catch up");
        cluster.add(last).await;
        sleep(Duration::from_millis(100)).await;
    }
    cluster.agree(last).await;
    assert_eq!([1, 2, 3].map(|id| cluster.term(id)), [term; 3]);
}

#[tokio::test(start_paused = true)]
async fn large_entries_cause_no_election() {
    check_catching_up(1000).await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_causes_no_election() {
    check_catching_up(2).await;
}

#[tokio::test(start_paused = true)]
async fn managers_that_answer_after_a_second_elect_a_leader_and_keep_it() {
    let mut cluster = Cluster::in_memory(3, 1000, 1).await;
    cluster.add(1).await;
    cluster.network.slow_down(1000, Duration::from_millis(500));
    cluster.kill(1).await;
    cluster.add(2).await;
    let leader = cluster.leader().await;
    let term = cluster.term(leader);
    sleep(Duration::from_secs(60)).await;
    cluster.raft(leader).linearizable().await.unwrap();
    assert_eq!(cluster.term(leader), term);

    // Answers that are still on their way confirm no later read.
    cluster
        .network
        .cut_one_way(address(leader), address(5 - leader));
    cluster.raft(leader).linearizable().await.unwrap_err();
}
