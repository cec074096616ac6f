//! The service `Events`: sends what happened to the cluster.
//!
//! Any manager answers from its own replica, so events can be read without a leader. A reader is nothing but its cursor,
//! the last log entry that it has seen. After each change of the state it takes the next events from the history that
//! all readers share. So a slow client delays nothing and uses no memory here; if it is too slow, it is told what it has
//! missed.
//!
//! All managers derive the same events from the same entry, and an entry's events are sent in one message. A client can
//! therefore continue with any manager: nothing is missing, and nothing comes twice.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the client's manager stops | the client connects again, and continues after its cursor |
//! | there is no leader | earlier events can be read; there are no new ones |
//! | a manager restarts | it reads the events up to its last snapshot from a sealed file, and derives the later ones again |
//! | a manager receives a snapshot, or replaces its state | it has only the events after that entry |
//! | a client asks for events that are no longer kept, or reads so slowly that they are dropped | it is told which entries are missing |
//! | a client's cursor is ahead of the manager | the manager sends nothing before it has applied later entries |
//! | managers run different versions | the texts may differ, the indexes do not |

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, stream};
use swarmlet_core::command::Proposal;
use swarmlet_core::events::Begin;
use swarmlet_core::model::{Timestamp, Version};
use swarmlet_core::state::State;
use swarmlet_proto::rpc::STALE_KEY;
use swarmlet_proto::v1;
use swarmlet_proto::v1::events_server::Events;
use swarmlet_proto::v1::read_events_request::Begin as Asked;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use crate::current::is_current;
use crate::dialer::Dialer;
use crate::raft::Raft;

#[derive(Clone)]
pub(crate) struct EventsService {
    pub(crate) raft: Raft,
    pub(crate) dialer: Dialer,
    pub(crate) stop: CancellationToken,
}

#[tonic::async_trait]
impl Events for EventsService {
    type ReadEventsStream =
        Pin<Box<dyn Stream<Item = Result<v1::ReadEventsResponse, Status>> + Send>>;

    async fn record_acts(
        &self,
        request: Request<v1::RecordActsRequest>,
    ) -> Result<Response<v1::RecordActsResponse>, Status> {
        let mut proposal = Proposal::new(self.raft.now(), Vec::new());
        for act in request.into_inner().acts {
            proposal.acts.push(act.try_into()?);
        }
        self.raft
            .write(proposal)
            .await
            .map_err(|error| crate::status::of_proposal(&error))?;
        Ok(Response::new(v1::RecordActsResponse {}))
    }

    async fn read_events(
        &self,
        request: Request<v1::ReadEventsRequest>,
    ) -> Result<Response<Self::ReadEventsStream>, Status> {
        let request = request.into_inner();
        // Users expect to see the effect of the command that they have just run.
        let is_current = is_current(&self.raft, &self.dialer).await;
        let reader = Reader {
            // Subscribed before the first read, so that no change is missed.
            states: self.raft.watch_state(),
            cursor: self.raft.begin_events(begin(request.begin)),
            raft: self.raft.clone(),
            stop: self.stop.clone(),
            follow: request.follow,
            progress: Progress::Begins,
        };
        let stream = stream::unfold(reader, |mut reader| async move {
            let next = reader.next().await?;
            Some((next, reader))
        });
        let mut response: Response<Self::ReadEventsStream> = Response::new(Box::pin(stream));
        if !is_current {
            let metadata = response.metadata_mut();
            metadata.insert(STALE_KEY, MetadataValue::from_static("1"));
        }
        Ok(response)
    }
}

fn begin(asked: Option<Asked>) -> Begin {
    match asked {
        None => Begin::After(Version(0)),
        Some(Asked::After(index)) => Begin::After(Version(index)),
        Some(Asked::SinceMs(at)) => Begin::Since(Timestamp(at)),
        Some(Asked::Last(count)) => Begin::Last(usize::try_from(count).unwrap_or(usize::MAX)),
    }
}

struct Reader {
    raft: Raft,
    states: watch::Receiver<Arc<State>>,
    stop: CancellationToken,
    cursor: Version,
    follow: bool,
    progress: Progress,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// Nothing was sent. The first message may have no events: it tells the client its cursor.
    Begins,
    Continues,
    Ends,
}

impl Reader {
    async fn next(&mut self) -> Option<Result<v1::ReadEventsResponse, Status>> {
        loop {
            if self.progress == Progress::Ends {
                return None;
            }
            self.states.mark_unchanged();
            let page = self.raft.events_after(self.cursor);
            let is_news = !page.entries.is_empty() || page.missing.is_some();
            let is_first = self.progress == Progress::Begins;
            self.cursor = page.cursor;
            self.progress = Progress::Continues;
            if is_news || is_first {
                return Some(Ok((&page).into()));
            }
            if !self.follow {
                return None;
            }
            let changed = tokio::select! {
                changed = self.states.changed() => changed.is_ok(),
                () = self.stop.cancelled() => false,
            };
            if !changed {
                self.progress = Progress::Ends;
                return Some(Err(Status::unavailable("this manager is stopping")));
            }
        }
    }
}
