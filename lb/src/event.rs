//! Events that the balancer sends to subscribers, so that they need not poll.

use serde::{Deserialize, Serialize};
use tokio::sync::broadcast;

use crate::{status::PortError, table::ListenAddress};

/// Number of events kept for a slow subscriber. This is enough if all endpoints
/// of a node are ejected at once. Slower subscribers get [`Event::Missed`].
const BACKLOG: usize = 1024;

/// A change in the balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Event {
    /// The list of ports that cannot be bound has changed. This is the complete
    /// new list.
    PortErrors {
        /// One entry for each port that is not bound on all addresses.
        errors: Vec<PortError>,
    },
    /// An endpoint gets no connections and is probed until it answers again.
    Ejected {
        /// The published port.
        #[serde(flatten)]
        listen: ListenAddress,
        /// The endpoint.
        id: String,
        /// Why the connect failed.
        reason: String,
    },
    /// An ejected endpoint gets connections again.
    Restored {
        /// The published port.
        #[serde(flatten)]
        listen: ListenAddress,
        /// The endpoint.
        id: String,
    },
    /// A draining or removed endpoint has no connection left. If it had none to
    /// begin with, the event is sent immediately, before its table is
    /// acknowledged.
    Drained {
        /// The published port.
        #[serde(flatten)]
        listen: ListenAddress,
        /// The endpoint.
        id: String,
    },
    /// The balancer has stopped listening and exits when its connections have
    /// ended.
    ShuttingDown,
    /// This subscriber was too slow and missed events, or something has changed that has no
    /// separate event: ask for the status.
    Missed {
        /// Number of missed events.
        count: u64,
    },
}

/// Sends events to any number of subscribers.
#[derive(Debug, Clone)]
pub(crate) struct Hub(broadcast::Sender<Event>);

/// One subscriber's end.
#[derive(Debug)]
pub(crate) struct Subscription(broadcast::Receiver<Event>);

impl Hub {
    pub(crate) fn new() -> Self {
        Self(broadcast::channel(BACKLOG).0)
    }

    pub(crate) fn publish(&self, event: Event) {
        tracing::debug!(?event, "event");
        // An error only means that there are no subscribers.
        let _ = self.0.send(event);
    }

    /// Makes subscribers ask for the status. A new kind of event would end the connection of
    /// a daemon of an earlier release.
    pub(crate) fn publish_change(&self) {
        self.publish(Event::Missed { count: 0 });
    }

    pub(crate) fn subscribe(&self) -> Subscription {
        Subscription(self.0.subscribe())
    }
}

impl Subscription {
    /// The next event. Waits forever once the hub is dropped, which happens
    /// only when the balancer ends.
    pub(crate) async fn next(&mut self) -> Event {
        match self.0.recv().await {
            Ok(event) => event,
            Err(broadcast::error::RecvError::Lagged(count)) => Event::Missed { count },
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}
