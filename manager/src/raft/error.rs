//! Errors of Raft as other modules see them.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use openraft::error::Fatal;
use swarmlet_core::disk_space::FullDisks;
use swarmlet_core::recovery::RecoveryError;
use swarmlet_proto::durable::Unreadable;
use swarmlet_proto::format::NewerFormat;

/// Why Raft cannot start, or has stopped permanently.
#[derive(Debug, Clone, thiserror::Error)]
pub enum RaftError {
    /// A Raft file was changed by another program, or lost data.
    ///
    /// Continuing would drop acknowledged writes, so there is no automatic repair. The daemon adds the advice.
    #[error("the Raft data in {path} is damaged: {reason}")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// Description of the damage.
        reason: String,
    },
    /// A later release has written a file.
    #[error("cannot read {path}: {format}")]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        format: NewerFormat,
    },
    /// This node has been a manager before, but its log is missing.
    #[error("the Raft log {path} is missing although this node has been a manager before")]
    Missing {
        /// The expected path of the log.
        path: PathBuf,
    },
    /// Another process has the log open.
    #[error(
        "the Raft log {path} is in use by another process; is another swarmlet daemon running?"
    )]
    Locked {
        /// The log file.
        path: PathBuf,
    },
    /// The directory is a copy: the original manager runs on another host.
    #[error(
        "manager {raft_id} runs at {original}, and this host ({copy}) has a copy of its state directory in {dir}"
    )]
    Duplicate {
        /// The Raft number of both managers.
        raft_id: u64,
        /// Address of the original.
        original: SocketAddr,
        /// Address of this host.
        copy: IpAddr,
        /// The node's state directory.
        dir: PathBuf,
    },
    /// A file operation failed.
    #[error("cannot {action} {path}: {reason}")]
    File {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error text of the operating system.
        reason: String,
    },
    /// The timings contradict each other.
    #[error("the Raft timings contradict each other: {0}")]
    Timings(String),
    /// This node already belongs to a cluster.
    #[error("this node's Raft log already belongs to a cluster and cannot be used for a new one")]
    AlreadyBootstrapped,
    /// Storage failed or an entry could not be applied. This replica has stopped.
    #[error("Raft has stopped on this manager: {0}")]
    Failed(String),
    /// Its state does not allow recovery without the other managers.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// [`Raft::shutdown`](super::Raft::shutdown) was called.
    #[error("Raft has been shut down on this manager")]
    Stopped,
}

impl RaftError {
    pub(crate) fn file(action: &'static str, path: &std::path::Path, error: &io::Error) -> Self {
        Self::File {
            action,
            path: path.to_owned(),
            reason: error.to_string(),
        }
    }

    pub(crate) fn unreadable(path: &std::path::Path, reason: impl Into<Unreadable>) -> Self {
        match reason.into() {
            Unreadable::Damaged(reason) => Self::damaged(path, reason),
            Unreadable::Newer(format) => Self::Newer {
                path: path.to_owned(),
                format,
            },
        }
    }

    pub(crate) fn damaged(path: &std::path::Path, reason: impl ToString) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            reason: reason.to_string(),
        }
    }
}

/// The leading manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// Its number among the voters.
    pub raft_id: u64,
    /// The address at which it listens.
    pub address: SocketAddr,
}

/// Why a proposal has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another manager leads, or none. Nothing was written.
    #[error("this manager is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<Leader>,
    },
    /// Too few managers answered in time. The outcome is unknown: the proposal may still be applied once they answer.
    #[error("no quorum: more than half of the managers must respond")]
    NoQuorum,
    /// The proposal exceeds the size limit of a log entry.
    #[error("the proposal has {size} bytes, but a log entry can have at most {limit}")]
    TooLarge {
        /// Encoded size in bytes.
        size: usize,
        /// Size limit in bytes.
        limit: usize,
    },
    /// The disk is almost full. Nothing was written. Leaders up to 0.4.0 recognize a full follower by the start of
    /// this text.
    #[error(
        "the disk of this manager has {free_mib} MiB left, and writes are refused below \
         {floor_mib} MiB: free up disk space"
    )]
    NoSpace {
        /// Free space in MiB.
        free_mib: u64,
        /// Required free space in MiB.
        floor_mib: u64,
    },
    /// No manager can write as the leader. Nothing was written.
    #[error("{0}")]
    DisksFull(FullDisks),
    /// Too few managers had room for the entry. The outcome is unknown.
    #[error("{0}; this change may still take effect once there is free disk space")]
    Unstored(FullDisks),
    /// Storage failed on this manager. The outcome is unknown.
    #[error("this manager's Raft storage has failed: {0}")]
    Storage(String),
    /// Raft was shut down on this manager. The outcome is unknown.
    #[error("Raft has been shut down on this manager")]
    Stopped,
}

/// Why the voters could not be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The change could not be written to the log.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Too few managers answer for a quorum of the new set of voters.
    #[error(
        "this would result in a loss of quorum: {needed} of {voters} managers must be reachable, \
         but only {reachable} would be"
    )]
    LossOfQuorum {
        /// Number of voters after the change.
        voters: usize,
        /// Number of voters needed for a quorum.
        needed: usize,
        /// Number of voters that answer now.
        reachable: usize,
    },
    /// The last manager cannot be removed.
    #[error("manager {0} is the last manager and cannot be removed")]
    LastVoter(u64),
    /// Another manager has this number or address.
    #[error("manager {raft_id} already has the address {address}")]
    Taken {
        /// The number of that manager.
        raft_id: u64,
        /// The address of that manager.
        address: SocketAddr,
    },
    /// The new manager did not catch up in time.
    #[error(
        "manager {raft_id} at {address} did not catch up within {waited_s} s: check that it is \
         running and that its port is open"
    )]
    NotCaughtUp {
        /// The number of the new manager.
        raft_id: u64,
        /// The expected address of the new manager.
        address: SocketAddr,
        /// The time limit in seconds.
        waited_s: u64,
    },
    /// Another change is in progress.
    #[error("another change of the managers is in progress: try again")]
    InProgress,
}

/// The error of a consensus task that has ended.
pub(super) fn failure(fatal: Fatal<u64>) -> RaftError {
    match fatal {
        Fatal::Stopped => RaftError::Stopped,
        Fatal::StorageError(error) => RaftError::Failed(error.to_string()),
        Fatal::Panicked => RaftError::Failed("the consensus task panicked".to_owned()),
    }
}
