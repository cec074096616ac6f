//! Simulates messages that are lost, late, or duplicated.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use swarmlet_core::random::Random;
use swarmlet_proto::v1;
use swarmlet_proto::v1::raft_server::RaftServer;
use tokio::time::sleep;
use tonic::{Request, Response, Status};

use crate::raft::server::MESSAGE_LIMIT_BYTES;
use crate::raft::{Raft, RaftService};

/// Faults that affect messages. Clones share them.
#[derive(Clone)]
pub(in crate::raft) struct Weather(Arc<Mutex<Inner>>);

struct Inner {
    random: Random,
    storm: Storm,
    /// The managers that answer without metadata.
    older: Vec<u64>,
}

/// How often faults occur. By default every message arrives immediately.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::raft) struct Storm {
    /// Lost messages in percent, for requests and for answers.
    pub(in crate::raft) lost: u64,
    /// Duplicated requests in percent.
    pub(in crate::raft) twice: u64,
    pub(in crate::raft) late: Duration,
}

/// What happens to one request and its answer.
struct Fate {
    arrives: bool,
    answered: bool,
    late: Duration,
    again: Option<Duration>,
}

impl Weather {
    pub(in crate::raft) fn new(seed: u64) -> Self {
        let inner = Inner {
            random: Random::new(seed),
            storm: Storm::default(),
            older: Vec::new(),
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    pub(in crate::raft) fn set(&self, storm: Storm) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).storm = storm;
    }

    /// Lets a manager answer as version 0.3 does, which does not report its free space.
    pub(in crate::raft) fn make_older(&self, raft_id: u64) {
        self.0.lock().unwrap().older.push(raft_id);
    }

    /// The service that other managers call.
    pub(in crate::raft) fn service(&self, raft: &Raft) -> RaftServer<Exposed> {
        let exposed = Exposed {
            raft_id: raft.raft_id(),
            service: raft.receiver(),
            weather: self.clone(),
        };
        RaftServer::new(exposed)
            .max_decoding_message_size(MESSAGE_LIMIT_BYTES)
            .max_encoding_message_size(MESSAGE_LIMIT_BYTES)
    }

    fn draw(&self) -> Fate {
        let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Inner { random, storm, .. } = &mut *inner;
        let mut late = || {
            let most = u64::try_from(storm.late.as_millis()).unwrap();
            Duration::from_millis(random.below(most + 1))
        };
        let (late, again) = (late(), late());
        Fate {
            arrives: random.below(100) >= storm.lost,
            answered: random.below(100) >= storm.lost,
            late,
            again: (random.below(100) < storm.twice).then_some(again),
        }
    }
}

/// Raft's service with simulated faults.
pub(in crate::raft) struct Exposed {
    raft_id: u64,
    service: RaftService,
    weather: Weather,
}

type Answer = Result<Response<v1::RaftMessage>, Status>;

impl Exposed {
    async fn pass<F, A>(&self, request: Request<v1::RaftMessage>, call: F) -> Answer
    where
        F: Fn(RaftService, Request<v1::RaftMessage>) -> A,
        A: Future<Output = Answer> + Send + 'static,
    {
        let fate = self.weather.draw();
        if !fate.arrives {
            return std::future::pending().await;
        }
        let (metadata, extensions, message) = request.into_parts();
        // Runs in its own task, because a message arrives even if its sender has given up.
        let deliver = |late: Duration| {
            let request =
                Request::from_parts(metadata.clone(), extensions.clone(), message.clone());
            let answer = call(self.service.clone(), request);
            tokio::spawn(async move {
                sleep(late).await;
                answer.await
            })
        };
        if let Some(late) = fate.again {
            drop(deliver(late));
        }
        let answer = deliver(fate.late).await;
        if !fate.answered {
            return std::future::pending().await;
        }
        let mut answer = answer.map_err(|error| Status::internal(error.to_string()))?;
        if self.weather.0.lock().unwrap().older.contains(&self.raft_id) {
            match &mut answer {
                Ok(response) => response.metadata_mut().clear(),
                Err(status) => status.metadata_mut().clear(),
            }
        }
        answer
    }
}

#[tonic::async_trait]
impl v1::raft_server::Raft for Exposed {
    async fn append(&self, request: Request<v1::RaftMessage>) -> Answer {
        self.pass(
            request,
            |to, request| async move { to.append(request).await },
        )
        .await
    }

    async fn pre_vote(&self, request: Request<v1::RaftMessage>) -> Answer {
        self.pass(
            request,
            |to, request| async move { to.pre_vote(request).await },
        )
        .await
    }

    async fn compare(&self, request: Request<v1::RaftMessage>) -> Answer {
        self.pass(
            request,
            |to, request| async move { to.compare(request).await },
        )
        .await
    }

    async fn take_over(&self, request: Request<v1::RaftMessage>) -> Answer {
        self.pass(
            request,
            |to, request| async move { to.take_over(request).await },
        )
        .await
    }

    async fn vote(&self, request: Request<v1::RaftMessage>) -> Answer {
        self.pass(request, |to, request| async move { to.vote(request).await })
            .await
    }

    async fn snapshot(&self, request: Request<v1::RaftMessage>) -> Answer {
        self.pass(
            request,
            |to, request| async move { to.snapshot(request).await },
        )
        .await
    }
}
