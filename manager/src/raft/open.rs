//! Starts a manager's Raft node from its files.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::batch::Batcher;
use super::config::{RaftConfig, library_config, patience};
use super::disk_space::FreeSpace;
use super::election::{Election, Voter};
use super::error::{RaftError, failure};
use super::fingerprint::Comparison;
use super::handover::HandOver;
use super::incarnation::Incarnation;
use super::leadership::{self, Follow, Leadership};
use super::log::LogStore;
use super::machine::Machine;
use super::members::Members;
use super::network::Network;
use super::peer_liveness::PeerLiveness;
use super::storage::{self, Expect};
use super::time::Time;
use super::types::Consensus;
use super::{Inner, Raft, blocking, compaction, duplicate, reserve};

impl Raft {
    /// Opens the log and starts participating. `dialer` creates a channel to another manager that connects on first
    /// use.
    ///
    /// On return, the state consists of the last snapshot and all later entries that were known to be committed.
    ///
    /// # Errors
    ///
    /// [`RaftError`] if the files differ from what was acknowledged, or cannot be used.
    pub async fn open(
        config: RaftConfig,
        dialer: impl Fn(SocketAddr) -> Channel + Send + Sync + 'static,
    ) -> Result<Self, RaftError> {
        let raft_id = config.raft_id;
        let library = Arc::new(library_config(&config)?);
        if let Err(error) = reserve::release(&config.dir) {
            tracing::warn!(%error, "cannot release the reserved disk space of the log");
        }
        let (mut store, machine) = open_storage(&config).await?;
        store.purge_after(machine.written());
        let (state, marks, events) = (machine.watch(), machine.marks(), machine.events());
        let purges = machine.purges();
        let liveness = Arc::new(PeerLiveness::new(raft_id, patience(&config)));
        let incarnation = Incarnation::open(&config.dir, config.incarnation, state.clone())?;
        let incarnation = Arc::new(incarnation);
        let time = Arc::new(Time::new(state.clone()));
        let network = Network::new(
            Arc::new(dialer),
            Arc::clone(&liveness),
            Arc::clone(&incarnation),
            Arc::clone(&time),
        );
        let (shortest, lease) = (library.election_timeout_min, library.election_timeout_max);
        let consensus = Consensus::new(raft_id, library, network.clone(), store, machine)
            .await
            .map_err(failure)?;
        if let Err(error) = duplicate::check(raft_id, &config.dir, &consensus, &network).await {
            if let Err(error) = consensus.shutdown().await {
                tracing::error!(%error, "the consensus task failed");
            }
            return Err(error);
        }
        let [shortest, lease] = [shortest, lease].map(Duration::from_millis);
        let voter = Voter::new(consensus.clone(), Arc::clone(&liveness), lease);

        let stop = CancellationToken::new();
        let leadership = watch::Sender::new(Leadership::default());
        let batcher = Batcher::start(
            consensus.clone(),
            Arc::clone(&time),
            leadership.subscribe(),
            stop.clone(),
        );
        let hand_over = HandOver {
            raft_id,
            raft: consensus.clone(),
            liveness: Arc::clone(&liveness),
            network: network.clone(),
            batcher: batcher.clone(),
            lease,
        };
        let inner = Inner {
            raft_id,
            liveness,
            incarnation,
            network: network.clone(),
            voter,
            batcher,
            members: Members::new(hand_over),
            marks: marks.clone(),
            lost: Default::default(),
            events,
            comparison: Comparison {
                raft_id,
                raft: consensus.clone(),
                network,
                marks,
            },
            space: FreeSpace::watch(config.dir.clone(), stop.clone()),
            left_behind: watch::Sender::default(),
            time,
            state,
            leadership: leadership.subscribe(),
            stop,
            consensus,
        };
        let raft = Self {
            inner: Arc::new(inner),
        };
        raft.spawn_tasks(&config, shortest..lease, leadership, purges);
        Ok(raft)
    }

    /// `pause` is the range of the random pause before an election.
    fn spawn_tasks(
        &self,
        config: &RaftConfig,
        pause: Range<Duration>,
        leadership: watch::Sender<Leadership>,
        purges: watch::Receiver<u64>,
    ) {
        let (inner, stop) = (&self.inner, || self.inner.stop.clone());
        let election = Election {
            raft_id: inner.raft_id,
            voter: inner.voter.clone(),
            network: inner.network.clone(),
            incarnation: Arc::clone(&inner.incarnation),
            space: Arc::clone(&inner.space),
            pause,
            seed: config.seed,
        };
        tokio::spawn(election.run(stop()));
        tokio::spawn(inner.marks.clone().run(stop()));
        let incarnation = Arc::clone(&inner.incarnation);
        tokio::spawn(end_of_part(incarnation, inner.consensus.clone(), stop()));
        let compaction = compaction::run(inner.consensus.clone(), purges);
        tokio::spawn(stop().run_until_cancelled_owned(compaction));
        // Two tasks on the same beat would wake a second thread.
        let (watched, disks) = (Arc::clone(&inner.liveness), self.clone().watch_disks());
        let both = async move { tokio::join!(watched.slack.watch(), disks) };
        tokio::spawn(stop().run_until_cancelled_owned(both));
        let follow = Follow {
            raft: inner.consensus.clone(),
            liveness: Arc::clone(&inner.liveness),
            voter: inner.voter.clone(),
            patience: config.election.1,
        };
        tokio::spawn(leadership::follow(follow, leadership, stop()));
    }
}

/// Stops this manager's Raft node once a later incarnation of the cluster is known.
async fn end_of_part(incarnation: Arc<Incarnation>, consensus: Consensus, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = incarnation.ends() => {
            if let Err(error) = consensus.shutdown().await {
                tracing::error!(%error, "the consensus task ended badly");
            }
        }
    }
}

async fn open_storage(config: &RaftConfig) -> Result<(LogStore, Machine), RaftError> {
    let (dir, raft_id) = (config.dir.clone(), config.raft_id);
    let expect = if config.expect_log {
        Expect::Log
    } else {
        Expect::Anything
    };
    // Runs in its own task, because the store may panic on bytes that it did not write.
    let opened = blocking::run(move || storage::open(&dir, raft_id, expect)).await;
    opened.unwrap_or_else(|error| {
        Err(RaftError::damaged(
            &LogStore::path(&config.dir),
            format!("reading it failed: {error}"),
        ))
    })
}
