//! Tests with a single manager.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use swarmlet_core::model::Version;

use super::cluster::{Cluster, PATIENCE, address};
use super::commands::{add, add_large, has, init};
use crate::raft::{MembersError, ProposeError, Raft, RaftConfig, RaftError, state_hash};

#[tokio::test(flavor = "multi_thread")]
async fn events_before_the_snapshot_survive_a_restart() {
    let mut cluster = Cluster::of(1, 20).await;
    for number in 1..=50 {
        cluster.add(number).await;
    }
    let events = |cluster: &Cluster| cluster.raft(1).events_after(Version(0));
    let before = events(&cluster);
    assert!(before.missing.is_none() && before.entries.len() >= 50);
    cluster.restart(1).await;
    cluster.agree(50).await;
    let after = events(&cluster);
    assert_eq!(after.entries[..before.entries.len()], before.entries);
    assert_eq!(after.missing, None);

    cluster.kill(1).await;
    std::fs::write(cluster.dir_of(1).join("events"), "damaged").unwrap();
    cluster.restart(1).await;
    cluster.agree(50).await;
    assert!(events(&cluster).missing.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn it_resumes_with_its_state() {
    let mut cluster = Cluster::of(1, 20).await;
    for number in 1..=50 {
        cluster.add(number).await;
    }
    let before = state_hash(&cluster.raft(1).state());
    cluster.kill(1).await;

    let began = Instant::now();
    cluster.start(1).await.unwrap();
    assert_eq!(
        state_hash(&cluster.raft(1).state()),
        before,
        "snapshot and committed entries, before any election"
    );
    cluster.leader().await;
    let state = cluster.raft(1).linearizable().await.unwrap();
    assert!(has(&state, 50));
    cluster.add(51).await;
    println!("restart to the next write: {:?}", began.elapsed());
    let again = cluster.raft(1).bootstrap(address(1)).await;
    assert!(matches!(again, Err(RaftError::AlreadyBootstrapped)));
}

// On one thread, the proposals are queued before the leader takes any. On two, it races with them.
#[tokio::test]
async fn concurrent_proposals_share_entries() {
    let cluster = Cluster::of(1, 10_000).await;
    let raft = cluster.raft(1);
    let began = Instant::now();
    let proposals = (1..=200).map(|number| raft.propose(vec![add(number), add(number)]));
    let answers: Vec<_> = join_all(proposals)
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect();
    let elapsed = began.elapsed();

    let mut versions: Vec<_> = answers.iter().map(|answer| answer.version).collect();
    versions.sort_unstable();
    versions.dedup();
    println!("200 proposals in {} entries, {elapsed:?}", versions.len());
    assert!(versions.len() <= 20, "{} entries", versions.len());
    for (answer, number) in answers.iter().zip(1..) {
        let [first, second] = answer.results.as_slice() else {
            panic!("{:?}", answer.results);
        };
        // Each caller gets its own results: the first call adds its node, the second is refused.
        let events = first.as_ref().unwrap();
        let id = super::commands::id(number);
        assert!(format!("{events:?}").contains(id.as_str()), "{events:?}");
        assert!(second.is_err());
        let state = raft.state();
        let node = state.node(&id).unwrap();
        assert_eq!(node.version, answer.version);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_larger_than_an_entry_is_refused() {
    let cluster = Cluster::of(1, 10_000).await;
    let raft = cluster.raft(1);
    let refused = raft.propose(vec![add_large(1, 2 << 20)]).await;
    assert!(matches!(refused, Err(ProposeError::TooLarge { .. })));
    // A proposal larger than a batch gets its own entry.
    let (one, two) = tokio::join!(
        raft.propose(vec![add_large(2, 1 << 20)]),
        raft.propose(vec![add_large(3, 1 << 20)]),
    );
    assert_ne!(one.unwrap().version, two.unwrap().version);
    assert!(!has(&raft.state(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_manager_stays() {
    let cluster = Cluster::of(1, 10_000).await;
    let refused = cluster.raft(1).remove_voter(1).await;
    assert_eq!(refused, Err(MembersError::LastVoter(1)));
    assert_eq!(cluster.raft(1).voters(), [(1, address(1))].into());
    assert_eq!(cluster.raft(1).reachable(), [1].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_that_fails_ends_the_replica() {
    let mut cluster = Cluster::of(1, 5).await;
    // Blocks the next snapshot.
    std::fs::create_dir(cluster.dir_of(1).join("snapshot.new")).unwrap();
    let raft = cluster.raft(1).clone();
    let mut refused = None;
    for number in 1..=50 {
        if let Err(error) = raft.propose(vec![add(number)]).await {
            refused = Some(error);
            break;
        }
    }
    let failed = tokio::time::timeout(PATIENCE, raft.failed()).await.unwrap();
    assert!(failed.to_string().contains("snapshot"), "{failed}");
    assert!(
        matches!(
            refused,
            None | Some(ProposeError::Storage(_) | ProposeError::Stopped)
        ),
        "{refused:?}"
    );
    let after = raft.propose(vec![add(60)]).await;
    assert!(matches!(after, Err(ProposeError::Storage(_))), "{after:?}");
    // Once there is room again, everything acknowledged is there.
    let before = state_hash(&raft.state());
    cluster.kill(1).await;
    std::fs::remove_dir(cluster.dir_of(1).join("snapshot.new")).unwrap();
    cluster.start(1).await.unwrap();
    cluster.leader().await;
    let state = cluster.raft(1).linearizable().await.unwrap();
    assert_eq!(state_hash(&state), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_the_shutdown_everything_is_refused() {
    let mut cluster = Cluster::of(1, 10_000).await;
    let raft = cluster.raft(1).clone();
    cluster.kill(1).await;
    let refused = raft.propose(vec![init()]).await;
    assert_eq!(refused, Err(ProposeError::Stopped));
    assert_eq!(raft.linearizable().await.err(), Some(ProposeError::Stopped));
    let failed = tokio::time::timeout(Duration::from_millis(50), raft.failed()).await;
    assert!(failed.is_err(), "a shutdown is no failure");
}

#[tokio::test]
async fn timings_that_contradict_each_other_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = RaftConfig {
        heartbeat: Duration::from_millis(500),
        ..RaftConfig::new(1, dir.path().join("raft"))
    };
    let network = super::network::Network::default();
    let refused = Raft::open(config, network.dialer(address(1))).await;
    assert!(matches!(refused, Err(RaftError::Timings(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_large_entries_are_compacted() {
    let mut cluster = Cluster::in_memory(1, 10_000, 1).await;
    // The state rejects the repetitions, and stays small.
    for _ in 0..40 {
        let proposed = cluster.raft(1).propose(vec![add_large(1, 900_000)]);
        proposed.await.unwrap();
    }
    let mut metrics = cluster.raft(1).inner.consensus.metrics();
    let purged = metrics.wait_for(|now| now.purged.is_some_and(|id| id.index >= 32));
    assert!(
        tokio::time::timeout(PATIENCE, purged)
            .await
            .unwrap()
            .is_ok()
    );
    cluster.add(2).await;
    cluster.restart(1).await;
    cluster.agree(2).await;
}
