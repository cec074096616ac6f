//! Converts events. Their kinds and actions are texts, so that clients can show those of newer versions.

use swarmlet_core::events::{Action, Event, Kind, Missing, Page};
use swarmlet_core::model::{Act, NodeId, ServiceId, Timestamp, Version};

use super::field::record;
use crate::v1;

record!(Act {
    user,
    host,
    call,
    object,
    outcome
});

impl From<&Page> for v1::ReadEventsResponse {
    fn from(page: &Page) -> Self {
        let events = page.entries.iter().flat_map(|entry| entry.iter());
        Self {
            cursor: page.cursor.0,
            missing: page.missing.map(|missing| v1::MissingEvents {
                index: missing.index.0,
                at_ms: missing.at.0,
            }),
            events: events.map(encode).collect(),
        }
    }
}

impl v1::ReadEventsResponse {
    /// `None` if this version does not know one of the events.
    #[must_use]
    pub fn into_page(self) -> Option<Page> {
        let events: Vec<Event> = self.events.into_iter().map(decode).collect::<Option<_>>()?;
        let entries = events.chunk_by(|one, next| one.index == next.index);
        Some(Page {
            missing: self.missing.map(|missing| Missing {
                index: Version(missing.index),
                at: Timestamp(missing.at_ms),
            }),
            entries: entries.map(Into::into).collect(),
            cursor: Version(self.cursor),
        })
    }
}

fn encode(event: &Event) -> v1::Event {
    let details = event.details.iter();
    v1::Event {
        index: event.index.0,
        at_ms: event.at.0,
        kind: event.kind.to_string(),
        action: event.action.to_string(),
        id: event.id.clone(),
        name: event.name.clone(),
        service_id: event
            .service
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        node_id: event
            .node
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default(),
        details: details
            .map(|(name, value)| (name.to_string(), value.clone()))
            .collect(),
        reason: event.reason.clone(),
    }
}

fn decode(event: v1::Event) -> Option<Event> {
    let details = event.details.into_iter();
    Some(Event {
        index: Version(event.index),
        at: Timestamp(event.at_ms),
        kind: Kind::ALL
            .into_iter()
            .find(|kind| kind.to_string() == event.kind)?,
        action: Action::ALL
            .into_iter()
            .find(|action| action.to_string() == event.action)?,
        id: event.id,
        name: event.name,
        service: ServiceId::parse(&event.service_id).ok(),
        node: NodeId::parse(&event.node_id).ok(),
        details: details.map(|(name, value)| (name.into(), value)).collect(),
        reason: event.reason,
    })
}
