//! A small cluster whose managers can be killed and restarted.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;

use super::commands;
use super::disk::restore_power;
use super::network::Network;
use super::weather::Weather;
use crate::raft::{Committed, ProposeError, Raft, RaftConfig, RaftError, state_hash};

/// Longer than any step takes on a busy machine.
pub(in crate::raft) const PATIENCE: Duration = Duration::from_secs(30);

pub(in crate::raft) struct Cluster {
    pub(in crate::raft) network: Network,
    pub(in crate::raft) nodes: BTreeMap<u64, Node>,
    /// Faults that affect messages.
    pub(in crate::raft) weather: Weather,
    snapshot_every: u64,
    /// Seed of the random pauses before elections, if set.
    seed: Option<u64>,
    dir: TempDir,
}

pub(in crate::raft) struct Node {
    pub(in crate::raft) raft: Raft,
    dead: CancellationToken,
}

impl Cluster {
    pub(in crate::raft) fn new(snapshot_every: u64) -> Self {
        Self::with_dir(snapshot_every, tempfile::tempdir().unwrap())
    }

    fn with_dir(snapshot_every: u64, dir: TempDir) -> Self {
        Self {
            network: Network::default(),
            nodes: BTreeMap::new(),
            weather: Weather::new(0),
            snapshot_every,
            seed: None,
            dir,
        }
    }

    /// Starts `size` managers, all of them voters, with the cluster's first command applied.
    pub(in crate::raft) async fn of(size: u64, snapshot_every: u64) -> Self {
        Self::new(snapshot_every).grow(size).await
    }

    /// The same with files in memory, where a sync costs nothing. For tests with virtual time.
    pub(in crate::raft) async fn in_memory(size: u64, snapshot_every: u64, seed: u64) -> Self {
        let memory = Path::new("/dev/shm");
        // In containers, this file system may be smaller than the free space that Raft requires.
        let has_room = rustix::fs::statvfs(memory)
            .is_ok_and(|found| found.f_bavail * found.f_frsize > 1 << 30);
        let dir = match has_room {
            true => tempfile::tempdir_in(memory).unwrap(),
            false => tempfile::tempdir().unwrap(),
        };
        let mut cluster = Self::with_dir(snapshot_every, dir);
        cluster.weather = Weather::new(seed);
        cluster.seed = Some(seed);
        cluster.grow(size).await
    }

    async fn grow(mut self, size: u64) -> Self {
        let cluster = &mut self;
        cluster.start(1).await.unwrap();
        cluster.raft(1).bootstrap(address(1)).await.unwrap();
        cluster
            .raft(1)
            .propose(vec![commands::init()])
            .await
            .unwrap();
        for id in 2..=size {
            cluster.start(id).await.unwrap();
            cluster.raft(1).add_voter(id, address(id)).await.unwrap();
        }
        self
    }

    /// Adds managers 1 to `last` to the state.
    pub(in crate::raft) async fn name_managers(&self, last: u64) {
        let commands = (1..=last).map(|id| commands::add_manager(id, address(id)));
        let leader = self.leader().await;
        let committed = self.raft(leader).propose(commands.collect()).await.unwrap();
        assert!(committed.results.iter().all(Result::is_ok));
    }

    /// Starts a manager. If its directory exists, it continues from there.
    pub(in crate::raft) async fn start(&mut self, id: u64) -> Result<(), RaftError> {
        self.start_in(id, 0).await
    }

