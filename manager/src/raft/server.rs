//! Receives Raft messages from other managers.
//!
//! Access is checked in front of this service, so the caller is a manager of the cluster. Its messages may still be
//! invalid.

use std::sync::Arc;
use std::time::Duration;

use openraft::error::RaftError;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarmlet_core::model::{ErrorKind, Timestamp};
use swarmlet_proto::{error_kind, expelled, v1};
use tonic::{Request, Response, Status};

use super::disk_space::FreeSpace;
use super::election::Voter;
use super::error::ProposeError;
use super::fingerprint::Marks;
use super::incarnation::Incarnation;
use super::lost_entries::LostEntries;
use super::peer_disks;
use super::time::Time;
use super::types::{Consensus, TypeConfig};
use super::wire::{self, Ends, WireError};

/// Size limit of a message: the 4 MiB that version 0.2 sends at once, with room for one more entry of the largest
/// size and the encoding.
pub(crate) const MESSAGE_LIMIT_BYTES: usize = 16 << 20;

type Append = AppendEntriesRequest<TypeConfig>;

/// Passes messages to the consensus library.
#[derive(Clone)]
pub struct RaftService {
    raft_id: u64,
    raft: Consensus,
    voter: Voter,
    incarnation: Arc<Incarnation>,
    space: Arc<FreeSpace>,
    time: Arc<Time>,
    marks: Marks,
    lost: LostEntries,
}

impl RaftService {
    pub(super) fn new(inner: &super::Inner) -> Self {
        Self {
            raft_id: inner.raft_id,
            raft: inner.consensus.clone(),
            voter: inner.voter.clone(),
            incarnation: Arc::clone(&inner.incarnation),
            space: Arc::clone(&inner.space),
            time: Arc::clone(&inner.time),
            marks: inner.marks.clone(),
            lost: inner.lost.clone(),
        }
    }

    /// Handles an append on a full disk: stores no entries, but records that there is a leader.
    ///
    /// After the refusal the leader pauses, and sends the entries again until there is room.
    async fn follow_only(
        &self,
        message: Append,
        full: &ProposeError,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let heard = Append {
            leader_commit: message.leader_commit.min(message.prev_log_id),
            entries: Vec::new(),
            ..message
        };
        match self.raft.append_entries(heard).await {
            // A former leader would take a refusal for a sign that this manager follows it.
            answer @ Ok(AppendEntriesResponse::HigherVote(_)) => self.encode(&answer),
            Ok(_) => Err(self.refusal(full)),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    fn refusal(&self, full: &ProposeError) -> Status {
        let mut status = Status::resource_exhausted(full.to_string());
        peer_disks::add_free(status.metadata_mut(), self.space.free_bytes());
        error_kind::attach(status, &ErrorKind::DiskFull)
    }

    fn ends(&self) -> Ends {
        Ends {
            raft_id: self.raft_id,
            incarnation: self.incarnation.own(),
        }
    }

    fn decode<T: DeserializeOwned>(&self, request: &Request<v1::RaftMessage>) -> Result<T, Status> {
        if let Some(superseded) = self.incarnation.superseded() {
            let refusal = Status::failed_precondition(superseded.to_string());
            return Err(expelled::superseded(refusal, superseded.incarnation));
        }
        wire::decode(self.ends(), &request.get_ref().body).map_err(|error| {
            let text = error.to_string();
            match error {
                WireError::Incarnation { theirs, own } if theirs < own => {
                    expelled::superseded(Status::failed_precondition(text), own)
                }
                _ => Status::invalid_argument(text),
            }
        })
    }

    fn encode<T: Serialize>(&self, answer: &T) -> Result<Response<v1::RaftMessage>, Status> {
        let body = wire::encode(self.ends(), answer)
            .map_err(|error| Status::internal(error.to_string()))?;
        let mut response = Response::new(v1::RaftMessage {
            slack_ms: 0,
            body,
            time_ms: None,
        });
        peer_disks::add_free(response.metadata_mut(), self.space.free_bytes());
        Ok(response)
    }
}

impl std::fmt::Debug for RaftService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RaftService({})", self.raft_id)
    }
}

#[tonic::async_trait]
impl v1::raft_server::Raft for RaftService {
    async fn append(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let v1::RaftMessage {
            time_ms: time,
            slack_ms,
            ..
        } = *request.get_ref();
        let message: Append = self.decode(&request)?;
        self.lost.examine(&self.raft, &message);
        self.lost.check()?;
        self.voter.disks().hear_full(request.metadata());
        self.voter.slack().hear(Duration::from_millis(slack_ms));
        if let Some(time) = time {
            self.time.hear(Timestamp(time));
        }
        if !message.entries.is_empty()
            && let Err(full) = self.space.for_replication().await
        {
            return self.follow_only(message, &full).await;
        }
        self.encode(&self.raft.append_entries(message).await)
    }

    async fn pre_vote(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let question = self.decode(&request)?;
        let answer = self.voter.would_grant(question).await;
        self.encode(&answer.map_err(RaftError::<u64>::Fatal))
    }

    async fn compare(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let query = self.decode(&request)?;
        let answer = self.marks.answer(query).await;
        self.encode(&Ok::<_, RaftError<u64>>(answer))
    }

    async fn take_over(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let summons = self.decode(&request)?;
        let answer = self.voter.take_over(summons).await;
        self.encode(&answer.map_err(RaftError::<u64>::Fatal))
    }

    async fn vote(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let message = self.decode(&request)?;
        self.encode(&self.raft.vote(message).await)
    }

    async fn snapshot(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let chunk: wire::Chunk = self.decode(&request)?;
        self.lost.check()?;
        if let Err(full) = self.space.for_replication().await {
            return Err(self.refusal(&full));
        }
        self.encode(&self.raft.install_snapshot(chunk.into()).await)
    }
}
