//! Reads events from the daemon, for `events` and `top`.
//!
//! If the connection breaks, the stream connects again and continues after the last log entry that it has seen. Every
//! manager has the same events, so nothing is missing and nothing comes twice.

use anyhow::Result;
use swarmlet_proto::v1;
use swarmlet_proto::v1::read_events_request::Begin;
use tonic::{Status, Streaming};

use crate::client::{Client, ClientError, call, status_error};
use crate::reconnect::reconnect;
use crate::remote::Target;

/// A stream of events that survives interruptions.
pub(crate) struct EventStream {
    target: Target,
    /// The connection of the stream.
    client: Client,
    /// The request with which the stream continues.
    request: v1::ReadEventsRequest,
    stream: Streaming<v1::ReadEventsResponse>,
}

/// Why no more events come.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    /// No event was read.
    #[error(transparent)]
    AtOnce(ClientError),
    /// The last log entry that was read is known.
    #[error("{error}; to continue, use --since {cursor}")]
    After { error: ClientError, cursor: u64 },
}

impl EventStream {
    /// Connects to the daemon.
    ///
    /// # Errors
    /// No daemon can be reached, or it refuses.
    pub(crate) async fn open(target: Target, begin: Option<Begin>, follow: bool) -> Result<Self> {
        let client = target.connect().await?;
        let request = v1::ReadEventsRequest { begin, follow };
        let stream = call(client.events().read_events(request)).await?;
        Ok(Self {
            target,
            client,
            request,
            stream,
        })
    }

    /// The next events; `None` after the last one, unless the stream follows.
    ///
    /// # Errors
    /// [`Ended`] if the daemon hangs, refuses to continue, or cannot be reached for a minute.
    pub(crate) async fn next(&mut self) -> Result<Option<v1::ReadEventsResponse>, Ended> {
        loop {
            let next = self.client.unless_hanging(self.stream.message()).await;
            let error = match next.map_err(|error| self.ended(error))? {
                Ok(Some(message)) => {
                    self.request.begin = Some(Begin::After(message.cursor));
                    return Ok(Some(message));
                }
                Ok(None) if !self.request.follow => return Ok(None),
                Ok(None) => Status::unavailable("the daemon closed the stream"),
                Err(status) => status,
            };
            self.resume(error).await?;
        }
    }

    async fn resume(&mut self, error: Status) -> Result<(), Ended> {
        let (target, request) = (&self.target, self.request);
        let open = || async move {
            let client = target.connect().await;
            let client = client.map_err(|error| Status::unavailable(format!("{error:#}")))?;
            let response = client.events().read_events(request).await?;
            Ok((client, response.into_inner()))
        };
        let opened = reconnect(error, open).await;
        (self.client, self.stream) = opened.map_err(|status| self.ended(status_error(&status)))?;
        Ok(())
    }

    fn ended(&self, error: ClientError) -> Ended {
        match self.request.begin {
            Some(Begin::After(cursor)) => Ended::After { error, cursor },
            _ => Ended::AtOnce(error),
        }
    }
}
