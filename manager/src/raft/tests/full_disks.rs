//! Tests that a manager with room leads, and that all managers know the cause if none can write. Time is virtual.

use std::time::Duration;

use futures_util::FutureExt;
use swarmlet_core::command::Command;
use swarmlet_core::disk_space::FullDisks;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, address};
use super::commands::{add, has};
use super::disk::{free_bytes, leave_free};
use crate::raft::ProposeError;

/// Longer than a check of the disks, a hand-over and an election together.
const SETTLE: Duration = Duration::from_secs(5);

/// Long enough for the lead to move many times.
const LASTING: Duration = Duration::from_secs(20);

/// Manager 1 leads.
async fn managers(size: u64) -> Cluster {
    let cluster = Cluster::in_memory(size, 10_000, 1).await;
    cluster.name_managers(size).await;
    cluster.agree(0).await;
    cluster
}

/// Sets the free MiB of managers 1, 2, …
fn fill(cluster: &Cluster, free_mib: &[u64]) {
    for (mib, id) in free_mib.iter().zip(1..) {
        leave_free(&cluster.dir_of(id), *mib);
    }
}

/// Checks that a manager leads without a further election, and that every manager names these full disks.
async fn stays(cluster: &Cluster, leader: u64, full: &[u64]) {
    sleep(SETTLE).await;
    assert_eq!(cluster.leader().await, leader);
    let (raft, term) = (cluster.raft(leader), cluster.term(leader));
    let disks = (!full.is_empty()).then(|| FullDisks::of(&raft.state(), full));
    let began = Instant::now();
    while began.elapsed() < LASTING {
        let written = raft.propose(vec![add(1)]).await;
        assert_eq!(written.err(), disks.clone().map(ProposeError::DisksFull));
        for (id, node) in &cluster.nodes {
            assert_eq!(node.raft.full_disks(), disks, "on manager {id}");
            let has_no_room = free_bytes(&cluster.dir_of(*id)).is_some_and(|free| free < 32 << 20);
            let is_told = node.raft.left_behind().now_or_never().is_some();
            assert_eq!(is_told, has_no_room && full.is_empty(), "on manager {id}");
        }
        sleep(Duration::from_millis(700)).await;
    }
    assert_eq!(
        (cluster.leader().await, cluster.term(leader)),
        (leader, term)
    );
}