    /// Starts a manager on another host, with a copy of the files of manager `id`.
    pub(in crate::raft) async fn start_copy(&self, id: u64) -> Result<Raft, RaftError> {
        let dir = self.dir.path().join("copy");
        if dir.exists() {
            swarmlet_removal::remove_tree(&dir).unwrap();
        }
        std::fs::create_dir(&dir).unwrap();
        for file in std::fs::read_dir(self.dir_of(id)).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), dir.join(file.file_name())).unwrap();
        }
        let config = RaftConfig {
            expect_log: true,
            ..RaftConfig::new(id, dir)
        };
        Raft::open(config, self.network.dialer(address(99))).await
    }

    /// The same for a manager that joined a given incarnation of the cluster.
    pub(in crate::raft) async fn start_in(
        &mut self,
        id: u64,
        incarnation: u64,
    ) -> Result<(), RaftError> {
        let dir = self.dir_of(id);
        let usual = RaftConfig::new(id, dir.clone());
        let config = RaftConfig {
            incarnation,
            snapshot_every: self.snapshot_every,
            expect_log: dir.exists(),
            seed: self.seed.map_or(usual.seed, |seed| seed ^ id),
            ..usual
        };
        let raft = Raft::open(config, self.network.dialer(address(id))).await?;
        let dead = CancellationToken::new();
        let accepted = self.network.listen(address(id), dead.clone());
        let server = tonic::transport::Server::builder()
            .add_service(self.weather.service(&raft))
            .serve_with_incoming_shutdown(
                UnboundedReceiverStream::new(accepted).map(Ok::<_, std::io::Error>),
                dead.clone().cancelled_owned(),
            );
        tokio::spawn(server);
        self.nodes.insert(id, Node { raft, dead });
        Ok(())
    }

    /// Stops a manager abruptly: its connections break, and nothing more is written.
    pub(in crate::raft) async fn kill(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        node.dead.cancel();
        node.raft.shutdown().await;
    }

    /// Kills a manager if it is still running, restores its power, and starts it.
    pub(in crate::raft) async fn restart(&mut self, id: u64) {
        if self.nodes.contains_key(&id) {
            self.kill(id).await;
        }
        // Gives running operations time to close the files.
        tokio::time::sleep(Duration::from_secs(1)).await;
        restore_power(&self.dir_of(id));
        self.start(id).await.unwrap();
    }

    pub(in crate::raft) fn raft(&self, id: u64) -> &Raft {
        &self.nodes[&id].raft
    }

    /// The term that a manager knows of.
    pub(in crate::raft) fn term(&self, id: u64) -> u64 {
        let metrics = self.raft(id).inner.consensus.metrics();
        metrics.borrow().current_term
    }

    pub(in crate::raft) fn dir_of(&self, id: u64) -> PathBuf {
        self.dir.path().join(id.to_string())
    }

    /// Waits until exactly one manager among `ids` leads, and returns it.
    pub(in crate::raft) async fn leader_of(&self, ids: &[u64]) -> u64 {
        let began = Instant::now();
        loop {
            for id in ids {
                if self.raft(*id).watch_leadership().borrow().is_self {
                    return *id;
                }
            }
            assert!(began.elapsed() < PATIENCE, "nobody leads");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(in crate::raft) async fn leader(&self) -> u64 {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        self.leader_of(&ids).await
    }

    /// Adds node `number` through the current leader. Returns whether this was acknowledged.
    pub(in crate::raft) async fn try_add(&self, number: u64) -> bool {
        for node in self.nodes.values() {
            match node.raft.propose(vec![commands::add(number)]).await {
                Ok(Committed { results, .. }) => {
                    // The node may already exist if an earlier answer was lost.
                    assert!(results.len() == 1, "{results:?}");
                    return true;
                }
                Err(ProposeError::NotLeader { .. } | ProposeError::NoQuorum) => {}
                Err(error) => panic!("{error}"),
            }
        }
        false
    }

    /// Adds node `number`, and retries until it succeeds.
    pub(in crate::raft) async fn add(&self, number: u64) {
        let began = Instant::now();
        while !self.try_add(number).await {
            assert!(began.elapsed() < PATIENCE, "no write gets through");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Waits until all managers have nodes 1 to `last` and equal states.
    pub(in crate::raft) async fn agree(&self, last: u64) {
        for (id, node) in &self.nodes {
            let all = |state: &std::sync::Arc<_>| (1..=last).all(|n| commands::has(state, n));
            let mut states = node.raft.watch_state();
            let waited = tokio::time::timeout(PATIENCE, states.wait_for(all)).await;
            assert!(waited.is_ok(), "manager {id} does not have all of {last}");
        }
        let began = Instant::now();
        loop {
            let hashes: Vec<_> = self
                .nodes
                .values()
                .map(|node| state_hash(&node.raft.state()))
                .collect();
            if hashes.windows(2).all(|pair| pair[0] == pair[1]) {
                return;
            }
            assert!(began.elapsed() < PATIENCE, "the states differ: {hashes:?}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.values() {
            node.dead.cancel();
        }
    }
}

pub(in crate::raft) fn address(id: u64) -> SocketAddr {
    let port = 2377;
    let last = u8::try_from(id).unwrap();
    SocketAddr::from(([10, 99, 0, last], port))
}
