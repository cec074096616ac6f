//! Tests that a manager whose state differs takes over the state of the others.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::apply;
use swarmlet_core::command::Proposal;
use swarmlet_core::model::Timestamp;
use swarmlet_core::state::State;
use tokio::time::{advance, sleep};
use tokio_util::sync::CancellationToken;

use super::cluster::Cluster;
use super::commands::{add, has};
use crate::consistency;
use crate::leader::volatile::VolatileState;
use crate::raft::state_hash;

/// A write that only the faulty manager has.
const FAULT: u64 = 9_999;
/// Enough writes to trigger another comparison.
const WRITES: u64 = 300;
/// Longer than the pause between two comparisons of managers that differ.
const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn one_that_differs_from_two_is_rebuilt() {
    for leads in [false, true] {
        let cluster = Cluster::in_memory(3, 10_000, 1).await;
        let leader = cluster.leader().await;
        let faulty = (1..=3).find(|id| (*id == leader) == leads).unwrap();
        damage(&cluster, faulty).await;
        compare(&cluster);
        write(&cluster, 1..=WRITES).await;
        cluster.agree(WRITES).await;
        let state = cluster.raft(faulty).state();
        assert!(!has(&state, FAULT), "the faulty state won, leader: {leads}");
        // The manager also starts with the rebuilt state.
        let mut cluster = cluster;
        cluster.restart(faulty).await;
        cluster.agree(WRITES).await;
    }
}

/// A leader decides and answers by its state, so the state must not change under it.
#[tokio::test(start_paused = true)]
async fn a_leader_is_rebuilt_only_after_another_manager_leads() {
    let cluster = Cluster::in_memory(3, 10_000, 1).await;
    let faulty = cluster.leader().await;
    damage(&cluster, faulty).await;
    compare(&cluster);
    write(&cluster, 1..=WRITES).await;
    sleep(MINUTE).await;
    cluster.agree(WRITES).await;
    assert!(!has(&cluster.raft(faulty).state(), FAULT));
    assert_ne!(cluster.leader().await, faulty);
}

/// A faulty program soon makes the same difference again.
#[tokio::test(start_paused = true)]
async fn slow_a_manager_is_rebuilt_once_an_hour_at_most() {
    let cluster = Cluster::in_memory(3, 10_000, 1).await;
    let leader = cluster.leader().await;
    let faulty = (1..=3).find(|id| *id != leader).unwrap();
    let is_faulty = || has(&cluster.raft(faulty).state(), FAULT);
    damage(&cluster, faulty).await;
    compare(&cluster);
    write(&cluster, 1..=WRITES).await;
    cluster.agree(WRITES).await;

    damage(&cluster, faulty).await;
    write(&cluster, WRITES + 1..=2 * WRITES).await;
    sleep(MINUTE).await;
    assert!(is_faulty());
    // One step instead of an hour of heartbeats.
    advance(50 * MINUTE).await;
    sleep(MINUTE).await;
    assert!(is_faulty());
    advance(10 * MINUTE).await;
    sleep(MINUTE).await;
    assert!(!is_faulty());
    cluster.agree(2 * WRITES).await;
}

#[tokio::test(start_paused = true)]
async fn of_two_that_differ_none_is_rebuilt() {
    let cluster = Cluster::in_memory(2, 10_000, 1).await;
    damage(&cluster, 2).await;
    compare(&cluster);
    write(&cluster, 1..=WRITES).await;
    sleep(MINUTE).await;
    let [one, other] = [1, 2].map(|id| state_hash(&cluster.raft(id).state()));
    assert_ne!(one, other);
}

async fn write(cluster: &Cluster, numbers: RangeInclusive<u64>) {
    for number in numbers {
        cluster.add(number).await;
    }
}

fn compare(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        let volatile = Arc::new(VolatileState::default());
        let stop = CancellationToken::new();
        tokio::spawn(consistency::run(node.raft.clone(), volatile, stop));
    }
}

/// Makes a manager apply an entry that no other manager has.
async fn damage(cluster: &Cluster, id: u64) {
    let raft = cluster.raft(id);
    let mut state = State::clone(&raft.state());
    let proposal = Proposal::new(Timestamp(1), vec![add(FAULT)]);
    let version = state.version();
    assert!(apply::apply(&mut state, version, &proposal)[0].is_ok());
    let applied = raft.inner.consensus.metrics().borrow().last_applied;
    let comparison = &raft.inner.comparison;
    comparison
        .take_over(applied.unwrap().index, state)
        .await
        .unwrap();
    assert!(has(&raft.state(), FAULT));
}