#[tokio::test(start_paused = true)]
async fn the_lead_follows_the_room() {
    let cluster = managers(3).await;
    for (free_mib, leader, full) in [
        ([900, 500, 900], 1, &[][..]),
        ([0, 500, 900], 3, &[]),
        ([900, 500, 100], 3, &[]),
        ([0, 500, 40], 2, &[]),
        ([0, 40, 40], 2, &[1, 2, 3]),
        ([900, 40, 40], 1, &[]),
        ([900, 0, 0], 1, &[2, 3]),
        ([0, 0, 900], 1, &[1, 2]),
        ([0, 0, 0], 1, &[1, 2, 3]),
        ([900, 0, 0], 1, &[2, 3]),
        ([900, 900, 900], 1, &[]),
    ] {
        println!("{free_mib:?}");
        fill(&cluster, &free_mib);
        stays(&cluster, leader, full).await;
        cluster.raft(leader).linearizable().await.unwrap();
    }
    cluster.agree(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_manager_waits_for_room() {
    let mut cluster = managers(1).await;
    fill(&cluster, &[63]);
    stays(&cluster, 1, &[1]).await;
    cluster.restart(1).await;
    stays(&cluster, 1, &[1]).await;
    fill(&cluster, &[64]);
    stays(&cluster, 1, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_single_manager_stores_removals_on_a_full_disk_even_after_restarts() {
    let name = "data".to_owned();
    let removal = || vec![Command::RemoveVolume { name: name.clone() }];
    let mut cluster = managers(1).await;
    sleep(SETTLE).await;
    fill(&cluster, &[0]);
    for _ in 0..3 {
        sleep(SETTLE).await;
        cluster.raft(1).propose(removal()).await.unwrap();
        let mixed = cluster.raft(1).propose([removal(), vec![add(1)]].concat());
        assert!(matches!(mixed.await, Err(ProposeError::DisksFull(_))));
        cluster.restart(1).await;
    }
    let cluster = managers(2).await;
    fill(&cluster, &[0, 0]);
    sleep(SETTLE).await;
    let refused = cluster.raft(1).propose(removal()).await;
    assert!(matches!(refused, Err(ProposeError::DisksFull(_))));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_waits_for_room() {
    let cluster = Cluster::in_memory(1, 20, 1).await;
    cluster.name_managers(1).await;
    sleep(SETTLE).await;
    fill(&cluster, &[0]);
    for number in 0..30 {
        let name = number.to_string();
        let removal = vec![Command::RemoveVolume { name }];
        cluster.raft(1).propose(removal).await.unwrap();
    }
    for (free_mib, is_written) in [(0, false), (900, true)] {
        fill(&cluster, &[free_mib]);
        sleep(SETTLE).await;
        assert_eq!(cluster.dir_of(1).join("snapshot").exists(), is_written);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_finds_the_disk_full_is_sent_to_the_successor() {
    let cluster = managers(5).await;
    fill(&cluster, &[0]);
    let began = Instant::now();
    let refused = cluster.raft(1).propose(vec![add(1)]).await;
    assert!(
        matches!(refused, Err(ProposeError::NotLeader { .. })),
        "{refused:?}"
    );
    cluster.add(1).await;
    assert!(
        began.elapsed() < Duration::from_secs(1),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn a_full_manager_loses_every_election_against_one_with_room() {
    let mut cluster = managers(3).await;
    fill(&cluster, &[900, 900, 40]);
    for _ in 0..10 {
        sleep(SETTLE).await;
        let old = cluster.leader().await;
        cluster.kill(old).await;
        assert_eq!(cluster.leader().await, 3 - old);
        cluster.restart(old).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_manager_that_alone_has_all_entries_passes_them_on() {
    let mut cluster = managers(3).await;
    cluster.kill(3).await;
    cluster.add(7).await;
    fill(&cluster, &[900, 40, 900]);
    cluster.kill(1).await;
    cluster.restart(3).await;
    sleep(SETTLE).await;
    stays(&cluster, 3, &[]).await;
    assert!(has(&cluster.raft(3).state(), 7));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_could_never_write_does_not_let_readers_wait() {
    let mut cluster = managers(3).await;
    fill(&cluster, &[0, 0, 0]);
    cluster.kill(1).await;
    let leader = cluster.leader().await;
    stays(&cluster, leader, &[2, 3]).await;
    let began = Instant::now();
    let read = cluster.raft(leader).linearizable().await;
    assert!(matches!(read, Err(ProposeError::DisksFull(_))));
    assert_eq!(began.elapsed(), Duration::ZERO);
    fill(&cluster, &[0, 900, 900]);
    stays(&cluster, leader, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn older_followers_take_over_and_are_known_to_be_full_by_their_refusals() {
    let cluster = managers(3).await;
    for id in [2, 3] {
        cluster.weather.make_older(id);
    }
    fill(&cluster, &[900, 0, 0]);
    sleep(SETTLE).await;
    let late = cluster.raft(1).propose(vec![add(7)]).await;
    let disks = FullDisks::of(&cluster.raft(1).state(), &[2, 3]);
    assert_eq!(late, Err(ProposeError::Unstored(disks)));
    stays(&cluster, 1, &[2, 3]).await;
    fill(&cluster, &[40, 0, 900]);
    stays(&cluster, 3, &[]).await;
    assert!(has(&cluster.raft(3).state(), 7));
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_is_reachable_but_no_part_of_a_future_quorum() {
    let cluster = managers(3).await;
    fill(&cluster, &[900, 900, 0]);
    stays(&cluster, 1, &[]).await;
    assert_eq!(cluster.raft(1).reachable(), [1, 2, 3].into());
    cluster.raft(1).may_remove_voter(2).await.unwrap_err();
    cluster.raft(1).may_remove_voter(3).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_learns_of_its_successor_from_a_full_follower() {
    let cluster = managers(3).await;
    cluster
        .network
        .cut(&[address(1)], &[address(2), address(3)]);
    cluster.raft(1).propose(vec![add(7)]).await.unwrap_err();
    let new = cluster.leader_of(&[2, 3]).await;
    leave_free(&cluster.dir_of(5 - new), 0);
    cluster.network.heal();
    cluster.network.cut(&[address(1)], &[address(new)]);
    sleep(SETTLE).await;
    assert!(!cluster.raft(1).watch_leadership().borrow().is_self);
}
