//! Settings of a manager's Raft node, and what follows from them for the consensus library.

use std::path::PathBuf;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use super::error::RaftError;

/// Number of entries that stay in the log although a snapshot contains them. A follower that was briefly unreachable
/// receives these instead of the whole state.
const KEPT_ENTRIES: u64 = 500;
/// Time limit for a manager to store a chunk of a snapshot, and to load the snapshot after the last chunk.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30);
/// Size limit of a snapshot chunk. It takes a second on a link of 4 Mbit/s.
pub(super) const CHUNK_BYTES: u64 = 512 << 10;

/// Settings of a manager's Raft node.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// The manager's number among the voters. A number is never used again for another manager.
    pub raft_id: u64,
    /// A directory that only Raft uses.
    pub dir: PathBuf,
    /// Interval of the leader's heartbeats.
    pub heartbeat: Duration,
    /// Shortest and longest silence of the leader after which an election starts. Half of the longest is the leader's
    /// lease. The shortest is raised if the longest and the heartbeat leave no room for it.
    pub election: (Duration, Duration),
    /// Number of entries between two snapshots.
    pub snapshot_every: u64,
    /// Whether this node has been a manager before. Its log must then exist.
    pub expect_log: bool,
    /// The incarnation of the cluster that this manager joined. The state also contains it, once this manager has
    /// caught up.
    pub incarnation: u64,
    /// Seed of the random pauses before elections. It must differ between managers.
    pub seed: u64,
}

impl RaftConfig {
    /// Default timings, for a manager that starts for the first time.
    #[must_use]
    pub fn new(raft_id: u64, dir: PathBuf) -> Self {
        Self {
            raft_id,
            dir,
            heartbeat: Duration::from_millis(150),
            election: (Duration::from_millis(400), Duration::from_millis(800)),
            snapshot_every: 10_000,
            expect_log: false,
            incarnation: 0,
            // Without random bytes, the number still distinguishes this manager from the others.
            seed: crate::random::seed().unwrap_or(raft_id),
        }
    }
}

/// The settings of the consensus library.
///
/// # Errors
///
/// [`RaftError::Timings`] if they do not fit together.
pub(super) fn library_config(config: &RaftConfig) -> Result<Config, RaftError> {
    let milliseconds = |duration: Duration| {
        u64::try_from(duration.as_millis()).map_err(|error| RaftError::Timings(error.to_string()))
    };
    // An election starts after the leader's lease, which the library assumes to be its longest timeout, plus a random
    // pause. So the silence is the sum of the two.
    let heartbeat = milliseconds(config.heartbeat)?;
    let lease = milliseconds(config.election.1)? / 2;
    let shortest = milliseconds(config.election.0)?.saturating_sub(lease);
    let library = Config {
        cluster_name: "swarmlet".to_owned(),
        heartbeat_interval: heartbeat,
        election_timeout_min: shortest.max(heartbeat + 1),
        election_timeout_max: lease,
        // The library would start elections without asking whether a quorum would agree: see `election`.
        enable_elect: false,
        install_snapshot_timeout: milliseconds(SNAPSHOT_DEADLINE)?,
        snapshot_max_chunk_size: CHUNK_BYTES,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        max_in_snapshot_log_to_keep: KEPT_ENTRIES.min(config.snapshot_every),
        // A follower that lags further behind than the log reaches gets a snapshot anyway.
        replication_lag_threshold: config.snapshot_every.saturating_add(KEPT_ENTRIES),
        ..Config::default()
    };
    library
        .validate()
        .map_err(|error| RaftError::Timings(error.to_string()))
}

/// Silence after which a manager counts as unreachable: two election timeouts, so that one lost answer on a busy
/// machine has no effect.
pub(super) fn patience(config: &RaftConfig) -> Duration {
    2 * config.election.1
}
